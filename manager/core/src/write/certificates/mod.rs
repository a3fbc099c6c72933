//! The TLS certificates of routes: which host needs which, and when.
//!
//! All state is in records, so a new leader continues where the last one stopped. The shell
//! generates keys and talks to the ACME server. Times are in seconds since 1970. A certificate's
//! validity consists of dates. `now`, back-off and rate limits are in swarm time.

mod dns;
mod plan;
mod records;
#[cfg(test)]
mod tests;
mod wanted;

use std::collections::BTreeMap;

use skep_api::{
    AssignmentItem, CertificateSource, CertificateStatus, Config, Id, Record, RouteCertificate,
    Time,
};

pub(crate) use self::dns::check_settings;
pub use self::plan::{Plan, inputs, plan};
pub use self::records::{Failure, admit_renewal, fail, install, pending_order, save_order};
pub(crate) use self::wanted::wildcard_refusal;
use self::wanted::{Wanted, choice, wanted};
pub use self::wanted::{tenant_wildcard, uses_dns};
pub use crate::state::{AcmeAccount, DnsChallenge, LocalCa, PendingOrder};
use crate::state::{Key, Renewal, View};

/// The state of the certificate of `host`, as its routes write it.
pub fn status(view: &View, host: &str) -> CertificateStatus {
    let Some(certificate) = view.get::<RouteCertificate>(host).cloned() else {
        return covered_status(view, host).unwrap_or_default();
    };
    let mut status = CertificateStatus::default();
    let renewal: Renewal = view.get(host).cloned().unwrap_or_default();
    status.source = certificate.source.name().to_owned();
    status.expires_at = Some(time(certificate.not_after));
    status.renews_at = match certificate.source {
        _ if renewal.retry_at > 0 => Some(view.date(time(renewal.retry_at))),
        CertificateSource::Secret(_) => None,
        _ => Some(time(renew_at(&certificate))),
    };
    (status.issuer, status.error) = (certificate.issuer, renewal.error);
    status
}

/// Why the last attempt to get a certificate for `host` failed; empty if it did not.
pub(crate) fn error<'a>(view: &'a View, host: &str) -> &'a str {
    view.get::<Renewal>(host).map_or("", |renewal| &renewal.error)
}

/// The stack whose route decides the certificate of `host`; empty if the swarm decides.
pub(crate) fn stack<'a>(view: &'a View, host: &str) -> &'a str {
    let is_web_ui = view.swarm_settings().web_ui.tls_at(host).is_some();
    let owner = choice(view, host).filter(|_| !is_web_ui);
    owner.map_or("", |(service, _)| service.meta.stack.as_str())
}

/// The state of the wildcard that serves `host`. Its error concerns the wildcard's owner.
fn covered_status(view: &View, host: &str) -> Option<CertificateStatus> {
    let Wanted::Covered(wildcard) = wanted(view, &view.swarm_settings().acme, host)? else {
        return None;
    };
    let mut status = status(view, &wildcard);
    if !status.error.is_empty() {
        status.error = format!("the order for {wildcard}, which covers this host, has failed");
    }
    Some(status)
}

/// The items that carry all certificates and challenges to a node.
pub(crate) fn assignments(view: &View) -> Vec<AssignmentItem> {
    AssignmentItem::certificates(
        view.all::<RouteCertificate>().map(|(_, certificate)| certificate.clone()),
    )
}

/// The event for a written record: its kind, action, host and attributes.
pub(crate) fn event(
    before: &View,
    after: &View,
    id: Id<Config>,
) -> Option<(&'static str, &'static str, String, BTreeMap<String, String>)> {
    let (kind, host) = after.name_of(Key::Config(id)).split_once('/')?;
    let (action, key, value) = if kind == Renewal::KIND {
        let [old, new] =
            [before, after].map(|v| v.get::<Renewal>(host).cloned().unwrap_or_default());
        let is_new = (old.failures, &old.error) != (new.failures, &new.error);
        (is_new && !new.error.is_empty()).then_some(("fail", "error", new.error))?
    } else if kind == RouteCertificate::KIND {
        // Every route starts with a local certificate, which is not worth an event.
        let [old, new] = [before, after].map(|view| {
            view.get::<RouteCertificate>(host).filter(|c| c.source != CertificateSource::Local)
        });
        let new = new.filter(|new| old.is_none_or(|old| old.pem != new.pem))?;
        (if old.is_some() { "renew" } else { "issue" }, "source", new.source.name().to_owned())
    } else {
        return None;
    };
    let attributes = [("name".to_owned(), host.to_owned()), (key.to_owned(), value)];
    Some(("certificate", action, host.to_owned(), attributes.into()))
}

/// The date at the swarm time `now`.
pub fn date(view: &View, now: u64) -> u64 {
    seconds(view.date(time(now)))
}

/// The first whole second of swarm time that is not before `time`.
fn seconds_up(time: Time) -> u64 {
    time.as_nanos().div_ceil(1_000_000_000)
}

fn seconds(time: Time) -> u64 {
    time.since(Time::ZERO).as_secs()
}

fn time(seconds: u64) -> Time {
    Time::ZERO.after(std::time::Duration::from_secs(seconds))
}

/// A certificate is renewed when a third of its lifetime is left.
fn renew_at(certificate: &RouteCertificate) -> u64 {
    certificate.not_after - certificate.not_after.saturating_sub(certificate.not_before) / 3
}
