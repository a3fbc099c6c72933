//! The restart policy that a node applies itself while it is partitioned from the managers.
//!
//! Swarm's agent leaves a failed task alone until managers are back (semantics part 8), so
//! `--compat=swarm` sends no policy. A node's restart counts as an attempt like a manager's, so the
//! node gets only the attempts that the slot has left.

use skep_api::{Compat, Origin, RestartCondition, RestartPolicy, Task};

use crate::state::View;

/// The policy for the node of a task, without the attempts made before the task; none if no attempt
/// is left. Attempts that have left the window since still count, so a partitioned node restarts too
/// seldom rather than too often.
pub(super) fn own_restart(
    view: &View,
    task: &Task,
    policy: &RestartPolicy,
) -> Option<RestartPolicy> {
    // The node must know `none`, which also holds across its own restart.
    let restarts = policy.condition != RestartCondition::None;
    if view.compat() == Compat::Swarm && restarts && !task.is_standing() {
        return None;
    }
    let is_fixed =
        view.service(task.service).is_some_and(|service| !view.service_settings(service).backs_off);
    let policy =
        RestartPolicy { has_fixed_delay: is_fixed && policy.has_default_delay(), ..policy.clone() };
    if policy.max_attempts == 0 {
        return Some(policy);
    }
    let until = task.meta.created_at;
    let recent = |other: &&Task| {
        policy.window.is_zero() || until.since(other.meta.created_at) < policy.window
    };
    let used: u64 = view
        .tasks_in(task.service, task.slot)
        .filter(|other| other.spec_version == task.spec_version)
        .filter(|other| other.meta.created_at <= until)
        .filter(|other| other.job_iteration == task.job_iteration)
        .filter(recent)
        .map(|other| {
            let by_node = if other.id == task.id { 0 } else { other.status.failures };
            by_node + u64::from(other.origin == Origin::Restart)
        })
        .sum();
    let left = policy.max_attempts.saturating_sub(used);
    (left > 0).then_some(RestartPolicy { max_attempts: left, ..policy })
}
