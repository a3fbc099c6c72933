//! What a reading of compose files takes from the client's shell and directory.
//!
//! Managers remember the inputs that a stack's last deploy had, and refuse a deploy that lacks one.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::load::with_env_files;
use crate::{Compat, Loaded, Options, ReadFile, SourceFile, parse, path};

/// Adds the variables that `files` use to the inputs of `loaded`, and its optional env files and the bind
/// mounts of its directory.
pub fn add_inputs(
    loaded: &mut Loaded,
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) {
    // Docker's dialect reads no `.env`.
    let options = match options.compat {
        Compat::Swarm => options.clone(),
        _ => with_env_files(options, read_file).unwrap_or_else(|_| options.clone()),
    };
    let (inputs, dir) = (&mut loaded.inputs, &path::absolute(&options.working_dir, "."));
    for (name, default) in variables(files) {
        // CI systems export a missing secret as an empty value. The default's own value can be omitted later.
        match options.env.get(&name).filter(|value| !value.is_empty()) {
            Some(value) if Some(value) == default.as_ref() => {}
            value => drop(inputs.insert(name, value.is_some())),
        }
    }
    for service in loaded.project.services.values() {
        for file in service.env_file.iter().filter(|it| !it.required) {
            let path = path::absolute(dir, &file.path);
            let name = path.strip_prefix(dir.as_str()).unwrap_or(&path).trim_start_matches('/');
            inputs.insert(format!("env_file {name}"), read_file.has_entry(&path));
        }
        // The last component of such a source is the checkout's own name, so managers cannot tell that it has moved.
        let binds = service.volumes.iter().filter(|it| it.kind == "bind" && !it.read_only);
        for bind in binds.filter(|it| std::path::Path::new(dir).starts_with(&it.source)) {
            inputs.extend([
                (format!("directory {}", bind.source), true),
                ("directory *".to_owned(), false),
            ]);
        }
    }
}

/// The variables that `files` use, each with its default.
pub(crate) fn variables(files: &[SourceFile<'_>]) -> BTreeMap<String, Option<String>> {
    let mut names = BTreeMap::new();
    for root in files.iter().filter_map(|file| parse::parse(file.text).ok()) {
        collect(&root.value(), &mut names);
    }
    names
}

/// Collects `$NAME` and `${NAME...}`. A variable has no default if one of its uses has none.
fn collect(value: &Value, names: &mut BTreeMap<String, Option<String>>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, names)),
        Value::Object(map) => map.values().for_each(|item| collect(item, names)),
        Value::String(text) => {
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let mut rest = text.as_str();
            while let Some((_, after)) = rest.split_once('$') {
                let body = after.strip_prefix('{');
                let start = body.unwrap_or(after);
                rest = start.trim_start_matches(is_name);
                let name = &start[..start.len() - rest.len()];
                if body.is_some() && !rest.starts_with('}') {
                    let (modifier, after) = rest.split_once('}').unwrap_or_default();
                    let default = modifier.trim_start_matches(':').strip_prefix('-').unwrap_or("");
                    names.entry(name.to_owned()).or_insert(Some(default.to_owned()));
                    // These are used only in some cases.
                    let inner = modifier.split('$').skip(1).map(|it| it.trim_start_matches('{'));
                    for name in inner.filter_map(|it| it.split(|c: char| !is_name(c)).next()) {
                        names.entry(name.to_owned()).or_insert(Some(String::new()));
                    }
                    rest = after;
                } else if name.is_empty() {
                    rest = rest.strip_prefix('$').unwrap_or(rest);
                } else {
                    names.insert(name.to_owned(), None);
                }
            }
        }
        _ => {}
    }
}
