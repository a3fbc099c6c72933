//! Decides the next step for each host.
//!
//! | situation | step |
//! |---|---|
//! | no route wants TLS | remove the certificate; retire one from ACME until it expires |
//! | a wildcard from ACME covers the host | the same |
//! | the route names a secret with other content | import it |
//! | ACME is wanted, and a retired certificate is valid | restore it |
//! | the host has no certificate, or a local one is due or not valid yet | sign a local one |
//! | ACME is wanted for a new host of a tenant that has retired too many | report it |
//! | ACME is wanted, and the certificate is another or due | order, after back-off and rate limits |
//! | the source is unavailable, or the secret has expired | report it, and keep the certificate |
//! | a TXT record belongs to no order that will continue | remove it |

use std::collections::BTreeSet;

use skep_api::{
    AcmeSettings, CertificateSource, Quota, Record, Result, RouteCertificate, Secret, SwarmSettings,
};

use super::records::{install, pending_order, put, retire};
use super::wanted::{Wanted, choice, tenant_wildcard, wanted};
use super::{date, renew_at, seconds_up, time};
use crate::state::{
    AcmeAccount, Calendar, Change, DnsChallenge, Renewal, RetainedRoutes, Retired, View,
};

/// How many orders run at once; ACME servers limit requests per second too.
const ORDERS_MAX: usize = 4;
/// How many retired certificates a tenant may have for each route of its quota.
const RETIRED_PER_ROUTE_MAX: u64 = 2;

/// What the leader has to do now.
#[derive(Debug, Default)]
pub struct Plan {
    /// Changes to commit first.
    pub changes: Vec<Change>,
    /// The hosts that need a certificate from the local CA.
    pub sign: Vec<String>,
    /// The hosts to start or resume an ACME order for.
    pub order: Vec<String>,
    /// The hosts whose [`DnsChallenge`] is to be removed. That counts as a running order.
    pub clean: Vec<String>,
    /// When to plan again if the [`inputs`] stay the same.
    pub wake_at: Option<u64>,
}

/// The versions of everything that [`plan`] reads. They cost far less to compare than planning does.
pub fn inputs(view: &View) -> Vec<u64> {
    fn versions<T: Record>(view: &View) -> impl Iterator<Item = u64> {
        view.encoded_records::<T>().map(|(_, stored)| stored.meta.version)
    }
    let services = view.routed_services().map(|service| service.meta.version);
    let secrets = view.secrets().map(|secret| secret.meta.version);
    let records = versions::<RouteCertificate>(view).chain(versions::<Renewal>(view));
    let records =
        records.chain(versions::<DnsChallenge>(view)).chain(versions::<RetainedRoutes>(view));
    let settings = view.record_meta::<SwarmSettings>(SwarmSettings::KEY).map(|meta| meta.version);
    let calendar = versions::<Calendar>(view);
    services.chain(secrets).chain(records).chain(settings).chain(calendar).collect()
}

/// Plans for all hosts. `ordering` has those with a running order, and `import` reads a host's
/// certificate from a secret.
pub fn plan(
    view: &View,
    now: u64,
    ordering: &BTreeSet<String>,
    import: &dyn Fn(&str, &Secret) -> Result<RouteCertificate>,
) -> Plan {
    let wildcard = tenant_wildcard(view);
    let mut hosts: BTreeSet<_> = view.routes().map(|(_, route)| route.host.as_str()).collect();
    hosts.extend(Some(view.swarm_settings().web_ui.host.as_str()).filter(|host| !host.is_empty()));
    hosts.extend(wildcard.as_deref());
    hosts.extend(view.all::<RouteCertificate>().map(|(host, _)| host));
    hosts.extend(view.all::<Renewal>().map(|(host, _)| host));
    hosts.extend(view.all::<Retired>().map(|(host, _)| host));
    let acme = view.swarm_settings().acme.clone();
    let mut planner = Planner { view, now, acme, import, plan: Plan::default(), due: Vec::new() };
    hosts.into_iter().for_each(|host| planner.host(host));
    planner.start_orders(ordering);
    planner.clean(ordering);
    planner.plan
}

struct Planner<'a> {
    view: &'a View,
    now: u64,
    acme: AcmeSettings,
    import: &'a dyn Fn(&str, &Secret) -> Result<RouteCertificate>,
    plan: Plan,
    /// The hosts to order for. Renewals sort first, then the hosts with the fewest failures.
    due: Vec<(bool, usize, &'a str)>,
}

impl<'a> Planner<'a> {
    fn host(&mut self, host: &'a str) {
        let view = self.view;
        let retired = view.get::<Retired>(host).cloned().map(|retired| retired.0);
        if retired.as_ref().is_some_and(|retired| self.is_deletable(host, retired)) {
            self.plan.changes.extend(view.remove_record::<Retired>(host));
            self.plan.wake_at = Some(self.now);
            return;
        }
        let retired = retired.filter(|retired| !self.reached_date(retired.not_after));
        let current = view.get::<RouteCertificate>(host).cloned();
        let renewal: Renewal = view.get(host).cloned().unwrap_or_default();
        let (source, is_due) = match &current {
            Some(current) => (current.source.name(), self.is_due(current)),
            None => ("local", true),
        };
        let needs_fallback = source == "local" && is_due;
        let mut error = String::new();
        let sign = match wanted(view, &self.acme, host) {
            None | Some(Wanted::Covered(_)) => {
                self.plan.changes.extend(retire(view, host));
                self.plan.changes.extend(view.remove_record::<RouteCertificate>(host));
                false
            }
            Some(Wanted::Acme) => return self.acme(host, current, retired),
            Some(Wanted::Local) => source != "local" || is_due || renewal.requested,
            Some(Wanted::LocalOrIssued) => source == "secret" || is_due || renewal.requested,
            Some(Wanted::Secret(secret)) => {
                let wanted = CertificateSource::Secret(secret.id.to_string());
                match current.filter(|current| current.source == wanted) {
                    Some(current) if self.reached_date(current.not_after) => {
                        error = "the certificate has expired; rotate its secret".to_owned();
                    }
                    Some(_) => {}
                    None => match (self.import)(host, secret) {
                        Ok(new) => return self.plan.changes.extend(install(view, &new, self.now)),
                        Err(invalid) => error = invalid.message,
                    },
                }
                needs_fallback
            }
            Some(Wanted::Unavailable(reason)) => {
                error = reason;
                needs_fallback
            }
        };
        if sign {
            self.plan.sign.push(host.to_owned());
        } else {
            self.report(host, renewal, error);
        }
    }

    /// Sets the error of a host that orders nothing. Its back-off is kept until it ends, so that
    /// removing and adding a route does not evade it.
    fn report(&mut self, host: &str, renewal: Renewal, error: String) {
        if error.is_empty() && self.reached(renewal.retry_at) {
            self.plan.changes.extend(self.view.remove_record::<Renewal>(host));
        } else if error != renewal.error {
            self.plan.changes.extend(put(self.view, host, &Renewal { error, ..renewal }));
        }
    }

    fn acme(
        &mut self,
        host: &'a str,
        current: Option<RouteCertificate>,
        retired: Option<RouteCertificate>,
    ) {
        let source = CertificateSource::Acme(self.acme.directory.clone());
        let is_first = current.as_ref().is_none_or(|current| current.source != source);
        if let Some(retired) = retired.filter(|retired| is_first && retired.source == source) {
            self.plan.changes.extend(put(self.view, host, &retired));
            return self.plan.changes.extend(self.view.remove_record::<Retired>(host));
        }
        let is_due = current.as_ref().is_none_or(|current| self.is_due(current));
        if is_due && current.is_none_or(|current| current.source == CertificateSource::Local) {
            return self.plan.sign.push(host.to_owned());
        }
        let renewal = Renewal::under(self.view, &self.acme, host);
        if !(is_first || is_due || renewal.requested) {
            // A rate limit outlives a renewal that only a wrong date made due.
            if self.reached(renewal.limited_until) {
                self.plan.changes.extend(self.view.remove_record::<Renewal>(host));
            }
        } else if let Some(error) = is_first.then(|| tenant_refusal(self.view, host)).flatten() {
            self.report(host, renewal, error);
        } else if self.reached(renewal.retry_at) {
            self.due.push((is_first, renewal.failures, host));
        } else if renewal.error.is_empty() {
            let error = format!("an earlier order failed; `skep route renew {host}` retries now");
            self.report(host, renewal, error);
        }
    }

    fn start_orders(&mut self, ordering: &BTreeSet<String>) {
        let mut account: AcmeAccount =
            self.view.get(&self.acme.directory).cloned().unwrap_or_default();
        // The first order registers the account that the others use.
        let running_max = if account.is_registered(&self.acme) { ORDERS_MAX } else { 1 };
        let mut due = std::mem::take(&mut self.due);
        due.retain(|(.., host)| !ordering.contains(*host));
        due.sort_unstable();
        for (.., host) in due.into_iter().take(running_max.saturating_sub(ordering.len())) {
            if self.reached(account.next_order_at()) {
                account.count_order(self.now);
                self.plan.order.push(host.to_owned());
            }
        }
        if !self.plan.order.is_empty() {
            self.plan.changes.push(self.view.put_record(&self.acme.directory, "", &account));
        }
    }

    /// A record stays between the attempts of one order, so that slow name servers get it in the end.
    fn clean(&mut self, ordering: &BTreeSet<String>) {
        let view = self.view;
        for (host, challenge) in view.all::<DnsChallenge>() {
            let is_running = ordering.contains(host) || self.plan.order.iter().any(|of| of == host);
            let continues = pending_order(view, &self.acme, host).is_some()
                && matches!(wanted(view, &self.acme, host), Some(Wanted::Acme));
            let has_room = ordering.len() + self.plan.clean.len() < ORDERS_MAX;
            if !is_running && !continues && self.reached(challenge.retry_at) && has_room {
                self.plan.clean.push(host.to_owned());
            }
        }
    }

    /// Whether a certificate needs replacing. A local one that is not valid yet was signed while the
    /// calendar was ahead. An ACME server has its own clock.
    fn is_due(&mut self, certificate: &RouteCertificate) -> bool {
        let is_early = certificate.not_before > date(self.view, self.now);
        (is_early && certificate.source == CertificateSource::Local)
            || self.reached_date(renew_at(certificate))
    }

    /// Whether a retired certificate has expired by the calendar and in elapsed time.
    fn is_deletable(&mut self, host: &str, retired: &RouteCertificate) -> bool {
        let Some(meta) = self.view.record_meta::<Retired>(host) else { return false };
        let at = self.view.deletable_at(meta.updated_at, time(retired.not_after));
        self.reached(seconds_up(at)) && !self.view.is_calendar_in_doubt(time(self.now))
    }

    /// Like [`Self::reached`], for a date.
    fn reached_date(&mut self, date: u64) -> bool {
        self.reached(seconds_up(self.view.time_of(time(date))))
    }

    /// Whether the swarm time `time` has come. If not, the plan wakes up then.
    fn reached(&mut self, time: u64) -> bool {
        if time > self.now {
            self.plan.wake_at = Some(self.plan.wake_at.map_or(time, |other| other.min(time)));
        }
        time <= self.now
    }
}

/// All tenants share the swarm's rate limits at the ACME server. A tenant that keeps changing its
/// host names gets no new orders until some of its unused certificates expire.
fn tenant_refusal(view: &View, host: &str) -> Option<String> {
    let tenant = view.tenant_of_stack(&choice(view, host)?.0.meta.stack)?;
    let max = tenant.quotas.limit(Quota::Routes)?.saturating_mul(RETIRED_PER_ROUTE_MAX);
    let retired = view.encoded_records::<Retired>();
    let own = retired.filter(|(_, stored)| tenant.stacks.contains(&stored.meta.stack));
    (own.count() as u64 >= max).then(|| {
        format!(
            "tenant {} has {max} unused certificates, the most that its quota `routes` allows; \
             reuse one of their host names",
            tenant.name
        )
    })
}
