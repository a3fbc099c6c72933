//! The state and the settings of DNS-01 challenges.

use skep_api::{AcmeSettings, DnsProvider, Error, Result};

use crate::state::{Change, DnsChallenge, View};

/// The delays after failed removals of a TXT record. After the last, the record is left in its zone.
const RETRY_SECS: [u64; 4] = [10, 600, 3600, 24 * 3600];

impl DnsChallenge {
    /// A record that is about to be added.
    pub fn new(name: String, value: String) -> Self {
        Self { name, value, ..Self::default() }
    }

    /// Schedules another attempt to remove the record of `host`, or gives up.
    pub fn fail_removal(view: &View, host: &str, now: u64) -> Vec<Change> {
        let Some(stored) = view.get::<Self>(host) else { return Vec::new() };
        let Some(delay) = RETRY_SECS.get(stored.failures) else {
            return Vec::from_iter(view.remove_record::<Self>(host));
        };
        let next = Self { failures: stored.failures + 1, retry_at: now + delay, ..stored.clone() };
        vec![view.put_record(host, "", &next)]
    }
}

/// Refuses ACME settings that are incomplete.
pub(crate) fn check_settings(acme: &AcmeSettings) -> Result<()> {
    let (dns, account) = (&acme.dns, &acme.external_account);
    if matches!(dns.provider, Some(DnsProvider::Rfc2136(_))) && dns.key.is_none() {
        return Err(Error::invalid("updates by RFC 2136 need a TSIG key")
            .hint("add `--acme-dns-key FILE`, or use `--acme-dns off`"));
    }
    if account.kid.is_empty() != account.key.0.is_empty() {
        return Err(Error::invalid("external account binding needs both a key ID and a key")
            .hint("set or clear `--acme-eab-kid` and `--acme-eab-key` together"));
    }
    Ok(())
}
