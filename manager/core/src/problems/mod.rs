//! The problems of a swarm: everything that needs a person, and when a webhook hears of it.
//!
//! | kind | while |
//! |---|---|
//! | `replicas-missing`, `rollout-failed`, `job-failed` | see `services` |
//! | `job-failed` | the last run of a cron trigger failed |
//! | `certificate-failing` | the last attempt for a host failed, or a secret's certificate expires soon |
//! | `node-down` | a node is down, unless it was drained |
//! | the name of a condition, such as `disk-full` | a node has it |
//! | `backup-failing` | the target or an item has an error, or an item is overdue |
//! | `webhook-failing` | the last request to a webhook failed, or it is paused |
//!
//! A suspended tenant has no problems.
//!
//! A cause goes to chat services, so it quotes neither a task's own words nor a webhook's address.

pub(crate) mod cron;
pub(crate) mod failing_cron;
mod services;
#[cfg(test)]
mod tests;
pub(crate) mod undone;
mod watch;
mod webhook;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skep_api::{
    Availability, CertificateSource, Node, NodeCondition, NodeState, RouteCertificate, Tenant,
    Time, format_duration,
};

pub use self::failing_cron::admit_cron_outcomes;
pub use self::services::replicas_wanted;
pub use self::watch::Watch;
pub use self::webhook::{Delivery, Failure, Message, Webhook, WebhookType};
use crate::certificates;
use crate::store::View;
use crate::store::labels::volumes_of;
use crate::wording::{CAUSE_BYTES_MAX, one_line};

/// The longest host name.
const OBJECT_BYTES_MAX: usize = 253;
/// The time that a person gets to replace a certificate that Skep cannot renew.
const EXPIRY_NOTICE_SECS: u64 = 14 * 24 * 3600;

/// Something that needs a person.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Problem {
    /// The same for as long as the problem lasts, even if its cause changes.
    pub id: String,
    /// See the module's table. It is text, so that a later release can add kinds.
    pub kind: String,
    /// The name of the service, node, host, backup or webhook.
    pub object: String,
    /// The stack that it concerns; empty for the swarm.
    pub stack: String,
    /// One line without control characters.
    pub cause: String,
    /// The command that helps.
    pub command: String,
    /// Its start in swarm time. If the state does not tell, [`Watch`] remembers it.
    pub since: Time,
    /// Whether a tenant owns its stack.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_tenant: bool,
}

/// What the leader knows about one continuous backup, or about their target.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BackupHealth {
    /// Such as `store shop/default`.
    pub name: String,
    /// The age of the backup.
    pub age: Duration,
    /// The age from which it is overdue.
    pub age_limit: Duration,
    /// Empty if the last attempt succeeded.
    pub error: String,
    /// The stack of a store.
    pub stack: String,
    /// The name of a volume, without its node.
    pub volume: String,
    /// Set for a target that is not open, so that the leader knows nothing about its backups.
    pub is_closed: bool,
}

impl Problem {
    /// `key` tells the object from others of its kind.
    fn new(kind: &str, key: &str, object: &str, cause: &str, since: Time) -> Self {
        Self {
            id: format!("{kind}/{key}"),
            kind: kind.to_owned(),
            object: one_line(object, OBJECT_BYTES_MAX),
            cause: one_line(cause, CAUSE_BYTES_MAX),
            since,
            ..Self::default()
        }
    }

    fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: command.into(), ..self }
    }

    /// Its place in a message: causes before their consequences, and tenants last.
    fn rank(&self) -> (bool, bool, bool) {
        let is_condition = NodeCondition::ALL.iter().any(|it| it.name() == self.kind);
        (self.is_of_tenant, self.kind != "node-down", !is_condition)
    }

    /// Whether a credential that is limited to the stack `scope`, if any, may see it.
    pub fn is_visible(&self, view: &View, scope: Option<&str>) -> bool {
        scope.is_none_or(|scope| !self.stack.is_empty() && view.is_in_scope(scope, &self.stack))
    }
}

/// All problems of the swarm, in no particular order.
pub fn list(view: &View, backups: &[BackupHealth], now: Time) -> Vec<Problem> {
    let mut problems = Vec::new();
    for service in view.services() {
        problems.extend(services::problems(view, service, now));
    }
    problems.extend(cron::problems(view));
    for node in view.nodes() {
        problems.extend(of_node(node, now));
    }
    let certificates = view.all::<RouteCertificate>();
    problems.extend(certificates.filter_map(|(_, it)| of_certificate(view, it, now)));
    problems.extend(of_backups(view, backups, now));
    problems.extend(Webhook::all(view).filter_map(|(name, it)| it.problem(name, now)));
    problems.retain_mut(|problem| {
        let tenant = view.tenant_of_stack(&problem.stack);
        problem.is_of_tenant = tenant.is_some();
        !tenant.is_some_and(|it| it.suspended || it.is_expired(view.date(now)))
    });
    problems
}

fn of_node(node: &Node, now: Time) -> Vec<Problem> {
    let (id, name) = (node.id.to_string(), &node.description.hostname);
    let mut problems = Vec::new();
    if node.status.state != NodeState::Ready && node.spec.availability == Availability::Drain {
        return problems;
    }
    if node.status.state == NodeState::Down {
        let cause = "the node has stopped reporting to the managers";
        let problem = Problem::new("node-down", &id, name, cause, node.status.since);
        problems.push(problem.with_command(format!("skep node ps {id}")));
    }
    for condition in node.conditions() {
        problems.push(of_condition(node, condition, now));
    }
    problems
}

/// The problem of a node that has `condition`, even if the managers could not store that.
#[doc(hidden)]
pub fn of_condition(node: &Node, condition: NodeCondition, now: Time) -> Problem {
    let cause = format!("the node's {condition}; {}", condition.remedy());
    let (id, name) = (node.id.to_string(), &node.description.hostname);
    Problem::new(condition.name(), &id, name, &cause, now).with_command("skep node ls")
}

fn of_certificate(view: &View, certificate: &RouteCertificate, now: Time) -> Option<Problem> {
    let host = certificate.host.as_str();
    let mut cause = certificates::error(view, host).to_owned();
    if cause.is_empty() {
        let lifetime = certificate.not_after.saturating_sub(certificate.not_before);
        let notice_at = certificate.not_after.saturating_sub(EXPIRY_NOTICE_SECS.min(lifetime / 3));
        let is_due = view.date(now).since(Time::ZERO).as_secs() >= notice_at;
        if !is_due || !matches!(certificate.source, CertificateSource::Secret(_)) {
            return None;
        }
        let end = Time::from_secs(certificate.not_after);
        cause = format!("it is valid until {end}; replace it with `skep secret rotate`");
    }
    let stack = certificates::stack(view, host).to_owned();
    let problem = Problem::new("certificate-failing", host, host, &cause, now);
    Some(Problem { stack, ..problem }.with_command("skep route ls"))
}

fn of_backups(view: &View, backups: &[BackupHealth], now: Time) -> Vec<Problem> {
    const KIND: &str = "backup-failing";
    let mut problems = BTreeMap::new();
    if backups.iter().any(|backup| backup.is_closed) {
        // Nothing shows that these have ended.
        let told = Webhook::all(view).flat_map(|(_, it)| it.delivery.announced.values());
        for problem in told.filter(|problem| problem.kind == KIND) {
            let cause = "it cannot be checked until the backup target is open".to_owned();
            let stack = if has_same_owner(view, problem) { &problem.stack } else { "" }.to_owned();
            problems.insert(problem.id.clone(), Problem { cause, stack, ..problem.clone() });
        }
    }
    let mut owners = None;
    for backup in backups.iter().filter(|it| !it.error.is_empty() || it.age > it.age_limit) {
        let stack = if backup.volume.is_empty() {
            backup.stack.as_str()
        } else {
            let owners = owners.get_or_insert_with(|| volume_stacks(view));
            owners.get(&backup.volume).copied().unwrap_or_default()
        };
        let cause = match backup.error.as_str() {
            "" => format!("the last backup is older than {}", format_duration(backup.age_limit)),
            // The stack's users see this cause, and an error may name the target.
            // A volume's error may also name one of its files.
            _ if !stack.is_empty() || !backup.volume.is_empty() => {
                "the backup fails; an administrator can see why".to_owned()
            }
            error => error.to_owned(),
        };
        let problem = Problem::new(KIND, &backup.name, &backup.name, &cause, now);
        problems.insert(problem.id.clone(), Problem { stack: stack.to_owned(), ..problem });
    }
    problems.into_values().map(|problem| problem.with_command("skep backup status")).collect()
}

/// Whether the problem's stack cannot have passed to another tenant since its start. A suspended
/// tenant sees no problem anyway.
fn has_same_owner(view: &View, problem: &Problem) -> bool {
    view.tenant_of_stack(&problem.stack).is_none_or(|tenant| {
        let meta = view.record_meta::<Tenant>(&tenant.name);
        tenant.suspended || meta.is_some_and(|meta| meta.updated_at < problem.since)
    })
}

/// The stack that has each volume backed up; empty if several do.
fn volume_stacks(view: &View) -> BTreeMap<String, &str> {
    let mut stacks = BTreeMap::new();
    for service in view.services() {
        let stack = service.meta.stack.as_str();
        for volume in volumes_of(&service.spec) {
            let owner = stacks.entry(volume).or_insert(stack);
            if *owner != stack {
                *owner = "";
            }
        }
    }
    stacks
}
