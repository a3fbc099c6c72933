//! HTTPS for the ACME client, with bounded responses and the server's `Retry-After`.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skep_api::AcmeSettings;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The largest response is a chain of a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// A stalled request would hold up the other orders.
const REQUEST_MAX: Duration = Duration::from_secs(30);
/// The delay after a rate limit that states none.
pub(super) const RETRY_AFTER_DEFAULT_SECS: u64 = 3600;

/// The server demands a delay.
#[derive(Debug, thiserror::Error)]
#[error("the server's rate limit allows a retry in {seconds}s: {detail}")]
pub(super) struct RateLimited {
    pub(super) seconds: u64,
    detail: String,
}

/// An error response that is not an ACME problem document.
#[derive(Debug, thiserror::Error)]
#[error("the server responded with {0}")]
pub(super) struct BadStatus(pub(super) StatusCode);

#[derive(Clone)]
pub(super) struct Transport(reqwest::Client);

impl Transport {
    /// Blocks while it reads the system's root certificates.
    pub(super) fn new(settings: &AcmeSettings) -> Result<Self, BoxError> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(match settings.ca.as_str() {
            "" => rustls_native_certs::load_native_certs().certs,
            pem => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        });
        if roots.is_empty() {
            return Err("no usable root certificate; set `skep swarm update --acme-ca FILE`".into());
        }
        let provider = Arc::new(skep_tls::provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let client = reqwest::Client::builder().tls_backend_preconfigured(tls).https_only(true);
        // instant-acme panics on a directory URL that does not parse.
        let url: http::Uri = settings.directory.parse()?;
        let is_loopback = url.host().is_some_and(skep_api::is_loopback_host);
        let client = if is_loopback { client.no_proxy() } else { client };
        Ok(Self(client.timeout(REQUEST_MAX).build()?))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.0.execute(request.try_into()?).await?;
        let (parts, body) = Response::<reqwest::Body>::from(response).into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
        let problem = serde_json::from_slice::<instant_acme::Problem>(&body).ok();
        if let Some(seconds) = retry_after(parts.status, &parts.headers, SystemTime::now()) {
            let detail = problem.and_then(|problem| problem.detail);
            let detail = detail.unwrap_or_else(|| parts.status.to_string());
            return Err(RateLimited { seconds, detail }.into());
        }
        if !parts.status.is_success() && problem.is_none() {
            return Err(BadStatus(parts.status).into());
        }
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let response = self.clone().send(request);
        Box::pin(async { response.await.map_err(instant_acme::Error::Other) })
    }
}

/// The seconds that an error response asks the client to wait.
fn retry_after(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Option<u64> {
    let value = headers.get(http::header::RETRY_AFTER).and_then(|value| value.to_str().ok());
    let stated = value.filter(|_| !status.is_success()).and_then(|value| {
        let date = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
        value.parse().ok().or_else(|| Some(date()?.as_secs() + 1))
    });
    stated.or((status == StatusCode::TOO_MANY_REQUESTS).then_some(RETRY_AFTER_DEFAULT_SECS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (status, value, expected) in [
            (429, "90", Some(90)),
            (503, "Thu, 01 Jan 1970 00:01:00 GMT", Some(61)),
            (429, "soon", Some(3600)),
            (500, "", None),
            (200, "3", None),
        ] {
            let headers = [(http::header::RETRY_AFTER, value.parse().unwrap())];
            let (status, headers) = (status.try_into().unwrap(), HeaderMap::from_iter(headers));
            assert_eq!(retry_after(status, &headers, SystemTime::UNIX_EPOCH), expected, "{value}");
        }
    }
}
