//! The HTTP client of one session: proxies, certificates, redirects, and who may be spoken to
//! without encryption.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use reqwest::redirect::{Attempt, Policy};
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;
use skep_api::Bytes;

use super::mirror::Mirror;
use super::policy;
use super::retry::Holds;
use super::tls::{Trust, read_certificates};
use skep_api::is_loopback_host;

use crate::name::ImageName;
use crate::{ImageError, ImagesConfig, RegistryOptions};

/// How long a connection, with its encryption, may take.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// How many redirects are followed: a registry's storage is one or two away.
const REDIRECTS_MAX: usize = 5;
/// The largest answer that is neither a manifest nor a blob: tokens and errors are some KiB.
pub(crate) const REPLY_MAX: Bytes = Bytes::kib(64);

/// What is the same for all sessions.
#[derive(Clone)]
pub(crate) struct Settings {
    insecure: Arc<Vec<String>>,
    authorities: Vec<CertificateDer<'static>>,
    certificate_dirs: Vec<PathBuf>,
    mirrors: Vec<Mirror>,
    pub(super) holds: Arc<Holds>,
    /// The registries that the daemon's configuration names.
    configured: Vec<String>,
    /// The limits of a tenant's sessions.
    pub(super) policy: Option<policy::Policy>,
    pub(crate) docker_config: Option<PathBuf>,
}

impl Settings {
    /// Reads the certificate authorities, and gives TLS its one provider.
    pub(crate) fn new(
        config: &ImagesConfig,
        options: &RegistryOptions,
    ) -> Result<Self, ImageError> {
        // An error says that somebody did it before, with the same provider: there is only one.
        let _ = skep_tls::provider().install_default();
        let mut authorities = Vec::new();
        for file in &config.ca_files {
            authorities.extend(read_certificates(file)?);
        }
        let mirrors = options.mirrors.iter().map(|text| Mirror::parse(text));
        let mirrors: Vec<_> = mirrors.collect::<Result<_, _>>()?;
        let mut configured = config.insecure_registries.clone();
        let default = config.default_registry.as_deref();
        configured.extend(default.map(|prefix| prefix.trim_end_matches('/').to_owned()));
        configured.extend(mirrors.iter().map(|mirror| mirror.registry.clone()));
        let mut insecure = config.insecure_registries.clone();
        insecure.extend(mirrors.iter().filter_map(|mirror| mirror.plain_host.clone()));
        Ok(Self {
            insecure: Arc::new(insecure),
            authorities,
            certificate_dirs: options.certificate_dirs.clone(),
            mirrors,
            holds: Arc::default(),
            configured,
            policy: None,
            docker_config: config.docker_config.clone(),
        })
    }

    /// The settings for a tenant that may use `registries`, or else the configured ones.
    pub(crate) fn restricted(&self, registries: &[String]) -> Self {
        let allowed = if registries.is_empty() { &self.configured } else { registries };
        Self { policy: Some(policy::Policy(allowed.to_vec())), docker_config: None, ..self.clone() }
    }

    /// Refuses a repository that the policy does not allow.
    pub(crate) fn check(&self, name: &ImageName) -> Result<(), ImageError> {
        self.policy.as_ref().map_or(Ok(()), |policy| policy.check(name))
    }

    /// The names of an image at the mirrors of its registry.
    pub(crate) fn mirrors_of(&self, name: &ImageName) -> Vec<ImageName> {
        self.mirrors.iter().filter_map(|mirror| mirror.locate(name)).collect()
    }

    /// Whether that `host[:port]` may be spoken to without encryption.
    pub(crate) fn plain_allowed(&self, host: &str) -> bool {
        plain_allowed(&self.insecure, host)
    }

    /// Whether a session with `registry` may go to that address: encrypted anywhere, plain only
    /// from one plain host to another. So no registry of the internet leads us to this machine.
    pub(crate) fn may_follow(&self, registry: &str, url: &Url) -> bool {
        may_follow(&self.insecure, registry, url)
    }

    /// A client for one session with that registry. Not kept: the system's certificates are some
    /// MB, and few machines pull all day.
    pub(crate) async fn client(&self, registry: &str) -> Result<Client, ImageError> {
        let tls = self.tls(registry).await?;
        let (insecure, name) = (self.insecure.clone(), registry.to_owned());
        let policy = self.policy.clone();
        let redirects = Policy::custom(move |attempt: Attempt<'_>| {
            if attempt.previous().len() > REDIRECTS_MAX {
                return attempt.error("too many redirects");
            }
            if !may_follow(&insecure, &name, attempt.url()) {
                return attempt.error("it redirects to an address without encryption");
            }
            match policy.as_ref().map(|policy| policy.check_url(&name, attempt.url())) {
                Some(Err(reason)) => attempt.error(reason),
                _ => attempt.follow(),
            }
        });
        let builder = Client::builder()
            .user_agent(concat!("skep/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_MAX)
            .tls_backend_preconfigured(tls)
            .redirect(redirects);
        // This machine is reached directly, whatever proxy the environment names.
        let builder = if is_loopback_host(registry) { builder.no_proxy() } else { builder };
        builder.build().map_err(|error| {
            ImageError::Setting(format!("cannot set up TLS for registries: {}", innermost(&error)))
        })
    }

    async fn tls(&self, registry: &str) -> Result<rustls::ClientConfig, ImageError> {
        let insecure = self.insecure.iter().find(|named| *named == registry);
        let url = insecure.and_then(|host| Url::parse(&format!("https://{host}")).ok());
        let unchecked =
            url.and_then(|url| url.host_str()?.trim_matches(['[', ']']).to_owned().try_into().ok());
        let mut trust = Trust { system: Vec::new(), supplied: self.authorities.clone(), unchecked };
        let directories: Vec<_> =
            self.certificate_dirs.iter().map(|dir| dir.join(registry)).collect();
        // No public authority vouches for this machine.
        let is_public = !is_loopback_host(registry);
        crate::blobs::blocking(move || {
            if is_public {
                trust.system = rustls_native_certs::load_native_certs().certs;
            }
            trust.configure(&directories)
        })
        .await
    }
}

/// The part of an error that says what happened: reqwest's own words only say where.
pub(crate) fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    crate::name::excerpt(&last.to_string())
}

/// `host[:port]` of an address, as names of images have it.
pub(crate) fn host_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn plain_allowed(insecure: &[String], host: &str) -> bool {
    is_loopback_host(host) || insecure.iter().any(|named| named == host)
}

fn may_follow(insecure: &[String], registry: &str, url: &Url) -> bool {
    match url.scheme() {
        "https" => true,
        "http" => plain_allowed(insecure, registry) && plain_allowed(insecure, &host_of(url)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_hosts_lead_to_plain_hosts() {
        let insecure = ["lab:5000".to_owned()];
        for (registry, to, allowed) in [
            ("ghcr.io", "https://cdn.example/x", true),
            ("ghcr.io", "http://cdn.example/x", false),
            ("ghcr.io", "http://127.0.0.1:2375/x", false),
            ("ghcr.io", "http://lab:5000/x", false),
            ("lab:5000", "http://lab:5000/x", true),
            ("lab:5000", "http://lab:5001/x", false),
            ("localhost:5000", "http://127.0.0.1:9/x", true),
            ("localhost:5000", "http://[::1]:9/x", true),
            ("localhost:5000", "http://example.com/x", false),
            ("localhost:5000", "file:///etc/passwd", false),
        ] {
            let url = Url::parse(to).expect(to);
            assert_eq!(may_follow(&insecure, registry, &url), allowed, "{registry} -> {to}");
        }
    }
}
