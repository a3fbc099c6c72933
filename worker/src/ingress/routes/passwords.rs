//! Basic authentication (RFC 7617) against an htpasswd file.
//!
//! A user's password is hashed once, and then recognised by a keyed digest. A new version of the file
//! starts with no digests, so a rotation revokes at once.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use hyper::header::{AUTHORIZATION, HeaderMap};
use parking_lot::RwLock;
use ring::hmac;
use ring::rand::SystemRandom;
use skep_api::{PasswordFile, SecretBytes};
use zeroize::Zeroizing;

use super::budget::Budget;
use super::hashes;

/// The time of some hashes grows with the password. `htpasswd` has the same limit.
const PASSWORD_BYTES_MAX: usize = 255;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// One version of an htpasswd file.
pub(super) struct Passwords {
    file: PasswordFile,
    key: hmac::Key,
    /// The digest of the last accepted password of each user.
    accepted: RwLock<HashMap<String, hmac::Tag>>,
}

struct Credentials {
    user: String,
    password: Zeroizing<Vec<u8>>,
}

impl Passwords {
    pub(super) fn new(secret: &SecretBytes) -> Option<Arc<Self>> {
        let file = PasswordFile::parse(secret.expose()).ok()?;
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok()?;
        Some(Arc::new(Self { file, key, accepted: RwLock::default() }))
    }

    /// Whether the request has valid credentials. `None` if too many checks are waiting.
    pub(super) async fn admits(
        self: &Arc<Self>,
        headers: &HeaderMap,
        client: IpAddr,
        budget: &Budget,
    ) -> Option<bool> {
        let Some(credentials) = Credentials::of(headers).map(Arc::new) else { return Some(false) };
        if self.is_known(&credentials) {
            return Some(true);
        }
        let (this, copy) = (self.clone(), credentials.clone());
        budget.hash(client, || self.is_known(&credentials), move || this.verify(&copy)).await
    }

    fn is_known(&self, credentials: &Credentials) -> bool {
        // Computed for any user, so that the time does not show who has signed in.
        let digest = hmac::sign(&self.key, &credentials.password);
        // The key is secret, so the time of this comparison tells a client nothing.
        self.accepted
            .read()
            .get(&credentials.user)
            .is_some_and(|known| known.as_ref() == digest.as_ref())
    }

    fn verify(&self, credentials: &Credentials) -> bool {
        let Credentials { user, password } = credentials;
        let own = self.file.users.get(user);
        // An unknown user takes as long as a known one.
        let hash = own.or_else(|| self.file.users.values().next());
        let is_right = hash.is_some_and(|hash| hashes::verify(hash, password)) && own.is_some();
        if is_right {
            self.accepted.write().insert(user.clone(), hmac::sign(&self.key, password));
        }
        is_right
    }
}

impl Credentials {
    /// A second `Authorization` is refused: the service might read another user from it.
    fn of(headers: &HeaderMap) -> Option<Self> {
        let mut lines = headers.get_all(AUTHORIZATION).into_iter();
        let (Some(line), None) = (lines.next(), lines.next()) else { return None };
        let (scheme, encoded) = line.to_str().ok()?.split_once(' ')?;
        let decoded = Zeroizing::new(BASE64.decode(encoded.trim()).ok()?);
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let user = str::from_utf8(&decoded[..colon]).ok()?.to_owned();
        let password = Zeroizing::new(decoded[colon + 1..].to_vec());
        (scheme.eq_ignore_ascii_case("basic") && password.len() <= PASSWORD_BYTES_MAX)
            .then_some(Self { user, password })
    }
}
