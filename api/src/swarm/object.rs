//! The store's objects, except tasks, which have their own module.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::{
    Demand, EndpointSpec, Id, ImageContent, ImageInfo, Mode, Mount, MountKind, Need,
    NodeDescription, PortConfig, SecretBytes, ServiceSpec, Skew, TaskState, Time, UpdateConfig,
    UpdateOrder, WorkloadKind,
};

/// Metadata of every object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Meta {
    /// Incremented by every write of the object; a writer presents the one it read.
    pub version: u64,
    /// Its creation time.
    pub created_at: Time,
    /// When it was last written.
    pub updated_at: Time,
    /// The owning stack, whose users may write and use it; empty if none. Unlike a label, only
    /// managers write it.
    pub stack: String,
}

/// The version of a service's spec that a task was created from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SpecVersion(pub u64);

/// The swarm itself, a singleton.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Its id.
    pub id: Id<Cluster>,
    /// Version and times.
    pub meta: Meta,
    /// Its settings.
    pub spec: ClusterSpec,
}

/// The swarm's settings (semantics part 1.2) that a node uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSpec {
    /// Tasks kept for a slot, the live one included; negative keeps all.
    pub task_history_limit: i64,
    /// Entries between two snapshots.
    pub snapshot_interval: u64,
    /// The heartbeat interval. One second by default; Swarm uses five.
    pub heartbeat_period: Duration,
    /// The lifetime of a node certificate.
    pub node_cert_expiry: Duration,
    /// The address pool for subnets, `10.0.0.0/8`.
    pub default_addr_pool: String,
    /// The size of those subnets.
    pub subnet_size: u8,
    /// The behaviour where Skep deliberately differs from Swarm.
    pub compat: Compat,
    /// Whether managers encrypt their keys, so that a restarted one waits for `swarm unlock`.
    pub autolock: bool,
    /// The egress policy of services that list no destinations.
    pub default_egress: DefaultEgress,
}

/// The egress policy of services that list no destinations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DefaultEgress {
    /// Allowed, as in Swarm.
    #[default]
    Allow,
    /// Blocked.
    Deny,
}

impl DefaultEgress {
    /// The value for `swarm update --default-egress`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }
}

impl std::str::FromStr for DefaultEgress {
    type Err = crate::Error;

    fn from_str(word: &str) -> crate::Result<Self> {
        let known = [Self::Allow, Self::Deny].into_iter().find(|egress| egress.name() == word);
        known.ok_or_else(|| {
            crate::Error::invalid(format!("the default egress is allow or deny, got `{word}`"))
        })
    }
}

/// The behaviour of a swarm where Skep deliberately differs from Docker Swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Compat {
    /// Skep's; each difference is documented where it is decided.
    #[default]
    Skep,
    /// Exactly Swarm's.
    Swarm,
}

impl Compat {
    /// The value for `swarm update --compat`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Skep => "skep",
            Self::Swarm => "swarm",
        }
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            task_history_limit: 5,
            snapshot_interval: 10_000,
            heartbeat_period: Duration::from_secs(1),
            node_cert_expiry: Duration::from_secs(90 * 24 * 3600),
            default_addr_pool: "10.0.0.0/8".to_owned(),
            subnet_size: 24,
            compat: Compat::Skep,
            autolock: false,
            default_egress: DefaultEgress::Allow,
        }
    }
}

/// A named component that users loaded into the swarm. The managers' image stores hold its bytes.
/// Images from registries are not listed here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// Its id.
    pub id: Id<Image>,
    /// Version and times.
    pub meta: Meta,
    /// Its name with a tag, `web:1.0`. Unique.
    pub name: String,
    /// Its metadata, without tags: `name` replaces them.
    pub info: ImageInfo,
}

/// A machine of the swarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its id.
    pub id: Id<Node>,
    /// Version and times.
    pub meta: Meta,
    /// Its desired settings.
    pub spec: NodeSpec,
    /// Its self-description.
    pub description: NodeDescription,
    /// Its observed status.
    pub status: NodeStatus,
    /// The role in its certificates. It follows the desired role: immediately on promotion, and
    /// after the node has left the Raft group on demotion.
    pub role: NodeRole,
    /// Its Raft membership, if any.
    pub seat: Option<RaftSeat>,
}

/// A manager's Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftSeat {
    /// The member ID. Random, never zero, never reused: a manager that lost its disk rejoins under
    /// a new one.
    pub raft_id: u64,
    /// Where the other managers reach it, `192.0.2.1:2377`.
    pub addr: String,
}

/// A node's desired settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeSpec {
    /// Labels that constraints match, `node.labels.storage`.
    pub labels: BTreeMap<String, String>,
    /// Manager or worker.
    pub role: NodeRole,
    /// Whether it accepts tasks.
    pub availability: Availability,
}

/// A node's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeRole {
    /// Runs tasks.
    #[default]
    Worker,
    /// Keeps the swarm's state too.
    Manager,
}

/// Whether a node accepts tasks (semantics part 3.9).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Availability {
    /// Accepts tasks.
    #[default]
    Active,
    /// Only keeps its tasks.
    Pause,
    /// Gives up its tasks.
    Drain,
}

impl Availability {
    /// The word in tables: `Active`, `Pause`, `Drain`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "Active",
            Self::Pause => "Pause",
            Self::Drain => "Drain",
        }
    }
}

/// Generic resources of one kind: what a node has, or what a task was given (semantics part 6.6).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Generic {
    /// Interchangeable units.
    Count(u64),
    /// Named units.
    Names(BTreeSet<String>),
}

impl Generic {
    /// The number of units.
    pub fn amount(&self) -> u64 {
        match self {
            Self::Count(count) => *count,
            Self::Names(names) => names.len() as u64,
        }
    }
}

/// A node's observed status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// Up or down.
    pub state: NodeState,
    /// The reason for the state.
    pub message: String,
    /// Whether the message only says that its traffic is relayed, so that its tasks are reachable.
    pub is_relayed: bool,
    /// The address it connected from.
    pub addr: String,
    /// Its port for task connections from other nodes; 0 if it accepts none.
    pub mesh_port: u16,
    /// When it entered that state, in cluster time; set by the store.
    pub since: Time,
    /// The node version that the last spec write replaced; set by the store. A user's update is in
    /// sequence if it read the node after that, regardless of later status changes.
    pub spec_version: SpecVersion,
    /// Its clock's skew from the swarm's calendar, if over five seconds.
    pub clock: Skew,
}

/// A node's liveness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeState {
    /// It has not contacted the new leader yet.
    #[default]
    Unknown,
    /// It missed its heartbeats.
    Down,
    /// It is up.
    Ready,
    /// It left for another manager.
    Disconnected,
}

impl NodeState {
    /// The word in tables: `Unknown`, `Down`, `Ready`, `Disconnected`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "Unknown",
            Self::Down => "Down",
            Self::Ready => "Ready",
            Self::Disconnected => "Disconnected",
        }
    }
}

/// A service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Its id.
    pub id: Id<Service>,
    /// Version and times.
    pub meta: Meta,
    /// The desired spec, shared with tasks created from it.
    pub spec: Arc<ServiceSpec>,
    /// The version of that spec; zero when the service is new.
    pub spec_version: SpecVersion,
    /// The previous spec, which `service rollback` restores.
    pub previous: Option<Arc<ServiceSpec>>,
    /// The specs it had, oldest first, without the current one; at most as many as the task
    /// history limit.
    pub history: Vec<Revision>,
    /// A job's iteration; `None` for other services.
    pub job: Option<JobStatus>,
    /// Its image's metadata, if the registry provided it.
    pub workload: Option<Workload>,
    /// Ports and addresses it was given.
    pub endpoint: Endpoint,
    /// The status of its last update.
    pub update_status: Option<UpdateStatus>,
    /// Its load, if that determines its task count.
    pub demand: Option<Demand>,
}

impl Service {
    /// Creates a service.
    pub fn new(id: Id<Self>, spec: ServiceSpec) -> Self {
        let is_job = matches!(spec.mode, Mode::ReplicatedJob { .. } | Mode::GlobalJob);
        Self {
            id,
            meta: Meta::default(),
            spec: Arc::new(spec),
            spec_version: SpecVersion(0),
            previous: None,
            history: Vec::new(),
            job: is_job.then(JobStatus::default),
            workload: None,
            endpoint: Endpoint::default(),
            update_status: None,
            demand: None,
        }
    }

    /// The target state of its tasks: RUNNING, or COMPLETE for a job.
    pub fn goal(&self) -> TaskState {
        if self.job.is_some() { TaskState::Complete } else { TaskState::Running }
    }

    /// The state of its last update or rollback.
    pub fn update_state(&self) -> Option<UpdateState> {
        self.update_status.as_ref().map(|status| status.state)
    }

    /// The order in which tasks are replaced: that of the update or rollback config, or else the
    /// service's default. A request or event handler without a writable volume starts first, since
    /// it is stateless and starts in milliseconds, except under `--compat=swarm`. A service with a
    /// serial port always stops first, because two tasks cannot share the port. So does a standalone task.
    pub fn update_order(&self, config: Option<&UpdateConfig>, compat: Compat) -> UpdateOrder {
        if self.spec.labels.get(crate::Device::LABEL).is_some_and(|list| list.contains('/'))
            || crate::standalone::is_marked(&self.spec)
        {
            return UpdateOrder::StopFirst;
        }
        if let Some(stated) = config.and_then(|config| config.order) {
            return stated;
        }
        let serves = self.workload.as_ref().is_some_and(Workload::is_handler)
            || crate::ExternalServer::is_bound(&self.spec);
        let writes =
            |mount: &Mount| !mount.read_only && !matches!(mount.kind, MountKind::Tmpfs { .. });
        let keeps = self.spec.task.component.mounts.iter().any(writes);
        if serves && !keeps && compat == Compat::Skep {
            UpdateOrder::StartFirst
        } else {
            UpdateOrder::StopFirst
        }
    }
}

/// An earlier spec of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    /// Its version.
    pub version: SpecVersion,
    /// The spec.
    pub spec: Arc<ServiceSpec>,
    /// When it was replaced.
    pub until: Time,
}

/// A job's iteration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobStatus {
    /// The current iteration, from 0; every update of the service begins another.
    pub iteration: u64,
    /// Its start, in cluster time; set by the store.
    pub last_execution: Time,
}

/// Metadata of a service's image, derived from its manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    /// What runs.
    pub kind: WorkloadKind,
    /// The version of core WASI that it needs, such as `wasip2`; empty if that is unknown.
    pub wasi: String,
    /// The host interfaces and event triggers that it needs of a node.
    pub capabilities: BTreeSet<String>,
    /// What the image contains.
    pub content: ImageContent,
    /// The access that its imports suggest.
    pub needs: Vec<Need>,
}

/// Ports and addresses a service was given.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Endpoint {
    /// The spec these came from; a task whose own differs is out of date.
    pub spec: EndpointSpec,
    /// The ports, none of them 0 in ingress mode.
    pub ports: Vec<PortConfig>,
    /// An address on each network.
    pub virtual_ips: Vec<VirtualIp>,
}

/// An address of a service on one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VirtualIp {
    /// The network.
    pub network: Id<Network>,
    /// The address.
    pub addr: IpAddr,
}

/// An update's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateStatus {
    /// Its state.
    pub state: UpdateState,
    /// When it began.
    pub started_at: Time,
    /// When it ended.
    pub completed_at: Option<Time>,
    /// A description.
    pub message: String,
    /// The migration whose failure the message reports.
    pub failed_migration: Option<String>,
    /// The number of slots to update at its start: the denominator of the failure ratio.
    pub slots: u64,
}

impl UpdateStatus {
    /// The status of the same update in another state, or with another message.
    pub fn with(&self, state: UpdateState, message: String) -> Self {
        let failed_migration = self.failed_migration.clone().filter(|_| message == self.message);
        Self { state, message, failed_migration, ..*self }
    }
}

/// An update's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateState {
    /// In progress.
    Updating,
    /// Stopped by a failure.
    Paused,
    /// Done.
    Completed,
    /// Rolling back.
    RollbackStarted,
    /// A failure stopped the rollback.
    RollbackPaused,
    /// Rolled back.
    RollbackCompleted,
}

impl UpdateState {
    /// Whether an update or a rollback is replacing tasks.
    pub const fn is_in_progress(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }

    /// Whether an update or a rollback has completed.
    pub const fn is_over(self) -> bool {
        matches!(self, Self::Completed | Self::RollbackCompleted)
    }

    /// The word in Docker's API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }
}

/// A network: a set of names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// Its id.
    pub id: Id<Network>,
    /// Version and times.
    pub meta: Meta,
    /// Its spec.
    pub spec: NetworkSpec,
    /// The subnet its addresses come from, `10.0.1.0/24`; empty until it was given one.
    pub subnet: String,
}

/// A network's spec. Networks cannot be updated.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// `overlay`; empty means the same.
    pub driver: String,
    /// Driver options, kept and shown.
    pub options: BTreeMap<String, String>,
    /// Whether it blocks egress.
    pub internal: bool,
    /// Whether single runs may join it.
    pub attachable: bool,
    /// Its address configuration; empty to use the swarm's pool.
    pub ipam: Ipam,
}

/// A network's address configuration, as the user wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ipam {
    /// The subnet, `10.1.0.0/24`.
    pub subnet: String,
    /// The range that addresses are allocated from.
    pub ip_range: String,
    /// An address that is never allocated; the first by default.
    pub gateway: String,
}

/// A secret. The API never returns its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    /// Its id.
    pub id: Id<Secret>,
    /// Version and times.
    pub meta: Meta,
    /// Name, labels and content.
    pub spec: SecretSpec,
}

/// Name, labels and content of a secret: 1 to 511,999 bytes, never changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The content.
    pub data: SecretBytes,
}

/// A config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Its id.
    pub id: Id<Config>,
    /// Version and times.
    pub meta: Meta,
    /// Name, labels and content.
    pub spec: ConfigSpec,
}

/// Name, labels and content of a config: 1 to 1,023,999 bytes, never changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSpec {
    /// Its name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The content.
    pub data: Arc<Vec<u8>>,
}
