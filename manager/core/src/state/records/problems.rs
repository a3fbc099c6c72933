//! The records of faults, acknowledgements and webhooks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_api::{CronTrigger, Id, KeyText, Node, Record, StoreRecord, Task, Time};

/// Stored under the problem's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Acknowledgement {
    /// Ends at this swarm time.
    Until(Time),
    /// Holds while the problem has this fingerprint.
    WhileUnchanged(String),
}

impl Record for Acknowledgement {
    const KIND: &'static str = "acknowledgement";
}

/// Stored under the service's ID while it has such triggers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailingCron {
    pub(crate) triggers: BTreeSet<CronTrigger>,
}

impl Record for FailingCron {
    const KIND: &'static str = "failing-cron";
}

/// Stored under the node's ID while it reports any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeFaults {
    /// The tasks that fail most of their requests.
    pub failing_requests: BTreeSet<Id<Task>>,
    /// The tasks whose event triggers are not connected, or are stuck.
    pub failing_triggers: BTreeSet<Id<Task>>,
    /// The tasks with a route that reaches none of their listeners.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreachable_routes: BTreeSet<Id<Task>>,
    /// The tasks that listen on none of their published TCP ports. An update then requires none.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreachable_ports: BTreeSet<Id<Task>>,
    /// The tasks whose health check cannot run.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unusable_checks: BTreeSet<Id<Task>>,
    /// The stores that refuse the tasks' writes for lack of space.
    pub full_stores: BTreeSet<Id<StoreRecord>>,
    /// The tasks that have written outside their mounts. That is shown, but is not a problem.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub written_layers: BTreeSet<Id<Task>>,
    /// The tasks that run baseline code, which is only shown too.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub baseline_tasks: BTreeSet<Id<Task>>,
    /// What is wrong with each offered device that fails.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failing_devices: BTreeMap<String, String>,
}

impl NodeFaults {
    /// The report of the node of `task`.
    pub(crate) fn around<'a>(view: &'a crate::state::View, task: &Task) -> Option<&'a Self> {
        view.get_by_id(task.node?)
    }

    pub(crate) fn has_unreachable_route(view: &crate::state::View, task: &Task) -> bool {
        Self::around(view, task).is_some_and(|it| it.unreachable_routes.contains(&task.id))
    }
}

impl Record for NodeFaults {
    const KIND: &'static str = "node-faults";
}

/// Stored under the service's ID. It concerns the rollback that began when it was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UndoneDeploy {
    /// The version of the spec that failed.
    pub(crate) version: u64,
    /// The fault, which may be that of another service; empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) cause: String,
}

impl Record for UndoneDeploy {
    const KIND: &'static str = "undone-deploy";
}

/// Something that needs a person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The same for as long as the problem lasts, even if its cause changes.
    pub id: String,
    /// See the table in [`crate::problems`]. It is text, so that a later release can add kinds.
    pub kind: String,
    /// The name of the service, node, host, backup or webhook.
    pub object: String,
    /// The stack that it concerns; empty for the swarm.
    pub stack: String,
    /// One line without control characters.
    pub cause: String,
    /// The command that helps.
    pub command: String,
    /// Its start in swarm time. If the state does not tell, [`crate::problems::Watch`] remembers it.
    pub since: Time,
    /// Whether a tenant owns its stack.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_tenant: bool,
    /// Set while an operator's acknowledgement hides it.
    #[serde(skip)]
    pub acknowledgement: Option<Acknowledgement>,
    /// The problem has changed if this has. For most kinds, it is the cause.
    #[serde(skip)]
    pub(crate) fingerprint: String,
    /// The node whose `node-down` problem includes this one.
    #[serde(skip)]
    pub(crate) down_node: Option<Id<Node>>,
}

/// What a webhook receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookType {
    /// JSON that is signed as Standard Webhooks specifies.
    Json,
    /// Messages for a Slack incoming webhook.
    Slack,
    /// Messages for a Discord webhook.
    Discord,
    /// Messages for an ntfy topic.
    Ntfy,
    /// No messages, but a regular request while the swarm has a leader.
    Heartbeat,
}

/// An address that the leader notifies. Its record's key is its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// Tells it from an earlier webhook of its name.
    pub id: String,
    /// What it receives.
    #[serde(rename = "type")]
    pub kind: WebhookType,
    /// The address, which is a secret.
    pub url: KeyText,
    /// The signing key in Base64; empty unless the type is JSON.
    pub key: KeyText,
    /// How long a problem lasts before it is sent, or the interval of a heartbeat.
    pub period: Duration,
    /// Whether it also gets the problems of tenants.
    #[serde(default)]
    pub has_tenants: bool,
    /// Set by a restore, because the swarm may be a copy that runs beside its original, and when
    /// the receiver refuses further requests.
    #[serde(default)]
    pub is_paused: bool,
    /// Written by the leader.
    #[serde(default)]
    pub delivery: Delivery,
}

/// The progress of a webhook, from which a new leader continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// The problems whose start it has received and whose end it has not, by ID.
    pub(crate) announced: BTreeMap<String, Problem>,
    /// The message that is repeated until the receiver accepts it.
    pub pending: Option<Message>,
    /// The earliest time for the next request.
    pub retry_at: Time,
    pub(crate) failures: usize,
    pub(crate) failing_since: Time,
    /// Why the last request failed; empty if it succeeded.
    pub error: String,
}

/// The changes that one request reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// When it was composed, which also identifies it among the messages of its webhook.
    pub at: Time,
    /// New problems.
    pub started: Vec<Problem>,
    /// Problems that have ended, without their cause and command.
    pub resolved: Vec<Problem>,
    /// The number of problems that concerned the webhook at that time.
    pub open: usize,
}

impl Message {
    /// Keeps the first `count` changes.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.started.truncate(count);
        self.resolved.truncate(count - self.started.len());
    }
}

impl Record for Webhook {
    const KIND: &'static str = "webhook";
}
