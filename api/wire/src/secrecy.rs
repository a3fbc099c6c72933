//! Encrypts secrets sent to nodes a second time, inside the encrypted connection.
//!
//! Received data passes through TLS, HTTP/2 and protobuf buffers that are never zeroed. A plaintext
//! secret would remain there after it is wiped at the end of its last task.
//!
//! Both sides agree on a key (X25519) when an assignment stream starts. Each secret has its own key
//! (ChaCha20-Poly1305), the hash of the previous one, so later memory contents cannot decrypt older
//! messages. The connection has already authenticated the peer.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use zeroize::Zeroizing;

use crate::{WireError, pb};

const KEY_LEN: usize = 32;

/// Encrypts the secrets of one assignment stream.
pub struct SecretSealer {
    keys: Keys,
    /// Lets the node derive the same keys; sent with the first message.
    public: Vec<u8>,
}

/// Decrypts the secrets of one assignment stream.
pub struct SecretOpener {
    offered: Option<EphemeralPrivateKey>,
    keys: Option<Keys>,
}

impl SecretSealer {
    /// Encrypts for the node that sent this `secrets_key`.
    ///
    /// # Errors
    ///
    /// The key is invalid, or the system has no random numbers.
    pub fn new(theirs: &[u8]) -> Result<Self, WireError> {
        let failed =
            || WireError::malformed("AssignmentsMessage.secrets_key", "cannot be generated");
        let (private, public) = offer().ok_or_else(failed)?;
        Ok(Self { keys: Keys::agree(private, theirs, "AssignRequest.secrets_key")?, public })
    }

    /// Encrypts a message's secrets. Messages must be decrypted in the same order.
    ///
    /// # Errors
    ///
    /// A secret is too long for the cipher: 256 GiB.
    pub fn seal(&mut self, message: &mut pb::AssignmentsMessage) -> Result<(), WireError> {
        message.secrets_key = std::mem::take(&mut self.public);
        for data in secrets(message) {
            let sealed = self
                .keys
                .next(|key, nonce| key.seal_in_place_append_tag(nonce, Aad::empty(), data).ok());
            sealed.ok_or_else(|| WireError::malformed("Content.data", "cannot be encrypted"))?;
        }
        Ok(())
    }
}

impl SecretOpener {
    /// An opener, and the `secrets_key` for the assignments request.
    pub fn new() -> (Self, Vec<u8>) {
        // A system without random numbers could not have generated the node's own key.
        let (offered, public) =
            offer().map(|(key, public)| (Some(key), public)).unwrap_or_default();
        (Self { offered, keys: None }, public)
    }

    /// Decrypts a message's secrets in place.
    ///
    /// # Errors
    ///
    /// The ciphertext or its key is wrong, as when messages are missing.
    pub fn open(&mut self, message: &mut pb::AssignmentsMessage) -> Result<(), WireError> {
        if !message.secrets_key.is_empty()
            && let Some(private) = self.offered.take()
        {
            let field = "AssignmentsMessage.secrets_key";
            self.keys = Some(Keys::agree(private, &message.secrets_key, field)?);
        }
        let Some(keys) = &mut self.keys else { return Ok(()) };
        for data in secrets(message) {
            let length = keys.next(|key, nonce| {
                key.open_in_place(nonce, Aad::empty(), data).ok().map(|text| text.len())
            });
            let length = length
                .ok_or_else(|| WireError::malformed("Content.data", "cannot be decrypted"))?;
            data.truncate(length);
        }
        Ok(())
    }
}

fn offer() -> Option<(EphemeralPrivateKey, Vec<u8>)> {
    let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).ok()?;
    let public = private.compute_public_key().ok()?.as_ref().to_vec();
    Some((private, public))
}

/// The bytes of each item that [is secret](skep_api::AssignmentItem::is_secret).
fn secrets(message: &mut pb::AssignmentsMessage) -> impl Iterator<Item = &mut Vec<u8>> {
    message.set.iter_mut().filter_map(|item| match &mut item.item {
        Some(pb::assignment_item::Item::Secret(content)) => Some(&mut content.data),
        Some(pb::assignment_item::Item::Certificates(shard)) => Some(&mut shard.json),
        _ => None,
    })
}

/// The key of the next secret.
struct Keys(Zeroizing<[u8; KEY_LEN]>);

impl Keys {
    fn agree(
        private: EphemeralPrivateKey,
        theirs: &[u8],
        field: &'static str,
    ) -> Result<Self, WireError> {
        let agreed = agree_ephemeral(private, &UnparsedPublicKey::new(&X25519, theirs), hash);
        agreed.map(Self).map_err(|_| WireError::malformed(field, "is not an X25519 key"))
    }

    fn next<T>(&mut self, act: impl FnOnce(&LessSafeKey, Nonce) -> Option<T>) -> Option<T> {
        let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, self.0.as_ref()).ok()?);
        self.0 = hash(self.0.as_ref());
        // No key is used twice.
        act(&key, Nonce::assume_unique_for_key([0; 12]))
    }
}

fn hash(bytes: &[u8]) -> Zeroizing<[u8; KEY_LEN]> {
    let mut hash = Zeroizing::new([0; KEY_LEN]);
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}
