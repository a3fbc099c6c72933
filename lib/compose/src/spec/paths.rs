//! Makes a file's paths absolute before it is merged with files from other directories.

use serde_json::{Map, Value};
use skep_api::{ComposedPart, PartRole};

use crate::path;

/// Resolves the tree's paths against a directory.
pub(crate) fn resolve(mut root: Value, dir: &str) -> Value {
    for section in ["secrets", "configs"] {
        for object in entries(&mut root, section) {
            one(object.get_mut("file"), dir);
        }
    }
    for service in entries(&mut root, "services") {
        match service.get_mut("build") {
            Some(Value::Object(build)) => build_context(build.get_mut("context"), dir),
            context => build_context(context, dir),
        }
        each(service.get_mut("env_file"), dir);
        each(service.get_mut("label_file"), dir);
        volumes(service.get_mut("volumes"), dir);
        for (_, option) in PartRole::OPTIONS {
            parts(service.get_mut("x-skep").and_then(|all| all.get_mut(option)), dir);
        }
    }
    root
}

fn entries<'a>(
    root: &'a mut Value,
    section: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    let section = root.get_mut(section).and_then(Value::as_object_mut);
    section.into_iter().flat_map(|map| map.values_mut()).filter_map(Value::as_object_mut)
}

/// A path, or a mapping with `path`.
fn one(value: Option<&mut Value>, dir: &str) {
    match value {
        Some(Value::String(text)) => *text = path::absolute(dir, text),
        Some(Value::Object(map)) => one(map.get_mut("path"), dir),
        _ => {}
    }
}

fn each(value: Option<&mut Value>, dir: &str) {
    match value {
        Some(Value::Array(items)) => items.iter_mut().for_each(|item| one(Some(item), dir)),
        value => one(value, dir),
    }
}

/// A build context, unless it is remote.
fn build_context(value: Option<&mut Value>, dir: &str) {
    if let Some(Value::String(text)) = value {
        let elsewhere = text.contains("://")
            || text.starts_with("git@")
            || text.starts_with("github.com/")
            || text.contains(".git#");
        if !elsewhere {
            *text = path::absolute(dir, text);
        }
    }
}

/// The paths among the parts of a composition.
fn parts(value: Option<&mut Value>, dir: &str) {
    match value {
        Some(Value::Array(items)) => items.iter_mut().for_each(|item| parts(Some(item), dir)),
        Some(Value::String(text)) if ComposedPart::is_path(text) && !text.contains(',') => {
            *text = path::absolute(dir, text);
        }
        _ => {}
    }
}

/// Host directories.
fn volumes(value: Option<&mut Value>, dir: &str) {
    for item in value.and_then(Value::as_array_mut).into_iter().flatten() {
        match item {
            Value::String(text) if text.starts_with('.') => {
                if let Some((source, rest)) = text.split_once(':') {
                    *text = format!("{}:{rest}", path::absolute(dir, source));
                }
            }
            Value::Object(map) if map.get("type").and_then(Value::as_str) == Some("bind") => {
                let source = map.get_mut("source");
                if let Some(Value::String(text)) = source
                    && !text.is_empty()
                    && !text.starts_with(['~', '\\'])
                    && !path::is_windows_absolute(text)
                {
                    *text = path::absolute(dir, text);
                }
            }
            _ => {}
        }
    }
}
