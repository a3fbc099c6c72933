//! A task: one run of a service's component on one node.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use crate::{
    Generic, Id, Meta, Network, Node, PortConfig, Service, SpecVersion, TaskCause, Time, Verdict,
};

/// One run of a service's component. Never restarted by managers: another task replaces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Its id.
    pub id: Id<Task>,
    /// Version and times.
    pub meta: Meta,
    /// The service.
    pub service: Id<Service>,
    /// Its slot.
    pub slot: Slot,
    /// The node, once assigned; never changed after that.
    pub node: Option<Id<Node>>,
    /// The version of the service's spec that it was created from. The store keeps the spec itself
    /// as long as a task refers to it: a million tasks share one.
    pub spec_version: SpecVersion,
    /// The endpoint's ports at its creation, with their numbers.
    pub ports: Vec<PortConfig>,
    /// Its address on each of its networks.
    pub addresses: Vec<TaskAddress>,
    /// The desired state; only advances.
    pub desired: TaskState,
    /// The observed status; only advances.
    pub status: TaskStatus,
    /// The earliest start time, after a restart delay.
    pub start_after: Option<Time>,
    /// Why it was created.
    pub origin: Origin,
    /// Its job's iteration; 0 for other services.
    pub job_iteration: u64,
    /// The generic resources it was given with its node.
    pub generic: BTreeMap<String, Generic>,
    /// The node labels that it was assigned with, if its templates read any.
    pub node_labels: Option<Box<FrozenLabels>>,
    /// The grace period of a requested kill, which counts as a failure so that the task is
    /// replaced. Managers write it, and it only decreases.
    pub kill: Option<Duration>,
}

/// Labels of a node, as they were when a task was assigned to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FrozenLabels {
    /// The labels that the task reads.
    pub values: BTreeMap<String, String>,
    /// Whether it reads the whole map, so that a new label concerns it too.
    pub is_whole: bool,
}

/// The place in its service that a task fills. Several tasks may fill one in turn; at most one of
/// them is wanted at a time (two while a start-first update replaces one by the other).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// Of a replicated service, from 1; of a replicated job, from 0.
    Number(u64),
    /// Of a global service or job: one on each node.
    Node(Id<Node>),
}

impl Slot {
    /// The lowest slot.
    pub const FIRST: Self = Self::Number(0);

    /// The number that Docker's API shows: 0 for a global service.
    pub const fn number(self) -> u64 {
        match self {
            Self::Number(number) => number,
            Self::Node(_) => 0,
        }
    }

    /// The node that the slot belongs to.
    pub const fn node(self) -> Option<Id<Node>> {
        match self {
            Self::Number(_) => None,
            Self::Node(node) => Some(node),
        }
    }
}

impl fmt::Display for Slot {
    /// As in a task's name: `web.1`, `web.<node>`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Node(node) => write!(f, "{node}"),
        }
    }
}

/// Why a task was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Origin {
    /// To fill an empty slot.
    #[default]
    Fill,
    /// An update or rollback replaced its predecessor; an update monitors these tasks.
    Update,
    /// Its predecessor exited; this counts as a restart attempt.
    Restart,
    /// Its predecessor lost its node, never ran there, or was moved. This is not a restart attempt
    /// (Swarm counts it: semantics part 15, line 19).
    Move,
}

/// An address of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskAddress {
    /// The network.
    pub network: Id<Network>,
    /// The address.
    pub addr: IpAddr,
}

/// The states of a task, which only advance in this order (semantics part 2.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(u16)]
pub enum TaskState {
    /// Created.
    #[default]
    New = 0,
    /// Has its ports and addresses; waits for a node.
    Pending = 64,
    /// Has a node.
    Assigned = 192,
    /// The node received it.
    Accepted = 256,
    /// The node fetches and compiles its component.
    Preparing = 320,
    /// Prepared; waits for its desired state to allow the start.
    Ready = 384,
    /// Starts; with a health check, until first healthy.
    Starting = 448,
    /// Runs.
    Running = 512,
    /// Succeeded.
    Complete = 576,
    /// Was stopped.
    Shutdown = 640,
    /// Failed.
    Failed = 704,
    /// Never started.
    Rejected = 768,
    /// Desired only: stop it, then delete it.
    Remove = 800,
    /// Its node is gone.
    Orphaned = 832,
}

impl TaskState {
    /// All of them, in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// The word in Docker's API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }

    /// Whether this observed state is final.
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

/// A task's observed status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskStatus {
    /// The state.
    pub state: TaskState,
    /// When it was reached, in cluster time of the manager that stored it.
    pub at: Time,
    /// What happened, `started`.
    pub message: Cow<'static, str>,
    /// What went wrong, as `service ps` shows it. [`Self::with_error`] sets it with the next three.
    pub err: String,
    /// Why the task waits or has failed, if that is a known cause.
    pub cause: Option<TaskCause>,
    /// The node's advice, with which the error ends.
    pub hint: Option<String>,
    /// The ports that the error reports as not open on the task's node.
    pub closed_ports: Vec<u16>,
    /// The verdict of the task's node, if that has monitored it. The message states it.
    pub verdict: Option<Verdict>,
    /// How it ended.
    pub exit: Option<ExitInfo>,
    /// How often its node restarted it locally: after the node's own restart, or after a failed run
    /// while no manager could be reached.
    pub restarts: u64,
    /// How many of those followed a failed run; they count as attempts of the restart policy.
    pub failures: u64,
    /// Whether it trapped after it had received a request.
    pub has_served: bool,
    /// When RUNNING was first stored; set by the store.
    pub started_at: Option<Time>,
}

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExitInfo {
    /// The exit code; 137 for a run that was killed, 134 for one that trapped.
    pub code: i32,
}

impl ExitInfo {
    /// The code of a trap, such as a Rust panic.
    pub const TRAPPED: i32 = 134;
}

impl Task {
    /// A new task of a service's current spec: NEW, wanted, without a node.
    pub fn new(id: Id<Self>, service: &Service, slot: Slot) -> Self {
        Self {
            id,
            meta: Meta::default(),
            service: service.id,
            slot,
            node: None,
            spec_version: service.spec_version,
            ports: Vec::new(),
            addresses: Vec::new(),
            desired: service.goal(),
            status: TaskStatus { message: "created".into(), ..TaskStatus::default() },
            start_after: None,
            origin: Origin::Fill,
            job_iteration: service.job.map_or(0, |job| job.iteration),
            generic: BTreeMap::new(),
            node_labels: None,
            kill: None,
        }
    }

    /// Whether managers want it alive: it was not told to stop, and is not a completed task of a
    /// job.
    pub fn is_wanted(&self) -> bool {
        self.desired <= TaskState::Complete && !self.is_done()
    }

    /// Whether it is a completed task of a job, which is never replaced.
    pub fn is_done(&self) -> bool {
        (self.desired, self.status.state) == (TaskState::Complete, TaskState::Complete)
    }

    /// The node it is on, or the one it is pinned to.
    pub fn home(&self) -> Option<Id<Node>> {
        self.node.or(self.slot.node())
    }

    /// Whether it holds its node's resources: has a node, and neither ended nor is yet to.
    pub fn is_active(&self) -> bool {
        self.status.state <= TaskState::Running && self.desired <= TaskState::Complete
    }

    /// The full name: `service.slot.id`, or `service.node.id` for a global service.
    pub fn name(&self, service_name: &str) -> String {
        format!("{}.{}", self.short_name(service_name), self.id)
    }

    /// The name in tables: `service.slot`, or `service.node` for a global service.
    pub fn short_name(&self, service_name: &str) -> String {
        format!("{service_name}.{}", self.slot)
    }
}
