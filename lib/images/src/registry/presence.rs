//! Checking whether a registry already has a blob.
//!
//! The response has no body, so `oci-client` can make this request safely. It follows redirects by
//! itself, so it is never given credentials. It also cannot back off or use our certificates; when
//! it fails, the session makes the request.

use std::time::Duration;

use oci_distribution::client::{ClientConfig, ClientProtocol};
use oci_distribution::{Client, Reference};
use reqwest::{Method, StatusCode};
use skep_api::Digest;

use super::client::host_of;
use super::session::Session;
use crate::{Auth, ImageError};

/// How long `oci-client` may take before the session takes over.
const CHECK_MAX: Duration = Duration::from_secs(10);

impl Session<'_> {
    /// Whether the registry has that blob in this repository.
    pub(crate) async fn has_blob(&self, digest: Digest) -> Result<bool, ImageError> {
        if let Some(client) = self.oci.get_or_init(|| self.oci_client()).await {
            let digest = digest.to_string();
            let image = Reference::with_digest(
                host_of(&self.root),
                self.repository.clone(),
                digest.clone(),
            );
            let check = tokio::time::timeout(CHECK_MAX, client.blob_exists(&image, &digest));
            if let Ok(Ok(exists)) = check.await {
                return Ok(exists);
            }
        }
        let response = self.ask(self.request(Method::HEAD, &format!("blobs/{digest}"))?).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(self.refusal("look for a blob", response).await),
        }
    }

    /// The client, where it can keep to this session's rules.
    async fn oci_client(&self) -> Option<Client> {
        let is_anonymous = matches!(self.granted(), Auth::FromConfig);
        if !is_anonymous || self.settings.policy.is_some() || self.settings.proxies.is_set() {
            return None;
        }
        let is_plain = self.root.scheme() == "http";
        let config = ClientConfig {
            protocol: if is_plain { ClientProtocol::Http } else { ClientProtocol::Https },
            // It follows any redirect. This sends unencrypted ones to the registry's own host.
            http_proxy: Some(self.root.to_string()),
            no_proxy: self.root.host_str().filter(|_| is_plain).map(str::to_owned),
            ..ClientConfig::default()
        };
        crate::blobs::blocking(move || Client::try_from(config).ok()).await
    }
}
