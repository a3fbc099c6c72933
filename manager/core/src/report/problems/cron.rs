//! The cron triggers whose last run failed. Their task keeps running, so its status does not show it.
//!
//! The record belongs to the service, so a failure outlasts an update and a scale to zero. It is
//! written only when a trigger begins or ceases to fail.

use skep_api::{CronTrigger, Service, ServiceVerdict};

use super::replicas_wanted;
use super::verdict::{self, ServiceFault};
use crate::state::{FailingCron, View};
use crate::write::admit::failing_cron::first_current;

/// A service that a user has scaled to zero has no fault, because no run could end it.
pub(super) fn fault(view: &View, service: &Service) -> Option<ServiceFault> {
    let (record, key) = (view.get_by_id::<FailingCron>(service.id)?, service.id.to_string());
    let CronTrigger { component, expression, .. } = first_current(view, &key, record)?;
    if replicas_wanted(view, service) == 0 && !service.is_asleep() {
        return None;
    }
    let cause = format!("the last cron run of component {component} ({expression}) failed");
    let (name, since) = (&service.spec.name, view.record_meta::<FailingCron>(&key)?.created_at);
    let (verdict, problem) = verdict::fault(ServiceVerdict::JobFailed, service, &cause, since);
    Some((verdict, problem.with_command(format!("skep service logs {name}"))))
}
