//! The compose file that is suggested for a directory of several projects.

use std::collections::BTreeSet;

use serde_json::Value;

use super::generated::literal;

/// The length of a service's name, which leaves room for that of its stack.
const NAME_BYTES_MAX: usize = 30;

/// Has a service for each of the relative build `contexts`, named after its last part.
pub fn compose_file(contexts: &[String]) -> String {
    let (mut text, mut names) = ("services:".to_owned(), BTreeSet::new());
    for context in contexts {
        let stem = service_name(context);
        let (mut name, mut number) = (stem.clone(), 1);
        while !names.insert(name.clone()) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        text += &format!("\n  {name}:\n    build: {}", Value::from(literal(context)));
    }
    text
}

fn service_name(context: &str) -> String {
    let last = context.trim_end_matches(".wasm").rsplit('/').next().unwrap_or_default();
    let mut name = last.to_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    name.truncate(NAME_BYTES_MAX);
    let name = name.trim_matches('-');
    // YAML reads the others as numbers or constants.
    let is_text =
        name.starts_with(char::is_alphabetic) && !["true", "false", "null"].contains(&name);
    if is_text { name.to_owned() } else { format!("app{name}") }
}
