//! Who may see the page: a code that `skep ui` made opens it once, and the browser gets a cookie for it.
//!
//! Who comes in may do what they may who had the code made, and managers decide that with each call.
//!
//! An access token signs in as well. Browsers send a cookie to every port of a host, including those of
//! tenants' services, so a session is also bound to the `key` query parameter that it was opened with.
//!
//! Codes and cookies are in memory alone, as their hashes: nothing that can be read here lets anybody in,
//! and no comparison tells how much of a guess was right. A daemon that starts anew knows none any more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skep_api::{Caller, Error, ErrorKind, Result, Role};
use skep_wire::pb;
use tonic::transport::Channel;
use tower::ServiceExt;

use crate::api::Api;
use crate::failure::{Failure, refused};
use crate::guard::{Transport, port};
use crate::session::{Brush, Room};

/// Long enough to be typed on a phone. Of its 50 bits nobody guesses one in that time.
const CODE_LIFE: Duration = Duration::from_secs(600);
const CODE_LETTERS: usize = 10;
/// A browser that did not ask for so long has to come in again.
const COOKIE_LIFE: Duration = Duration::from_secs(12 * 3600);
const COOKIE_LETTERS: usize = 26;
/// Codes and cookies at once, of each, per credential: one tenant cannot sign out another. The oldest
/// go first.
const KEYS_MAX: usize = 256;
/// Keeps a client certificate, which is public and is hashed like a token, from passing for one.
const TOKEN_PREFIX: &str = "skep_";
/// Letters and digits that nobody takes for each other; 32, so that each is five bits.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// Somebody whom a code lets in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guest {
    /// Whom managers take them for.
    pub caller: Caller,
    /// What they may do, so that the page offers nothing else.
    pub role: Role,
}

/// A guest, and the stack that its credential is limited to.
#[derive(Clone)]
struct User {
    guest: Guest,
    stack: Option<String>,
}

/// What a code or a cookie is good for, by its hash, and until when.
type Keys<T> = BTreeMap<[u8; 32], ((User, T), Instant)>;

/// The services as a caller may use them.
type Services = Box<dyn Fn(Caller) -> Channel + Send + Sync>;

/// Knows who may come in, and where to.
pub struct Door {
    services: Services,
    brush: Brush,
    keys: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    codes: Keys<()>,
    cookies: Keys<Room>,
}

impl Door {
    /// A door that nobody has a key to. `services` leads to what the page shows to somebody.
    pub fn new(services: impl Fn(Caller) -> Channel + Send + Sync + 'static) -> Self {
        Self { services: Box::new(services), brush: Brush::default(), keys: Mutex::default() }
    }

    /// A code that lets `guest` in once, within ten minutes.
    pub fn code(&self, guest: Guest) -> Result<String> {
        self.scoped_code(guest, None)
    }

    /// Like [`Self::code`], for a guest that may be limited to `stack`.
    pub fn scoped_code(&self, guest: Guest, stack: Option<String>) -> Result<String> {
        let code = random(CODE_LETTERS)?;
        add(&mut self.inner().codes, &code, (User { guest, stack }, ()), CODE_LIFE);
        Ok(code)
    }

    /// Takes a code, and gives what to show from now on.
    fn enter(&self, code: &str, key: &str) -> Result<Option<String>> {
        let mut inner = self.inner();
        let now = Instant::now();
        let Some(((user, ()), _)) =
            inner.codes.remove(&hash(code)).filter(|(_, until)| *until > now)
        else {
            return Ok(None);
        };
        let (cookie, guest) = (random(COOKIE_LETTERS)?, user.guest);
        // Browsers of one access share what is painted for them.
        let known =
            inner.cookies.values().find(|((other, _), _)| other.guest.caller == guest.caller);
        let room = match known {
            Some(((_, room), _)) if room.is_open() => room.clone(),
            _ => Room::new((self.services)(guest.caller), self.brush.clone()),
        };
        add(&mut inner.cookies, &format!("{cookie}{key}"), (user, room), COOKIE_LIFE);
        Ok(Some(cookie))
    }

    /// Who was given that when they came in, if it was not too long ago, and where they are.
    fn find(&self, cookie: &str) -> Option<(User, Room)> {
        let now = Instant::now();
        let mut inner = self.inner();
        let (inside, until) = inner.cookies.get_mut(&hash(cookie))?;
        if *until <= now || !inside.1.is_open() {
            return None;
        }
        *until = now + COOKIE_LIFE;
        Some(inside.clone())
    }

    fn leave(&self, cookie: &str) {
        self.inner().cookies.remove(&hash(cookie));
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.keys.lock()
    }
}

fn add<T>(keys: &mut Keys<T>, key: &str, good_for: (User, T), life: Duration) {
    let now = Instant::now();
    keys.retain(|_, (_, until)| *until > now);
    let caller = good_for.0.guest.caller;
    let own = keys.iter().filter(|(_, ((user, _), _))| user.guest.caller == caller);
    if own.clone().count() >= KEYS_MAX
        && let Some(oldest) = own.min_by_key(|(_, (_, until))| *until).map(|(key, _)| *key)
    {
        keys.remove(&oldest);
    }
    keys.insert(hash(key), (good_for, now + life));
}

fn hash(key: &str) -> [u8; 32] {
    Sha256::digest(key).into()
}

fn random(letters: usize) -> Result<String> {
    let mut bytes = vec![0; letters];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::internal(format!("cannot generate random numbers: {error}")))?;
    Ok(bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect())
}

type Answer = std::result::Result<Response, Failure>;

#[derive(Deserialize)]
pub(crate) struct Entering {
    code: String,
}

/// `POST /api/session`: a code for a cookie.
pub(crate) async fn enter(
    State((door, transport)): State<(Arc<Door>, Transport)>,
    headers: HeaderMap,
    uri: Uri,
    Json(Entering { mut code }): Json<Entering>,
) -> Answer {
    if code.trim().starts_with(TOKEN_PREFIX) {
        let api = Api::new((door.services)(Caller::User(skep_api::Digest(hash(code.trim())))));
        let opened = api.node().open_page(pb::OpenPageRequest::default()).await;
        code = opened.map_err(refused)?.into_inner().code;
    }
    let code: String = code.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
    let Some(cookie) = door.enter(&code, key(&uri))? else {
        let error = Error::new(
            ErrorKind::PermissionDenied,
            "this sign-in code has expired or was already used",
        );
        return Err(error.hint("run `skep ui` for a new one").into());
    };
    let secure = if transport == Transport::Tls { "; Secure" } else { "" };
    let name = cookie_name(&headers);
    let set = format!("{name}={cookie}; Path=/; HttpOnly; SameSite=Strict{secure}");
    Ok((StatusCode::NO_CONTENT, [(header::SET_COOKIE, set)]).into_response())
}

/// Somebody who came in, as the page knows them.
#[derive(Serialize)]
pub(crate) struct Known {
    role: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    stack: Option<String>,
}

/// `GET /api/session`: who the browser came in as, or null. No refusal, which browsers would write down as
/// a fault.
pub(crate) async fn who(
    State((door, _)): State<(Arc<Door>, Transport)>,
    headers: HeaderMap,
    uri: Uri,
) -> Json<Option<Known>> {
    let guest = shown(&headers, &uri).and_then(|cookie| door.find(&cookie));
    Json(guest.map(|(User { guest, stack }, _)| Known { role: guest.role.name(), stack }))
}

/// `DELETE /api/session`: the cookie is good for nothing any more.
pub(crate) async fn leave(
    State((door, _)): State<(Arc<Door>, Transport)>,
    headers: HeaderMap,
    uri: Uri,
) -> StatusCode {
    if let Some(cookie) = shown(&headers, &uri) {
        door.leave(&cookie);
    }
    StatusCode::NO_CONTENT
}

/// Everything else: lets who came in by the door do it as who they are, and nobody else.
pub(crate) async fn pass(State(door): State<Arc<Door>>, request: Request) -> Response {
    if let Some((_, room)) =
        shown(request.headers(), request.uri()).and_then(|cookie| door.find(&cookie))
    {
        return room.router().oneshot(request).await.into_response();
    }
    let mut response = Failure::from(
        Error::new(ErrorKind::PermissionDenied, "you are not signed in")
            .hint("`skep ui` opens the web UI"),
    )
    .into_response();
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    response
}

/// The cookie that a browser shows, followed by its key.
fn shown(headers: &HeaderMap, uri: &Uri) -> Option<String> {
    let name = cookie_name(headers);
    let mut all = headers.get_all(header::COOKIE).iter().filter_map(|value: &HeaderValue| {
        let pairs = value.to_str().ok()?.split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs.filter(|(found, _)| *found == name).map(|(_, value)| value).next()
    });
    Some(format!("{}{}", all.next()?, key(uri)))
}

/// Clients other than browsers need no key.
fn key(uri: &Uri) -> &str {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.find_map(|pair| pair.strip_prefix("key=")).unwrap_or_default()
}

/// Browsers keep one set of cookies for all ports of a host: several nodes of one machine would sign each
/// other out.
fn cookie_name(headers: &HeaderMap) -> String {
    format!("skep-{}", port(headers).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use skep_api::Digest;
    use tonic::transport::Endpoint;

    use super::*;

    const ADMIN: Guest = Guest { caller: Caller::Local, role: Role::Admin };

    /// Over services that nobody asks.
    fn door() -> Door {
        Door::new(|_| Endpoint::from_static("http://nowhere").connect_lazy())
    }

    fn enter(door: &Door, code: &str) -> Option<String> {
        door.enter(code, "").expect("random numbers")
    }

    #[tokio::test]
    async fn a_code_opens_once_and_what_it_gave_goes_on_until_somebody_leaves() {
        let door = door();
        let code = door.code(ADMIN).expect("a code");
        assert_eq!(enter(&door, "another"), None);
        let cookie = enter(&door, &code).expect("let in");
        assert_eq!(enter(&door, &code), None, "the second time");
        let knows = |shown: &str| door.find(shown).is_some();
        assert!(knows(&cookie) && knows(&cookie) && !knows(&code));
        door.leave(&cookie);
        assert!(!knows(&cookie));
    }

    #[tokio::test]
    async fn who_comes_in_is_who_had_the_code_made() {
        let door = door();
        let ann = Guest { caller: Caller::User(Digest([1; 32])), role: Role::Viewer };
        let codes = [ann, ADMIN, ann].map(|guest| door.code(guest).expect("a code"));
        let cookies = codes.map(|code| enter(&door, &code).expect("let in"));
        let guests = cookies.map(|cookie| door.find(&cookie).expect("known").0.guest);
        assert_eq!(guests, [ann, ADMIN, ann]);
    }

    #[tokio::test]
    async fn old_codes_and_codes_beyond_the_limit_open_nothing() {
        let door = door();
        let other = Guest { caller: Caller::User(Digest([1; 32])), ..ADMIN };
        let other = door.code(other).expect("a code");
        let first = door.code(ADMIN).expect("a code");
        let last = (0..KEYS_MAX).map(|_| door.code(ADMIN).expect("a code")).last().expect("some");
        assert_eq!(enter(&door, &first), None);
        assert!(enter(&door, &other).is_some(), "the limit is per credential");
        door.inner().codes.values_mut().for_each(|(_, until)| *until = Instant::now());
        assert_eq!(enter(&door, &last), None);
    }
}
