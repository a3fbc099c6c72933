use skep_api::TaskState::{Failed, Ready, Running, Shutdown};
use skep_api::{
    Assignments, AssignmentsKind, FileGrant, FileSource, RestartCondition, RestartPolicy,
    SecretBytes,
};

use super::*;
use crate::{Ending, Step};

const NODE: Id<Node> = Id::from_u128(99);
const FIVE: Duration = Duration::from_secs(5);

type Owned = (Assignment, SlotGrant);

/// A task whose image is its version.
fn task(version: u64, desired: TaskState) -> Owned {
    let mut grant = SlotGrant::default();
    (grant.version, grant.is_fallback) = (version, desired == Shutdown);
    let task = Assignment {
        task: Id::from_u128(version.into()),
        service: Id::from_u128(9),
        name: format!("meter.1.{version}"),
        created_at: Time::from_secs(version),
        desired,
        status: TaskStatus::default(),
        grant: Grant { image: version.to_string(), ..Grant::default() },
        ports: Vec::new(),
        registry_auth: None,
        restart: Some(RestartPolicy { has_fixed_delay: true, ..RestartPolicy::default() }),
        kill: None,
    };
    (task, grant)
}

/// An update to version 2, which has told the old task to stop.
fn update() -> [Owned; 2] {
    let mut new = task(2, Ready);
    (new.1.start_delay, new.1.monitor) = (Some(Duration::ZERO), Some(FIVE));
    [task(1, Shutdown), new]
}

/// A shell whose effects take no time.
#[derive(Default)]
struct Device {
    wanted: WantedSet,
    seen: BTreeMap<Id<Task>, Observed>,
    contact: Contact,
    now: Time,
}

impl Device {
    fn with(tasks: &[Owned]) -> Self {
        let mut device = Self { now: Time::from_secs(1000), ..Self::default() };
        device.assign(tasks);
        device
    }

    fn assign(&mut self, tasks: &[Owned]) {
        let mut set = vec![AssignmentItem::Secret(Id::from_u128(5), SecretBytes::new(vec![1]))];
        for (mut task, grant) in tasks.iter().cloned() {
            task.grant.slot = Some(Box::new(grant));
            set.push(AssignmentItem::Task(Box::new(task)));
        }
        self.contact = Contact::Managed;
        self.wanted.apply(Assignments { kind: AssignmentsKind::Complete, set, remove: Vec::new() });
        self.settle();
    }

    fn settle(&mut self) {
        loop {
            for task in self.wanted.tasks() {
                self.seen.entry(task.task).or_insert_with(|| Observed::new(task)).contact =
                    self.contact;
            }
            Vec::from_iter(self.seen.keys().copied()).into_iter().for_each(|id| self.advance(id));
            if self
                .wanted
                .settle_slots(NODE, self.contact, self.now, |id| self.seen.get(&id))
                .is_none()
            {
                return;
            }
        }
    }

    fn advance(&mut self, id: Id<Task>) {
        while let Some(step) = self.wanted.step(id, (self.now, self.now), |id| self.seen.get(&id)) {
            let seen = self.seen.get_mut(&id).expect("it has a step");
            match step {
                Step::Prepare => seen.run = Run::Prepared,
                Step::Start => seen.started(false),
                Step::Stop { .. } => seen.stopped(0, self.now),
                Step::Remove => drop(self.seen.remove(&id)),
                Step::Report(status) => seen.status = status,
                Step::Restart(status) => seen.restart(status),
                Step::Hold(status) => seen.hold(status),
                Step::Wait(_) => return,
            }
        }
    }

    /// The versions that run after so many more seconds without managers.
    fn offline(&mut self, seconds: u64) -> String {
        self.contact = Contact::CutOff;
        self.settle();
        self.now = self.now.after(Duration::from_secs(seconds));
        self.settle();
        self.versions()
    }

    fn versions(&self) -> String {
        let running = self.wanted.tasks().filter(|task| self.seen[&task.task].run == Run::Running);
        running.map(|task| task.grant.image.as_str()).collect()
    }

    fn exit(&mut self, code: i32) {
        for seen in self.seen.values_mut().filter(|seen| seen.run == Run::Running) {
            seen.run = Run::Ended { how: Ending::Exited(code), at: self.now };
        }
        self.settle();
    }

    /// The versions that run after an offline reboot, with the clock in 1970.
    fn reboot(&mut self) -> String {
        let cached =
            self.wanted.keep(self.now, self.now, |id| Some(self.seen.get(&id)?.status.clone()));
        *self = Self::default();
        self.wanted.recall(cached, NODE);
        self.offline(0)
    }

    fn reported(&self, version: u128) -> (TaskState, Option<Verdict>) {
        let status = &self.seen[&Id::from_u128(version)].status;
        (status.state, status.verdict)
    }
}

#[test]
fn the_policy_applies_whether_or_not_the_outage_was_noticed() {
    use RestartCondition::{Any, None, OnFailure};
    for (condition, code, runs) in
        [(Any, 0, "1"), (OnFailure, 0, ""), (OnFailure, 1, "1"), (None, 1, "")]
    {
        for contact in [Contact::Managed, Contact::CutOff] {
            let mut meter = task(1, Running);
            meter.0.restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
            let mut device = Device::with(&[meter]);
            device.contact = contact;
            device.exit(code);
            let found = [device.offline(4), device.offline(2), device.reboot()];
            assert_eq!(found, ["", runs, runs], "{condition:?} {code} {contact:?}");
        }
    }
}

#[test]
fn a_reboot_gives_a_stand_in_no_further_attempts() {
    let mut meter = task(1, Running);
    meter.0.restart = Some(RestartPolicy { max_attempts: 2, ..RestartPolicy::default() });
    let mut device = Device::with(&[meter]);
    for runs in ["1", "1", ""] {
        device.exit(1);
        assert_eq!([device.offline(60), device.reboot()], [runs; 2]);
    }
}

#[test]
fn a_held_task_starts_only_offline_and_with_permission() {
    for (delay, runs) in [(Some(FIVE), "1"), (None, "")] {
        let mut held = task(1, Ready);
        held.1.start_delay = delay;
        let mut device = Device::with(&[held]);
        assert_eq!([device.offline(4), device.offline(1), device.reboot()], ["", runs, runs]);
    }
    assert_eq!(Device::with(&update()).versions(), "");
}

#[test]
fn a_running_stand_in_covers_the_tasks_of_its_slot() {
    let (mut device, new) = (Device::with(&update()), Id::from_u128(2));
    assert_eq!(device.offline(4), "2");
    assert!(!device.wanted.is_covered_by_stand_in(new));
    device.exit(1);
    assert_eq!(device.versions(), "1");
    assert!(device.wanted.is_covered_by_stand_in(new));
    assert!(device.wanted.is_covered_by_stand_in(counterpart(Id::from_u128(1))));
}

#[test]
fn a_version_that_fails_early_gives_way_until_managers_replace_it() {
    let mut device = Device::with(&update());
    assert_eq!(device.offline(4), "2");
    device.exit(1);
    assert_eq!([device.versions(), device.reboot()], ["1", "1"]);
    assert_eq!(device.reported(2), (Failed, Some(Verdict::RolledBack)));

    // Managers try the version again before they have read that.
    let again = (task(3, Running).0, update()[1].1.clone());
    device.assign(&[task(1, Shutdown), again]);
    assert_eq!((device.versions(), device.reported(3).1), ("1".into(), Some(Verdict::RolledBack)));
    device.assign(&[task(1, Shutdown), task(4, Running)]);
    assert_eq!(device.versions(), "4");
}

#[test]
fn a_confirmed_version_is_restarted_and_not_rolled_back() {
    let mut device = Device::with(&update());
    device.offline(5);
    device.exit(1);
    assert_eq!([device.offline(6), device.reboot()], ["2", "2"]);
    assert_eq!(device.reported(2), (Running, Some(Verdict::Confirmed)));
}

#[test]
fn a_fallback_keeps_its_secrets_over_a_reboot_only_as_offline_secrets() {
    for (offline_secrets, runs) in [(None, ""), (Some(FIVE), "1")] {
        let mut old = task(1, Shutdown);
        let source = FileSource::Secret(Id::from_u128(5));
        old.0.grant.files = vec![FileGrant { path: "/key".to_owned(), mode: 0o400, source }];
        old.0.grant.offline_secrets = offline_secrets;
        let mut device = Device::with(&[old]);
        assert_eq!([device.offline(0), device.reboot()], ["1", runs]);
        device.assign(&[]);
        assert!(device.seen.is_empty());
    }
}
