//! Records what has expired, so that a step back of the calendar revives nothing.
//!
//! | situation | change |
//! |---|---|
//! | a credential's date has come, or its lifetime has elapsed | it is listed as expired |
//! | the same for an approval to readmit a node | the approval is removed |
//! | a tenant's date has come | it is suspended, and listed |
//! | a listed tenant was resumed or removed | it leaves the list |
//!
//! Only [`revive`] takes the others off the list.

use std::collections::BTreeSet;

use skep_api::{Access, Tenant, Time};

use super::Accepted;
use crate::state::{Change, Expired, ReadmissionApproval, View};

impl View {
    /// Whether a credential has expired at the swarm time `now`, or had at any earlier time.
    pub fn has_expired(&self, access: &Access, now: Time) -> bool {
        self.credential_expiry(access).is_some_and(|at| at <= now || is_listed(self, access))
    }

    /// Whether a tenant has expired by `date`, and no administrator had suspended it before.
    pub fn has_only_expired(&self, tenant: &Tenant, date: Time) -> bool {
        tenant.is_expired(date)
            && (!tenant.suspended || stored(self).tenants.contains(&tenant.name))
    }

    /// The date on which a credential expires or expired, if it does.
    pub fn expiry_date(&self, access: &Access, now: Time) -> Option<Time> {
        let at = self.credential_expiry(access)?;
        let date = self.date(at).min(access.spec.expires_at?);
        Some(if is_listed(self, access) { date.min(self.date(now)) } else { date })
    }

    /// The swarm time at which the approval under `key` lapses, if there is one.
    pub fn approval_expiry(&self, key: &str) -> Option<Time> {
        let until = Time::from_nanos(self.get::<ReadmissionApproval>(key)?.until_ns);
        Some(self.expiry(self.record_meta::<ReadmissionApproval>(key)?.updated_at, until))
    }

    fn credential_expiry(&self, access: &Access) -> Option<Time> {
        Some(self.expiry(access.meta.created_at, access.spec.expires_at?))
    }
}

/// Expires credentials, approvals and tenants.
pub(crate) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let date = view.date(now);
    let due = Vec::from_iter(view.tenants().filter(|of| !of.suspended && of.is_expired(date)));
    let mut changes = Vec::from_iter(due.iter().map(|tenant| set_suspended(view, tenant, true)));
    let lapsed = approvals(view).filter(|(_, at)| *at <= now);
    changes.extend(lapsed.filter_map(|(key, _)| view.remove_record::<ReadmissionApproval>(key)));
    let is_suspended = |name: &String| view.tenant(name).is_some_and(|tenant| tenant.suspended);
    let is_current = due.is_empty()
        && stored(view).tenants.iter().all(is_suspended)
        && unlisted(view).all(|at| at > now);
    if !is_current {
        let mut expired = with_credentials(view, now);
        expired.tenants.retain(is_suspended);
        expired.tenants.extend(due.iter().map(|tenant| tenant.name.clone()));
        changes.extend(put(view, &expired));
    }
    changes
}

/// When the next credential, approval or tenant expires.
pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let active = view.tenants().filter(|tenant| !tenant.suspended);
    let tenant = active.filter_map(Tenant::expires_at).min();
    let tenant = tenant.map(|date| (view.time_of(date), "a tenant expires"));
    let credential = unlisted(view).chain(approvals(view).map(|(_, at)| at)).min();
    tenant.into_iter().chain(credential.map(|at| (at, "a credential expires"))).min()
}

/// Lists the credentials that have expired by `now`.
pub(super) fn credentials(view: &View, now: Time) -> Option<Change> {
    put(view, &with_credentials(view, now))
}

/// Revives the listed credentials and tenants whose time has not come after all.
pub(super) fn revive(view: &View, now: Time) -> Accepted {
    let mut expired = stored(view).clone();
    let mut accepted = Accepted::default();
    for access in view.accesses() {
        let is_early = view.credential_expiry(access).is_some_and(|at| at > now);
        if is_early && expired.credentials.remove(&access.id) {
            accepted.credentials.push(access.spec.name.clone());
        }
    }
    accepted.credentials.sort_unstable();
    for tenant in view.tenants().filter(|of| of.suspended && !of.is_expired(view.date(now))) {
        if expired.tenants.remove(&tenant.name) {
            accepted.tenants.push(tenant.name.clone());
            accepted.changes.push(set_suspended(view, tenant, false));
        }
    }
    accepted.changes.extend(put(view, &expired));
    accepted
}

fn with_credentials(view: &View, now: Time) -> Expired {
    let expired = view.accesses().filter(|access| view.has_expired(access, now));
    let credentials = expired.map(|access| access.id).collect();
    Expired { credentials, tenants: stored(view).tenants.clone() }
}

/// When the credentials expire that are not listed yet.
fn unlisted(view: &View) -> impl Iterator<Item = Time> {
    let expiring = view.accesses().filter(|access| access.spec.expires_at.is_some());
    let unlisted = expiring.filter(move |access| !is_listed(view, access));
    unlisted.filter_map(move |access| view.credential_expiry(access))
}

fn approvals(view: &View) -> impl Iterator<Item = (&str, Time)> {
    let keys = view.all::<ReadmissionApproval>().map(|(key, _)| key);
    keys.filter_map(move |key| Some((key, view.approval_expiry(key)?)))
}

fn is_listed(view: &View, access: &Access) -> bool {
    stored(view).credentials.contains(&access.id)
}

fn set_suspended(view: &View, tenant: &Tenant, suspended: bool) -> Change {
    let mut tenant = tenant.clone();
    tenant.suspended = suspended;
    view.put_record(&tenant.name, &tenant.name, &tenant)
}

fn stored(view: &View) -> &Expired {
    static NONE: Expired = Expired { credentials: BTreeSet::new(), tenants: BTreeSet::new() };
    view.get(Expired::KEY).unwrap_or(&NONE)
}

fn put(view: &View, expired: &Expired) -> Option<Change> {
    (expired != stored(view)).then(|| view.put_record(Expired::KEY, "", expired))
}
