//! Selects services by `profiles` and checks their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::ComposeError;
use crate::model::Project;

/// Removes services with inactive profiles. The dependencies of the rest must exist.
pub(crate) fn choose(mut root: Value, profiles: &[String]) -> Result<Value, ComposeError> {
    let Some(Value::Object(services)) = root.get_mut("services").map(Value::take) else {
        return Ok(root);
    };
    let wanted = |service: &Value| {
        let own: Vec<&str> = service
            .get("profiles")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        own.is_empty() || profiles.iter().any(|name| name == "*" || own.contains(&name.as_str()))
    };
    let (mut chosen, mut left) = (Map::new(), BTreeMap::new());
    for (name, service) in services {
        if wanted(&service) {
            chosen.insert(name, service);
        } else {
            left.insert(name, service);
        }
    }
    let names: BTreeSet<String> = chosen.keys().cloned().collect();
    for (name, service) in &mut chosen {
        check_dependencies(name, service, &names, &left)?;
    }
    root["services"] = Value::Object(chosen);
    Ok(root)
}

/// Rejects missing dependencies, or drops them if optional.
fn check_dependencies(
    name: &str,
    service: &mut Value,
    names: &BTreeSet<String>,
    left: &BTreeMap<String, Value>,
) -> Result<(), ComposeError> {
    let missing = |on: &str| {
        let at = ["services", name, "depends_on", on].map(str::to_owned);
        let error = match left.get(on) {
            Some(service) => {
                let profiles = &service["profiles"];
                ComposeError::new(format!(
                    "service {on:?} is required by {name:?} but is disabled. Can be enabled by \
                     profiles {profiles}"
                ))
                .hint("name one of them with --profile")
            }
            None => ComposeError::new(format!(
                "service {name:?} depends on undefined service {on:?}: invalid compose project"
            ))
            .hint(
                match crate::schema::nearest(on, names.iter().map(String::as_str)) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "add that service, or remove it from `depends_on`".to_owned(),
                },
            ),
        };
        error.at(&at)
    };
    match service.get_mut("depends_on") {
        Some(Value::Array(list)) => {
            let mut list = list.iter().filter_map(Value::as_str);
            list.find(|on| !names.contains(*on)).map_or(Ok(()), |on| Err(missing(on)))
        }
        Some(Value::Object(map)) => {
            let optional = |entry: &Value| {
                matches!(entry.get("required"), Some(Value::Bool(false)))
                    || entry.get("required").and_then(Value::as_str) == Some("false")
            };
            map.retain(|on, entry| names.contains(on) || !optional(entry));
            map.keys().find(|on| !names.contains(*on)).map_or(Ok(()), |on| Err(missing(on)))
        }
        _ => Ok(()),
    }
}

/// Refuses services that wait for each other.
pub(crate) fn check_cycles(project: &Project) -> Result<(), ComposeError> {
    let mut done = BTreeSet::new();
    for name in project.services.keys() {
        if let Some(cycle) = cycle_from(name, project, &mut done) {
            let at = ["services".to_owned(), cycle[0].to_owned(), "depends_on".to_owned()];
            let text = format!("dependency cycle detected: {}", cycle.join(" -> "));
            return Err(ComposeError::new(text).at(&at).hint("remove one of these dependencies"));
        }
    }
    Ok(())
}

/// Walks dependencies without recursion: a chain may have thousands.
fn cycle_from<'a>(
    start: &'a str,
    project: &'a Project,
    done: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    let mut way: Vec<(&str, usize)> = vec![(start, 0)];
    let mut on_way = BTreeSet::from([start]);
    while let Some((name, next)) = way.last_mut() {
        if done.contains(*name) {
            on_way.remove(*name);
            way.pop();
            continue;
        }
        let needs = project.services.get(*name).map(|service| &service.depends_on.0);
        let Some(need) = needs.and_then(|needs| needs.get(*next)) else {
            done.insert(*name);
            continue;
        };
        *next += 1;
        let on = need.service.as_str();
        if !on_way.insert(on) {
            let from = way.iter().position(|(name, _)| *name == on).unwrap_or(0);
            let cycle = way[from..].iter().map(|(name, _)| *name).chain([on]);
            return Some(cycle.collect());
        }
        way.push((on, 0));
    }
    None
}
