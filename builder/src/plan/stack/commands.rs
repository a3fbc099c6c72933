//! Replaces the commands that were written for a container with what tasks can run.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;
use skep_api::{CollectMap, Error, Result};
use skep_compose::{
    Build, Condition, Dependency, Deploy, FileReference, Healthcheck, Project, Secret, Service,
    VolumeMount, is_cleared,
};

use super::withheld::secret_name;
use super::{Stack, earlier, settings};
use crate::plan::dockerfile::start::{Invocation, Launch};
use crate::plan::project::WEB;

const OPTIONS: &str = "x-skep";
/// The options that a migration takes from its service. The others concern serving.
const SHARED_OPTIONS: [&str; 9] = [
    "blobs",
    "connections",
    "egress",
    "extra_hosts",
    "layer_mib",
    "llm",
    "stores",
    "upstreams",
    "volume_affinity",
];

/// The build of the image that the service runs, which may be another service's.
pub fn build_of<'a>(project: &'a Project, service: &'a Service) -> Option<&'a Build> {
    let sharing =
        project.services.values().filter(|it| !it.image.is_empty() && it.image == service.image);
    let mut builds = [service].into_iter().chain(sharing).map(|it| &it.build);
    builds.find(|it| **it != Build::default() && !service.is_external())
}

/// The service whose command gives the entry point of the image that `name` builds.
pub fn of_image(
    project: &Project,
    invocations: &BTreeMap<String, Invocation>,
    name: &str,
    tag: &str,
) -> Result<Option<Invocation>> {
    let services = project.services.iter();
    let servers = services.filter(|(_, it)| it.image == tag && it.command.is_empty());
    let servers = Vec::from_iter(servers.filter_map(|(name, _)| invocations.get(name)));
    let programs =
        |it: &Invocation| it.command.concat().replace(|it: char| it.is_ascii_digit(), "");
    if let Some(other) = servers.iter().find(|it| programs(it) != programs(servers[0])) {
        let (first, other) = (&servers[0].name, &other.name);
        return Err(Error::invalid(format!(
            "{first} and {other} start different servers, and the image {tag} can have only one"
        ))
        .hint(format!("give service {other} its own `build:` and `image:`")));
    }
    let web = invocations.get(WEB).filter(|it| {
        it.is_generated && project.services[WEB].build == project.services[name].build
    });
    let mut chosen = web.or(servers.first().copied()).or(invocations.get(name)).cloned();
    if let Some(chosen) = &mut chosen {
        chosen.settings.extend(servers.iter().skip(1).flat_map(|it| it.settings.clone()));
    }
    Ok(chosen)
}

pub(super) fn has_option(service: &Service, name: &str) -> bool {
    service.extensions.0.get(OPTIONS).is_some_and(|options| !options[name].is_null())
        || service.deploy.labels.contains_key(&format!("skep.{name}"))
}

/// How the compose file starts the service.
pub fn invocation(stack: &Stack<'_>, name: &str, service: &Service) -> Invocation {
    let files = service.configs.iter().chain(&service.secrets).map(|it| it.target.clone());
    Invocation {
        name: name.to_owned(),
        entrypoint: service.entrypoint.clone(),
        command: service.command.clone(),
        clears_entrypoint: is_cleared(name, "entrypoint", &stack.sources),
        clears_command: is_cleared(name, "command", &stack.sources),
        directory: service.working_dir.clone(),
        variables: service
            .environment
            .clone()
            .into_iter()
            .filter_map(|it| Some((it.0, it.1?)))
            .collect_map(),
        mounts: service.volumes.iter().map(|it| it.target.clone()).chain(files).collect(),
        settings: settings::mounted(stack, service),
        is_reached: !service.ports.is_empty()
            || !service.expose.is_empty()
            || has_option(service, "routes"),
        is_generated: stack.is_generated,
        had_dockerfile: service.deploy.labels.contains_key(earlier::LABEL),
    }
}

/// Gives the `invoked` service its new command, and adds its migrations and companions to the project.
pub fn apply(
    project: &mut Project,
    stack: &str,
    invoked: &Invocation,
    context: &Path,
    mut launch: Launch,
) {
    let (name, is_generated) = (invoked.name.as_str(), invoked.is_generated);
    let Some(mut service) = project.services.remove(name) else { return };
    if launch.is_dropped {
        let all = project.services.values_mut();
        return all.for_each(|it| it.depends_on.0.retain(|it| it.service != name));
    }
    add_mounts(project, &mut service, invoked, context, &mut launch);
    let stem = match name {
        WEB if is_generated && !launch.has_dockerfile => "migrate".to_owned(),
        _ if invoked.is_release() => name.to_owned(),
        _ => format!("{name}-migrate"),
    };
    let unused = |project: &Project, stem: &str| free(stem, |it| project.services.contains_key(it));
    // A Procfile's `release` or the user may have stated a step already.
    let is_stated = |step: &Launch, it: &Service| {
        let mut variables = step.variables.iter().filter(|it| it.0 != "PORT");
        has_option(it, "before_update")
            && (&it.command, &it.build, &it.volumes)
                == (&step.command, &service.build, &service.volumes)
            && variables.all(|(name, value)| it.environment.get(name) == Some(&Some(value.clone())))
    };
    let (mut steps, is_assumed) = (std::mem::take(&mut launch.migrations), !launch.has_dockerfile);
    steps.retain(|step| !(is_assumed && project.services.values().any(|it| is_stated(step, it))));
    for step in steps {
        let mut migration = launched(as_migration(service.clone()), step);
        if is_generated {
            migration.build = service.build.clone();
        } else if migration.image.is_empty() {
            migration.image = format!("{stack}-{name}:latest").to_lowercase();
        }
        let own = unused(project, &stem);
        project.services.insert(own.clone(), migration);
        service.depends_on.0.push(after(own));
    }
    let own = if invoked.is_release() { unused(project, name) } else { name.to_owned() };
    for other in
        project.services.values_mut().filter(|it| own != name && !has_option(it, "before_update"))
    {
        other.depends_on.0.push(after(own.clone()));
    }
    let companions = std::mem::take(&mut launch.companions);
    project.services.insert(own, launched(service.clone(), launch));
    (service.ports, service.restart) = (Vec::new(), "on-failure".to_owned());
    for companion in companions {
        project.services.insert(unused(project, name), launched(service.clone(), companion));
    }
}

/// Gives the service its env files, and the volume that it shares with its migrations.
fn add_mounts(
    project: &mut Project,
    service: &mut Service,
    invoked: &Invocation,
    context: &Path,
    launch: &mut Launch,
) {
    let (name, is_generated) = (&invoked.name, invoked.is_generated);
    for (file, target) in std::mem::take(&mut launch.secrets) {
        let stem = if is_generated { secret_name(&file) } else { format!("{name}-dotenv") };
        let file = context.join(file).display().to_string();
        // The user's own compose file may define that secret in another way.
        let is_other = |it: &Secret| is_generated && it.file != file;
        let source = free(&stem, |it| project.secrets.get(it).is_some_and(is_other));
        project
            .secrets
            .entry(source.clone())
            .or_insert_with(|| Secret { file, ..Secret::default() });
        service.secrets.push(FileReference { source, target, ..FileReference::default() });
    }
    if let Some(target) = launch.shared {
        let source = format!("{name}-sqlite");
        project.volumes.entry(source.clone()).or_default();
        service.volumes.push(VolumeMount {
            kind: "volume".to_owned(),
            source,
            target: target.to_owned(),
            ..VolumeMount::default()
        });
    }
}

/// The first of `STEM`, `STEM-2` and so on that is not taken.
fn free(stem: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut names = [stem.to_owned()].into_iter().chain((2..).map(|at| format!("{stem}-{at}")));
    names.find(|it| !is_taken(it)).unwrap_or_default()
}

fn after(service: String) -> Dependency {
    Dependency {
        service,
        condition: Condition::CompletedSuccessfully,
        restart: false,
        required: true,
    }
}

/// `ENV` is repeated in the service, because nodes of 0.5.0 do not read it from such an image.
fn launched(mut service: Service, launch: Launch) -> Service {
    for (name, value) in launch.variables {
        // A service would take it for a template.
        let is_literal = value.contains("{{") && !service.environment.contains_key(&name);
        if !is_literal && service.environment.get(&name) != Some(&None) {
            service.environment.insert(name, Some(value));
        }
    }
    Service { entrypoint: Vec::new(), command: launch.command, ..service }
}

fn as_migration(mut service: Service) -> Service {
    let mut options = service
        .extensions
        .0
        .get(OPTIONS)
        .and_then(|it| it.as_object())
        .cloned()
        .unwrap_or_default();
    options.retain(|name, _| SHARED_OPTIONS.contains(&name.as_str()));
    options.insert("before_update".to_owned(), json!(true));
    service.extensions.0.insert(OPTIONS.to_owned(), options.into());
    service.networks.values_mut().for_each(|network| *network = None);
    let of_host = ["docker.sock", "/etc/localtime", "/etc/timezone"];
    service.volumes.retain(|mount| !of_host.iter().any(|it| mount.source.ends_with(it)));
    let Deploy { mut labels, resources, placement, .. } = std::mem::take(&mut service.deploy);
    labels.retain(|label, _| {
        SHARED_OPTIONS.iter().any(|it| label.starts_with(&format!("skep.{it}")))
    });
    Service {
        build: Build::default(),
        deploy: Deploy { labels, resources, placement, ..Deploy::default() },
        healthcheck: Some(Healthcheck { disable: true, ..Healthcheck::default() }),
        ports: Vec::new(),
        devices: Vec::new(),
        restart: String::new(),
        container_name: String::new(),
        hostname: String::new(),
        ..service
    }
}
