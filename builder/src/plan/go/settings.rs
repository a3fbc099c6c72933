//! The settings that a Go program reads, and that no image has because they may hold passwords.

use std::path::Path;

use serde_json::{Value, json};

use crate::facts::Facts;
use crate::formats::names;

/// A module with one of these libraries reads [`DEFAULTS`] without naming them.
const LIBRARIES: [&str; 3] = ["dotenv", "gotenv", "viper"];
const DEFAULTS: [&str; 2] = [".env", "app.env"];
/// Those of the files that count as settings if git ignores them.
const EXTENSIONS: [&str; 5] = ["ini", "json", "toml", "yaml", "yml"];

/// Gives those files to the generated services as secrets, at their own paths.
pub(crate) fn add_secrets(facts: &Facts, compose: &mut Value) {
    let is_code = |path: &&Path| {
        let name = path.to_string_lossy();
        name.ends_with(".go") && !name.ends_with("_test.go") && !path.starts_with("vendor")
    };
    let code = String::from_iter(facts.paths().filter(is_code).filter_map(|it| facts.text(it)));
    let (code, manifest) = (code.replace('`', "\""), facts.text("go.mod").unwrap_or_default());
    let has_library = LIBRARIES.iter().any(|name| manifest.contains(name));
    let mut secrets = Vec::new();
    for file in facts.paths().filter(|it| is_withheld(facts, it)).filter_map(Path::to_str) {
        if (has_library && DEFAULTS.contains(&file)) || is_named(file, &code) {
            let source = file.strip_prefix('.').map_or(file.to_owned(), |it| format!("dot{it}"));
            let source = source.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
            compose["secrets"][&source] = json!({ "file": file });
            secrets.push(json!({ "source": source, "target": format!("/{file}") }));
        }
    }
    let services = compose["services"].as_object_mut().filter(|_| !secrets.is_empty());
    for service in services.into_iter().flat_map(|it| it.values_mut()) {
        service["secrets"] = secrets.clone().into();
    }
}

fn is_withheld(facts: &Facts, path: &Path) -> bool {
    let Some(entry) = facts.entry(path).filter(|it| it.link.is_none()) else { return false };
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_setting = EXTENSIONS.iter().any(|it| path.extension() == Some(it.as_ref()));
    let is_ignored = is_setting && entry.ignored.is_some() && !entry.is_tracked;
    let is_env = names::is_env_file(&name) || name.ends_with(".env");
    // A secret cannot be empty.
    let is_empty = facts.text(path).is_some_and(|it| it.trim().is_empty());
    (is_env || is_ignored || facts.is_key(path)) && facts.has_file(path) && !is_empty
}

/// Whether the code has the file's path, its name for Viper, or the start of `.env.NAME`.
fn is_named(file: &str, code: &str) -> bool {
    let stem = Path::new(file).file_stem().unwrap_or_default().to_string_lossy();
    let is_of_viper = !file.ends_with(".env") && code.contains(&format!("ConfigName(\"{stem}\")"));
    let is_variant = file.starts_with(".env.") && code.contains("\".env.\"");
    is_of_viper
        || is_variant
        || ["\"", "/"].iter().any(|it| code.contains(&format!("{it}{file}\"")))
}
