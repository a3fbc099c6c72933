//! The client's own push, through `oci-client`.
//!
//! The session signs in, because `oci-client` knows no identity token and would send a password to
//! any token service. `oci-client` then gets what the registry itself may see, and a [`Gate`] keeps
//! it at that origin.
//!
//! The session repeats any step that fails. That covers storage at another origin, expired tokens,
//! rate limits and client certificates, and gives the same errors as a daemon's push.

use std::path::Path;

use futures_util::TryStreamExt;
use oci_distribution::client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_distribution::errors::OciDistributionError;
use oci_distribution::secrets::RegistryAuth;
use oci_distribution::{Client, Reference};
use skep_api::{Digest, SecretBytes};

use super::challenge::authorization;
use super::client::{CONNECT_MAX, host_of};
use super::gate::Gate;
use super::session::Session;
use super::transport::RESPONSE_MAX;
use super::upload::{Outcome, read_counted};
use crate::blobs::{blocking, digest_of};
use crate::layout::Blob;
use crate::{Auth, ImageError, Roots, Transfer};

/// Pushes one tag.
pub(crate) struct Publisher<'a> {
    session: Session<'a>,
    image: Reference,
    oci: Option<GatedClient>,
}

struct GatedClient {
    client: Client,
    granted: Auth,
    auth: RegistryAuth,
    _gate: Gate,
}

impl<'a> Publisher<'a> {
    pub(crate) async fn new(session: Session<'a>, tag: String) -> Self {
        let image = Reference::with_tag(host_of(&session.root), session.repository.clone(), tag);
        let oci = GatedClient::new(&session).await;
        Self { session, image, oci }
    }

    /// Uploads a blob unless the registry has it. `seen` is told how much has been sent.
    pub(crate) async fn put_blob(
        &mut self,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Result<Transfer, ImageError> {
        if let Some(transfer) = Box::pin(self.try_blob(blob, path, seen)).await {
            return Ok(transfer);
        }
        let transfer = Box::pin(self.session.upload_if_missing(blob, path, seen)).await?;
        if self.oci.as_ref().is_some_and(|oci| oci.granted != self.session.granted()) {
            self.oci = GatedClient::new(&self.session).await;
        }
        Ok(transfer)
    }

    /// Uploads the manifest, which counts as stored only if the registry then has it under the tag.
    pub(crate) async fn put_manifest(
        &self,
        media_type: &str,
        manifest: Vec<u8>,
    ) -> Result<Outcome, ImageError> {
        let (tag, sent) = (self.image.tag().unwrap_or_default(), digest_of(&manifest));
        if Box::pin(self.try_manifest(media_type, manifest.clone())).await.is_none()
            && let refused @ Outcome::Refused(_) =
                Box::pin(self.session.put_manifest(tag, media_type, manifest)).await?
        {
            return Ok(refused);
        }
        let stored = Box::pin(self.stored_digest(tag)).await?;
        if stored != sent {
            let reason = format!(
                "it accepted {sent}, but the tag `{tag}` names {stored}; check whether another job \
                 pushes that tag"
            );
            return Err(self.session.failed("keep the image", reason));
        }
        Ok(Outcome::Stored)
    }

    async fn try_blob(
        &self,
        blob: Blob,
        path: &Path,
        seen: &(dyn Fn(u64) + Sync),
    ) -> Option<Transfer> {
        let (client, digest) = (&self.oci.as_ref()?.client, blob.digest.to_string());
        if attempt(client.blob_exists(&self.image, &digest)).await? {
            return Some(Transfer::Exists);
        }
        let (content, sent) = read_counted(path).await.ok()?;
        let content = content.map_err(OciDistributionError::IoError);
        let upload = client.push_blob_stream(&self.image, content, &digest, Some(blob.size));
        self.session.unless_stalled(Box::pin(upload), sent, seen).await.ok()?.ok()?;
        Some(Transfer::Uploaded)
    }

    async fn try_manifest(&self, media_type: &str, manifest: Vec<u8>) -> Option<()> {
        let client = &self.oci.as_ref()?.client;
        attempt(client.push_manifest_raw(&self.image, manifest, media_type.parse().ok()?))
            .await
            .map(drop)
    }

    async fn stored_digest(&self, tag: &str) -> Result<Digest, ImageError> {
        if let Some(GatedClient { client, auth, .. }) = &self.oci
            && let Some(digest) = attempt(client.fetch_manifest_digest(&self.image, auth)).await
            && let Ok(digest) = digest.parse::<Digest>()
        {
            return Ok(digest);
        }
        Ok(digest_of(&self.session.manifest(&self.image.whole(), tag).await?))
    }
}

impl GatedClient {
    /// `None` behind a proxy, whose setting the gate needs, and where `oci-client` would panic.
    async fn new(session: &Session<'_>) -> Option<Self> {
        let (root, granted) = (&session.root, session.granted());
        if session.settings.proxies.for_url(root).ok()?.is_some() {
            return None;
        }
        let text = |secret: &SecretBytes| String::from_utf8_lossy(secret.expose()).into_owned();
        let auth = match &granted {
            Auth::FromConfig => RegistryAuth::Anonymous,
            Auth::Password { user, password } => RegistryAuth::Basic(user.clone(), text(password)),
            // It panics on a token that is not a valid header.
            Auth::Token(token) => {
                authorization(&granted).map(|_| RegistryAuth::Bearer(text(token)))?
            }
        };
        let trust = session.settings.trust(root, session.registry.clone()).await.ok()?;
        let supplied = trust.supplied.iter();
        let supplied = supplied
            .map(|der| Certificate { encoding: CertificateEncoding::Der, data: der.to_vec() });
        let gate = Gate::open(root.clone()).await.ok()?;
        let is_plain = root.scheme() == "http";
        let config = ClientConfig {
            protocol: if is_plain { ClientProtocol::Http } else { ClientProtocol::Https },
            accept_invalid_certificates: trust.unchecked.is_some(),
            extra_root_certificates: supplied.collect(),
            // Not every registry accepts chunks.
            use_monolithic_push: true,
            connect_timeout: Some(CONNECT_MAX),
            http_proxy: Some(gate.url.clone()),
            https_proxy: Some(gate.url.clone()),
            ..ClientConfig::default()
        };
        // It panics on a system without root certificates.
        let build = move || Roots::System.tls().and_then(|_| Client::try_from(config).ok());
        let client = blocking(build).await?;
        // Once given `Anonymous`, it would answer challenges itself.
        if auth != RegistryAuth::Anonymous {
            client.store_auth_if_needed(&host_of(root), &auth).await;
        }
        Some(Self { client, granted, auth, _gate: gate })
    }
}

async fn attempt<T>(request: impl Future<Output = Result<T, OciDistributionError>>) -> Option<T> {
    tokio::time::timeout(RESPONSE_MAX, Box::pin(request)).await.ok()?.ok()
}
