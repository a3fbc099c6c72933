//! Sign-in codes and sessions.
//!
//! A single-use code from `skep ui`, or an access token, opens a session. The session has the rights
//! of the user who created the code, and managers check them on every call. It ends on sign-out,
//! after an idle period, or when managers refuse its credential.
//!
//! Codes and sessions are kept in memory under their hashes, so neither the tables nor the timing of
//! a lookup reveals a secret. A daemon restart ends all sessions.

mod credentials;
pub(crate) mod handlers;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use skep_api::{Caller, Error, Remote, Result, Role};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use self::credentials::Credentials;
use crate::api::Api;
use crate::live::RefreshLock;
use crate::session::Backend;

/// Long enough to type a code on a phone, and too short to guess its 50 bits.
const CODE_LIFETIME: Duration = Duration::from_secs(600);
const CODE_LENGTH: usize = 10;
/// A session ends after this long without a request.
const IDLE_MAX: Duration = Duration::from_secs(12 * 3600);
const SECRET_LENGTH: usize = 26;
/// Codes, and sessions, per credential, so that one tenant cannot sign out another. The oldest is
/// evicted first.
const ENTRIES_MAX: usize = 256;
/// 32 letters and digits that are hard to confuse. Each carries five bits.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Keeps a client certificate, which is public and is hashed like a token, from passing for one.
const TOKEN_PREFIX: &str = skep_api::SecretFormat::ACCESS_TOKEN.prefix;
/// The letters of a new access token, which carry 260 bits.
const TOKEN_LENGTH: usize = 52;

/// The access token of a new tenant. Managers store only its proof.
pub(crate) struct Token {
    pub(crate) text: String,
}

impl Token {
    pub(crate) fn generate() -> Result<Self> {
        Ok(Self { text: format!("{TOKEN_PREFIX}{}", random(TOKEN_LENGTH)?) })
    }

    /// The token of an invitation's link. It lacks the prefix, so that it is not taken for a credential.
    pub(crate) fn for_invitation() -> Result<Self> {
        Ok(Self { text: random(TOKEN_LENGTH)? })
    }

    /// `None` unless `text` has the form of a generated token.
    pub(crate) fn generated(text: String) -> Option<Self> {
        let letters = text.strip_prefix(TOKEN_PREFIX)?.as_bytes();
        let is_valid =
            letters.len() == TOKEN_LENGTH && letters.iter().all(|it| ALPHABET.contains(it));
        is_valid.then_some(Self { text })
    }

    pub(crate) fn proof(&self) -> Vec<u8> {
        hash(&self.text).to_vec()
    }
}

/// The identity that a sign-in code grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guest {
    /// The caller that managers see.
    pub caller: Caller,
    /// Its role, so that the web UI offers only permitted actions.
    pub role: Role,
}

/// A guest, and the stack that its credential is limited to.
#[derive(Clone)]
struct User {
    guest: Guest,
    stack: Option<String>,
}

#[derive(Clone)]
struct Session {
    backend: Backend,
    /// Cancelled when the session ends, which also ends its requests and streams.
    ended: CancellationToken,
}

/// A code or a session.
#[derive(Clone)]
struct Entry<T> {
    user: User,
    expires_at: Instant,
    value: T,
}

type Hash = [u8; 32];
type Table<T> = BTreeMap<Hash, Entry<T>>;

/// Opens a channel to the node's services with a caller's rights and address.
type Connect = Box<dyn Fn(Caller, Remote) -> Channel + Send + Sync>;

/// The web UI's sign-in codes and sessions.
pub struct Door {
    connect: Connect,
    refresh_lock: RefreshLock,
    codes: Mutex<Table<()>>,
    sessions: Arc<Mutex<Table<Session>>>,
}

impl Door {
    /// Creates an empty session store. `services` connects to the node's services as a caller.
    pub fn new(services: impl Fn(Caller) -> Channel + Send + Sync + 'static) -> Self {
        Self::with_remote(move |caller, _| services(caller))
    }

    /// Like [`Self::new`], and tells `services` where a caller is. Managers limit the rate of
    /// anonymous visitors by their address.
    pub fn with_remote(
        services: impl Fn(Caller, Remote) -> Channel + Send + Sync + 'static,
    ) -> Self {
        Self {
            connect: Box::new(services),
            refresh_lock: RefreshLock::default(),
            codes: Mutex::default(),
            sessions: Arc::default(),
        }
    }

    /// Creates a code that signs `guest` in once, within ten minutes.
    pub fn code(&self, guest: Guest) -> Result<String> {
        self.scoped_code(guest, None)
    }

    /// Like [`Self::code`], for a guest that may be limited to `stack`.
    pub fn scoped_code(&self, guest: Guest, stack: Option<String>) -> Result<String> {
        let code = random(CODE_LENGTH)?;
        let now = Instant::now();
        let mut codes = self.codes.lock();
        codes.retain(|_, entry| entry.expires_at > now);
        evict(&mut codes, guest.caller);
        let user = User { guest, stack };
        codes.insert(hash(&code), Entry { user, expires_at: now + CODE_LIFETIME, value: () });
        Ok(code)
    }

    /// The services for a visitor without a session.
    pub(crate) fn anonymous(&self, remote: Remote) -> Api {
        Api::new((self.connect)(Caller::Stranger, remote))
    }

    /// The services with the rights of an access token, which may be unable to open a session.
    pub(crate) fn with_token(&self, token: &str) -> Option<Api> {
        let caller = Caller::User(skep_api::Digest(hash(token)));
        token.starts_with(TOKEN_PREFIX).then(|| Api::new(self.channel(caller)))
    }

    fn channel(&self, caller: Caller) -> Channel {
        (self.connect)(caller, Remote("web UI".into()))
    }

    /// Exchanges a code for a session's secret. The client keeps a session that it already has as
    /// the same user, and loses any other.
    fn sign_in(&self, code: &str, client: &Credentials) -> Result<Option<String>> {
        let now = Instant::now();
        let code = self.codes.lock().remove(&hash(code));
        let Some(Entry { user, .. }) = code.filter(|code| code.expires_at > now) else {
            return Ok(None);
        };
        if let Some((secret, current)) = self.find(client)
            && current.user.guest == user.guest
        {
            return Ok(Some(secret.to_owned()));
        }
        self.sign_out(client);
        let secret = random(SECRET_LENGTH)?;
        let caller = user.guest.caller;
        let mut sessions = self.sessions.lock();
        let shared = sessions
            .values()
            .find(|other| other.user.guest.caller == caller && !other.value.ended.is_cancelled());
        let backend = match shared {
            Some(other) => other.value.backend.clone(),
            None => Backend::new(caller, self.channel(caller), self.refresh_lock.clone()),
        };
        if let Some(oldest) = evict(&mut sessions, caller) {
            oldest.ended.cancel();
        }
        let id = client.session_id(&secret);
        let ended = backend.session_token();
        tokio::spawn(skep_api::boxed(expire(Arc::downgrade(&self.sessions), id, ended.clone())));
        let value = Session { backend, ended };
        sessions.insert(id, Entry { user, expires_at: now + IDLE_MAX, value });
        Ok(Some(secret))
    }

    /// The client's session and its secret. Restarts the idle period, unless the request is a poll.
    fn find<'a>(&self, client: &'a Credentials) -> Option<(&'a str, Entry<Session>)> {
        let now = Instant::now();
        client.candidates().find_map(|secret| {
            let id = client.session_id(secret);
            let mut sessions = self.sessions.lock();
            let session = sessions.get_mut(&id)?;
            (session.expires_at > now && !session.value.ended.is_cancelled()).then(|| {
                if !client.is_poll {
                    session.expires_at = now + IDLE_MAX;
                }
                (secret, session.clone())
            })
        })
    }

    /// Ends every session that the client has a secret of.
    fn sign_out(&self, client: &Credentials) {
        for id in client.secrets().map(|secret| client.session_id(secret)) {
            if let Some(session) = self.sessions.lock().remove(&id) {
                session.value.ended.cancel();
            }
        }
    }
}

/// Ends a session when it has been idle for too long, and removes it once it has ended.
async fn expire(sessions: Weak<Mutex<Table<Session>>>, id: Hash, ended: CancellationToken) {
    let deadline = || {
        let expires_at = sessions.upgrade()?.lock().get(&id)?.expires_at;
        (expires_at > Instant::now()).then_some(expires_at)
    };
    let idle = async {
        while let Some(deadline) = deadline() {
            tokio::time::sleep_until(deadline).await;
        }
    };
    ended.run_until_cancelled(idle).await;
    ended.cancel();
    if let Some(sessions) = sessions.upgrade() {
        sessions.lock().remove(&id);
    }
}

/// Removes the caller's oldest entry if it has no room for another.
fn evict<T>(table: &mut Table<T>, caller: Caller) -> Option<T> {
    let own = table.iter().filter(|(_, entry)| entry.user.guest.caller == caller);
    if own.clone().count() < ENTRIES_MAX {
        return None;
    }
    let oldest = *own.min_by_key(|(_, entry)| entry.expires_at)?.0;
    table.remove(&oldest).map(|entry| entry.value)
}

fn hash(secret: &str) -> Hash {
    Sha256::digest(secret).into()
}

fn random(length: usize) -> Result<String> {
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::internal(format!("cannot generate random numbers: {error}")))?;
    Ok(bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect())
}
