//! Sealing: everything of the swarm that reaches this manager's disk is encrypted before.
//!
//! XChaCha20-Poly1305 with one key a manager, a random nonce a record. What a record is and where
//! it belongs is bound into it, so that one can't be put in another's place. Knows bytes only.

use std::io;
use std::sync::Arc;

use chacha20poly1305::{AeadInOut, KeyInit, Tag, XChaCha20Poly1305, XNonce};
use sha2::{Digest as _, Sha256};
use skep_api::SecretBytes;
use zeroize::Zeroizing;

/// How many bytes a key has.
pub(crate) const KEY_LEN: usize = 32;
/// Where the key of the manager's node belongs.
const NODE_KEY: Place = Place::Named("node key");
const NONCE_LEN: usize = 24;
const TAG_LEN: usize = 16;
/// How much longer a record is than what is sealed in it.
pub(crate) const SEAL_LEN: usize = NONCE_LEN + TAG_LEN;

/// A record does not open: another key sealed it, or somebody changed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt {0}: the key is wrong, or the record was modified")]
pub(crate) struct Unsealable(pub(crate) Place);

/// What a record is and where it belongs; sealed in, so that records can't be swapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The log entry of that index.
    Entry(u64),
    /// A chunk of the snapshot that ends with that index.
    Chunk {
        /// The last log index in the snapshot.
        index: u64,
        /// Which chunk.
        part: u32,
        /// Of how many.
        parts: u32,
    },
    /// One of the named records.
    Named(&'static str),
}

impl std::fmt::Display for Place {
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

impl Place {
    /// The bytes that are bound into the seal. No two places give the same.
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

/// Seals and opens records. The keys are overwritten with zeroes when it is dropped.
pub(crate) struct Sealer {
    current: XChaCha20Poly1305,
    /// A key that records may still be sealed with.
    other: Option<XChaCha20Poly1305>,
}

impl std::fmt::Debug for Sealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sealer")
    }
}

impl Sealer {
    /// Seals with `current`, and opens what that or `other` sealed.
    pub(crate) fn new(current: &[u8; KEY_LEN], other: Option<&[u8; KEY_LEN]>) -> Self {
        let cipher = |key: &[u8; KEY_LEN]| XChaCha20Poly1305::new(key.into());
        Self { current: cipher(current), other: other.map(cipher) }
    }

    /// Seals what `write` appends to the buffer it is given. `len` is how much that will be: the
    /// clear bytes are never copied, they are encrypted where they were written.
    pub(crate) fn seal(
        &self,
        place: Place,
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

    /// Opens a sealed record. The clear bytes are overwritten when they are dropped.
    pub(crate) fn open(
        &self,
        place: Place,
        record: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Unsealable> {
        let by = |cipher| open_with(cipher, place, record);
        by(&self.current).or_else(|| by(self.other.as_ref()?)).ok_or(Unsealable(place))
    }

    /// Whether the key in use sealed it, and not another one.
    pub(crate) fn is_current(&self, place: Place, record: &[u8]) -> bool {
        open_with(&self.current, place, record).is_some()
    }
}

fn open_with(
    cipher: &XChaCha20Poly1305,
    place: Place,
    record: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, rest) = record.split_first_chunk::<NONCE_LEN>()?;
    let (body, tag) = rest.split_last_chunk::<TAG_LEN>()?;
    let mut clear = Zeroizing::new(body.to_vec());
    let (nonce, tag) = (XNonce::from(*nonce), Tag::from(*tag));
    cipher
        .decrypt_inout_detached(&nonce, &place.bytes(), clear.as_mut_slice().into(), &tag)
        .ok()
        .map(|()| clear)
}

/// Seals the key of the manager's node while the swarm is autolocked. It comes from the manager's own
/// key, which is kept sealed by the unlock key; before there is one, from the unlock key.
#[derive(Debug, Clone)]
pub struct NodeSeal(Arc<Sealer>);

/// Whether it is the very same one.
impl PartialEq for NodeSeal {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl NodeSeal {
    /// The seal that goes with a key of the manager.
    pub(crate) fn new(key: &[u8; KEY_LEN]) -> Self {
        // The key is random all over, so that a hash of it is a key again, and tells nothing of it.
        let hash = Sha256::new().chain_update(b"skep node key\0").chain_update(key).finalize();
        Self(Arc::new(Sealer::new(&Zeroizing::new(hash.into()), None)))
    }

    /// The seal of a node that is about to be a manager, and has no keys of one yet.
    pub fn by_unlock_key(unlock_key: &SecretBytes) -> Option<Self> {
        unlock_key.expose().try_into().ok().map(Self::new)
    }

    /// Seals a key.
    pub fn seal(&self, key: &[u8]) -> skep_api::Result<Vec<u8>> {
        let sealed = self.0.seal(NODE_KEY, key.len(), |out| out.extend_from_slice(key));
        sealed.map_err(|error| skep_api::Error::internal(error.to_string()))
    }

    /// Opens a key; none if another seal was used, or somebody changed it.
    pub fn open(&self, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.0.open(NODE_KEY, sealed).ok()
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

    fn seal(sealer: &Sealer, place: Place, clear: &[u8]) -> Vec<u8> {
        sealer.seal(place, clear.len(), |out| out.extend_from_slice(clear)).expect("random bytes")
    }

    const KEY: [u8; KEY_LEN] = [7; KEY_LEN];
    const OTHER: [u8; KEY_LEN] = [8; KEY_LEN];

    #[test]
    fn a_record_opens_with_its_key_at_its_place_only() {
        let sealer = Sealer::new(&KEY, None);
        let sealed = seal(&sealer, Place::Entry(7), b"hunter2");
        assert!(!sealed.windows(7).any(|w| w == b"hunter2"));

        let again = Sealer::new(&KEY, None);
        assert_eq!(again.open(Place::Entry(7), &sealed).expect("opens").as_slice(), b"hunter2");
        for elsewhere in
            [Place::Entry(8), Place::Named("vote"), Place::Chunk { index: 7, part: 0, parts: 1 }]
        {
            assert_eq!(again.open(elsewhere, &sealed), Err(Unsealable(elsewhere)));
        }
        assert!(Sealer::new(&OTHER, None).open(Place::Entry(7), &sealed).is_err());
    }

    #[test]
    fn while_keys_change_both_open_and_the_new_one_seals() {
        let (old, place) = (Sealer::new(&KEY, None), Place::Entry(7));
        let both = Sealer::new(&OTHER, Some(&KEY));
        let before = seal(&old, place, b"x");
        assert!(both.open(place, &before).is_ok() && !both.is_current(place, &before));
        let after = seal(&both, place, b"x");
        assert!(both.is_current(place, &after) && old.open(place, &after).is_err());
    }

    #[test]
    fn a_nodes_key_is_sealed_by_what_the_managers_key_gives() {
        let seal = NodeSeal::new(&KEY);
        let sealed = seal.seal(b"the node's key").expect("random bytes");
        assert!(!sealed.windows(8).any(|w| w == b"the node"));
        let opened = NodeSeal::new(&KEY).open(&sealed);
        assert_eq!(opened.as_deref().map(Vec::as_slice), Some(&b"the node's key"[..]));
        assert!(NodeSeal::new(&OTHER).open(&sealed).is_none());
        assert!(Sealer::new(&KEY, None).open(NODE_KEY, &sealed).is_err(), "it is another key");
        assert_eq!(format!("{seal:?}"), "NodeSeal(Sealer)");
    }

    #[test]
    fn a_changed_or_cut_record_does_not_open() {
        let sealer = Sealer::new(&KEY, None);
        let sealed = seal(&sealer, Place::Named("vote"), b"a vote");
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(sealer.open(Place::Named("vote"), &changed).is_err(), "byte {at}");
            assert!(sealer.open(Place::Named("vote"), &sealed[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn the_same_bytes_never_look_the_same() {
        let sealer = Sealer::new(&KEY, None);
        let (one, two) =
            (seal(&sealer, Place::Entry(1), b"x"), seal(&sealer, Place::Entry(1), b"x"));
        assert_ne!(one, two);
    }
}
