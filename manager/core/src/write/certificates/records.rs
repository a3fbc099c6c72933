//! What managers store about certificates, and the changes to it.

use sha2::{Digest as _, Sha256};
use skep_api::{
    AcmeSettings, CertificateSource, Digest, Error, ErrorKind, Record, Result, RouteCertificate,
    Time,
};

use super::wanted::{Wanted, choice, wanted};
use crate::state::{AcmeAccount, Change, PendingOrder, Renewal, Retired, View};

/// The delays after consecutive failures. They allow four attempts in the first hour; Let's Encrypt
/// allows five failed validations.
const RETRY_SECS: [u64; 6] = [10, 120, 600, 3600, 3 * 3600, 6 * 3600];
/// The longest `Retry-After` that is honoured: rate limits are counted per week at most.
const RETRY_AFTER_SECS_MAX: u64 = 7 * 24 * 3600;
/// How long one host's rate limit holds back the others, which it may not concern.
const PAUSE_SECS_MAX: u64 = 600;
/// Orders are limited to a burst and then one per interval: 280 in three hours, where Let's Encrypt
/// allows 300.
const ORDER_BURST_MAX: u64 = 100;
const ORDER_INTERVAL_SECS: u64 = 60;
/// An error quotes the ACME server, and is stored.
const ERROR_CHARS_MAX: usize = 600;

/// Why an attempt to order a certificate failed.
#[derive(Debug, Clone, Default)]
pub struct Failure {
    /// The reason, for users.
    pub message: String,
    /// The delay that the server demanded.
    pub retry_after_secs: Option<u64>,
    /// Whether the pending order can never succeed.
    pub ends_order: bool,
}

impl AcmeAccount {
    /// Whether orders can use it. Only a new account can be bound to another external one.
    pub fn is_registered(&self, acme: &AcmeSettings) -> bool {
        let kid = &acme.external_account.kid;
        !self.url.is_empty() && (kid.is_empty() || *kid == self.external_kid)
    }

    /// The earliest time for another order.
    pub(super) fn next_order_at(&self) -> u64 {
        let burst = (ORDER_BURST_MAX - 1) * ORDER_INTERVAL_SECS;
        self.refilled_at.saturating_sub(burst).max(self.paused_until)
    }

    pub(super) fn count_order(&mut self, now: u64) {
        self.refilled_at = self.refilled_at.max(now) + ORDER_INTERVAL_SECS;
    }
}

impl Renewal {
    /// The stored renewal, without the parts that belong to other settings.
    pub(super) fn under(view: &View, acme: &AcmeSettings, host: &str) -> Self {
        let stored: Self = view.get(host).cloned().unwrap_or_default();
        let (dns, account) = (&acme.dns, &acme.external_account);
        let provider = dns.provider.as_ref().map(ToString::to_string);
        let key = dns.key.iter().flat_map(|key| [&key.name, &key.algorithm, &key.secret.0]);
        let texts = [&acme.email, &acme.ca, &account.kid, &account.key.0].into_iter();
        let texts = texts.chain(&provider).chain(key).chain(&dns.resolvers);
        let digest = texts.fold(Sha256::new(), |hash, text| hash.chain_update(text)).finalize();
        let (directory, settings) = (acme.directory.clone(), Digest(digest.into()).to_string());
        if stored.directory != directory {
            Self { directory, settings, ..Self::default() }
        } else if stored.settings != settings {
            Self { settings, failures: 0, retry_at: stored.limited_until, ..stored }
        } else {
            stored
        }
    }

    fn back_off(&mut self, message: &str, now: u64) {
        let delay = RETRY_SECS[self.failures.min(RETRY_SECS.len() - 1)];
        self.failures += 1;
        self.retry_at = (now + delay).max(self.limited_until);
        let printable = message.chars().map(|c| if c.is_control() { ' ' } else { c });
        self.error = printable.take(ERROR_CHARS_MAX).collect();
    }
}

/// The order that an earlier attempt for `host` left unfinished.
pub fn pending_order(view: &View, acme: &AcmeSettings, host: &str) -> Option<PendingOrder> {
    Renewal::under(view, acme, host).order
}

/// Stores an order, and has every node serve its challenge response, if it has one.
pub fn save_order(
    view: &View,
    acme: &AcmeSettings,
    host: &str,
    order: &PendingOrder,
    challenge: Option<&str>,
) -> Vec<Change> {
    let renewal = Renewal { order: Some(order.clone()), ..Renewal::under(view, acme, host) };
    let challenge = challenge.map(|challenge| set_challenge(view, host, Some(challenge)));
    [put(view, host, &renewal), challenge.unwrap_or_default()].concat()
}

/// Records a failed attempt. The host keeps its certificate.
pub fn fail(view: &View, acme: &AcmeSettings, host: &str, why: &Failure, now: u64) -> Vec<Change> {
    let (mut renewal, mut changes) = (Renewal::under(view, acme, host), Vec::new());
    if let Some(delay) = why.retry_after_secs {
        renewal.limited_until = now + delay.min(RETRY_AFTER_SECS_MAX);
        let mut account: AcmeAccount = view.get(&acme.directory).cloned().unwrap_or_default();
        account.paused_until = account.paused_until.max(now + delay.min(PAUSE_SECS_MAX));
        changes.push(view.put_record(&acme.directory, "", &account));
    }
    if why.ends_order {
        renewal.order = None;
        changes.extend(set_challenge(view, host, None));
    }
    renewal.back_off(&why.message, now);
    [changes, put(view, host, &renewal)].concat()
}

/// Makes `new` the certificate of its host.
pub fn install(view: &View, new: &RouteCertificate, now: u64) -> Vec<Change> {
    let host = new.host.as_str();
    let mut changes = put(view, host, new);
    let mut renewal: Renewal = view.get(host).cloned().unwrap_or_default();
    if !matches!(new.source, CertificateSource::Acme(_)) {
        changes.extend(retire(view, host));
        if std::mem::take(&mut renewal.requested) {
            changes.extend(put(view, host, &renewal));
        }
    } else if super::renew_at(new) <= super::date(view, now) {
        // Without a delay, a wrong clock would order certificates in a loop.
        renewal =
            Renewal { order: None, ..Renewal::under(view, &view.swarm_settings().acme, host) };
        renewal.back_off("the new certificate is already due; check the managers' clocks", now);
        changes.extend(put(view, host, &renewal));
    } else {
        changes.extend(view.remove_record::<Renewal>(host));
    }
    changes
}

/// Admits a user's request to replace a certificate now.
pub fn admit_renewal(view: &View, host: &str, now: u64) -> Result<Vec<Change>> {
    let acme = view.swarm_settings().acme.clone();
    let renewal = Renewal::under(view, &acme, host);
    let refused = |message| Err(Error::new(ErrorKind::FailedPrecondition, message));
    match wanted(view, &acme, host) {
        None => Err(Error::not_found(format!("no route serves `{host}` over HTTPS"))
            .hint("`skep route ls` lists the hosts")),
        Some(Wanted::Unavailable(reason)) => refused(reason),
        Some(Wanted::Covered(wildcard)) => refused(format!(
            "{host} is served with the certificate of {wildcard}; renew that one instead"
        )),
        Some(Wanted::Secret(_)) => refused(format!(
            "the certificate of {host} comes from a secret; replace it with `skep secret rotate`"
        )),
        Some(Wanted::Acme) if renewal.limited_until > now => refused(format!(
            "the ACME server's rate limit for {host} lasts until {}; the swarm retries then",
            view.date(Time::from_secs(renewal.limited_until))
        )),
        Some(_) => Ok(put(view, host, &Renewal { requested: true, retry_at: 0, ..renewal })),
    }
}

/// Sets the current certificate of `host` aside if it came from ACME.
pub(super) fn retire(view: &View, host: &str) -> Vec<Change> {
    let current = view.get::<RouteCertificate>(host).cloned();
    let ordered = current.filter(|current| matches!(current.source, CertificateSource::Acme(_)));
    ordered.map(|certificate| put(view, host, &Retired(certificate))).unwrap_or_default()
}

/// Writes a record of `host` for the stack that has the host now, which then sees its events.
pub(super) fn put<T: Record>(view: &View, host: &str, value: &T) -> Vec<Change> {
    let owner = choice(view, host).map(|(service, _)| &service.meta);
    let owner = owner.or_else(|| view.record_meta::<RouteCertificate>(host));
    let stack = owner.map_or("", |meta| meta.stack.as_str());
    match view.put_record(host, stack, value) {
        // An update cannot change the owner.
        Change::Update(object) if view.stack_of(object.key()) != Some(stack) => {
            vec![Change::Remove(object.key()), Change::Create(object)]
        }
        change => vec![change],
    }
}

fn set_challenge(view: &View, host: &str, challenge: Option<&str>) -> Vec<Change> {
    let Some(mut current) = view.get::<RouteCertificate>(host).cloned() else { return Vec::new() };
    current.challenge = challenge.map(str::to_owned);
    put(view, host, &current)
}
