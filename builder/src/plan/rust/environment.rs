//! The variables that `cargo run` would give a program.
//!
//! The project's own `[env]` goes into its generated compose file. The shell's variables and the settings
//! outside the project belong to one machine and may be secret, so only `skep up` passes them on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::facts::Facts;
use crate::formats::normalized;

/// One entry of `[env]`.
pub(crate) struct Setting {
    pub(crate) value: String,
    /// It wins over an exported variable.
    pub(crate) is_forced: bool,
}

/// The `[env]` of the settings in `directories` and of their includes. An earlier directory takes precedence.
pub(crate) fn settings(
    directories: &[PathBuf],
    read: &dyn Fn(&Path) -> Option<String>,
) -> BTreeMap<String, Setting> {
    let file_in = |directory: &PathBuf| {
        let files = ["config", "config.toml"].map(|name| directory.join(name));
        files.into_iter().find(|it| read(it).is_some())
    };
    let mut pending = Vec::from_iter(directories.iter().rev().filter_map(file_in));
    let (mut all, mut seen) = (BTreeMap::new(), BTreeSet::new());
    while let Some(file) = pending.pop() {
        let Some(text) = read(&file).filter(|_| seen.insert(file.clone())) else { continue };
        let parsed: Value = toml::from_str(&text).unwrap_or_default();
        let base = file.ancestors().nth(2).unwrap_or(Path::new("/"));
        for (name, it) in parsed["env"].as_object().into_iter().flatten() {
            let Some(value) = it.as_str().or(it["value"].as_str()) else { continue };
            let base = if it["relative"] == true { base } else { Path::new("") };
            let (value, is_forced) = (base.join(value).display().to_string(), it["force"] == true);
            all.entry(name.clone()).or_insert(Setting { value, is_forced });
        }
        let included = parsed["include"].as_array().into_iter().flatten();
        let included = included.filter_map(|it| it.as_str().or(it["path"].as_str()));
        pending.extend(included.map(|it| normalized(&file.with_file_name(it))));
    }
    all
}

/// Those of the project's own settings. In a task, the project is at `/`.
pub(crate) fn variables(facts: &Facts) -> Vec<(String, String)> {
    let read = |path: &Path| facts.text(path.strip_prefix("/").ok()?);
    settings(&["/.cargo".into()], &read).into_iter().map(|(name, it)| (name, it.value)).collect()
}
