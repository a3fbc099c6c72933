//! Follows the binaries that a Dockerfile compiles. They are not among a stage's files, and the name
//! that a command starts says which one to build.

use std::collections::BTreeMap;
use std::path::Path;

use super::files;
use super::go::Build;
use super::prebuilt::is_module;
use super::run::{Installs, Run};
use crate::plan::follow::Command;

/// The name that the compiler gave to each copied binary, by the name of the copy.
#[derive(Default)]
pub(super) struct Copies(BTreeMap<String, String>);

impl Copies {
    /// Whether a compiler wrote `path`, or it is a copy of such a file.
    pub(super) fn is_binary(&self, path: &Path, go_builds: &[Build]) -> bool {
        file_name(path).filter(|it| !it.contains('*')).is_some_and(|name| {
            cargo_target(path).is_some()
                || self.0.contains_key(name)
                || go_builds.iter().any(|it| it.binary == name)
        })
    }

    /// Records a copy of the binary `from`, which keeps its name in a directory.
    pub(super) fn add(&mut self, from: &Path, to: &Path, is_directory: bool) {
        let to = if is_directory { from } else { to };
        if let (Some(from), Some(to)) = (cargo_target(from).or(file_name(from)), file_name(to)) {
            self.0.insert(to.to_owned(), self.original(from).to_owned());
        }
    }

    /// The name that the compiler gave to the binary `name`.
    pub(super) fn original<'a>(&'a self, name: &'a str) -> &'a str {
        self.0.get(name).map_or(name, String::as_str)
    }
}

impl Run<'_> {
    /// Whether the command only copies or shrinks a binary that Skep's own build replaces.
    pub(super) fn follows_binary(&mut self, command: &Command) -> bool {
        let mut operands = command.step.texts().split_off(1);
        operands.retain(|word| !word.starts_with('-'));
        let path = |name: &str| files::absolute(&command.directory, name);
        let (Installs { program, copies, go_builds, .. }, known) =
            (&mut *self.installs, &self.stage.files);
        let is_binary = |name: &str| {
            program.is_some()
                && files::matching(known, &path(name), true).is_empty()
                && copies.is_binary(&path(name), go_builds)
        };
        match (command.step.program(), &operands[..]) {
            ("strip" | "upx" | "wasm-strip", [name]) => is_binary(name),
            ("cp" | "mv" | "wasm-opt" | "wasmedgec", [from, to]) if is_binary(from) => {
                let is_directory = to.ends_with('/') || files::is_directory(known, &path(to));
                copies.add(&path(from), &path(to), is_directory);
                true
            }
            _ => false,
        }
    }
}

/// The name of the target whose binary Cargo writes to `path`.
fn cargo_target(path: &Path) -> Option<&str> {
    let is_in_profile =
        path.parent().is_some_and(|it| it.ends_with("release") || it.ends_with("debug"));
    let is_binary = path.extension().is_none() || is_module(path);
    let is_of_cargo = is_in_profile && is_binary && path.iter().any(|it| it == "target");
    path.file_stem()?.to_str().filter(|_| is_of_cargo)
}

fn file_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}
