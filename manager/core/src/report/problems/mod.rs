//! The problems of a swarm: everything that needs a person, and when a webhook hears of it.
//!
//! | kind | while |
//! |---|---|
//! | `replicas-missing`, `rollout-failed`, `job-failed` | see `services` |
//! | `job-failed` | the last run of a cron trigger failed |
//! | `certificate-failing` | the last attempt for a host failed, or a secret's certificate expires soon |
//! | `requests-failing`, `trigger-failing`, `port-closed`, `route-unreachable`, `health-check-unusable`, `device-rolled-back` | see `running` |
//! | `tag-failing` | the tag that a service follows cannot be read, or its digest is refused |
//! | `route-failing` | a route's settings keep it from serving |
//! | `node-down`, `node-unreachable`, `hardware-failing`, a condition such as `disk-full` | see `nodes` |
//! | `store-unavailable`, `store-full`, `store-degraded`, `store-unclaimed` | see `stores` |
//! | `backup-failing` | the target or an item has an error or a fault, or an item is overdue |
//! | `budget-spent` | the total of a lent upstream is spent, and a visitor could need it |
//! | `loan-closed` | a lent upstream has no `allow`, or a restore has suspended it |
//! | `upgrade-paused` | nodes have failed to take a new release |
//! | `webhook-failing` | the last request to a webhook failed, or it is paused |
//!
//! A suspended tenant has no problems.
//!
//! A cause goes to chat services, so it quotes neither a task's own words nor a webhook's address.

pub(crate) mod acknowledgement;
mod backups;
pub(crate) mod cron;
mod loans;
mod nodes;
mod restore;
mod running;
mod services;
mod stores;
#[cfg(test)]
mod tests;
mod verdict;
mod volume_waits;
mod volumes;
mod watch;
mod webhook;

use skep_api::{CertificateSource, NodeCondition, RouteCertificate, Service, Time, UpgradeVerdict};

pub use self::backups::BackupHealth;
pub use self::nodes::of_condition;
pub use self::running::failing_services;
pub use self::services::replicas_wanted;
pub use self::stores::of_missing_store;
pub use self::verdict::{ServiceFault, Verdicts, verdicts};
pub use self::watch::Watch;
pub use self::webhook::Failure;
use crate::report::status::routes::{RouteStatus, route_statuses};
pub use crate::state::{
    Acknowledgement, Delivery, Message, NodeFaults, Problem, Webhook, WebhookType,
};
use crate::state::{CAUSE_BYTES_MAX, FollowedTag, View, one_line};
pub use crate::write::admit::failing_cron::admit_cron_outcomes;
use crate::write::{certificates, upgrade};

/// The longest host name.
const OBJECT_BYTES_MAX: usize = 253;
/// The time that a person gets to replace a certificate that Skep cannot renew.
const EXPIRY_NOTICE_SECS: u64 = 14 * 24 * 3600;

impl Problem {
    /// `key` tells the object from others of its kind.
    fn new(kind: &str, key: &str, object: &str, cause: &str, since: Time) -> Self {
        Self {
            id: format!("{kind}/{key}"),
            kind: kind.to_owned(),
            object: one_line(object, OBJECT_BYTES_MAX),
            cause: one_line(cause, CAUSE_BYTES_MAX),
            fingerprint: one_line(cause, CAUSE_BYTES_MAX),
            since,
            ..Self::default()
        }
    }

    fn of_service(kind: &str, service: &Service, cause: &str, since: Time) -> Self {
        let name = &service.spec.name;
        let problem = Self::new(kind, &service.id.to_string(), name, cause, since);
        Self { stack: service.meta.stack.clone(), ..problem }
            .with_command(format!("skep service ps --no-trunc {name}"))
    }

    /// The form in which a webhook's record holds it.
    fn stored(&self) -> Self {
        let (cause, fingerprint) = (one_line(&self.cause, CAUSE_BYTES_MAX), String::new());
        Self { cause, acknowledgement: None, fingerprint, down_node: None, ..self.clone() }
    }

    fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: command.into(), ..self }
    }

    /// Its place in a message: causes before their consequences, and tenants last.
    fn rank(&self) -> (bool, bool, bool) {
        let is_condition = NodeCondition::ALL.iter().any(|it| it.name() == self.kind);
        (self.is_of_tenant, self.kind != nodes::NODE_DOWN, !is_condition)
    }

    /// Whether a credential that is limited to the stack `scope`, if any, may see it. Such a
    /// credential sees no node's problem, and so gets its consequences instead.
    pub fn is_visible(&self, view: &View, scope: Option<&str>) -> bool {
        match scope {
            Some(scope) => !self.stack.is_empty() && view.is_in_scope(scope, &self.stack),
            None => self.down_node.is_none(),
        }
    }

    /// Whether metrics and webhooks report it.
    pub fn is_alerting(&self) -> bool {
        self.acknowledgement.is_none() && self.down_node.is_none()
    }
}

/// All problems of the swarm, in no particular order.
pub fn list(view: &View, backups: &[BackupHealth], now: Time) -> Vec<Problem> {
    list_with(view, backups, Vec::new(), now)
}

/// Like [`list`], with further `problems` that only the leader's memory has.
pub fn list_with(
    view: &View,
    backups: &[BackupHealth],
    mut problems: Vec<Problem>,
    now: Time,
) -> Vec<Problem> {
    for service in view.services() {
        problems.extend(services::faults(view, service, now).into_iter().map(|it| it.1));
        problems.extend(of_tag(view, service, now));
    }
    problems.extend(volumes::problems(view, now));
    problems.extend(restore::problems(view));
    problems.extend(loans::problems(view, now));
    problems.extend(of_upgrade(view, now));
    for node in view.nodes() {
        problems.extend(nodes::problems(view, node, now));
    }
    let certificates = view.all::<RouteCertificate>();
    problems.extend(certificates.filter_map(|(_, it)| of_certificate(view, it, now)));
    problems.extend(route_statuses(view, view).iter().filter_map(|it| of_route(it, now)));
    problems.extend(stores::problems(view, now));
    let mut of_backups = backups::problems(view, backups, now);
    of_backups.retain(|backup| !backups::is_explained(view, backup, &problems));
    problems.extend(of_backups);
    problems.extend(Webhook::all(view).filter_map(|(name, it)| it.problem(name, now)));
    problems.retain_mut(|problem| {
        let tenant = view.tenant_of_stack(&problem.stack);
        problem.is_of_tenant = tenant.is_some();
        problem.acknowledgement = Acknowledgement::of(view, problem, now);
        !tenant.is_some_and(|it| it.suspended || it.is_expired(view.date(now)))
    });
    nodes::merge_consequences(&mut problems);
    problems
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

fn of_tag(view: &View, service: &Service, now: Time) -> Option<Problem> {
    let record = view.get_by_id::<FollowedTag>(service.id).filter(|it| !it.error.is_empty())?;
    let (name, tag) = (&service.spec.name, crate::write::follow::Tag::of(&service.spec)?.name);
    let problem = Problem::of_service("tag-failing", service, &record.error, now);
    Some(problem.with_command(format!("skep service update --image {tag} {name}")))
}

fn of_upgrade(view: &View, now: Time) -> Option<Problem> {
    let upgrade =
        view.upgrade().filter(|it| upgrade::verdict(view, it) == UpgradeVerdict::Paused)?;
    let (version, cause) = (&upgrade.version, upgrade.pause_reason(view));
    let problem = Problem::new("upgrade-paused", version, &format!("Skep {version}"), &cause, now);
    Some(problem.with_command("skep swarm upgrade status"))
}

fn of_route(status: &RouteStatus<'_>, now: Time) -> Option<Problem> {
    let (cause, service) = (status.misconfiguration.as_ref()?, status.service);
    let name = format!("{}{}", status.route.host, status.route.path);
    let problem =
        Problem::new("route-failing", &format!("{}/{name}", service.id), &name, cause, now);
    Some(Problem { stack: service.meta.stack.clone(), ..problem }.with_command("skep route ls"))
}
