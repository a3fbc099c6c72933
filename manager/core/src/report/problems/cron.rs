//! The cron triggers whose last run failed. Their task keeps running, so its status does not show it.
//!
//! The record belongs to the service, so a failure outlasts an update and a scale to zero. It is
//! written only when a trigger begins or ceases to fail.

use skep_api::CronTrigger;

use super::replicas_wanted;
use crate::state::{FailingCron, Problem, View};
use crate::write::admit::failing_cron::first_current;

/// A service that a user has scaled to zero has no problem, because no run could end it.
pub(super) fn problems(view: &View) -> impl Iterator<Item = Problem> {
    view.all::<FailingCron>().filter_map(move |(key, record)| {
        let trigger = first_current(view, key, record)?;
        let service = view.service(key.parse().ok()?)?;
        if replicas_wanted(view, service) == 0 && !service.is_asleep() {
            return None;
        }
        let CronTrigger { component, expression, .. } = trigger;
        let cause = format!("the last cron run of component {component} ({expression}) failed");
        let (name, since) = (&service.spec.name, view.record_meta::<FailingCron>(key)?.created_at);
        let problem = Problem::of_service("job-failed", service, &cause, since);
        Some(problem.with_command(format!("skep service logs {name}")))
    })
}
