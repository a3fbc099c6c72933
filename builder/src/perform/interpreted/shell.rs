//! The shell of tasks. `builder/interpreters/shell/` has its crate, and its patch for bashkit.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::cache::link_tree;
use crate::diagnostics::{Error, Result};
use crate::formats::decode;
use crate::perform::tools::{read, remove_directory, write};
use crate::perform::{INSTALL_RUST_TARGET, Note};

/// `builder/build.rs` lists them.
pub(super) const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/shell.rs"));

const TARGET: &str = "wasm32-wasip2";

pub(super) fn build(work: &Path, note: Note) -> Result<PathBuf> {
    note("Compiling the shell, which takes about four CPU minutes, once");
    compile(work, "release")
}

/// Writes an optimised shell to `output`. `work` keeps the crates' sources, for their licences.
pub(super) fn export(work: &Path, output: &Path) -> Result<()> {
    remove_directory(work)?;
    SOURCES.iter().try_for_each(|(name, text)| write(&work.join(name), text.as_bytes()))?;
    for (name, sources) in crates(work)? {
        copy(&sources, &work.join("crates").join(name))?;
    }
    write(output, &read(&compile(work, "small")?)?)
}

fn compile(work: &Path, profile: &str) -> Result<PathBuf> {
    let bashkit = crates(work)?.into_iter().find(|(name, _)| name.starts_with("bashkit-"));
    let (_, sources) = bashkit.ok_or_else(|| Error::new("the shell's lock file lacks bashkit"))?;
    copy(&sources, &work.join("bashkit"))?;
    for diff in decode(&read(&work.join("patch/bashkit.patch"))?).split("\n--- a/").skip(1) {
        let path = work.join("bashkit").join(diff.lines().next().unwrap_or_default());
        let text = patched(&decode(&read(&path)?), diff).ok_or_else(|| {
            Error::new(format!("the shell's patch does not fit {}", path.display()))
        })?;
        // This replaces the link, and leaves Cargo's own copy as it is.
        write(&path, text.as_bytes())?;
    }
    // `crates` has downloaded and checked all that the lock file names.
    let mut build = vec!["build", "--offline", "--target", TARGET, "--profile", profile];
    build.extend(["--target-dir", "target", "--config", "patch.crates-io.bashkit.path='bashkit'"]);
    cargo(work, &build)?;
    let (built, component) =
        (work.join("target").join(TARGET).join(profile), work.join("shell.wasm"));
    write(&component, &read(&built.join("skep-shell.wasm"))?)?;
    remove_directory(&work.join("target"))?;
    remove_directory(&work.join("bashkit"))?;
    Ok(component)
}

/// Downloads the locked crates, and returns the name and path of each one's directory.
fn crates(work: &Path) -> Result<Vec<(String, PathBuf)>> {
    let json =
        cargo(work, &["metadata", "--locked", "--format-version=1", "--filter-platform", TARGET])?;
    let json: Value = serde_json::from_slice(&json).unwrap_or_default();
    let all =
        json["packages"].as_array().into_iter().flatten().filter(|it| !it["source"].is_null());
    let described = all.filter_map(|package| {
        let name = format!("{}-{}", package["name"].as_str()?, package["version"].as_str()?);
        Some((name, Path::new(package["manifest_path"].as_str()?).parent()?.to_owned()))
    });
    Ok(described.collect())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = fs::create_dir_all(to).and_then(|()| link_tree(from, to));
    copied.map_err(|error| Error::io("copy", from, &error))
}

/// Runs Cargo, and returns its standard output.
fn cargo(work: &Path, args: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new("cargo");
    // No flags for the user's own projects apply.
    command.current_dir(work).args(args).arg("--quiet").env("CARGO_ENCODED_RUSTFLAGS", "");
    let hint = format!(
        "install Rust {} or later and run `{INSTALL_RUST_TARGET}`, or install a release of Skep, \
         which has the shell",
        env!("CARGO_PKG_RUST_VERSION")
    );
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    match output {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(Error::new(format!("cargo failed ({})", output.status)).hint(hint)),
        Err(error) => Err(Error::io("cannot run", Path::new("cargo"), &error).hint(hint)),
    }
}

/// Applies one file's unified diff, whose lines must be exactly where it says.
fn patched(text: &str, diff: &str) -> Option<String> {
    let (mut old, mut new, mut passed) = (text.split_inclusive('\n'), String::new(), 0);
    for line in diff.lines().skip(2) {
        if let Some(range) = line.strip_prefix("@@ -") {
            let start: usize = range.split([',', ' ']).next()?.parse().ok()?;
            new.extend(old.by_ref().take(start.checked_sub(passed + 1)?));
            passed = start - 1;
            continue;
        }
        let (mark, content) = line.split_at_checked(1).unwrap_or((" ", ""));
        if mark != "+" {
            old.next().filter(|it| it.trim_end_matches('\n') == content)?;
            passed += 1;
        }
        if mark != "-" {
            new.extend([content, "\n"]);
        }
    }
    Some(new + &String::from_iter(old))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_applies_only_to_the_lines_that_it_names() {
        let diff = "f\n+++ b/f\n@@ -2,2 +2,3 @@\n b\n-c\n+C\n+D\n@@ -5 +6 @@\n-e\n+E";
        assert_eq!(patched("a\nb\nc\nd\ne\nf\n", diff).unwrap(), "a\nb\nC\nD\nd\nE\nf\n");
        assert_eq!(patched("b\nc\nd\ne\nf\n", diff), None);
    }
}
