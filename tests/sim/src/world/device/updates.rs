//! The device's scenario with an update window, and an app that takes locks at random.
//!
//! | invariant | the device |
//! |---|---|
//! | `locked` | never stops a task that was granted a lock, before its release or expiry |
//! | `window` | does not run the new version before its window opens |

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Mode, Node, ReadinessReport, Task, Time, UpdateGuard, UpdateWindow};
use skep_manager_core::admit_readiness_report;

use super::{METER, Plan, Site, run_plan};
use crate::invariants::Violation;
use crate::network::{Message, Peer, Session};
use crate::world::{Report, Setting, WRITE_MAX_MS, World};

const NIGHT: Time = Time::from_secs(3 * 3600);
const NOON: Time = Time::from_secs(12 * 3600);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Guards {
    /// Whether the device's window is closed until the faults are over.
    is_closed: bool,
    /// Planted bugs.
    trusts_managers: bool,
    has_wrong_zone: bool,
}

impl Guards {
    pub(super) const LABELS: [(&'static str, &'static str); 2] =
        [(UpdateWindow::LABEL, "02:00-04:00"), (UpdateGuard::LOCK_LABEL, "20s")];
}

/// The app on the device.
pub(super) struct App {
    guards: Guards,
    /// Its chances in a thousand ticks to take or renew a lock, and to release it.
    takes: u64,
    releases: u64,
    /// Until when each task believes that it has a lock.
    granted: BTreeMap<Id<Task>, Time>,
}

impl App {
    pub(super) fn new(guards: Guards) -> Self {
        Self { guards, takes: 25, releases: 60, granted: BTreeMap::new() }
    }
}

/// Runs the scenario for one seed.
pub fn run_updates(seed: u64, setting: &Setting) -> Report {
    run_guarded(seed, setting, Guards { is_closed: seed % 7 < 2, ..Guards::default() })
}

fn run_guarded(seed: u64, setting: &Setting, guards: Guards) -> Report {
    let mut setting = setting.clone();
    // A new task that waits for a lock is not in flight.
    setting.without.push("parallelism".to_owned());
    run_plan(seed, &setting, Plan { mode: Mode::Global, guards: Some(guards), ..Plan::draw(seed) })
}

impl Site {
    pub(super) fn run_app(&mut self) -> Result<(), Violation> {
        let updated = self.running(METER, 2);
        let (Some(app), world) = (&mut self.app, &mut self.world) else { return Ok(()) };
        if app.guards.is_closed && !updated.is_empty() {
            return Err(Violation::new("window", format!("{updated:?} run outside it")));
        }
        for (node, agent) in &mut world.agents {
            let Some(worker) = &mut agent.worker else { continue };
            let is_noon =
                *node == self.device && app.guards.is_closed && !app.guards.has_wrong_zone;
            worker.updates.local_time = Some(if is_noon { NOON } else { NIGHT });
            worker.updates.trusts_managers = app.guards.trusts_managers;
        }
        let Some(worker) = world.agents.get_mut(&self.device).and_then(|it| it.worker.as_mut())
        else {
            app.granted.clear();
            return Ok(());
        };
        let (now, running) = (world.now, Vec::from_iter(worker.running()));
        app.granted.retain(|_, until| now < *until);
        let stopped = std::mem::take(&mut worker.updates.stopped);
        if let Some(task) = stopped.iter().find(|task| app.granted.contains_key(task)) {
            return Err(Violation::new("locked", format!("{task} is stopped")));
        }
        app.granted.retain(|task, _| running.contains(task));
        for task in running {
            if world.chance.permille(app.takes)
                && let Some(lifetime) = worker.acquire_lock(task, now)
            {
                if app.granted.insert(task, now.after(lifetime)).is_none() {
                    world.trace.note(now, format!("{task} takes its lock"));
                }
            } else if world.chance.permille(app.releases) && app.granted.remove(&task).is_some() {
                worker.updates.locks.release(task, now);
                world.trace.note(now, format!("{task} releases its lock"));
            }
        }
        Ok(())
    }

    /// Opens the window once the device has reconnected, and leaves the last lock to expire.
    pub(super) fn end_guards(&mut self) -> Result<(), Violation> {
        if self.app.is_some() {
            self.pass(Duration::from_secs(16))?;
        }
        if let Some(app) = &mut self.app {
            (app.guards.is_closed, app.takes, app.releases) = (false, 0, 0);
        }
        Ok(())
    }
}

impl World {
    /// A report that is refused gets no response, so its node sends it again in a new session.
    pub(in crate::world) fn store_readiness(
        &mut self,
        manager: usize,
        (node, session): (Id<Node>, Session),
        report: ReadinessReport,
    ) {
        let times = (self.clock(manager), self.now.after(self.chance.millis(0, WRITE_MAX_MS)));
        let lead = self.managers[manager].lead.as_mut();
        let Some(lead) = lead.filter(|it| it.dispatcher.knows(node, session)) else { return };
        match admit_readiness_report(&self.group.view(), node, report) {
            Ok(Some(change)) => {
                let ticket = self.group.propose(lead.epoch, vec![change], times);
                lead.dispatcher.reporting.insert(ticket, (node, session));
            }
            Ok(None) => self.send(node, Peer::Node(node), Message::Reported(session)),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_manager_core::rollout_status;

    use super::super::{Event, STEPS, is_of, run_site};
    use super::*;
    use crate::sandbox::Image;

    #[test]
    fn a_granted_lock_and_a_closed_window_hold_through_faults() {
        // In the last, the device completes its switch offline.
        for seed in (1..=STEPS).step_by(10).chain([4954]) {
            let report = run_updates(seed, &Setting::default());
            assert_eq!(report.violation, None, "{}\nseed {seed}", report.trace);
        }
    }

    #[test]
    fn the_checks_find_a_lock_that_only_managers_observe_and_a_wrong_zone() {
        for (invariant, guards) in [
            ("locked", Guards { trusts_managers: true, ..Guards::default() }),
            ("window", Guards { is_closed: true, has_wrong_zone: true, ..Guards::default() }),
        ] {
            let found =
                (1..=STEPS).find_map(|it| run_guarded(it, &Setting::default(), guards).violation);
            assert_eq!(found.map(|it| it.invariant), Some(invariant));
        }
    }

    /// Waits until the roll-out has `state`, and returns how many nodes run the new version.
    fn updated_when(site: &mut Site, state: &str) -> Result<usize, Violation> {
        for _ in 0..150 {
            site.pass(Duration::from_secs(2))?;
            let view = site.world.group.view();
            let status = rollout_status(&view, view.service_named(METER).unwrap(), view.time());
            assert_eq!(status.failed, 0);
            if status.state == state {
                assert!(status.message.starts_with("update completed"), "{status:?}");
                site.pass(Duration::from_secs(14))?;
                let workers = site.world.agents.values().filter_map(|it| it.worker.as_ref());
                return Ok(workers
                    .filter(|it| it.running().any(|id| is_of(it, id, METER, 2)))
                    .count());
            }
        }
        Err(Violation::new("working", format!("the roll-out is never {state}")))
    }

    #[test]
    fn a_roll_out_to_twenty_devices_finishes_on_the_locked_one_after_its_release() {
        let (event, guards) = (Event::Update(Image::Good), Some(Guards::default()));
        let plan = Plan { event, guards, nodes: 20, mode: Mode::Global, ..Plan::draw(1) };
        let report = run_site(1, &Setting::default(), plan, |site| {
            site.app.as_mut().unwrap().takes = 1000;
            site.world.begin()?;
            site.pass(Duration::from_secs(2))?;
            site.deploy(1)?;
            site.recovers("at first", Site::is_reported)?;
            let locked = site.running(METER, 1);
            site.deploy(2)?;
            assert_eq!(updated_when(site, "waiting")?, 19);
            assert_eq!(site.running(METER, 1), locked);
            let app = site.app.as_mut().unwrap();
            (app.takes, app.releases) = (0, 1000);
            assert_eq!(updated_when(site, "completed")?, 20);
            Ok(())
        });
        assert_eq!(report.violation, None, "{}", report.trace);
    }
}
