//! Finds all that stands in the way of a deploy, before it builds or changes anything.
//!
//! The conversion and the managers' dry run each stop at their first error. The survey takes that
//! setting out of a copy of the project and repeats them, so it needs no copy of their rules.
//!
//! Some obstacles are uncertain: an image may be loaded later, or a build may create a directory.
//! Those stop no deploy, and are listed only beside a certain one.

use skep_api::Error;
use skep_compose::{Project, Service};

use super::{Stack, mounts, proxies};

/// Replaces an image that is an obstacle, so that the rest of its service is checked.
const STAND_IN_IMAGE: &str = "unresolved";

pub struct Obstacle {
    /// Its hint has the fix and the line.
    pub error: Error,
    pub is_certain: bool,
    /// The key of a service or a network, and its change.
    pub remedy: Option<(String, Remedy)>,
}

/// How an override file removes an obstacle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// Docker runs the server, and tasks reach these ports of it.
    Bind(Vec<u16>),
    /// Docker runs the service, and no task needs it.
    LeaveToDocker,
    /// The services behind this proxy get its ports, or routes.
    OmitProxy,
    /// Routes replace the rules with which this site passes requests on.
    Route,
    /// The service is built from its source. `dockerfile` is a path, a text, or empty for the default.
    Build {
        context: std::path::PathBuf,
        dockerfile: String,
    },
    /// The single file that is mounted at this target becomes a secret.
    PassFile(String),
    /// A mount's missing source is created, as Docker does.
    Create(std::path::PathBuf),
    /// The mount with this target is removed.
    Unmount(String),
    DisableHealthCheck,
    /// A comment explains a risk, and has the build argument that accepts it.
    Accept {
        keys: String,
        reason: String,
    },
    /// The network loses `driver: bridge`, which is the default of Docker Compose anyway.
    DefaultDriver,
}

impl Obstacle {
    /// Whether the override file removes it without a further edit.
    pub fn is_removable(&self) -> bool {
        !matches!(self.remedy, None | Some((_, Remedy::Accept { .. })))
    }
}

/// Keeps the obstacles that a build removes, and gives their services that build.
pub fn add_builds(project: &mut Project, all: &mut Vec<Obstacle>) {
    all.retain(|obstacle| {
        let Some((name, Remedy::Build { context, dockerfile })) = &obstacle.remedy else {
            return false;
        };
        let Some(service) = project.services.get_mut(name) else { return false };
        service.build.context = context.display().to_string();
        service.build.dockerfile.clone_from(dockerfile);
        if dockerfile.contains('\n') {
            service.image.clear();
        }
        true
    });
}

/// A copy of the project, from which each setting that is an obstacle is taken out.
pub struct Trial {
    pub project: Project,
    pub obstacles: Vec<Obstacle>,
    /// `skep up` creates external objects after the survey. Options can refer to a file's content.
    pub lacks_files: bool,
}

/// The deploy that is tried.
#[derive(Clone, Copy)]
pub struct Deploy {
    pub builds: bool,
    /// It is that of `skep up`.
    pub is_local: bool,
    /// An override file is about to be written.
    pub is_for_override: bool,
}

impl Trial {
    /// Adds the obstacles of mounts and sites to those of builds and images.
    pub fn new(stack: Stack<'_>, mut all: Vec<Obstacle>, deploy: Deploy) -> Self {
        let mut project = stack.project.clone();
        // An unknown image may be a component, unless an override file is about to leave it out.
        let left_out =
            all.iter().filter(|it| it.is_removable() && (it.is_certain || deploy.is_for_override));
        for (name, _) in left_out.filter_map(|it| it.remedy.as_ref()) {
            project.services.insert(name.clone(), stand_in());
        }
        if deploy.builds {
            let stack = Stack { project: &project, ..stack };
            all.extend(mounts::find(&stack, deploy.is_local));
            all.extend(proxies::of_sites(&stack));
            let unnamed = project.services.values_mut().filter(|it| it.image.is_empty());
            for service in unnamed.filter(|it| !it.build.context.is_empty()) {
                STAND_IN_IMAGE.clone_into(&mut service.image);
            }
        }
        let external = project.networks.values_mut().filter(|it| deploy.is_local && it.external);
        external.for_each(|it| *it = Default::default());
        let has_external = project.secrets.values().any(|it| it.external)
            || project.configs.values().any(|it| it.external);
        Self { project, obstacles: all, lacks_files: deploy.is_local && has_external }
    }

    /// Records the `error` of the setting at `path`. Returns whether the project has changed.
    pub fn record(&mut self, path: &[String], error: Error) -> bool {
        let Self { project, obstacles: all, .. } = self;
        let path = Vec::from_iter(path.iter().map(String::as_str));
        let remedy = match path[..] {
            ["services", name, "healthcheck", "test"] => {
                Some((name.to_owned(), Remedy::DisableHealthCheck))
            }
            ["networks", name, ..]
                if project.networks.get(name).is_some_and(|it| it.driver == "bridge") =>
            {
                Some((name.to_owned(), Remedy::DefaultDriver))
            }
            _ => None,
        };
        let is_repeated = all.iter().any(|it| it.error.message == error.message);
        all.extend((!is_repeated).then_some(Obstacle { error, is_certain: true, remedy }));
        let before = project.clone();
        take_out(project, if is_repeated { &path[..path.len().min(2)] } else { &path[..] });
        *project != before
    }
}

/// One error that lists them. A single one stays as it is, unless an override file removes it.
pub fn answer(stack: &str, all: &[Obstacle], builds: bool) -> Error {
    let certain = Vec::from_iter(all.iter().filter(|it| it.is_certain));
    let removable = all.iter().filter(|it| it.is_removable()).count();
    if let [
        Obstacle {
            error,
            remedy:
                None
                | Some((_, Remedy::DisableHealthCheck | Remedy::DefaultDriver | Remedy::Accept { .. })),
            ..
        },
    ] = certain[..]
        && (all.len() == 1 || !builds)
    {
        return error.clone();
    }
    let count = all.len();
    let noun = if count == 1 { "obstacle" } else { "obstacles" };
    let mut text = format!("stack {stack} has {count} {noun}; nothing was built or changed");
    for (index, Obstacle { error, .. }) in all.iter().enumerate() {
        text += &format!("\n\n{}. {}", index + 1, error.message);
        text.extend(error.hint.iter().map(|hint| format!("\n   fix: {hint}")));
    }
    let hint = format!(
        "`skep up --write-override` writes a file that removes {removable} of them on this machine"
    );
    Error { hint: (removable > 0).then_some(hint), ..Error::invalid(text) }
}

fn stand_in() -> Service {
    Service { image: STAND_IN_IMAGE.to_owned(), ..Service::default() }
}

/// Removes the setting at `path`, or else all settings of its object.
fn take_out(project: &mut Project, path: &[&str]) {
    let Project { services, networks, secrets, configs, .. } = project;
    match *path {
        ["services", name, ref keys @ ..] => {
            if let Some(service) = services.get_mut(name) {
                let before = service.clone();
                take_key(service, keys);
                if *service == before {
                    *service = stand_in();
                }
            }
        }
        ["networks", name, ..] => drop(networks.insert(name.to_owned(), Default::default())),
        ["secrets", name, ..] => {
            secrets.remove(name);
            services.values_mut().for_each(|it| it.secrets.retain(|it| it.source != name));
        }
        ["configs", name, ..] => {
            configs.remove(name);
            services.values_mut().for_each(|it| it.configs.retain(|it| it.source != name));
        }
        _ => {}
    }
}

fn take_key(service: &mut Service, keys: &[&str]) {
    match *keys {
        ["image", ..] => STAND_IN_IMAGE.clone_into(&mut service.image),
        ["volumes", ..] => service.volumes.clear(),
        ["ports", ..] => service.ports.clear(),
        ["secrets", ..] => service.secrets.clear(),
        ["configs", ..] => service.configs.clear(),
        ["networks", ..] => service.networks.clear(),
        ["extra_hosts", ..] => service.extra_hosts.clear(),
        ["network_mode", ..] => service.network_mode.clear(),
        ["restart", ..] => service.restart.clear(),
        ["healthcheck", ..] => service.healthcheck = None,
        ["logging", ..] => service.logging = None,
        ["volumes_from", ..] => service.volumes_from = None,
        ["post_start", ..] => service.post_start = None,
        ["pre_stop", ..] => service.pre_stop = None,
        ["deploy", "resources", ..] => service.deploy.resources = Default::default(),
        ["deploy", "placement", ..] => service.deploy.placement = Default::default(),
        ["deploy", ..] => service.deploy = Default::default(),
        ["x-skep", option, ..] => remove_option(service, option),
        _ => {}
    }
}

fn remove_option(service: &mut Service, name: &str) {
    if let Some(serde_json::Value::Object(options)) = service.extensions.0.get_mut("x-skep") {
        options.remove(name);
    }
}
