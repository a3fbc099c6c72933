//! Warnings about valid files that probably do not mean what their author thinks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_api::excerpt;

use crate::load::{load_as, with_env_files};
use crate::schema::nearest;
use crate::{
    Compat, Dialect, Interpolation, Loaded, Options, Project, ReadFile, Service, SourceFile,
    Warning, parse,
};

/// How many names a warning lists.
const NAMES_MAX: usize = 20;

/// Adds warnings to what [`load`](crate::load()) returned for the same arguments: where Compose and
/// Swarm read the files differently, and where a slip has no other symptom. `--compat=swarm` gets
/// only Docker's own warnings.
pub fn advise(
    loaded: &mut Loaded,
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) {
    if options.compat == Compat::Swarm || options.interpolation == Interpolation::Off {
        return;
    }
    let Ok(options) = with_env_files(options, read_file) else { return };
    let project = &loaded.project;
    let mut notices = Vec::from_iter(unset_variables(files, &options.env));
    let has_variables = project.services.values().any(|it| !it.environment.is_empty());
    if loaded.dialect == Dialect::Swarm
        && has_variables
        && let Ok(other) = load_as(Dialect::Spec, files, &options, read_file)
    {
        notices.extend(other_environment(project, &other.project));
    }
    let awaited = project.migrations();
    for (name, service) in &project.services {
        let found = about_service(project, service, awaited.contains(name.as_str()));
        notices.extend(found.into_iter().map(|text| format!("service {name}: {text}")));
    }
    // The notices say more about this key.
    loaded.warnings.retain_mut(|warning| {
        let Warning::Unsupported(keys) = warning else { return true };
        keys.retain(|key| key != "restart");
        !keys.is_empty()
    });
    loaded.warnings.extend(notices.into_iter().map(Warning::Notice));
}

fn about_service(project: &Project, service: &Service, is_migration: bool) -> Vec<String> {
    let mut found = Vec::new();
    if service.deploy.restart_policy.is_some() && !service.restart.is_empty() {
        found.push("`restart` has no effect, because `deploy.restart_policy` is set".to_owned());
    } else if service.restart == "no" && !(is_migration && service.runs_once_if_awaited()) {
        found.push(
            "`restart: \"no\"` is read as by `docker stack deploy`, so tasks are restarted. To run \
             them once as Compose does, set `deploy.restart_policy.condition: none`."
                .to_owned(),
        );
    }
    for need in service.depends_on.0.iter().filter(|it| !project.services.contains_key(&it.service))
    {
        let near = nearest(&need.service, project.services.keys().map(String::as_str));
        let near = near.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
        let name = excerpt(&need.service);
        found.push(format!("waits for `{name}`, which is not a service of this file{near}"));
    }
    for key in service.extensions.0.keys().filter(|key| *key != "x-skep") {
        if key.len() < 10 && skep_api::edit_distance(&key.to_lowercase(), "x-skep") <= 1 {
            found.push(format!("`{key}` has no effect; did you mean `x-skep`?"));
        }
    }
    let flag = service.extensions.0.get("x-skep").map(|options| &options["before_update"]);
    if !is_migration && flag.is_some_and(|flag| *flag == true || *flag == "true") {
        found.push(
            "`before_update` has no effect until another service depends on this one with \
             `condition: service_completed_successfully`"
                .to_owned(),
        );
    }
    found
}

/// Names the variables that the specification would give other values. The values may be passwords.
fn other_environment(project: &Project, other: &Project) -> Option<String> {
    let affected = project.services.iter().filter_map(|(name, service)| {
        let theirs = &other.services.get(name)?.environment;
        let differing = service
            .environment
            .iter()
            .filter(|(key, value)| theirs.get(*key).and_then(Option::as_ref) != value.as_ref());
        let keys = list(differing.map(|(key, _)| key.clone()))?;
        Some(format!("{keys} (service {name})"))
    });
    Some(format!(
        "The file is read as by `docker stack deploy`: quotes, `$` and `#` in an env file are part \
         of the value, and an empty value is taken from your environment. Compose would set these \
         variables differently: {}. Choose a dialect with --compat=spec or --compat=swarm.",
        list(affected)?
    ))
}

fn unset_variables(files: &[SourceFile<'_>], env: &BTreeMap<String, String>) -> Option<String> {
    let mut names = BTreeSet::new();
    for root in files.iter().filter_map(|file| parse::parse(file.text).ok()) {
        collect_variables(&root.value(), &mut names);
    }
    let unset = list(names.into_iter().filter(|name| !env.contains_key(name)))?;
    Some(format!(
        "These variables are not set and become empty: {unset}. Set them in your environment or in \
         `.env`, or write `$$` for a literal `$`."
    ))
}

/// Collects `$NAME` and `${NAME}`. A variable with a default may be unset.
fn collect_variables(value: &Value, names: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_variables(item, names)),
        Value::Object(map) => map.values().for_each(|item| collect_variables(item, names)),
        Value::String(text) => {
            let mut rest = text.as_str();
            while let Some((_, after)) = rest.split_once('$') {
                let body = after.strip_prefix('{');
                let start = body.unwrap_or(after);
                rest = start.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
                let name = &start[..start.len() - rest.len()];
                if body.is_some() && !rest.starts_with('}') {
                    // Its default is used only in some cases.
                    rest = rest.split_once('}').map_or("", |(_, rest)| rest);
                } else if name.is_empty() {
                    rest = rest.strip_prefix('$').unwrap_or(rest);
                } else {
                    names.insert(name.to_owned());
                }
            }
        }
        _ => {}
    }
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let mut items: Vec<_> = items.take(NAMES_MAX + 1).collect();
    if let Some(last) = items.get_mut(NAMES_MAX) {
        "and more".clone_into(last);
    }
    (!items.is_empty()).then(|| items.join(", "))
}
