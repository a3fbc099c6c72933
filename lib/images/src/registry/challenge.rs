//! Answering a registry's `WWW-Authenticate` challenge.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use oci_distribution::token_cache::RegistryToken;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Method, Request, Url};
use skep_api::SecretBytes;

use super::client::REPLY_MAX;
use super::session::{Access, Session, read_bounded};
use crate::name::excerpt;
use crate::{Auth, ImageError};

const ACT: &str = "issue a token";

enum Challenge {
    Basic,
    Bearer { realm: String, service: Option<String> },
}

impl Session<'_> {
    /// The credentials for the registry itself; none if there are none to answer with.
    pub(super) async fn answer(&self, headers: &HeaderMap) -> Result<Option<Auth>, ImageError> {
        Ok(match (challenge_in(headers), &self.auth) {
            (_, Auth::Token(_)) | (Some(Challenge::Basic), Auth::Password { .. }) => {
                Some(self.auth.clone())
            }
            (Some(Challenge::Bearer { realm, service }), _) => {
                Some(self.fetch_token(self.token_request(&realm, service.as_deref())?).await?)
            }
            _ => None,
        })
    }

    fn token_request(&self, realm: &str, service: Option<&str>) -> Result<Request, ImageError> {
        let endpoint = Url::parse(realm)
            .ok()
            .filter(|url| self.settings.may_follow(&self.registry, url))
            .ok_or_else(|| {
                self.failed(ACT, format!("its token service is at `{}`", excerpt(realm)))
            })?;
        let mut url = endpoint.clone();
        url.query_pairs_mut().extend_pairs(service.map(|service| ("service", service)));
        if !self.repository.is_empty() {
            let actions = if self.access == Access::Push { "pull,push" } else { "pull" };
            let scope = format!("repository:{}:{actions}", self.repository);
            url.query_pairs_mut().append_pair("scope", &scope);
        }
        let Some(token) = self.auth.identity_token() else {
            let mut request = Request::new(Method::GET, url);
            request
                .headers_mut()
                .extend(authorization(&self.auth).map(|value| (AUTHORIZATION, value)));
            return Ok(request);
        };
        // An identity token is an OAuth 2 refresh token. The parameters go in the body.
        url.query_pairs_mut()
            .append_pair("grant_type", "refresh_token")
            .append_pair("client_id", "skep")
            .append_pair("refresh_token", &String::from_utf8_lossy(token.expose()));
        let mut request = Request::new(Method::POST, endpoint);
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(CONTENT_TYPE, form);
        *request.body_mut() = Some(url.query().unwrap_or_default().to_owned().into());
        Ok(request)
    }

    async fn fetch_token(&self, request: Request) -> Result<Auth, ImageError> {
        let response = self.send_with_backoff(request).await?;
        if !response.status().is_success() {
            return Err(self.refusal(ACT, response).await);
        }
        let reply = read_bounded(response, REPLY_MAX).await;
        let reply = reply.map_err(|error| self.failed(ACT, error.to_string()))?;
        let token: RegistryToken = serde_json::from_slice(&reply)
            .map_err(|_| self.failed(ACT, "its response contains no token".to_owned()))?;
        Ok(Auth::Token(SecretBytes::new(token.token().into())))
    }
}

/// The value of the `Authorization` header for these credentials.
pub(super) fn authorization(auth: &Auth) -> Option<HeaderValue> {
    let text = match auth {
        Auth::FromConfig => return None,
        Auth::Token(token) => format!("Bearer {}", String::from_utf8_lossy(token.expose())),
        Auth::Password { user, password } => {
            format!(
                "Basic {}",
                STANDARD.encode([user.as_bytes(), b":", password.expose()].concat())
            )
        }
    };
    let mut value = HeaderValue::from_str(&text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn challenge_in(headers: &HeaderMap) -> Option<Challenge> {
    let mut basic = None;
    for header in headers.get_all(WWW_AUTHENTICATE) {
        let text = header.to_str().unwrap_or_default();
        for challenge in http_auth::parse_challenges(text).unwrap_or_default() {
            let param = |name: &str| {
                let found = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                found.map(|(_, value)| value.to_unescaped())
            };
            if challenge.scheme.eq_ignore_ascii_case("Bearer") {
                if let Some(realm) = param("realm") {
                    return Some(Challenge::Bearer { realm, service: param("service") });
                }
            } else if challenge.scheme.eq_ignore_ascii_case("Basic") {
                basic = Some(Challenge::Basic);
            }
        }
    }
    basic
}
