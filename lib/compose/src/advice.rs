//! Warnings about valid files that probably do not mean what their author thinks.

use std::collections::BTreeSet;

use skep_api::{Note, excerpt};

use crate::convert::is_misspelt_own_key;
use crate::inputs::variables;
use crate::load::{load_as, with_env_files};
use crate::schema::nearest;
use crate::{
    Compat, Dialect, Interpolation, Loaded, Options, Project, ReadFile, Service, SourceFile,
    Warning, warnings,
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
    let unset = variables(files).into_iter();
    let unset =
        unset.filter(|(name, default)| default.is_none() && !options.env.contains_key(name));
    let mut notices = Vec::from_iter(list(unset.map(|it| it.0)).map(warnings::unset_variables));
    let other = other_reading(loaded, files, &options, read_file);
    // A key of the Compose Specification changes the dialect, and with it values that the user has not edited.
    let is_swarm = loaded.dialect == Dialect::Swarm;
    if !is_swarm || other.is_some() {
        loaded.inputs.insert("Compose's dialect".to_owned(), !is_swarm);
    }
    if options.compat == Compat::Both && (!is_swarm || other.is_some()) {
        loaded.inputs.insert("Swarm's dialect".to_owned(), is_swarm);
    }
    notices.extend(other);
    let project = &loaded.project;
    let awaited = project.migrations();
    for (name, service) in &project.services {
        let found = about_service(project, service, awaited.contains(name.as_str()));
        notices.extend(found.into_iter().map(|text| warnings::of_service(name, text)));
    }
    // The notices say more about this key.
    loaded.warnings.retain_mut(|warning| {
        let Warning::Unsupported(keys) = warning else { return true };
        keys.retain(|key| key != "restart");
        !keys.is_empty()
    });
    loaded.warnings.extend(notices.into_iter().map(Warning::Notice));
}

fn about_service(project: &Project, service: &Service, is_migration: bool) -> Vec<Note> {
    let mut found = Vec::new();
    if service.deploy.restart_policy.is_some() && !service.restart.is_empty() {
        found.push(warnings::overridden_restart());
    }
    for need in service.depends_on.0.iter().filter(|it| !project.services.contains_key(&it.service))
    {
        let near = nearest(&need.service, project.services.keys().map(String::as_str));
        let near = near.map(|name| format!("; did you mean `{name}`?")).unwrap_or_default();
        let name = excerpt(&need.service);
        found.push(warnings::unknown_dependency(name, near));
    }
    let misspelt = service.extensions.0.keys().filter(|key| is_misspelt_own_key(key));
    found.extend(misspelt.map(warnings::misspelt_extension));
    let flag = service.extensions.0.get("x-skep").map(|options| &options["before_update"]);
    if !is_migration && flag.is_some_and(|flag| *flag == true || *flag == "true") {
        found.push(warnings::unused_before_update());
    }
    found
}

/// The warning if `stack deploy` keeps Swarm's reading, and Compose's gives other values.
fn other_reading(
    loaded: &Loaded,
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Option<Note> {
    if loaded.dialect != Dialect::Swarm {
        return None;
    }
    let options = Options { compat: Compat::Spec, ..options.clone() };
    let other = load_as(Dialect::Spec, files, &options, read_file).ok()?;
    Some(warnings::other_reading(differences(&loaded.project, &other.project)?))
}

/// Names the [`settings`] in which two readings differ. Their values may be passwords.
fn differences(project: &Project, other: &Project) -> Option<String> {
    list(project.services.iter().filter_map(|(name, service)| {
        let ours = settings(project, service);
        let theirs = settings(other, other.services.get(name)?);
        let mut keys = BTreeSet::new();
        keys.extend(ours.symmetric_difference(&theirs).map(|(key, _)| key.clone()));
        Some(format!("{} (service {name})", list(keys.into_iter())?))
    }))
}

/// The names and values of the settings that select a service's credentials and data.
fn settings<'a>(project: &'a Project, service: &'a Service) -> BTreeSet<(String, Vec<&'a str>)> {
    let mut all = BTreeSet::new();
    for (name, value) in &service.environment {
        all.extend(value.as_deref().map(|value| (name.clone(), vec![value])));
    }
    for (key, words) in [("command", &service.command), ("entrypoint", &service.entrypoint)] {
        all.insert((format!("`{key}`"), words.iter().map(String::as_str).collect()));
    }
    for mount in service.volumes.iter().filter(|mount| !mount.source.is_empty()) {
        let name = project.volumes.get(&mount.source).map_or("", |volume| volume.name.as_str());
        all.insert((format!("the volume at {}", mount.target), vec![mount.source.as_str(), name]));
    }
    for reference in &service.secrets {
        let Some(secret) = project.secrets.get(&reference.source) else { continue };
        let origin = if secret.external { &secret.name } else { &secret.file };
        let place = vec![origin.as_str(), reference.target.as_str()];
        all.insert((format!("the secret {}", reference.source), place));
    }
    all
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let mut items: Vec<_> = items.take(NAMES_MAX + 1).collect();
    if let Some(last) = items.get_mut(NAMES_MAX) {
        "and more".clone_into(last);
    }
    (!items.is_empty()).then(|| items.join(", "))
}
