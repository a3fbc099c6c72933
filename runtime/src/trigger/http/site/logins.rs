//! Checks a request's login (RFC 7617) against the users of a protected path.
//!
//! A password is hashed until it is first accepted, and then recognised by a keyed digest. A task
//! hashes one password at a time, so guessing takes at most one of the node's blocking threads.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::RwLock;
use ring::{hmac, pbkdf2};
use skep_api::site_rules::{HASH_PREFIX, HASH_ROUNDS, User};
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

/// The requests that wait for their hash. More would keep requests for public pages out.
const WAITING_MAX: usize = 16;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Login {
    Accepted,
    Refused,
    /// Too many checks are waiting.
    Busy,
}

pub(super) struct Logins {
    key: hmac::Key,
    /// A digest for each user of the rules that has signed in.
    accepted: RwLock<HashSet<Vec<u8>>>,
    waiting: Semaphore,
    turn: Arc<Semaphore>,
}

impl Logins {
    pub(super) fn new() -> io::Result<Self> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, &*key),
            accepted: RwLock::default(),
            waiting: Semaphore::new(WAITING_MAX),
            turn: Arc::new(Semaphore::new(1)),
        })
    }

    pub(super) async fn check(&self, headers: &HeaderMap, users: &[&User]) -> Login {
        let Some((name, password)) = credentials(headers) else { return Login::Refused };
        let own = Vec::from_iter(users.iter().copied().filter(|it| it.name.as_bytes() == name));
        // The key is secret, so the time of the lookup tells a client nothing.
        let digest = |user: &User| {
            let mut context = hmac::Context::with_key(&self.key);
            [user.password.as_bytes(), b" ", &password].iter().for_each(|it| context.update(it));
            context.sign().as_ref().to_vec()
        };
        let is_known = || own.iter().any(|user| self.accepted.read().contains(&digest(user)));
        if is_known() {
            return Login::Accepted;
        }
        let Ok(_place) = self.waiting.try_acquire() else { return Login::Busy };
        // An unknown user takes as long as a known one.
        for user in if own.is_empty() { &users[..users.len().min(1)] } else { &own[..] } {
            let turn = self.turn.clone().acquire_owned().await;
            if is_known() {
                return Login::Accepted;
            }
            let (stored, sent, key) = (user.password.clone(), password.clone(), self.key.clone());
            let verified =
                tokio::task::spawn_blocking(move || (verify(&key, &stored, &sent), turn));
            if let Ok((true, _turn)) = verified.await
                && !own.is_empty()
            {
                self.accepted.write().insert(digest(user));
                return Login::Accepted;
            }
        }
        Login::Refused
    }
}

/// The user and the password.
fn credentials(headers: &HeaderMap) -> Option<(Vec<u8>, Zeroizing<Vec<u8>>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = Zeroizing::new(BASE64.decode(encoded.trim()).ok()?);
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    // HMAC pads a key with zeros, so these would give one password many spellings.
    (scheme.eq_ignore_ascii_case("basic") && !decoded.contains(&0))
        .then(|| (decoded[..colon].to_vec(), Zeroizing::new(decoded[colon + 1..].to_vec())))
}

fn verify(key: &hmac::Key, stored: &str, sent: &[u8]) -> bool {
    let Some(hashed) = stored.strip_prefix(HASH_PREFIX) else {
        return hmac::verify(key, sent, hmac::sign(key, stored.as_bytes()).as_ref()).is_ok();
    };
    let parts =
        hashed.split_once('$').map(|(salt, hash)| (BASE64.decode(salt), BASE64.decode(hash)));
    let Some((Ok(salt), Ok(hash))) = parts else { return false };
    hash.len() == ring::digest::SHA256_OUTPUT_LEN
        && pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA256, HASH_ROUNDS, &salt, sent, &hash).is_ok()
}
