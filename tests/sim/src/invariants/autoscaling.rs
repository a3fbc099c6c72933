//! An autoscaled service keeps its count across deploys, steps down no sooner than its delay, and
//! has no more slots than its maximum.

use std::collections::BTreeSet;

use skep_manager_core::View;

use super::Checked;
use crate::group::Applied;

pub(super) fn check(applied: &Applied) -> Checked {
    for new in applied.after.services() {
        let (Some(policy), Some(old)) = (new.spec.autoscale(), applied.before.service(new.id))
        else {
            continue;
        };
        let Some(noted) = old.demand else { continue };
        let is_early = applied.after.time().since(noted.at) < policy.scale_down_delay;
        let is_reset = new.demand == old.demand;
        if new.replicas() < old.replicas() && !new.is_asleep() && (is_early || is_reset) {
            return Err(format!("{} drops from {noted:?} to {:?}", new.spec.name, new.replicas()));
        }
    }
    Ok(())
}

pub(super) fn at_rest(view: &View) -> Checked {
    for service in view.services() {
        let Some(policy) = service.spec.autoscale() else { continue };
        let wanted = view.tasks_of(service.id).filter(|task| task.is_wanted());
        let slots: BTreeSet<_> = wanted.map(|task| task.slot).collect();
        if slots.len() as u64 > policy.max {
            return Err(format!("{} has {} slots: {policy:?}", service.spec.name, slots.len()));
        }
    }
    Ok(())
}
