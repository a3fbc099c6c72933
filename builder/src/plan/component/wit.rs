//! A project's `wit` directory. It is not parsed, because its dependencies are often missing.

use super::siblings::{is_handler, needs_component};
use super::wash::Wash;
use crate::facts::Facts;

pub(super) const DIRECTORY: &str = "wit";

/// The names of the project's own worlds.
pub(super) fn worlds(facts: &Facts) -> Vec<String> {
    operands(facts, &["world"])
}

/// The commands that can download the missing `wit/deps`, best first. Empty if nothing is missing.
pub(crate) fn fetchers(facts: &Facts) -> &'static [&'static str] {
    let names = operands(facts, &["import", "export", "include", "use"]);
    // A file may have further packages nested in it.
    let own = operands(facts, &["package"]);
    let is_own = |package: &str| own.iter().any(|it| it.split('@').next() == Some(package));
    let mut used = names.iter().filter_map(|name| name.split_once('/'));
    if facts.has("wit/deps") || used.all(|(package, _)| is_own(package)) {
        return &[];
    }
    match Wash::find(facts).ok().flatten() {
        Some(wash) if wash.get("/wit/skip_fetch") == true => &[],
        _ if facts.has_file("wit/deps.toml") => &["wit-deps"],
        Some(_) => &["wash wit fetch", "wkg wit fetch"],
        None => &["wkg wit fetch", "wash wit fetch"],
    }
}

/// Whether it can read secrets as variables.
pub(super) fn imports_config(facts: &Facts) -> bool {
    operands(facts, &["import", "include"]).iter().any(|it| it.starts_with("wasi:config/"))
}

/// Whether it imports an interface that only another component can provide.
pub(super) fn imports_library(facts: &Facts) -> bool {
    operands(facts, &["import"]).iter().any(|name| needs_component(name) && !is_handler(name))
}

pub(super) fn exports_message_handler(facts: &Facts) -> bool {
    operands(facts, &["export"]).iter().any(|name| name.starts_with("wasmcloud:messaging/handler"))
}

/// The name after each of the `keywords`, without its label.
fn operands(facts: &Facts, keywords: &[&str]) -> Vec<String> {
    let files = facts.names(DIRECTORY).into_iter().filter(|name| name.ends_with(".wit"));
    let mut found = Vec::new();
    for text in files.filter_map(|name| facts.text(format!("{DIRECTORY}/{name}"))) {
        let code = text.lines().filter_map(|line| line.split("//").next());
        let words = code.flat_map(|line| line.split([' ', '\t', '{', '}', ';']));
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        let starts = words.iter().enumerate().filter(|(_, word)| keywords.contains(word));
        found.extend(starts.filter_map(|(index, _)| match words[index + 1..] {
            [label, name, ..] if label.ends_with(':') && name.contains('/') => {
                Some(name.to_owned())
            }
            [name, ..] => Some(name.to_owned()),
            [] => None,
        }));
    }
    found
}
