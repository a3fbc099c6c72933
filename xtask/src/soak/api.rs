//! `cargo xtask soak api`: checks with `cargo-semver-checks` that the released Rust API still works.
//!
//! The tool compares rustdoc's JSON of each library crate. Left to generate that by itself, it
//! would check all dependencies again for each crate and version.

mod moved;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::{MetadataCommand, Package, Target};
use serde_json::Value;

use crate::command::{self, cargo, repository, target_dir};
use crate::released;

const TOOL: &str = "cargo-semver-checks";
const TOOL_VERSION: &str = "0.51.0";

/// Only the CLI uses this library, and its interface is not offered.
const INTERNAL: &str = "skep-build";

/// A released crate, and a method of a type that it now re-exports.
const MOVED_METHOD: (&str, &str) = ("skep_node", "default_ingress_addr");
/// The crate in which a function's removal is simulated.
const PLANTED_IN: &str = "skep-template";
const PLANTED_FUNCTION: &str = "planted_function";

/// The flags with which the tool itself runs rustdoc.
const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format json --document-private-items \
                             --document-hidden-items --cap-lints allow";

pub(crate) fn run() -> Result<()> {
    let tool = install()?;
    let source = released::source(released::LATEST)?;
    // With today's versions wherever they fit, most dependencies are checked only once.
    fs::copy(repository().join("Cargo.lock"), source.join("Cargo.lock"))?;
    let crates = libraries(&source)?;
    let today = libraries(&repository())?;
    check_features(&crates, &today)?;
    let baseline = document(&source, &crates, "baseline")?;
    let current = document(&repository(), &today, "current")?;
    let names = Vec::from_iter(targets(&crates).map(|library| library.name.as_str()));
    inline_reexports(&baseline, &crates)?;
    inline_reexports(&current, &today)?;
    let mut broken = Vec::new();
    for name in names.iter().copied() {
        println!("== {name}");
        if !compare(&tool, name, &baseline, &current).status()?.success() {
            broken.push(name);
        }
    }
    let planted = plant_function(&source, &crates)?;
    check_detection(&tool, PLANTED_IN, &planted, &current)?;
    plant_method(&baseline, &planted)?;
    check_detection(&tool, MOVED_METHOD.0, &planted, &current)?;
    ensure!(broken.is_empty(), "the released API is broken in {}", broken.join(", "));
    println!("{} crates are compatible with {}", names.len(), released::LATEST);
    Ok(())
}

/// Copies into each crate's JSON what it re-exports from the others.
fn inline_reexports(directory: &Path, crates: &[Package]) -> Result<()> {
    let files = Vec::from_iter(targets(crates).map(|library| json(directory, &library.name)));
    let read = |file| Ok(serde_json::from_slice(&fs::read(file)?)?);
    let all: Vec<Value> = files.iter().map(read).collect::<Result<_>>()?;
    for (file, mut api) in files.iter().zip(all.iter().cloned()) {
        moved::inline(&mut api, &all);
        fs::write(file, api.to_string())?;
    }
    Ok(())
}

fn install() -> Result<PathBuf> {
    let root = target_dir()?.join(format!("tools/{TOOL}-{TOOL_VERSION}"));
    let tool = root.join("bin").join(TOOL);
    if !tool.is_file() {
        println!("installing: {TOOL} {TOOL_VERSION} into {} (cargo install)", root.display());
        let mut install = cargo();
        install.args(["install", "--quiet", "--locked", "--debug", TOOL]);
        install.args(["--version", TOOL_VERSION, "--root"]).arg(&root);
        command::run(install.env("CARGO_PROFILE_DEV_DEBUG", "0"))?;
    }
    Ok(tool)
}

/// The workspace's library crates, except the test harnesses and [`INTERNAL`].
fn libraries(source: &Path) -> Result<Vec<Package>> {
    let metadata =
        MetadataCommand::new().manifest_path(source.join("Cargo.toml")).no_deps().exec()?;
    let tests = metadata.workspace_root.join("tests");
    let is_library = |package: &Package| {
        package.name != INTERNAL
            && !package.manifest_path.starts_with(&tests)
            && package.targets.iter().any(|it| it.is_lib())
    };
    Ok(metadata.packages.into_iter().filter(is_library).collect())
}

/// Their libraries, whose names may differ from the packages'.
fn targets(crates: &[Package]) -> impl Iterator<Item = &Target> {
    crates.iter().flat_map(|package| &package.targets).filter(|target| target.is_lib())
}

/// Rustdoc's JSON does not list cargo features.
fn check_features(released: &[Package], current: &[Package]) -> Result<()> {
    for Package { name, features, .. } in released {
        let now = current.iter().find(|package| package.name == *name);
        let now = now.with_context(|| format!("the released crate {name} is gone"))?;
        for feature in features.keys() {
            ensure!(now.features.contains_key(feature), "{name} has lost its feature `{feature}`");
        }
    }
    Ok(())
}

/// Writes the crates' JSON into a directory called `label`, and returns that.
fn document(source: &Path, crates: &[Package], label: &str) -> Result<PathBuf> {
    println!("documenting the {label} API");
    let target = target_dir()?.join("api");
    let mut doc = cargo();
    doc.current_dir(source).env("CARGO_TARGET_DIR", &target).env("CARGO_INCREMENTAL", "0");
    // JSON output is unstable.
    doc.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    doc.args(["doc", "--quiet", "--lib", "--no-deps"]);
    command::run(doc.args(crates.iter().flat_map(|it| ["-p", it.name.as_str()])))?;
    let directory = target.join(label);
    fs::create_dir_all(&directory)?;
    for Target { name, .. } in targets(crates) {
        fs::rename(json(&target.join("doc"), name), json(&directory, name))?;
    }
    Ok(directory)
}

fn json(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{}.json", name.replace('-', "_")))
}

fn compare(tool: &Path, name: &str, baseline: &Path, current: &Path) -> Command {
    let mut command = Command::new(tool);
    // From 0.5 to 0.6 is a major release to cargo, which the tool would let break anything.
    command.args(["semver-checks", "--release-type", "minor"]);
    command.arg("--baseline-rustdoc").arg(json(baseline, name));
    command.arg("--current-rustdoc").arg(json(current, name));
    command
}

/// Adds a function to the released source, and documents that.
fn plant_function(source: &Path, crates: &[Package]) -> Result<PathBuf> {
    let crates = Vec::from_iter(crates.iter().filter(|it| it.name == PLANTED_IN).cloned());
    let library = &targets(&crates).next().context("no crate to plant a function in")?.src_path;
    let text = fs::read_to_string(library)?;
    fs::write(library, format!("{text}\npub fn {PLANTED_FUNCTION}() {{}}\n"))?;
    document(source, &crates, "planted")
}

/// Renames a method in the released API, so that a moved type seems to have lost one.
fn plant_method(baseline: &Path, planted: &Path) -> Result<()> {
    let (name, method) = MOVED_METHOD;
    let text = fs::read_to_string(json(baseline, name))?;
    Ok(fs::write(json(planted, name), text.replace(method, PLANTED_FUNCTION))?)
}

/// Requires the tool to report the planted function as removed.
fn check_detection(tool: &Path, name: &str, planted: &Path, current: &Path) -> Result<()> {
    let output = compare(tool, name, planted, current).output()?;
    let is_reported = String::from_utf8_lossy(&output.stdout).contains(PLANTED_FUNCTION);
    ensure!(!output.status.success() && is_reported, "a removal from {name} went unnoticed");
    println!("a function that was removed from {name} on purpose is reported");
    Ok(())
}
