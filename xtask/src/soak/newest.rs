//! `cargo xtask soak newest`: finds an edit that a new release of Go, Rust or a crate breaks.

use std::fs;

use anyhow::{Context, Result, ensure};
use cargo_metadata::semver::Version;

use crate::command::{self, cargo, empty_directory, repository, target_dir};
use crate::{install, release};

/// Runs the tests of Go and Rust servers, with the registry's versions in place of the newest tested ones.
pub(crate) fn run() -> Result<()> {
    ensure!(command::found("go"), "`go` is not on PATH: install it from https://go.dev/dl");
    install::test_programs()?;
    let edits = fs::read_to_string(repository().join("builder/adapters/rust/edits.toml"))?;
    let mut versions = Vec::new();
    for (name, range) in edits.split("[[crates]]").skip(1).filter_map(range) {
        let version = newest(name, &range)?;
        println!("{name} {range}: {version}");
        versions.push(version.to_string());
    }
    let mut tests = release::ignored_tests("process", "a_go_server_")?;
    // One run, so that a failure in one language hides none in the other.
    command::run(tests.arg("a_rust_server_").env("SKEP_NEWEST_CRATES", versions.join(" ")))
}

/// The crate of an entry, and the versions from the newest tested one on to which the entry applies.
fn range(entry: &str) -> Option<(&str, String)> {
    let quoted = |key: &str, at: usize| {
        entry.split_once(&format!("\n{key} = "))?.1.split('"').nth(2 * at + 1)
    };
    let limit = quoted("before", 0).map_or(String::new(), |it| format!(", <{it}"));
    Some((quoted("name", 0)?, format!(">={}{limit}", quoted("versions", 1)?)))
}

/// Each crate is resolved alone, because several generations of one cannot share a lock file.
fn newest(name: &str, range: &str) -> Result<Version> {
    let directory = empty_directory(target_dir()?.join("newest"))?;
    let manifest = format!(
        "package = {{ name = 'newest', edition = '2021' }}\nlib.path = 'lib.rs'\n[workspace]\n\
         [dependencies]\n{name} = {{ version = '{range}', default-features = false }}\n"
    );
    fs::write(directory.join("Cargo.toml"), manifest)?;
    fs::write(directory.join("lib.rs"), "")?;
    command::output(cargo().current_dir(&directory).args(["generate-lockfile", "--quiet"]))?;
    let lock = fs::read_to_string(directory.join("Cargo.lock"))?;
    let start = format!("name = \"{name}\"\nversion = \"");
    let locked = lock.split(start.as_str()).skip(1).filter_map(|it| it.split('"').next());
    let newest = locked.filter_map(|it| Version::parse(it).ok()).max();
    newest.with_context(|| format!("Cargo has locked no version of {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_has_a_range_from_its_newest_tested_version() -> Result<()> {
        let open = "\nname = \"a\"\nversions = [\"1.0.0\", \"1.2.0\"]\n";
        assert_eq!(range(open), Some(("a", ">=1.2.0".to_owned())));
        let closed = format!("{open}before = \"2.0.0\"\n");
        assert_eq!(range(&closed), Some(("a", ">=1.2.0, <2.0.0".to_owned())));
        let edits = fs::read_to_string(repository().join("builder/adapters/rust/edits.toml"))?;
        assert!(edits.split("[[crates]]").skip(1).all(|it| range(it).is_some()));
        Ok(())
    }
}
