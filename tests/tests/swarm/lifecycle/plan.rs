//! The operations of a round. They depend only on the seed, so the swarm may refuse some.

use skep_api::IdGen;

/// Enough for changes to interrupt each other, and few enough to read after a failure.
const STEPS: u32 = 30;
/// The only node that is not a manager.
pub(super) const WORKER: &str = "w1";

pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) steps: Vec<Step>,
}

/// The properties that the service keeps for a round.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Shape {
    pub(super) is_global: bool,
    /// Whether a global service has `stay_on_disconnect`.
    pub(super) stays: bool,
    pub(super) has_migration: bool,
    pub(super) order: Order,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Order {
    /// Start-first for an HTTP handler, and stop-first for a command.
    #[default]
    Default,
    StartFirst,
    /// Stop-first, because of a writable volume.
    Volume,
}

pub(super) struct Step {
    /// Also identifies the release or the secret value that the step creates.
    pub(super) number: u32,
    pub(super) operation: Operation,
    pub(super) wait: Wait,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The next step interrupts this one.
    Detach,
    Result,
    /// The round fails unless the command succeeds.
    Success,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// A dry run, and then its deploy.
    Deploy(Release),
    /// The same with `--prune`, under the service's other name.
    Rename(Release),
    /// The same for the file of the current revision, if a deploy has created that.
    Redeploy,
    Promote,
    Abort,
    RollBackService,
    RollBackStack,
    /// A rollback to the offered revision that this number selects.
    Restore(usize),
    Place(Placement),
    /// Pins the worker.
    Pin,
    Unpin,
    Scale(u32),
    RotateSecret,
    /// Rotates the route's password file to one without the former employee.
    RevokePassword,
    /// Tries to remove every secret.
    RemoveSecrets,
    PruneImages,
    EditRoutes(Routes),
    /// A fault of this node, or else of the leader.
    Inject(Fault, Option<&'static str>),
    Repair,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Release {
    pub(super) flaw: Flaw,
    pub(super) routes: Routes,
    pub(super) stages: Stages,
    pub(super) placement: Placement,
    /// Whether a failed update rolls back instead of pausing.
    pub(super) rolls_back: bool,
    /// Whether only the swarm has the image, and not the registry.
    pub(super) is_loaded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    None,
    MissingTag,
    Unhealthy,
    /// A command that traps when it starts.
    Crashes,
    /// Passes its health check, and traps on every other request.
    Traps,
    FailedMigration,
    UnhealthyOnWorker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Placement {
    #[default]
    Anywhere,
    Managers,
    /// A constraint that no node meets.
    Mistyped,
    /// A reservation that no node has.
    Oversized,
}

impl Placement {
    pub(super) const fn constraint(self) -> Option<&'static str> {
        match self {
            Self::Managers => Some("node.role==manager"),
            Self::Mistyped => Some("node.labels.kind==metre"),
            Self::Anywhere | Self::Oversized => None,
        }
    }

    pub(super) const fn memory(self) -> &'static str {
        if matches!(self, Self::Oversized) { "9000G" } else { "0" }
    }

    pub(super) const fn fits(self) -> bool {
        matches!(self, Self::Anywhere | Self::Managers)
    }
}

impl Operation {
    /// The new release that it deploys.
    pub(super) const fn release(self) -> Option<Release> {
        match self {
            Self::Deploy(release) | Self::Rename(release) => Some(release),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stages {
    None,
    Automatic,
    Manual,
}

/// The protection of the page that visitors request, and the path of the route that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Routes(pub(super) Option<Protection>, pub(super) &'static str);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    Password,
    Addresses,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    Stop,
    Partition,
}

impl Plan {
    /// Begins and ends with a good release on a healthy swarm, which must succeed.
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random(IdGen::from_u64(seed));
        let is_global = random.one_in(2);
        let shape = Shape {
            is_global,
            stays: is_global && !random.one_in(3),
            has_migration: random.one_in(3),
            order: random.pick(&[Order::Default, Order::Default, Order::StartFirst, Order::Volume]),
        };
        let (mut steps, mut has_fault, mut is_staged) = (Vec::new(), false, false);
        let mut sequel = Vec::new();
        for number in 1..=STEPS {
            let mut wait = random.pick(&[Wait::Detach, Wait::Result, Wait::Result]);
            let operation = if number == 1 || number == STEPS {
                wait = Wait::Success;
                Operation::Deploy(random.good_release(shape))
            } else if has_fault && (number == STEPS - 1 || random.one_in(2)) {
                has_fault = false;
                Operation::Repair
            } else if let Some(next) = sequel.pop() {
                wait = Wait::Result;
                next
            } else if !has_fault && number < STEPS - 1 && random.one_in(12) {
                has_fault = true;
                let fault = random.pick(&[Fault::Kill, Fault::Stop, Fault::Partition]);
                Operation::Inject(fault, random.pick(&[None, None, Some("m2"), Some(WORKER)]))
            } else if is_staged && random.one_in(3) {
                is_staged = false;
                random.pick(&[Operation::Promote, Operation::Abort])
            } else {
                let operation = random.change(shape);
                sequel = random.sequel(shape, operation);
                operation
            };
            if let Some(release) = operation.release() {
                is_staged = release.stages == Stages::Manual;
            }
            steps.push(Step { number, operation, wait });
        }
        Self { shape, steps }
    }
}

pub(super) struct Random(pub(super) IdGen);

impl Random {
    fn change(&mut self, shape: Shape) -> Operation {
        match self.0.below(36) {
            0 => Operation::Promote,
            1 | 2 => Operation::Abort,
            3 => Operation::RollBackService,
            4 => Operation::RollBackStack,
            5 | 6 if !shape.is_global => Operation::Scale(self.pick(&[1, 1, 2, 3, 4])),
            7 | 8 => Operation::RotateSecret,
            9 => Operation::RevokePassword,
            10 | 11 => Operation::RemoveSecrets,
            12 | 13 => Operation::PruneImages,
            14 | 15 => Operation::EditRoutes(self.routes()),
            16 => Operation::Redeploy,
            17..=19 => Operation::Restore(self.0.below(60) as usize),
            20 => Operation::Rename(self.good_release(shape)),
            21 | 22 => Operation::Place(self.placement(shape)),
            23..=25 if shape.is_global => Operation::Pin,
            26 if shape.is_global => Operation::Unpin,
            _ => Operation::Deploy(self.release(shape)),
        }
    }

    /// The operations that follow `operation`, last first. Chance alone would seldom give them.
    fn sequel(&mut self, shape: Shape, operation: Operation) -> Vec<Operation> {
        match operation {
            Operation::Place(it) if !it.fits() => vec![Operation::Place(Placement::Anywhere)],
            Operation::Deploy(_) if self.one_in(5) => vec![Operation::Redeploy],
            Operation::Rename(_) if self.one_in(2) => vec![Operation::Restore(0)],
            Operation::RotateSecret if self.one_in(2) => vec![Operation::Restore(0)],
            // The worker misses a release, and may roll it back once it gets it.
            Operation::Pin if !self.one_in(4) => {
                let flaw = if shape.stays { Flaw::UnhealthyOnWorker } else { Flaw::None };
                let release = Release { flaw, rolls_back: true, ..self.good_release(shape) };
                let mut sequel = vec![Operation::RotateSecret, Operation::Redeploy];
                sequel.insert(self.0.below(3) as usize, Operation::Unpin);
                sequel.push(Operation::Deploy(release));
                sequel
            }
            _ => Vec::new(),
        }
    }

    fn good_release(&mut self, shape: Shape) -> Release {
        let (flaw, stages, placement) = (Flaw::None, Stages::None, Placement::Anywhere);
        Release { flaw, stages, placement, ..self.release(shape) }
    }

    fn placement(&mut self, shape: Shape) -> Placement {
        // A replica stays with its volume.
        let can_move = shape.is_global || shape.order != Order::Volume;
        let fewer = if can_move { Placement::Managers } else { Placement::Anywhere };
        self.pick(&[fewer, fewer, Placement::Mistyped, Placement::Oversized])
    }

    fn release(&mut self, shape: Shape) -> Release {
        let stages = self.pick(&[Stages::None, Stages::None, Stages::Automatic, Stages::Manual]);
        let flaw = match self.0.below(12) {
            0 | 1 => Flaw::MissingTag,
            2 | 3 => Flaw::Unhealthy,
            4 => Flaw::Crashes,
            5 if stages != Stages::None => Flaw::Traps,
            6 | 7 if shape.has_migration => Flaw::FailedMigration,
            _ => Flaw::None,
        };
        let (rolls_back, is_loaded) = (self.one_in(2), self.one_in(2));
        let placement = if self.one_in(3) { self.placement(shape) } else { Placement::Anywhere };
        Release { flaw, routes: self.routes(), stages, placement, rolls_back, is_loaded }
    }

    fn routes(&mut self) -> Routes {
        let (password, addresses) = (Some(Protection::Password), Some(Protection::Addresses));
        Routes(self.pick(&[None, None, password, password, addresses]), self.pick(&["/", "/admin"]))
    }

    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.0.below(times) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.0.below(all.len() as u64) as usize]
    }
}
