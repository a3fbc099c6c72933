//! Skep's additions to an inspected service: its scheduled runs and its autoscaled task count.

use serde_json::{Value, json};
use skep_api::Service;
use skep_wire::pb;

use crate::api::Api;
use crate::failure::Failure;

/// The field `ScheduleStatus`.
pub(super) async fn schedule(api: &Api, service: &Service) -> Result<Option<Value>, Failure> {
    if !service.spec.is_scheduled() {
        return Ok(None);
    }
    let name = service.id.to_string();
    let status = api.control().explain(pb::ByName { name }).await?.into_inner().schedule;
    let time = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let run = |run: &pb::ScheduledRun| {
        json!({
            "DueAt": run.due,
            "State": run.state,
            "StartedAt": time(&run.started),
            "EndedAt": time(&run.ended),
        })
    };
    Ok(status.map(|status| {
        json!({
            "Cron": status.cron,
            "Timezone": status.timezone,
            "NextRun": time(&status.next),
            "Runs": status.runs.iter().map(run).collect::<Vec<_>>(),
        })
    }))
}

/// The field `AutoscaleStatus`.
pub(super) fn autoscale(service: &Service) -> Option<Value> {
    let policy = service.spec.autoscale()?;
    Some(json!({"Min": policy.min, "Max": policy.max, "Replicas": service.replicas()}))
}
