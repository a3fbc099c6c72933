//! The layers of the runtime, the stores and the builds import only from those below. Tests may use any.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{files_below, repository};

/// The directories of `runtime/src`, from the bottom.
const RUNTIME: &[&str] = &["os", "limits", "code", "host", "trigger", "sandbox", "confined"];
/// The same for `data/store/src`.
const STORE: &[&str] = &[
    "host",
    "call",
    "sqlite",
    "store",
    "home",
    "capture",
    "transfer",
    "replicated",
    "backup",
    "node",
];

/// The same for `build/src`.
const BUILD: &[&str] = &["diagnostics", "formats", "facts", "plan", "perform"];
/// The ways in which code reaches the disk, a process or the environment.
const EFFECTS: [&str; 10] = [
    "fs::",
    "env::",
    "process::",
    "tokio",
    "Facts::read",
    ".is_file()",
    ".is_dir()",
    ".exists()",
    ".read_dir(",
    ".canonicalize(",
];

#[test]
fn the_builds_layers_point_one_way_and_its_plans_are_pure() -> Result<()> {
    for layer in ["formats", "plan"] {
        for file in files_below(&repository().join("build/src").join(layer))? {
            let text = fs::read_to_string(&file)?;
            let is_test = file.strip_prefix(repository())?.to_string_lossy().contains("tests");
            let effect = EFFECTS.iter().find(|effect| !is_test && text.contains(*effect));
            ensure!(effect.is_none(), "{} uses {effect:?}: add a fact instead", file.display());
        }
    }
    check("build/src", BUILD)
}

#[test]
fn the_runtimes_layers_point_one_way() -> Result<()> {
    check("runtime/src", RUNTIME)
}

#[test]
fn the_stores_layers_point_one_way() -> Result<()> {
    check("data/store/src", STORE)
}

fn check(directory: &str, layers: &[&str]) -> Result<()> {
    let root = repository().join(directory);
    let names = names_at_root(layers, &fs::read_to_string(root.join("lib.rs"))?);
    let mut problems = Vec::new();
    for file in files_below(&root)? {
        let path = file.strip_prefix(&root)?.display().to_string();
        if path != "lib.rs" && !path.ends_with("tests.rs") && !path.contains("tests/") {
            problems.extend(violations(layers, &path, &fs::read_to_string(&file)?, &names));
        }
    }
    ensure!(
        problems.is_empty(),
        "the layers of {directory} are {layers:?}, and each imports only from those before it. \
         Move the item down, or pass it in as a value or a trait:\n{}",
        problems.join("\n")
    );
    Ok(())
}

#[test]
fn an_upward_import_is_found_however_it_is_written() {
    let names = names_at_root(
        RUNTIME,
        "pub use sandbox::{\n    Sandbox, app::AppPart,\n};\npub use os::Heap;",
    );
    for (path, text, count) in [
        ("host/a.rs", "use crate::sandbox::Sandbox;", 1),
        ("host/a.rs", "use crate::{\n    Heap, AppPart, os::{a, b},\n    trigger::c,\n};", 2),
        ("host/a.rs", "fn f() { crate::Sandbox::start() }", 1),
        ("host/a.rs", "use super::super::trigger::Part;", 1),
        ("host/mod.rs", "use super::Sandbox;", 1),
        ("host/a.rs", "use crate::*;", 1),
        ("loose.rs", "", 1),
        ("host/a.rs", "use super::trigger;\nuse crate::{Heap, limits::trigger};", 0),
        ("host/a.rs", "/// See [`crate::Sandbox`].\npub(crate) fn f() {}", 0),
        ("host/a.rs", "#[cfg(test)]\nmod tests {\n    use crate::Sandbox;\n}", 0),
    ] {
        assert_eq!(violations(RUNTIME, path, text, &names).len(), count, "{path}: {text}");
    }
}

/// The layer of each name that follows `crate::`: the layers themselves, and the re-exports.
fn names_at_root(layers: &[&str], lib: &str) -> BTreeMap<String, usize> {
    let mut names = BTreeMap::new();
    for (layer, directory) in layers.iter().enumerate() {
        names.insert((*directory).to_owned(), layer);
        for rest in lib.split(&format!("pub use {directory}::")).skip(1) {
            let items = rest.split(';').next().unwrap_or_default().split(',');
            let last_word = |item| words(item).last().map(str::to_owned);
            names.extend(items.filter_map(last_word).map(|name| (name, layer)));
        }
    }
    names
}

fn violations(
    layers: &[&str],
    path: &str,
    text: &str,
    names: &BTreeMap<String, usize>,
) -> Vec<String> {
    let Some(layer) = layers.iter().position(|layer| path.starts_with(&format!("{layer}/"))) else {
        return vec![format!("{path} is in no layer")];
    };
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    let depth = path.trim_end_matches("/mod.rs").split('/').count();
    let code = code.join("\n").replace(&"super::".repeat(depth), "crate::");
    let imported = code.split("crate::").skip(1).flat_map(first_segments);
    let upward = imported.filter(|name| names.get(name).is_none_or(|other| *other > layer));
    upward.map(|name| format!("{path} uses crate::{name}")).collect()
}

/// The first segment of the path at the start of `text`, or of each path in a group.
fn first_segments(text: &str) -> Vec<String> {
    let first = |path: &str| words(path).next().map(str::to_owned);
    let Some(group) = text.strip_prefix('{') else { return Vec::from_iter(first(text)) };
    let mut outer = String::new();
    let mut depth = 0;
    for character in group.chars() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            _ if depth == 0 => outer.push(character),
            _ => {}
        }
    }
    outer.split(',').filter_map(first).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| !c.is_alphanumeric() && !matches!(c, '_' | '*');
    text.split(is_separator).filter(|word| !word.is_empty())
}
