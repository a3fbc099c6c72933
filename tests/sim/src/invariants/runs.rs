//! A connected node runs no unwanted task beyond the time that it needs to stop.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Node, Task, TaskState, Time};
use skep_manager_core::View;

use super::{Checked, name};
use crate::agent::Agent;
use crate::group::Applied;

/// The longest time to receive and carry out a stop over an uninterrupted session: one response
/// timeout for the managers' loop, messages and writes, plus the users' longest grace period.
const STOP_MAX: Duration = Duration::from_secs(20);

/// When tasks were told to stop, or removed.
#[derive(Default)]
pub(super) struct Runs {
    stop_at: BTreeMap<Id<Task>, Time>,
}

impl Runs {
    pub(super) fn applied(&mut self, applied: &Applied, now: Time) {
        let touched = applied.tasks().filter(|(before, after)| {
            let over = |task: &Task| task.desired >= TaskState::Shutdown;
            before.is_some_and(|task| !over(task)) && after.is_none_or(over)
        });
        self.stop_at.extend(touched.filter_map(|(before, _)| Some((before?.id, now))));
    }

    /// Skips unobserved time.
    pub(super) fn sleep(&mut self, by: Duration) {
        self.stop_at.values_mut().for_each(|stop_at| *stop_at = stop_at.after(by));
    }

    pub(super) fn check(
        &mut self,
        view: &View,
        now: Time,
        agents: &BTreeMap<Id<Node>, Agent>,
    ) -> Checked {
        for agent in agents.values() {
            let (Some(worker), Some(since)) = (&agent.worker, agent.linked_since) else { continue };
            for id in worker.running() {
                // The time to stop begins when its lock ends.
                if worker.updates.delayed.contains(&id) {
                    self.stop_at.insert(id, now);
                }
                let stop_at = self.stop_at.get(&id).copied().unwrap_or(now);
                let gone = view.task(id).is_none_or(|task| task.desired >= TaskState::Shutdown);
                if gone && now.since(stop_at.max(since)) > STOP_MAX {
                    let what = view.task(id).map_or(id.to_string(), |task| name(view, task));
                    let host = &agent.description.hostname;
                    return Err(format!("{what} still runs on {host}, which was told to stop it"));
                }
            }
        }
        self.stop_at.retain(|_, stop_at| now.since(*stop_at) < STOP_MAX * 400);
        Ok(())
    }
}
