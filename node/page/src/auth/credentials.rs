//! How a request identifies its session.
//!
//! Cookies ignore ports, so a tenant's site on the same host can read the session cookie, overwrite
//! it, and add others of the same name. None of that may grant or block a session:
//!
//! | part | kept in | purpose |
//! |---|---|---|
//! | the `key` parameter | the UI's local storage | A secret works only with the key that it was issued for, so a stolen or planted cookie is useless. |
//! | the `session` parameter | the tab's session storage | The secret. A request that has it ignores cookies. |
//! | the cookie | the browser's cookie jar | The same secret, for new tabs and other clients. Every value is tried. |
//!
//! Proxies log URLs, so the web UI sends its parameters as `Last-Event-ID: key=K&session=S;ID`.
//! A header of their own would be lost at the swarm's `--ui-host`, where nodes pass on only
//! a fixed list. The parameters are also accepted in the query.

use axum::http::{HeaderMap, HeaderValue, Uri, header};
use sha2::{Digest, Sha256};

use super::{Hash, SECRET_LENGTH, hash};
use crate::guard::{Transport, port};

const CARRIER: &str = "last-event-id";

/// The session secrets in one request.
pub(super) struct Credentials {
    /// Hashed once, because it may be long and there may be many cookies.
    key: Hash,
    parameter: Option<String>,
    cookies: Vec<String>,
    /// Whether a tab sent the request in place of a stream, so it is not user activity.
    pub(super) is_poll: bool,
}

impl Credentials {
    pub(super) fn of(headers: &HeaderMap, uri: &Uri, transport: Transport) -> Self {
        let lists = [split_carrier(headers).map(|(parameters, _)| parameters), uri.query()];
        let parameter = |prefix: &str| {
            let mut pairs = lists.into_iter().flatten().flat_map(|list| list.split('&'));
            pairs.find_map(|pair| pair.strip_prefix(prefix))
        };
        let prefix = format!("{}=", cookie_name(headers, transport));
        // As bytes, because another cookie in the same header need not be ASCII.
        let lines = headers.get_all(header::COOKIE).iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let values = pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(prefix.as_bytes()));
        let secrets = values.filter(|value| value.len() == SECRET_LENGTH);
        Self {
            key: hash(parameter("key=").unwrap_or_default()),
            is_poll: parameter("poll=").is_some(),
            parameter: parameter("session=").map(str::to_owned),
            cookies: secrets.filter_map(|value| String::from_utf8(value.to_vec()).ok()).collect(),
        }
    }

    /// The secrets that may select the request's session. A tab whose session has ended must not
    /// continue as the user whose cookie the browser has now.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &str> {
        self.secrets().take(if self.parameter.is_some() { 1 } else { usize::MAX })
    }

    /// All secrets in the request.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        self.parameter.iter().chain(&self.cookies).map(String::as_str)
    }

    /// The ID of the session that has `secret` and this request's key.
    pub(super) fn session_id(&self, secret: &str) -> Hash {
        Sha256::new().chain_update(self.key).chain_update(secret).finalize().into()
    }
}

/// Removes the parameters from their header, which leaves the ID of the last event, if any.
pub(super) fn strip_parameters(headers: &mut HeaderMap) {
    let Some((_, id)) = split_carrier(headers) else { return };
    match HeaderValue::from_str(id).ok().filter(|id| !id.is_empty()) {
        Some(id) => headers.insert(CARRIER, id),
        None => headers.remove(CARRIER),
    };
}

fn split_carrier(headers: &HeaderMap) -> Option<(&str, &str)> {
    headers.get(CARRIER)?.to_str().ok()?.split_once(';')
}

/// The `Set-Cookie` value for a session's secret.
pub(super) fn set_cookie(headers: &HeaderMap, transport: Transport, secret: &str) -> String {
    let secure = if transport == Transport::Tls { "; Secure" } else { "" };
    let name = cookie_name(headers, transport);
    format!("{name}={secret}; Path=/; HttpOnly; SameSite=Strict{secure}")
}

/// The port keeps several nodes on one host from signing each other out. Browsers accept a
/// `__Host-` cookie only from HTTPS on exactly this host.
fn cookie_name(headers: &HeaderMap, transport: Transport) -> String {
    let prefix = if transport == Transport::Tls { "__Host-" } else { "" };
    format!("{prefix}skep-{}", port(headers).unwrap_or_default())
}
