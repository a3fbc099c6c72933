//! Tells the leader which services have logs here, and learns which of them are removed.
//!
//! Nothing is sent while the services stay the same.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{Id, Service, Time};
use skep_wire::pb;
use skep_wire::pb::broker_client::BrokerClient;
use skep_worker_core::LOG_AGE_MAX;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::transport::Channel;

use super::Logs;
use super::retention::COALESCE;

/// Most failures end the session, and the next session reports at once.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Reports for as long as it is polled.
pub(super) async fn keep_reporting(logs: Logs, channel: Channel) {
    let mut changed = logs.0.changed.subscribe();
    loop {
        let reported = services(&logs);
        let outdated = async {
            while services(&logs) == reported && changed.changed().await.is_ok() {
                sleep(COALESCE).await;
            }
        };
        tokio::select! {
            () = outdated => {}
            ended = report(&logs, channel.clone(), &reported) => match ended {
                Err(_) => sleep(RETRY_DELAY).await,
                Ok(()) => sleep(COALESCE).await,
            }
        }
    }
}

/// Includes assigned tasks, so that the leader knows of a log before it removes the task.
fn services(logs: &Logs) -> BTreeSet<Id<Service>> {
    logs.0.tasks.lock().values().filter(|it| !it.is_orphan).map(|it| it.origin.service).collect()
}

/// Ends after a removal, so that the next report covers a task of that service that arrives late.
async fn report(logs: &Logs, channel: Channel, held: &BTreeSet<Id<Service>>) -> Result<(), Status> {
    let services = held.iter().map(ToString::to_string).collect();
    let request = pb::HeldLogs { services, age_max_secs: LOG_AGE_MAX.as_secs() };
    let mut messages = BrokerClient::new(channel).hold_logs(request).await?.into_inner();
    while let Some(message) = messages.message().await? {
        *logs.0.cutoff.lock() = message.cutoff_ns.map(|ns| (Time::from_nanos(ns), Instant::now()));
        logs.orphan(&message.removed_services.iter().filter_map(|id| id.parse().ok()).collect());
        if !message.removed_services.is_empty() {
            return Ok(());
        }
    }
    Err(Status::unavailable("the manager closed the stream"))
}
