//! Lowers the compose specification to the model: casts strings to numbers and booleans, and moves
//! older keys to `deploy`.

use serde_json::{Map, Value, json};

use crate::{ComposeError, interpolate, short, volume};

/// The tree as the model reads it.
pub(crate) fn lower(mut root: Value) -> Result<Value, ComposeError> {
    for section in ["services", "networks", "volumes", "secrets", "configs"] {
        if let Some(Value::Object(entries)) = root.get_mut(section) {
            for (name, entry) in
                entries.iter_mut().filter(|(_, entry)| section == "services" || !entry.is_null())
            {
                if entry.is_null() {
                    *entry = json!({});
                }
                let mut path = vec![section.to_owned(), name.clone()];
                interpolate::cast_all(entry, &mut path)?;
                if let Some(entry) = entry.as_object_mut() {
                    match section {
                        "services" => service(entry, &path)?,
                        _ => object(entry, section, &path)?,
                    }
                }
            }
        }
    }
    Ok(root)
}

fn service(service: &mut Map<String, Value>, at: &[String]) -> Result<(), ComposeError> {
    service.remove("profiles");
    for key in ["command", "entrypoint"] {
        if service.get(key).is_some_and(Value::is_null) {
            service.remove(key);
        }
    }
    limits(service);
    restart(service);
    tmpfs(service, at)?;
    hosts(service);
    for device in list(service, "devices").filter(|device| device.is_object()) {
        let parts = ["source", "target", "permissions"].map(|key| device[key].as_str());
        let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
        *device = Value::String(Vec::from_iter(parts).join(":"));
    }
    for (index, volume) in list(service, "volumes").enumerate() {
        if let Some(size) = volume.get_mut("tmpfs").and_then(|tmpfs| tmpfs.get_mut("size")) {
            *size = bytes(size).map_err(|error| error.at(&inside(at, "volumes", index)))?;
        }
    }
    Ok(())
}

fn list<'a>(map: &'a mut Map<String, Value>, key: &str) -> impl Iterator<Item = &'a mut Value> {
    map.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

fn inside(at: &[String], key: &str, index: usize) -> Vec<String> {
    [at, &[key.to_owned(), index.to_string()]].concat()
}

/// `cpus`, `mem_limit` and similar keys are defaults for `deploy`.
fn limits(service: &mut Map<String, Value>) {
    const OLDER: [(&str, &[&str]); 5] = [
        ("cpus", &["resources", "limits", "cpus"]),
        ("mem_limit", &["resources", "limits", "memory"]),
        ("mem_reservation", &["resources", "reservations", "memory"]),
        ("pids_limit", &["resources", "limits", "pids"]),
        ("scale", &["replicas"]),
    ];
    for (key, place) in OLDER {
        let Some(value) = service.remove(key) else { continue };
        // Unlimited is expressed by omission.
        let none = matches!(value.as_i64(), Some(..=0)) && key != "scale";
        if !value.is_null() && !none {
            put(service, place, value);
        }
    }
    for kind in ["limits", "reservations"] {
        let cpus = service
            .get_mut("deploy")
            .and_then(|deploy| deploy.get_mut("resources"))
            .and_then(|resources| resources.get_mut(kind))
            .and_then(|limits| limits.get_mut("cpus"));
        if let Some(cpus) = cpus.filter(|cpus| cpus.is_number()) {
            *cpus = Value::String(cpus.to_string());
        }
    }
}

/// Sets a value below `deploy`, if there is none.
fn put(service: &mut Map<String, Value>, place: &[&str], value: Value) {
    let mut node = service.entry("deploy").or_insert(Value::Null);
    for part in place {
        if node.is_null() {
            *node = json!({});
        }
        let Some(map) = node.as_object_mut() else { return };
        node = map.entry(*part).or_insert(Value::Null);
    }
    if node.is_null() {
        *node = value;
    }
}

/// `restart: no` becomes a policy, so that a printed project also keeps it in Docker's swarms.
fn restart(service: &mut Map<String, Value>) {
    if service.get("restart").and_then(Value::as_str) == Some("no") {
        service.remove("restart");
        put(service, &["restart_policy"], json!({"condition": "none"}));
    }
}

/// `tmpfs: /run:size=64m` is a mount like others.
fn tmpfs(service: &mut Map<String, Value>, at: &[String]) -> Result<(), ComposeError> {
    let entries = match service.remove("tmpfs") {
        Some(Value::Array(items)) => items,
        Some(Value::String(one)) => vec![Value::String(one)],
        _ => return Ok(()),
    };
    let mut mounts = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let mount = volume::parse_tmpfs(entry.as_str().unwrap_or_default());
        mounts.push(json!(mount.map_err(|error| error.at(&inside(at, "tmpfs", index)))?));
    }
    let volumes = service.entry("volumes").or_insert_with(|| json!([]));
    if let Some(volumes) = volumes.as_array_mut() {
        volumes.extend(mounts);
    }
    Ok(())
}

/// A size as a number of bytes.
fn bytes(value: &Value) -> Result<Value, ComposeError> {
    let Some(text) = value.as_str() else { return Ok(value.clone()) };
    Ok(json!(volume::size(text)?))
}

/// A name with several addresses is several entries.
fn hosts(service: &mut Map<String, Value>) {
    let Some(Value::Object(map)) = service.get("extra_hosts") else { return };
    if !map.values().any(Value::is_array) {
        return;
    }
    let entries = json!(short::host_entries(map));
    service.insert("extra_hosts".to_owned(), entries);
}

/// A network, volume, secret or config.
fn object(
    object: &mut Map<String, Value>,
    section: &str,
    at: &[String],
) -> Result<(), ComposeError> {
    if !matches!(section, "secrets" | "configs") {
        return Ok(());
    }
    let says = |key: &&str| match object.get(*key) {
        None | Some(Value::Null) => false,
        Some(Value::String(text)) => *key == "content" || !text.is_empty(),
        Some(_) => true,
    };
    let external = matches!(object.get("external"), Some(Value::Bool(true) | Value::Object(_)));
    let sources: Vec<&str> = ["file", "content", "environment", "driver", crate::Secret::CONTENT]
        .into_iter()
        .filter(says)
        .collect();
    let kind = &section[..section.len() - 1];
    let name = &at[1];
    match sources[..] {
        [] if !external => {
            let also = if kind == "config" { ", `content`" } else { "" };
            Err(ComposeError::new(format!("{kind} {name}: no content given"))
                .at(at)
                .hint(format!("set `file`{also} or `environment`, or `external: true`")))
        }
        [] | [_] => Ok(()),
        _ => Err(ComposeError::new(format!(
            "{kind} {name}: {} are mutually exclusive",
            sources.join(" and ")
        ))
        .at(at)),
    }
}
