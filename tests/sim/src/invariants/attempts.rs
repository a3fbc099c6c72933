//! A slot's restarts never exceed its policy, even across leader changes.
//!
//! Counted for policies without a window: an update, a refilled slot and a return to the previous
//! version start at zero.

use std::collections::BTreeMap;

use skep_api::{Compat, Id, Mode, Origin, Service, Slot, SpecVersion, Task};

use super::{Checked, place};
use crate::group::Applied;

#[derive(Default)]
pub(super) struct Attempts {
    made: BTreeMap<(Id<Service>, Slot, SpecVersion, u64), u64>,
}

impl Attempts {
    pub(super) fn check(&mut self, applied: &Applied) -> Checked {
        let view = &applied.after;
        for (before, after) in applied.tasks() {
            let Some(task) = after else { continue };
            let key = (task.service, task.slot, task.spec_version, task.job_iteration);
            let failures = |task: Option<&Task>| task.map_or(0, |task| task.status.failures);
            let by_itself = failures(after) - failures(before);
            let last = applied
                .before
                .tasks_in(task.service, task.slot)
                .max_by_key(|it| it.meta.created_at);
            let returns = last.is_some_and(|last| last.spec_version > task.spec_version);
            let made = self.made.entry(key).or_default();
            *made += by_itself;
            match task.origin {
                _ if before.is_some() => {}
                Origin::Restart => *made += 1,
                Origin::Fill | Origin::Update => *made = 0,
                Origin::Move if returns => *made = 0,
                Origin::Move => {}
            }
            let Some(spec) = view.spec_of(task) else { continue };
            let policy = &spec.task.restart;
            let most = policy.max_attempts;
            // Swarm finds no attempts of a global job, and restarts its tasks without end.
            let is_endless = spec.mode == Mode::GlobalJob && view.compat() == Compat::Swarm;
            if before.is_none()
                && most > 0
                && policy.window.is_zero()
                && *made > most
                && !is_endless
            {
                let place = place(view, task.service, task.slot);
                return Err(format!("{place} was restarted {made} times, {most} may be"));
            }
        }
        Ok(())
    }
}
