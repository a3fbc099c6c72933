//! The operator's application: a service with routes and a secret, and its migration.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{
    Bytes, Dependency, FileTarget, Id, Mode, Node, NodeDescription, RestartCondition, RolloutStage,
    RouteSpec, Secret, SecretBytes, SecretRef, Service, ServiceSpec, UpdateConfig,
    UpdateFailureAction, UpdateOrder, Workload, WorkloadKind,
};
use skep_manager_core::View;

use super::Scope;
use crate::chance::Chance;
use crate::invariants::holds;
use crate::sandbox::Image;

/// The only stack without a tenant.
pub(crate) const STACK: &str = "shop";
/// The service has one of these names at a time.
pub(super) const NAMES: [&str; 2] = ["shop_web", "shop_site"];
pub(super) const MIGRATION: &str = "shop_migrate";
/// The routes' password file.
const PASSWORDS: &str = "staff";
pub(super) const SECRETS: [&str; 3] = [PASSWORDS, "database", "token"];
/// The secret that a compose file may define.
pub(super) const FILE_SECRET: &str = SECRETS[2];
const REGISTRIES: [&str; 2] = ["one.test", "two.test"];
/// The variable that holds a release's number.
const RELEASE_PREFIX: &str = "RELEASE=";

/// The settings that all releases of a run share.
#[derive(Debug)]
pub(crate) struct Policy {
    pub(super) mode: Mode,
    pub(super) kind: WorkloadKind,
    /// Also used for rollbacks.
    pub(super) update: UpdateConfig,
    pub(super) stages: Option<&'static str>,
    pub(super) stays_on_disconnect: bool,
    has_migrations: bool,
    pub(super) fleet: FleetPolicy,
    /// The images that releases are drawn from.
    images: Vec<Image>,
}

/// The settings beyond [`Scope::Basic`].
#[derive(Debug, Default)]
pub(super) struct FleetPolicy {
    /// Whether releases have constraints and reservations.
    pub(super) places: bool,
    /// Whether the compose file defines [`FILE_SECRET`], always with its first content.
    pub(super) has_file_secret: bool,
    /// Whether some releases fail on one node only.
    has_odd_device: bool,
    pub(super) revisions_kept: Option<usize>,
}

impl Policy {
    pub(super) fn draw(chance: &mut Chance, scope: Scope) -> Self {
        let mut policy = Self::draw_basic(chance);
        if scope == Scope::Restores {
            return Self { has_migrations: chance.permille(700), ..policy };
        }
        if scope == Scope::Basic {
            return policy;
        }
        if chance.toss() {
            (policy.mode, policy.stays_on_disconnect) = (Mode::Global, chance.permille(700));
        }
        policy.fleet = FleetPolicy {
            places: chance.permille(400),
            has_file_secret: chance.permille(300),
            has_odd_device: chance.permille(400),
            revisions_kept: chance.pick(&[None, None, Some(2), Some(8)]),
        };
        policy
    }

    fn draw_basic(chance: &mut Chance) -> Self {
        use UpdateFailureAction::{Continue, Pause, Rollback};
        use UpdateOrder::{StartFirst, StopFirst};
        let update = UpdateConfig {
            parallelism: chance.pick(&[1, 1, 2, 0]),
            delay: Duration::from_secs(chance.pick(&[0, 0, 2])),
            failure_action: chance.pick(&[Pause, Pause, Rollback, Rollback, Rollback, Continue]),
            monitor: Duration::from_secs(chance.pick(&[2, 5])),
            max_failure_ratio: 0.0,
            order: chance.pick(&[None, None, Some(StartFirst), Some(StopFirst)]),
        };
        let stages = ["1", "1,50%", r#"[{"count": 1, "manual": true}]"#];
        let has_stages = update.failure_action != Continue && chance.permille(400);
        let bad = [Image::Missing, Image::Unready, Image::Broken, Image::Crash];
        let replicated = Mode::Replicated { replicas: chance.between(1, 3) };
        Self {
            mode: chance.pick(&[replicated, replicated, Mode::Global]),
            kind: chance.pick(&[WorkloadKind::Http, WorkloadKind::Http, WorkloadKind::Command]),
            update,
            stages: has_stages.then(|| chance.pick(&stages)),
            stays_on_disconnect: chance.permille(300),
            has_migrations: chance.permille(250),
            fleet: FleetPolicy::default(),
            images: bad.into_iter().filter(|_| chance.toss()).chain([Image::Good; 2]).collect(),
        }
    }
}

/// The constraints and the reservation of a spec.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Placement {
    pub(super) constraints: Vec<String>,
    pub(super) memory: Bytes,
}

impl Placement {
    /// Changes one of the two. Some results fit no node, and some only without a second task.
    pub(super) fn changed(mut self, view: &View, chance: &mut Chance) -> Self {
        if chance.permille(350) {
            self.memory = Bytes::mib(chance.pick(&[0, 0, 32, 200, 400, 100_000]));
            return self;
        }
        let zones = view.nodes().filter_map(|node| node.spec.labels.get("zone"));
        let zone = chance.pick(&Vec::from_iter(zones.map(String::as_str).chain(["typo"])));
        let operator = chance.pick(&[None, Some("=="), Some("=="), Some("!=")]);
        self.constraints =
            Vec::from_iter(operator.map(|it| format!("node.labels.zone {it} {zone}")));
        self
    }

    pub(super) fn of(spec: &ServiceSpec) -> Self {
        let constraints = spec.task.placement.constraints.clone();
        Self { constraints, memory: spec.task.reservations.memory }
    }

    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        spec.task.placement.constraints.clone_from(&self.constraints);
        spec.task.reservations.memory = self.memory;
    }

    pub(super) fn matches(&self, node: &Node) -> bool {
        self.constraints.iter().all(|constraint| holds(constraint, node))
    }

    /// Whether the node could run a task if it had no other.
    pub(super) fn fits(&self, node: &Node) -> bool {
        self.matches(node) && self.memory <= node.description.memory
    }
}

/// The service, under either name.
pub(super) fn web(view: &View) -> Option<&Service> {
    NAMES.into_iter().find_map(|name| view.service_named(name))
}

/// One version of the application.
#[derive(Debug, Clone)]
pub(super) struct Release {
    pub(super) number: usize,
    pub(super) image: Image,
    /// `None` for an image that is loaded into the swarm, which has its only copy.
    pub(super) registry: Option<&'static str>,
    /// Whether the deploy sends the registry's login.
    pub(super) has_login: bool,
    pub(super) secret: Option<&'static str>,
    pub(super) migration: Option<Image>,
    /// The only node on which its tasks fail.
    odd_device: Option<&'static str>,
}

impl Release {
    /// The first release works.
    pub(super) fn draw(number: usize, policy: &Policy, chance: &mut Chance) -> Self {
        let registry = chance.toss().then(|| chance.pick(&REGISTRIES));
        let migrations = [Image::Good, Image::Good, Image::Unready];
        Self {
            number,
            image: if number == 0 { Image::Good } else { chance.pick(&policy.images) },
            registry,
            has_login: registry.is_some() && chance.toss(),
            secret: chance.pick(&[None, Some(SECRETS[1]), Some(SECRETS[1]), Some(SECRETS[2])]),
            migration: (policy.has_migrations && number > 0).then(|| chance.pick(&migrations)),
            odd_device: (policy.fleet.has_odd_device && number > 0 && chance.toss())
                .then(|| chance.pick(&["n1", "n2"])),
        }
    }

    pub(super) fn fails_on(&self, machine: &NodeDescription) -> bool {
        self.odd_device == Some(&machine.hostname)
    }

    /// The number of the release that a spec belongs to.
    pub(super) fn number_of(spec: &ServiceSpec) -> Option<usize> {
        let mut env = spec.task.component.env.iter();
        env.find_map(|variable| variable.strip_prefix(RELEASE_PREFIX)?.parse().ok())
    }

    /// The image as a manager resolves it. A missing tag has no digest.
    pub(super) fn reference(&self) -> String {
        let mut name = self.image.reference(self.number as u64);
        if self.image == Image::Missing {
            name.truncate(name.find('@').unwrap_or(name.len()));
        }
        self.registry.map(|host| format!("{host}/{name}")).unwrap_or(name)
    }

    /// The facts that a manager reads from the image of `spec`.
    pub(super) fn workload(spec: &ServiceSpec, policy: &Policy) -> Option<Workload> {
        let kind = if spec.name == MIGRATION { WorkloadKind::Command } else { policy.kind };
        let is_resolved = spec.task.component.image.contains('@');
        is_resolved.then(|| Workload::new(kind, "wasip2"))
    }

    /// The login of the image's registry.
    pub(super) fn login(&self) -> Option<SecretBytes> {
        self.registry.map(|host| SecretBytes::new(format!("login for {host}").into_bytes()))
    }

    /// The services of a compose file with this release.
    pub(super) fn specs(&self, policy: &Policy, file: &File) -> Vec<ServiceSpec> {
        let mut web = self.spec(&file.name, file.mode, self.reference());
        file.placement.apply(&mut web);
        web.task.component.registry_auth = self.login().filter(|_| self.has_login);
        web.task.component.secrets = self.secret.into_iter().map(secret_ref).collect();
        web.update = Some(policy.update.clone());
        let failure_action = UpdateFailureAction::Pause;
        web.rollback = Some(UpdateConfig { failure_action, ..policy.update.clone() });
        let labels = [
            (RouteSpec::LABEL, Some(file.routes.clone())),
            (RolloutStage::LABEL, policy.stages.map(str::to_owned)),
            ("skep.stay_on_disconnect", policy.stays_on_disconnect.then(|| "true".to_owned())),
            (
                Dependency::LABEL,
                self.migration.map(|_| format!("{MIGRATION}:completed_successfully")),
            ),
        ];
        web.labels.extend(labels.into_iter().filter_map(|(key, it)| Some((key.to_owned(), it?))));
        let migration = self.migration.map(|image| {
            let once = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
            let mut spec = self.spec(MIGRATION, once, image.reference(self.number as u64));
            spec.task.restart.condition = RestartCondition::None;
            spec
        });
        migration.into_iter().chain([web]).collect()
    }

    fn spec(&self, name: &str, mode: Mode, image: String) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.to_owned(), mode, ..ServiceSpec::default() };
        spec.task.component.image = image;
        spec.task.component.env = vec![format!("{RELEASE_PREFIX}{}", self.number)];
        spec.task.component.stop_grace_period = Some(Duration::from_secs(2));
        spec
    }
}

/// What a compose file says about the service, and `service inspect` shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) name: String,
    pub(super) release: usize,
    pub(super) mode: Mode,
    pub(super) placement: Placement,
    pub(super) routes: String,
}

impl File {
    pub(super) fn of(view: &View) -> Option<Self> {
        let spec = &web(view)?.spec;
        Some(Self {
            name: spec.name.clone(),
            release: Release::number_of(spec)?,
            mode: spec.mode,
            placement: Placement::of(spec),
            routes: spec.labels.get(RouteSpec::LABEL)?.clone(),
        })
    }
}

fn secret_ref(name: &str) -> SecretRef {
    let root = || "0".to_owned();
    let target = FileTarget { name: name.to_owned(), uid: root(), gid: root(), mode: 0o444 };
    SecretRef { id: Id::from_u128(0), name: name.to_owned(), target }
}

/// Whether a secret is a version of the routes' password file, which every node gets.
pub(crate) fn is_password_file(secret: &Secret) -> bool {
    secret.spec.name.starts_with(PASSWORDS)
}

/// A secret's content, which is a valid password file. Later content has a higher serial number.
pub(super) fn secret_content(serial: u64) -> SecretBytes {
    SecretBytes::new(format!("{serial}:{{SHA}}{}=", "A".repeat(27)).into_bytes())
}

/// The serial number in a secret's content.
pub(super) fn serial_of(content: &SecretBytes) -> Option<u64> {
    std::str::from_utf8(content.expose()).ok()?.split(':').next()?.parse().ok()
}

/// The serial number of a secret's newest version.
pub(super) fn newest_serial(view: &View, name: &str) -> Option<u64> {
    let versions = view.secrets().filter(|secret| secret.spec.name.starts_with(name));
    versions.filter_map(|secret| serial_of(&secret.spec.data)).max()
}

/// A label with random routes.
pub(super) fn draw_routes(chance: &mut Chance) -> String {
    let host = if chance.permille(850) { "shop.sim.test" } else { "store.sim.test" };
    let password = format!(r#", "basic_auth": "{PASSWORDS}""#);
    let options = ["", "", password.as_str(), r#", "allow_from": ["192.0.2.0/24"]"#];
    let paths: &[&str] = if chance.toss() { &[""] } else { &["", "/admin"] };
    let route = |path| format!(r#"{{"host": "{host}{path}"{}}}"#, chance.pick(&options));
    format!("[{}]", Vec::from_iter(paths.iter().map(route)).join(", "))
}

/// Pairs of a page and a protection that a request can reach it without.
pub(super) type Exposure = BTreeSet<(&'static str, &'static str)>;

/// Tries each page on each host of `routes`.
pub(super) fn exposure(routes: &[RouteSpec]) -> Exposure {
    let mut open = Exposure::new();
    for (host, page) in routes.iter().flat_map(|it| [(&it.host, "/"), (&it.host, "/admin")]) {
        let matching = routes.iter().filter(|it| it.host == *host && page.starts_with(&it.path));
        let Some(route) = matching.max_by_key(|it| it.path.len()) else { continue };
        open.extend(route.basic_auth.is_none().then_some((page, "password")));
        open.extend(route.allow_from.is_none().then_some((page, "address list")));
    }
    open
}

/// The exposure that an edit requests, through the routes as a whole or through one that it adds or
/// changes.
pub(super) fn opened(before: &[RouteSpec], after: &[RouteSpec]) -> Exposure {
    let alone = |route| exposure(std::slice::from_ref(route));
    let mut opened = &exposure(after) - &exposure(before);
    for new in after {
        let old = before.iter().find(|old| (&old.host, &old.path) == (&new.host, &new.path));
        opened.extend(&alone(new) - &old.map(alone).unwrap_or_default());
    }
    opened
}
