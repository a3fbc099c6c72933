//! The features of a run; each seed disables some.
//!
//! Enabling everything hides bugs that need a quiet period, or that another fault masks. So each
//! seed draws its own few faults and user behaviours (swarm testing).

use skep_api::Compat;
use skep_manager_core::ENTRY_CHANGES_MAX;

use crate::chance::Chance;
use crate::sandbox::Image;

/// The features and faults enabled in one run.
#[derive(Debug, Clone)]
pub(crate) struct Features {
    pub(crate) managers: u64,
    pub(crate) nodes: u64,
    pub(crate) faults: Faults,
    pub(crate) habits: Habits,
    /// The images that services use.
    pub(crate) images: Vec<Image>,
    pub(crate) compat: Compat,
    pub(crate) history_limit: i64,
    /// How many changes of a decision an entry holds.
    pub(crate) entry_changes: usize,
    /// Whether nodes report the tasks that they are starting again.
    pub(crate) reports_resuming: bool,
    /// A mistake of the simulated shell, to show that an invariant notices it.
    pub(crate) bug: Option<ShellBug>,
}

/// A mistake that a manager's shell could make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShellBug {
    /// The leader follows its own clock, whatever the others show.
    OwnClock,
    /// A leader that starts moves swarm time to its clock without recording that.
    UnrecordedSkip,
    /// A leader accepts each step of the calendar without an administrator.
    AcceptsSteps,
    /// Certificates are not planned again after a step.
    StaleCertificates,
    /// A tenant's service is admitted and run without its owner.
    NoOwner,
    /// The items with routes are not sent to nodes.
    NoRoutes,
    /// New tasks are moved to a node with a condition.
    IgnoresConditions,
    /// A node deletes every volume that no task has open.
    PruneAsksNobody,
    /// A node creates a missing volume again.
    CreatesMissingVolumes,
    /// The list of problems lacks those of volumes.
    HidesVolumeProblems,
    /// Removing a stack also removes those whose names begin with its name.
    RemovesByPrefix,
    /// A restore writes the files to another node than the one that it names.
    RestoresElsewhere,
}

/// Fault rates per thousand ticks or messages; zero is never.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    pub(crate) hand_over: u64,
    pub(crate) manager_crash: u64,
    pub(crate) worker_crash: u64,
    pub(crate) disk_loss: u64,
    /// A machine returns with different resources.
    pub(crate) refit: u64,
    pub(crate) partition: u64,
    pub(crate) message_loss: u64,
    pub(crate) message_repeat: u64,
    /// The longest time that a message takes.
    pub(crate) delay_max_ms: u64,
    /// The largest clock skew.
    pub(crate) skew_max_ms: u64,
    /// A day goes by.
    pub(crate) long_pause: u64,
    /// A manager's clock is set, rightly or wrongly, or all machines are suspended.
    pub(crate) clock_step: u64,
    /// A node's condition is raised or cleared.
    pub(crate) condition: u64,
}

/// User behaviour.
#[derive(Debug, Clone, Default)]
pub(crate) struct Habits {
    /// Commands per thousand ticks.
    pub(crate) commands: u64,
    pub(crate) services_max: usize,
    pub(crate) replicas_max: u64,
    pub(crate) modes: Vec<ModeHabit>,
    pub(crate) updates: Use,
    pub(crate) start_first: Use,
    pub(crate) failure_actions: Use,
    pub(crate) rollbacks: Use,
    pub(crate) restarts: Use,
    pub(crate) constraints: Use,
    pub(crate) preferences: Use,
    pub(crate) reservations: Use,
    /// Devices of a node that tasks reserve.
    pub(crate) devices: Use,
    pub(crate) host_ports: Use,
    pub(crate) published_ports: Use,
    pub(crate) replicas_per_node: Use,
    pub(crate) secrets: Use,
    pub(crate) networks: Use,
    pub(crate) options: Use,
    /// Scale-to-zero services and their clients.
    pub(crate) scale_to_zero: Use,
    pub(crate) autoscaling: Use,
    pub(crate) schedules: Use,
    /// Services that stay on nodes that are down.
    pub(crate) staying: Use,
    pub(crate) availability: Use,
    pub(crate) labels: Use,
    pub(crate) node_changes: Use,
    pub(crate) removals: Use,
    /// Tenants, and credentials that expire.
    pub(crate) tenants: Use,
    /// Routes, and their certificates.
    pub(crate) routes: Use,
}

/// Whether something is used in this run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Use {
    #[default]
    Never,
    Often,
}

/// The mode of new services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModeHabit {
    Replicated,
    Global,
    ReplicatedJob,
    GlobalJob,
}

impl Use {
    /// Whether to use it now: half of the time, if enabled.
    pub(crate) fn now(self, chance: &mut Chance) -> bool {
        self == Self::Often && chance.toss()
    }

    /// For features that slow a run.
    fn seldom(chance: &mut Chance) -> Self {
        if chance.permille(250) { Self::Often } else { Self::Never }
    }

    fn draw(chance: &mut Chance) -> Self {
        if chance.toss() { Self::Often } else { Self::Never }
    }
}

impl Features {
    pub(crate) fn draw(chance: &mut Chance) -> Self {
        Self {
            managers: chance.between(1, 3),
            nodes: chance.between(1, 5),
            faults: Faults::draw(chance),
            habits: Habits::draw(chance),
            images: images(chance),
            compat: if chance.permille(150) { Compat::Swarm } else { Compat::Skep },
            history_limit: chance.pick(&[5, 5, 1, 0, 2, -1]),
            // Small entries, so that small decisions are split like large ones.
            entry_changes: match chance.permille(200) {
                true => chance.between(1, 10) as usize,
                false => ENTRY_CHANGES_MAX,
            },
            reports_resuming: false,
            bug: None,
        }
    }
}

impl Faults {
    fn draw(chance: &mut Chance) -> Self {
        let mut rate = |most: u64| if chance.toss() { chance.between(1, most) } else { 0 };
        Self {
            hand_over: rate(40),
            manager_crash: rate(20),
            worker_crash: rate(20),
            disk_loss: rate(500),
            refit: rate(300),
            partition: rate(30),
            message_loss: rate(50),
            message_repeat: rate(50),
            delay_max_ms: rate(900) + 1,
            skew_max_ms: rate(3_600_000),
            long_pause: rate(3),
            clock_step: rate(20),
            condition: rate(20),
        }
    }
}

impl Habits {
    fn draw(chance: &mut Chance) -> Self {
        let mut draw = || Use::draw(chance);
        let drawn = Self {
            updates: draw(),
            start_first: draw(),
            failure_actions: draw(),
            rollbacks: draw(),
            restarts: draw(),
            constraints: draw(),
            preferences: draw(),
            reservations: draw(),
            devices: draw(),
            host_ports: draw(),
            published_ports: draw(),
            replicas_per_node: draw(),
            secrets: draw(),
            networks: draw(),
            options: draw(),
            scale_to_zero: draw(),
            autoscaling: draw(),
            schedules: draw(),
            staying: draw(),
            availability: draw(),
            labels: draw(),
            node_changes: draw(),
            removals: draw(),
            ..Self::default()
        };
        Self {
            commands: chance.between(5, 150),
            services_max: chance.between(1, 4) as usize,
            // Now and then a decision does not fit one entry, and is split.
            replicas_max: if chance.permille(20) { 150 } else { chance.between(1, 8) },
            modes: modes(chance),
            tenants: Use::seldom(chance),
            routes: Use::seldom(chance),
            ..drawn
        }
    }
}

fn modes(chance: &mut Chance) -> Vec<ModeHabit> {
    let others = [ModeHabit::Global, ModeHabit::ReplicatedJob, ModeHabit::GlobalJob];
    let mut modes: Vec<_> = others.into_iter().filter(|_| chance.permille(300)).collect();
    if modes.is_empty() || chance.permille(800) {
        modes.push(ModeHabit::Replicated);
    }
    modes
}

fn images(chance: &mut Chance) -> Vec<Image> {
    let mut images: Vec<_> = Image::TROUBLED.into_iter().filter(|_| chance.permille(300)).collect();
    images.push(Image::Good);
    images
}
