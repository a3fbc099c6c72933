//! Enables the optional dependencies that a project's source names, if its manifest asks for that.
//!
//! A project from `skep new` can thus use Spin's SDK without an edit of its manifest, and does not
//! compile the SDK until then.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

/// A key of `[package.metadata.skep]`.
const SETTING: &str = "enable-used-dependencies";

/// The features to pass to Cargo for the package of `manifest`. Cargo reports unreadable files.
pub(super) fn features(manifest: &Path) -> Vec<String> {
    let mut names = offered(&fs::read_to_string(manifest).unwrap_or_default());
    if !names.is_empty() {
        let sources = sources(&manifest.with_file_name("src"));
        names.retain(|name| sources.iter().any(|(_, text)| is_named(name, text)));
    }
    names
}

/// The paths and texts of the Rust files beneath a directory.
pub(super) fn sources(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut walk = ignore::WalkBuilder::new(directory);
    let files = walk.standard_filters(false).follow_links(true).build().flatten();
    let files = files.filter(|file| file.path().extension().is_some_and(|it| it == "rs"));
    files
        .filter_map(|it| Some((it.path().to_owned(), fs::read_to_string(it.path()).ok()?)))
        .collect()
}

/// The optional dependencies that have a feature of their own name.
fn offered(text: &str) -> Vec<String> {
    let manifest: Value = toml::from_str(text).unwrap_or_default();
    let is_enabled = manifest["package"]["metadata"]["skep"][SETTING] == true;
    let all = manifest["dependencies"].as_object().filter(|_| is_enabled).into_iter().flatten();
    let optional = all.filter(|(_, it)| it["optional"] == true).map(|(name, _)| name.clone());
    let features = &manifest["features"];
    let is_hidden = |name: &str| features.to_string().contains(&format!("\"dep:{name}\""));
    optional.filter(|name| features[name].is_array() || !is_hidden(name)).collect()
}

pub(super) fn is_named(dependency: &str, source: &str) -> bool {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut words = code.flat_map(|line| line.split(|it: char| !it.is_alphanumeric() && it != '_'));
    let name = dependency.replace('-', "_");
    words.any(|word| word == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_optional_dependency_is_enabled_on_request_once_the_source_names_it() {
        let project = tempfile::tempdir().unwrap();
        let manifest = project.path().join("Cargo.toml");
        fs::create_dir_all(project.path().join("src/bin")).unwrap();
        let source = "// unused\nuse {a_b::c, hidden, required};\nfn unused_too() {}";
        fs::write(project.path().join("src/bin/a.rs"), source).unwrap();
        let rest = "features.x = ['dep:hidden']\n[dependencies]\nrequired = '1'\n\
                    a-b.optional = true\nunused.optional = true\nhidden.optional = true";
        for (is_enabled, expected) in [(true, "a-b"), (false, "")] {
            let text = format!("package.metadata.skep.{SETTING} = {is_enabled}\n{rest}");
            fs::write(&manifest, text).unwrap();
            assert_eq!(features(&manifest).join(","), expected);
        }
    }
}
