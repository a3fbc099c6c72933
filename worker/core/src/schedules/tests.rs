//! A node with one job, whose sandboxes do at once what they are told.

use skep_api::{
    Assignment, AssignmentItem, Assignments, AssignmentsKind, Grant, RestartPolicy, Schedule,
    ScheduleGrant, TaskState, TaskStatus,
};

use super::*;
use crate::{Ending, Run};

/// 2027-10-31T00:00:00Z, an hour before Berlin's clocks go back.
const START: u64 = 1_824_940_800;

#[derive(Default)]
struct Disk {
    runs: Option<NodeRuns>,
    is_full: bool,
}

impl RunJournal for Disk {
    fn load(&mut self, _: Id<Service>) -> Result<Option<NodeRuns>, String> {
        Ok(self.runs.clone())
    }

    fn save(&mut self, _: Id<Service>, runs: &NodeRuns) -> Result<(), String> {
        if self.is_full {
            return Err("full".to_owned());
        }
        self.runs = Some(runs.clone());
        Ok(())
    }
}

#[derive(Default)]
struct Device {
    wanted: WantedSet,
    schedules: Schedules,
    seen: BTreeMap<Id<Task>, Observed>,
    disk: Disk,
    date: Time,
    now: Time,
    /// The minute for which each sandbox started, with a `'` for each update.
    starts: Vec<String>,
}

impl Device {
    fn assign(&mut self, schedule: &str, is_forced: bool) {
        let id = Id::from_u128(self.seen.len() as u128 + 1);
        let mut task = Assignment {
            task: id,
            service: Id::from_u128(9),
            name: "read".to_owned(),
            desired: TaskState::Ready,
            status: TaskStatus::default(),
            grant: Grant::default(),
            ports: Vec::new(),
            registry_auth: None,
            restart: Some(RestartPolicy { max_attempts: 1, ..RestartPolicy::default() }),
            kill: None,
            created_at: self.now,
        };
        let mut grant =
            ScheduleGrant::new(Schedule::parse(schedule).unwrap(), Time::from_secs(START));
        grant.is_forced = is_forced;
        task.grant.schedule = Some(Box::new(grant));
        self.seen.insert(id, Observed::new(&task));
        let set = vec![AssignmentItem::Task(Box::new(task))];
        self.wanted.apply(Assignments { kind: AssignmentsKind::Incremental, set, remove: vec![] });
    }

    fn settle(&mut self) {
        let mut tasks = Vec::from_iter(self.seen.keys().copied());
        while !tasks.is_empty() {
            tasks.into_iter().for_each(|id| self.advance(id));
            let (times, seen) = ((self.date, self.now, self.now), |id| self.seen.get(&id));
            tasks = self.schedules.settle(&self.wanted, times, seen, &mut self.disk).tasks;
        }
    }

    fn advance(&mut self, id: Id<Task>) {
        self.schedules.follow(&self.wanted, id);
        let (seen, now) = (self.seen.get_mut(&id).unwrap(), self.now);
        loop {
            let usual = crate::step(self.wanted.wanted(id, now), seen, now);
            match self.schedules.step(&self.wanted, id, (now, now), seen).unwrap_or(usual) {
                Step::Report(status) => seen.status = status,
                Step::Hold(status) => seen.hold(status),
                Step::Prepare => seen.run = Run::Prepared,
                Step::Stop { .. } => seen.stopped(137, now),
                Step::Start => {
                    let due = self.schedules.run_of(id).unwrap().since(Time::from_secs(START));
                    let marks = "'".repeat(id.as_u128() as usize - 1);
                    self.starts.push(format!("{}{marks}", due.as_secs() / 60));
                    seen.started(false);
                }
                _ => return,
            }
        }
    }
}

/// Follows `script`, in which a number sets the clock to that minute. Returns the starts, the totals
/// and the newest task's error.
fn after(schedule: &str, script: &str) -> String {
    let mut device = Device::default();
    for word in ["0", "update"].into_iter().chain(script.split(' ')) {
        device.now = device.now.after(Duration::from_secs(10));
        match word {
            "update" | "force" => device.assign(schedule, word == "force"),
            "ok" | "fail" => {
                let seen =
                    device.seen.values_mut().find(|it| it.run == Run::Running).expect(script);
                seen.run =
                    Run::Ended { how: Ending::Exited((word == "fail").into()), at: device.now };
            }
            "boot" => {
                device.schedules = Schedules::default();
                device.seen.values_mut().for_each(|seen| seen.run = Run::Idle);
            }
            "full" | "free" => device.disk.is_full = word == "full",
            "wipe" => device.disk.runs = None,
            "1970" => device.date = Time::ZERO,
            minute => device.date = Time::from_secs(START + minute.parse::<u64>().unwrap() * 60),
        }
        device.settle();
    }
    let totals = device.schedules.reports().pop_first().unwrap().1.totals;
    let error = device.seen.pop_last().unwrap().1.status.err;
    format!("{} ({totals}) {}", device.starts.join(" "), error.rsplit(": ").next().unwrap())
}

#[test]
fn no_reboot_clock_or_disk_repeats_a_run() {
    for (script, expected) in [
        ("9 10 ok boot 11 20", "10 20 (1 complete) "),
        ("10 boot 11", "10 (1 failed) the node stopped during the run"),
        ("10 ok 1970 boot", "10 (1 complete) it is not set"),
        ("10 ok 1970 boot 55 ok 60", "10 20 60 (2 complete) "),
        ("10 ok 20 ok 5 boot 10", "10 20 (2 complete) it is behind 2027-10-31T00:20:00Z"),
        ("10 ok 20 ok 5 10 20 30", "10 20 30 (2 complete) "),
        ("9000 ok 9010 ok 5 10 20 ok 9005 9010 9020", "10 9010 20 9020 (3 complete) "),
        ("full 10 boot 11", " () full"),
        ("full 10 free ok", "10 (1 complete) "),
        ("10 full ok boot free 11", "10 (1 failed) the node stopped during the run"),
        ("10 ok wipe boot 11", "10 () the file is missing"),
        ("10 ok wipe boot 20 ok", "10 20 (1 complete) "),
    ] {
        assert_eq!(after("*/10 * * * *", script), expected, "{script}");
    }
    let twice = after("CRON_TZ=Europe/Berlin 30 2 * * *", "30 ok 70 boot 90 1529");
    assert_eq!(twice, "30 (1 complete) ");
}

#[test]
fn runs_follow_the_policies_and_no_update_interrupts_one() {
    for (more, script, expected) in [
        ("", "10 20 30 ok", "10 (1 complete, 2 skipped) "),
        (r#","overlap":"queue""#, "10 20 30 ok", "10 20 (1 complete, 1 skipped) "),
        (r#","overlap":"replace""#, "10 20 30 ok", "10 20 30 (1 complete, 2 replaced) "),
        (r#","missed":"skip""#, "35 70", "70 (2 missed) "),
        ("", "10 fail 11 ok", "10 10 (1 complete) "),
        ("", "10 fail 11 fail 12", "10 10 (1 failed) non-zero exit (1)"),
        ("", "10 update ok 20", "10 20' (1 complete) "),
        ("", "10 12 force ok boot update", "10 12' (1 complete, 1 replaced) "),
    ] {
        let schedule = format!(r#"{{"cron":"*/10 * * * *"{more}}}"#);
        assert_eq!(after(&schedule, script), expected, "{more} {script}");
    }
}
