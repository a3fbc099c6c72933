//! Checking whether a registry already has a blob.
//!
//! The response has no body, so `oci-client` can make this request safely. It cannot renew a token,
//! back off or use our certificates; when it fails, the session makes the request itself.

use std::time::Duration;

use oci_distribution::client::{ClientConfig, ClientProtocol};
use oci_distribution::secrets::RegistryAuth;
use oci_distribution::{Client, Reference};
use reqwest::StatusCode;
use skep_api::Digest;

use super::challenge::authorization;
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
        let response = self.ask(self.client.head(self.url(&format!("blobs/{digest}"))?)).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(self.refusal("look for a blob", response).await),
        }
    }

    /// The client, where it can keep to this session's rules.
    async fn oci_client(&self) -> Option<Client> {
        let granted = self.granted();
        let token = match &granted {
            Auth::FromConfig => None,
            Auth::Token(token) if authorization(&granted).is_some() => {
                Some(String::from_utf8_lossy(token.expose()).into_owned())
            }
            // Given a password, it would fetch a token itself, without a limit.
            _ => return None,
        };
        // The proxy below would replace that of the environment.
        let mut proxies = ["http_proxy", "https_proxy", "all_proxy"].into_iter();
        let is_set = |name: &str| std::env::var_os(name).is_some();
        if !skep_api::is_loopback_host(&self.registry)
            && proxies.any(|name| is_set(name) || is_set(&name.to_uppercase()))
        {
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
        let client = crate::blobs::blocking(move || Client::try_from(config).ok()).await?;
        if let Some(token) = token {
            client.store_auth_if_needed(&host_of(&self.root), &RegistryAuth::Bearer(token)).await;
        }
        Some(client)
    }
}
