//! Decodes a validated tree into a project: expands short forms, reads env files and makes paths
//! absolute.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skep_api::{CollectMap, Note};

use crate::budget::Budget;
use crate::dialect::Dialect;
use crate::load::Options;
use crate::model::{Project, Service};
use crate::short::whole_numbers;
use crate::{ComposeError, environment, path, ports, volume, warnings};

/// The most ports that one file may publish: all of them. A range of a few characters can expand to
/// 65,536.
const PORTS_MAX: usize = 65_536;
/// How many services a file may have: each takes kilobytes, even if it is empty.
const SERVICES_MAX: usize = 10_000;

/// Decodes trees.
pub(crate) struct Decoder<'a> {
    pub(crate) options: &'a Options,
    pub(crate) dialect: Dialect,
    pub(crate) budget: &'a Budget<'a>,
    /// Warnings to show.
    pub(crate) notices: Vec<Note>,
}

impl Decoder<'_> {
    /// Decodes a tree that matches the schema of format 3.`minor`.
    pub(crate) fn project(
        &mut self,
        mut root: Map<String, Value>,
        minor: u8,
    ) -> Result<Project, ComposeError> {
        count_ports(&root)?;
        let name = text(&root, "name");
        let mut project = Project { name, ..Project::default() };
        project.services = self.services(take(&mut root, "services"))?;
        project.networks = self.objects("network", take(&mut root, "networks"), minor)?;
        project.volumes = self.objects("volume", take(&mut root, "volumes"), minor)?;
        project.secrets = self.objects("secret", take(&mut root, "secrets"), minor)?;
        project.configs = self.objects("config", take(&mut root, "configs"), minor)?;
        project.extensions = decode(Value::Object(root), &[])?;
        Ok(project)
    }

    fn services(
        &mut self,
        section: Map<String, Value>,
    ) -> Result<BTreeMap<String, Service>, ComposeError> {
        if section.len() > SERVICES_MAX {
            let message = format!(
                "a project may have at most {SERVICES_MAX} services, got {}",
                section.len()
            );
            return Err(ComposeError::new(message).hint("split it into several stacks"));
        }
        let mut out = BTreeMap::new();
        // Sorted by name, so that messages have a stable order.
        let sorted: BTreeMap<String, Value> = section.into_iter().collect_map();
        for (name, mut value) in sorted {
            let path = ["services".to_owned(), name.clone()];
            ports::normalize_addresses(&mut value).map_err(|error| error.at(&path))?;
            let mut service: Service = decode(value, &path)?;
            let options = self.options;
            environment::resolve(&mut service, options, self.dialect, self.budget)
                .map_err(|error| error.at(&path).under("env_file"))?;
            self.host_paths(&mut service).map_err(|error| error.at(&path).under("volumes"))?;
            out.insert(name, service);
        }
        Ok(out)
    }

    fn host_paths(&mut self, service: &mut Service) -> Result<(), ComposeError> {
        for mount in service.volumes.iter_mut().filter(|mount| mount.kind == "bind") {
            if mount.source.is_empty() {
                return Err(ComposeError::new(
                    "invalid mount config for type \"bind\": field Source must not be empty",
                ));
            }
            let Options { working_dir, home, .. } = self.options;
            let (source, notice) = volume::host_path(&mount.source, working_dir, home.as_deref());
            mount.source = source;
            self.notices.extend(notice);
        }
        Ok(())
    }

    /// Networks, volumes, secrets or configs. `external` becomes a boolean, with the name apart.
    fn objects<T: DeserializeOwned>(
        &mut self,
        kind: &'static str,
        section: Map<String, Value>,
        minor: u8,
    ) -> Result<BTreeMap<String, T>, ComposeError> {
        let mut out = BTreeMap::new();
        let sorted: BTreeMap<String, Value> = section.into_iter().collect_map();
        for (name, value) in sorted {
            let path = [format!("{kind}s"), name.clone()];
            let mut map = match value {
                Value::Object(map) => map,
                Value::Null => Map::new(),
                _ => {
                    let place = path::display(&path);
                    let text = format!("{place} must be a mapping");
                    return Err(ComposeError::new(text).at(&path));
                }
            };
            self.external(kind, &name, &mut map, minor).map_err(|error| error.at(&path))?;
            if matches!(kind, "secret" | "config") {
                self.object_file(kind, &name, &mut map).map_err(|error| error.at(&path))?;
            }
            out.insert(name, decode(Value::Object(map), &path)?);
        }
        Ok(out)
    }

    fn external(
        &mut self,
        kind: &str,
        name: &str,
        map: &mut Map<String, Value>,
        minor: u8,
    ) -> Result<(), ComposeError> {
        let (external, old_name) = match map.get("external") {
            Some(Value::Object(object)) => (true, text(object, "name")),
            Some(Value::Bool(external)) => (*external, String::new()),
            _ => (false, String::new()),
        };
        map.remove("external");
        if !external {
            // Docker keeps the `x-` keys of external networks and volumes only.
            if matches!(kind, "network" | "volume") {
                map.retain(|key, _| !key.starts_with("x-") || key == "x-cluster-spec");
            }
            return Ok(());
        }
        map.insert("external".to_owned(), Value::Bool(true));
        if kind == "volume" {
            refuse_external_volume_keys(name, map)?;
        }
        let new_name = text(map, "name");
        let chosen = match (old_name.is_empty(), new_name.is_empty()) {
            (false, false) => {
                return Err(ComposeError::new(format!(
                    "{kind} {name}: {kind}.external.name and {kind}.name conflict; only use \
                     {kind}.name"
                )));
            }
            (false, true) => {
                if minor >= if kind == "volume" { 4 } else { 5 } {
                    self.notices.push(warnings::external_name(kind, name));
                }
                old_name
            }
            (true, false) => new_name,
            (true, true) => name.to_owned(),
        };
        map.insert("name".to_owned(), Value::String(chosen));
        Ok(())
    }

    /// Makes the path of a secret's or config's file absolute.
    fn object_file(
        &self,
        kind: &str,
        name: &str,
        map: &mut Map<String, Value>,
    ) -> Result<(), ComposeError> {
        let file = text(map, "file");
        let sources = ["content", "environment", crate::Secret::CONTENT];
        let elsewhere = sources.iter().any(|key| map.contains_key(*key));
        if map.get("external") == Some(&Value::Bool(true)) || elsewhere {
            return Ok(());
        }
        if !text(map, "driver").is_empty() {
            if !file.is_empty() {
                return Err(ComposeError::new(format!(
                    "{kind} {name}: {kind}.driver and {kind}.file conflict; only use {kind}.driver"
                )));
            }
            return Ok(());
        }
        let file = path::absolute(&self.options.working_dir, &file);
        map.insert("file".to_owned(), Value::String(file));
        Ok(())
    }
}

fn text(map: &Map<String, Value>, key: &str) -> String {
    map.get(key).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn refuse_external_volume_keys(name: &str, map: &Map<String, Value>) -> Result<(), ComposeError> {
    let says = |key: &str| match map.get(key) {
        None | Some(Value::Null) => false,
        Some(Value::String(text)) => !text.is_empty(),
        Some(Value::Object(map)) => !map.is_empty(),
        Some(Value::Array(list)) => !list.is_empty(),
        Some(_) => true,
    };
    match ["driver", "driver_opts", "labels"].into_iter().find(|key| says(key)) {
        None => Ok(()),
        Some(key) => Err(ComposeError::new(format!(
            "conflicting parameters \"external\" and {key:?} specified for volume {name:?}"
        ))
        .hint(format!("an external volume is created outside the stack: remove `{key}`"))),
    }
}

fn take(root: &mut Map<String, Value>, key: &str) -> Map<String, Value> {
    match root.remove(key) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

/// Decodes a record from a validated tree. Only a number out of range or a short form can still
/// fail.
fn decode<T: DeserializeOwned>(value: Value, at: &[String]) -> Result<T, ComposeError> {
    serde_path_to_error::deserialize(whole_numbers(value)).map_err(|error| {
        let mut path = at.to_vec();
        path.extend(error.path().iter().filter_map(|segment| match segment {
            serde_path_to_error::Segment::Seq { index } => Some(index.to_string()),
            serde_path_to_error::Segment::Map { key } => Some(key.clone()),
            _ => None,
        }));
        ComposeError::new(format!("{}: {}", path::display(&path), error.inner())).at(&path)
    })
}

fn count_ports(root: &Map<String, Value>) -> Result<(), ComposeError> {
    let mut count = 0;
    let services = root.get("services").and_then(Value::as_object).into_iter().flatten();
    for (name, service) in services {
        for short in service["ports"].as_array().into_iter().flatten().filter_map(ports::short_form)
        {
            count += short.count();
            if count > PORTS_MAX {
                return Err(ComposeError::new(format!(
                    "services.{name}.ports: the services of a file may publish at most \
                     {PORTS_MAX} ports"
                ))
                .at(&["services".to_owned(), name.clone(), "ports".to_owned()]));
            }
        }
    }
    Ok(())
}
