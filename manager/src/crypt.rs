//! Encryption at rest, for all swarm state that reaches this manager's disk.
//!
//! It uses XChaCha20-Poly1305, with one key per manager and a random nonce per record. Each
//! record's location is authenticated, so records cannot be swapped. This module handles only
//! bytes.

use std::io;
use std::sync::Arc;

use chacha20poly1305::{AeadInOut, KeyInit, Tag, XChaCha20Poly1305, XNonce};
use sha2::{Digest as _, Sha256};
use skep_api::SecretBytes;
use zeroize::Zeroizing;

/// The length of a key in bytes.
pub(crate) const KEY_LEN: usize = 32;
/// The location of the node's key.
const NODE_KEY: RecordLocation = RecordLocation::Named("node key");
const NONCE_LEN: usize = 24;
const TAG_LEN: usize = 16;
/// The bytes that encryption adds to a record.
pub(crate) const OVERHEAD_LEN: usize = NONCE_LEN + TAG_LEN;

/// A record cannot be decrypted: the key is wrong, or the record was modified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt {0}: the key is wrong, or the record was modified")]
pub(crate) struct DecryptError(pub(crate) RecordLocation);

/// A record's location, which is authenticated so that records cannot be swapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordLocation {
    /// The log entry of that index.
    Entry(u64),
    /// A chunk of the snapshot that ends with that index.
    Chunk {
        /// The last log index in the snapshot.
        index: u64,
        /// The chunk's position.
        part: u32,
        /// The number of chunks.
        parts: u32,
    },
    /// One of the named records.
    Named(&'static str),
}

impl std::fmt::Display for RecordLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Entry(index) => write!(f, "log entry {index}"),
            Self::Chunk { index, part, parts } => {
                write!(f, "part {} of {parts} of the snapshot at {index}", part + 1)
            }
            Self::Named(name) => write!(f, "the record `{name}`"),
        }
    }
}

impl RecordLocation {
    /// The associated data, which is unique to each location.
    fn bytes(self) -> Vec<u8> {
        match self {
            Self::Entry(index) => [&[1][..], &index.to_be_bytes()].concat(),
            Self::Chunk { index, part, parts } => {
                [&[2][..], &index.to_be_bytes(), &part.to_be_bytes(), &parts.to_be_bytes()].concat()
            }
            Self::Named(name) => [&[3][..], name.as_bytes()].concat(),
        }
    }
}

/// Encrypts and decrypts records. The keys are zeroed on drop.
pub(crate) struct Cipher {
    current: XChaCha20Poly1305,
    /// The previous key, which some records may still use.
    previous: Option<XChaCha20Poly1305>,
}

impl std::fmt::Debug for Cipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Cipher")
    }
}

impl Cipher {
    /// Encrypts with `current`, and decrypts with `current` or `other`.
    pub(crate) fn new(current: &[u8; KEY_LEN], previous: Option<&[u8; KEY_LEN]>) -> Self {
        let cipher = |key: &[u8; KEY_LEN]| XChaCha20Poly1305::new(key.into());
        Self { current: cipher(current), previous: previous.map(cipher) }
    }

    /// Encrypts the `len` bytes that `write` appends to the buffer. They are encrypted in place, so
    /// the plaintext is never copied.
    pub(crate) fn encrypt(
        &self,
        place: RecordLocation,
        len: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<Vec<u8>> {
        let nonce = random::<NONCE_LEN>()?;
        let mut record = Vec::with_capacity(NONCE_LEN + len + TAG_LEN);
        record.extend_from_slice(&nonce);
        write(&mut record);
        let body = record.get_mut(NONCE_LEN..).unwrap_or_default();
        let tag = self
            .current
            .encrypt_inout_detached(&XNonce::from(nonce), &place.bytes(), body.into())
            .map_err(|_| io::Error::other(format!("{place} is too large to encrypt")))?;
        record.extend_from_slice(&tag);
        Ok(record)
    }

    /// Decrypts a record. The plaintext is zeroed on drop.
    pub(crate) fn decrypt(
        &self,
        place: RecordLocation,
        record: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        let by = |cipher| decrypt_with(cipher, place, record);
        by(&self.current).or_else(|| by(self.previous.as_ref()?)).ok_or(DecryptError(place))
    }

    /// Whether the record is encrypted with the current key.
    pub(crate) fn is_current(&self, place: RecordLocation, record: &[u8]) -> bool {
        decrypt_with(&self.current, place, record).is_some()
    }
}

fn decrypt_with(
    cipher: &XChaCha20Poly1305,
    place: RecordLocation,
    record: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, rest) = record.split_first_chunk::<NONCE_LEN>()?;
    let (body, tag) = rest.split_last_chunk::<TAG_LEN>()?;
    let mut plaintext = Zeroizing::new(body.to_vec());
    let (nonce, tag) = (XNonce::from(*nonce), Tag::from(*tag));
    cipher
        .decrypt_inout_detached(&nonce, &place.bytes(), plaintext.as_mut_slice().into(), &tag)
        .ok()
        .map(|()| plaintext)
}

/// Encrypts a manager's node key while the swarm is autolocked. It is derived from the storage key,
/// which the unlock key protects, or from the unlock key until a storage key exists.
#[derive(Debug, Clone)]
pub struct NodeSeal(Arc<Cipher>);

/// Compares identity, not keys.
impl PartialEq for NodeSeal {
    fn eq(&self, previous: &Self) -> bool {
        Arc::ptr_eq(&self.0, &previous.0)
    }
}

impl NodeSeal {
    /// Derives the cipher from one of the manager's keys.
    pub(crate) fn new(key: &[u8; KEY_LEN]) -> Self {
        // The key is uniformly random, so its hash is a key too, and reveals nothing about it.
        let hash = Sha256::new().chain_update(b"skep node key\0").chain_update(key).finalize();
        Self(Arc::new(Cipher::new(&Zeroizing::new(hash.into()), None)))
    }

    /// The cipher for a joining manager, which has no storage key yet.
    pub fn by_unlock_key(unlock_key: &SecretBytes) -> Option<Self> {
        unlock_key.expose().try_into().ok().map(Self::new)
    }

    /// Encrypts a key.
    pub fn seal(&self, key: &[u8]) -> skep_api::Result<Vec<u8>> {
        let ciphertext = self.0.encrypt(NODE_KEY, key.len(), |out| out.extend_from_slice(key));
        ciphertext.map_err(|error| skep_api::Error::internal(error.to_string()))
    }

    /// Decrypts a key. Returns `None` if another cipher encrypted it or it was modified.
    pub fn open(&self, ciphertext: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.0.decrypt(NODE_KEY, ciphertext).ok()
    }
}

/// Bytes from the system's random source.
pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|e| io::Error::other(e.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(cipher: &Cipher, place: RecordLocation, plaintext: &[u8]) -> Vec<u8> {
        cipher
            .encrypt(place, plaintext.len(), |out| out.extend_from_slice(plaintext))
            .expect("random bytes")
    }

    const KEY: [u8; KEY_LEN] = [7; KEY_LEN];
    const OTHER: [u8; KEY_LEN] = [8; KEY_LEN];

    #[test]
    fn a_record_decrypts_only_with_its_key_and_location() {
        let cipher = Cipher::new(&KEY, None);
        let ciphertext = seal(&cipher, RecordLocation::Entry(7), b"hunter2");
        assert!(!ciphertext.windows(7).any(|w| w == b"hunter2"));

        let again = Cipher::new(&KEY, None);
        assert_eq!(
            again.decrypt(RecordLocation::Entry(7), &ciphertext).expect("opens").as_slice(),
            b"hunter2"
        );
        for elsewhere in [
            RecordLocation::Entry(8),
            RecordLocation::Named("vote"),
            RecordLocation::Chunk { index: 7, part: 0, parts: 1 },
        ] {
            assert_eq!(again.decrypt(elsewhere, &ciphertext), Err(DecryptError(elsewhere)));
        }
        assert!(Cipher::new(&OTHER, None).decrypt(RecordLocation::Entry(7), &ciphertext).is_err());
    }

    #[test]
    fn during_a_rotation_both_keys_decrypt_and_the_new_one_encrypts() {
        let (old, place) = (Cipher::new(&KEY, None), RecordLocation::Entry(7));
        let both = Cipher::new(&OTHER, Some(&KEY));
        let before = seal(&old, place, b"x");
        assert!(both.decrypt(place, &before).is_ok() && !both.is_current(place, &before));
        let after = seal(&both, place, b"x");
        assert!(both.is_current(place, &after) && old.decrypt(place, &after).is_err());
    }

    #[test]
    fn the_node_key_is_encrypted_with_a_derived_key() {
        let seal = NodeSeal::new(&KEY);
        let ciphertext = seal.seal(b"the node's key").expect("random bytes");
        assert!(!ciphertext.windows(8).any(|w| w == b"the node"));
        let opened = NodeSeal::new(&KEY).open(&ciphertext);
        assert_eq!(opened.as_deref().map(Vec::as_slice), Some(&b"the node's key"[..]));
        assert!(NodeSeal::new(&OTHER).open(&ciphertext).is_none());
        assert!(
            Cipher::new(&KEY, None).decrypt(NODE_KEY, &ciphertext).is_err(),
            "it is another key"
        );
        assert_eq!(format!("{seal:?}"), "NodeSeal(Cipher)");
    }

    #[test]
    fn a_modified_or_truncated_record_does_not_decrypt() {
        let cipher = Cipher::new(&KEY, None);
        let ciphertext = seal(&cipher, RecordLocation::Named("vote"), b"a vote");
        for at in 0..ciphertext.len() {
            let mut changed = ciphertext.clone();
            changed[at] ^= 1;
            assert!(cipher.decrypt(RecordLocation::Named("vote"), &changed).is_err(), "byte {at}");
            assert!(
                cipher.decrypt(RecordLocation::Named("vote"), &ciphertext[..at]).is_err(),
                "cut at {at}"
            );
        }
    }

    #[test]
    fn equal_plaintexts_have_different_ciphertexts() {
        let cipher = Cipher::new(&KEY, None);
        let (one, two) = (
            seal(&cipher, RecordLocation::Entry(1), b"x"),
            seal(&cipher, RecordLocation::Entry(1), b"x"),
        );
        assert_ne!(one, two);
    }
}
