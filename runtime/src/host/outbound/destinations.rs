//! A service's settings for its servers. Where several entries match, the lowest limits and all
//! certificate authorities apply.

use rustls::pki_types::CertificateDer;
use skep_api::ConnectionSettings;
use skep_outbound::{Endpoint, PoolKey, PoolLimits};

use super::tls;
use crate::{FileData, PlanFile};

/// Each entry of the option `connections`, with the file that its `ca` names.
pub(crate) struct Destinations(Vec<(ConnectionSettings, Option<FileData>)>);

impl Destinations {
    pub(crate) fn new(settings: &[ConnectionSettings], files: &[PlanFile]) -> Self {
        let with_file = |settings: &ConnectionSettings| {
            let file = files.iter().find(|file| settings.has_ca_at(&file.path));
            (settings.clone(), file.map(|file| file.data.clone()))
        };
        Self(settings.iter().map(with_file).collect())
    }

    /// The limits of the connections to a server. Without a setting, each address has `size`.
    pub(crate) fn limits(&self, to: &Endpoint, size: usize) -> PoolLimits {
        let entries = self.0.iter().map(|(settings, _)| settings);
        let entries = Vec::from_iter(entries.filter(|it| it.applies_to(&to.host, to.port)));
        let set = entries.iter().filter_map(|it| it.pool_size).min();
        PoolLimits {
            size: set.unwrap_or(size),
            shared_by: set.map(|_| PoolKey::new(&[to.host.as_bytes(), &to.port.to_le_bytes()])),
            age_max: entries.iter().filter_map(|it| it.max_age).min(),
        }
    }

    /// The private certificate authorities of a server.
    pub(crate) fn roots(
        &self,
        host: &str,
        port: u16,
    ) -> Result<Vec<CertificateDer<'static>>, String> {
        let mut roots = Vec::new();
        for (settings, file) in self.0.iter().filter(|it| it.0.applies_to(host, port)) {
            let Some(ca) = &settings.ca else { continue };
            let parsed = tls::parse_roots(file.as_ref().map_or(&[][..], FileData::bytes));
            roots.extend(parsed.map_err(|why| format!("the `ca` {ca:?} is invalid: {why}"))?);
        }
        Ok(roots)
    }
}
