//! The keys of a manager's folder: what its database is sealed with, in a file beside it.
//!
//! While the swarm is autolocked the file itself is sealed, by the unlock key, which is on no disk.
//! The file has two keys while one takes the other's place: it is written first, then everything is
//! sealed anew, so that whatever a crash leaves is opened by what the file has. It also says which
//! version of the swarm's authority it follows: a manager that starts goes through older ones again,
//! and must not fall back to what was right then.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use skep_api::{Result as Answer, SecretBytes};
use zeroize::Zeroizing;

use crate::ca::{UNLOCK_KEY_LEN, locked, wrong_unlock_key};
use crate::crypt::{KEY_LEN, NodeSeal, Place, Sealer, random};
use crate::manager::has_data;

/// The keys' file in the manager's folder.
pub(crate) const KEY_FILE: &str = "raft.key";

/// How the file begins. Its form changes with a new line here, never silently.
const CLEAR_HEADER: &[u8] = b"skep raft keys 2\n";
const SEALED_HEADER: &[u8] = b"skep sealed raft keys 2\n";
/// The form before there was autolock: one key, and nothing else.
const FIRST_HEADER: &[u8] = b"skep raft key 1\n";
/// The version, and two keys.
const CONTENT_LEN_MAX: usize = 8 + 2 * KEY_LEN;
/// More than a file of any form has.
const FILE_LEN_MAX: u64 = 256;
const KEYS: Place = Place::Named("raft keys");

type Key = Zeroizing<[u8; KEY_LEN]>;

/// The key file can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    /// There is none.
    #[error("the key `{0}` is missing")]
    Missing(PathBuf),
    /// It is something else.
    #[error("`{0}` is not a Skep key file")]
    Foreign(PathBuf),
    /// It is sealed, and no unlock key was given.
    #[error("the key `{0}` is encrypted")]
    Locked(PathBuf),
    /// It is encrypted with another unlock key than the one that was given.
    #[error("the key `{0}` is encrypted with another unlock key")]
    WrongUnlockKey(PathBuf),
    /// The disk or the random source failed.
    #[error("can't read or write the key `{path}`")]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// The keys of a folder.
pub(crate) struct KeyRing {
    path: PathBuf,
    /// What the database is sealed with.
    current: Key,
    /// What it was sealed with before, or still is in part.
    other: Option<Key>,
    /// What seals the file.
    unlock_key: Option<SecretBytes>,
    /// The version of the authority that the file follows.
    version: u64,
}

impl KeyRing {
    /// The key in `dir`, made now if there is none. It is on the disk for good, in a folder that
    /// lists it, before anything is sealed with it.
    pub(crate) fn create(dir: &Path) -> Result<Self, KeyError> {
        match Self::load(dir, None) {
            Err(KeyError::Missing(_)) => {}
            found => return found,
        }
        let path = dir.join(KEY_FILE);
        let current = fresh(&path)?;
        let ring = Self { path, current, other: None, unlock_key: None, version: 0 };
        ring.save()?;
        Ok(ring)
    }

    /// The keys in `dir`, opened with the unlock key if they are sealed.
    pub(crate) fn load(dir: &Path, unlock_key: Option<&SecretBytes>) -> Result<Self, KeyError> {
        let path = dir.join(KEY_FILE);
        let mut text = Zeroizing::new(Vec::with_capacity(FILE_LEN_MAX as usize));
        match File::open(&path).and_then(|file| file.take(FILE_LEN_MAX).read_to_end(&mut text)) {
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(KeyError::Missing(path)),
            Err(source) => return Err(KeyError::Io { path, source }),
        }
        let (content, unlock_key) = if let Some(sealed) = text.strip_prefix(SEALED_HEADER) {
            let key = unlock_key.ok_or_else(|| KeyError::Locked(path.clone()))?;
            let opened = by(key).and_then(|seal| seal.open(KEYS, sealed).ok());
            let opened = opened.ok_or_else(|| KeyError::WrongUnlockKey(path.clone()))?;
            (opened, Some(key.clone()))
        } else if let Some(content) = text.strip_prefix(CLEAR_HEADER) {
            (Zeroizing::new(content.to_vec()), None)
        } else if let Some(key) = text.strip_prefix(FIRST_HEADER) {
            (Zeroizing::new([&0_u64.to_be_bytes()[..], key].concat()), None)
        } else {
            return Err(KeyError::Foreign(path));
        };
        let (version, current, other) =
            read(&content).ok_or_else(|| KeyError::Foreign(path.clone()))?;
        Ok(Self { path, current, other, unlock_key, version })
    }

    /// What seals the database with the current key, and opens what either sealed.
    pub(crate) fn sealer(&self) -> Sealer {
        Sealer::new(&self.current, self.other.as_deref())
    }

    /// What the key of the manager's node may be sealed with; what it is to be sealed with first.
    pub(crate) fn node_seals(&self) -> Vec<NodeSeal> {
        let all = std::iter::once(&self.current).chain(&self.other);
        all.map(|key| NodeSeal::new(key)).collect()
    }

    /// Whether the file is sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.unlock_key.is_some()
    }

    /// Whether there may be records that another key than the current one sealed.
    pub(crate) fn is_changing(&self) -> bool {
        self.other.is_some()
    }

    /// Which version of the authority the file follows.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether the file is sealed by this key, or by none if it is to be none.
    pub(crate) fn is_sealed_by(&self, unlock_key: Option<&SecretBytes>) -> bool {
        self.unlock_key.as_ref() == unlock_key
    }

    /// The same keys in a file that follows a later version of the authority: sealed by the same
    /// unlock key, or in clear from now on.
    pub(crate) fn follow(&mut self, version: u64, clear: Clear) -> Result<(), KeyError> {
        self.version = version;
        if clear == Clear::Yes {
            self.unlock_key = None;
        }
        self.save()
    }

    /// A new key takes the current one's place, in a file that is sealed by `unlock_key`. Everything
    /// that the key before the current one sealed must have been sealed anew: it is forgotten.
    pub(crate) fn renew(&mut self, version: u64, unlock_key: SecretBytes) -> Result<(), KeyError> {
        let next = Self {
            path: self.path.clone(),
            current: fresh(&self.path)?,
            other: Some(self.current.clone()),
            unlock_key: Some(unlock_key),
            version,
        };
        next.save()?;
        *self = next;
        Ok(())
    }

    /// Written under another name first: a key file that is there is whole.
    fn save(&self) -> Result<(), KeyError> {
        let failed = |source| KeyError::Io { path: self.path.clone(), source };
        let mut content = Zeroizing::new(Vec::with_capacity(CONTENT_LEN_MAX));
        content.extend_from_slice(&self.version.to_be_bytes());
        content.extend_from_slice(self.current.as_slice());
        content.extend(self.other.iter().flat_map(|key| key.iter()));
        let text = match &self.unlock_key {
            None => Zeroizing::new([CLEAR_HEADER, &content].concat()),
            Some(key) => {
                let seal = by(key).ok_or_else(|| failed(io::ErrorKind::InvalidInput.into()))?;
                let fill = |out: &mut Vec<u8>| out.extend_from_slice(&content);
                let sealed = seal.seal(KEYS, content.len(), fill).map_err(failed)?;
                Zeroizing::new([SEALED_HEADER, &sealed].concat())
            }
        };
        skep_durable::replace(&self.path, &text, skep_durable::PRIVATE).map_err(failed)
    }
}

/// Whether the file is in clear from now on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clear {
    /// It is.
    Yes,
    /// It stays as it is.
    No,
}

/// What may have sealed the key of a manager's node, or of one that is about to be a manager: it has no
/// manager's data yet. Answers [`locked`] if the manager's own keys are sealed and no key was given.
pub fn node_seals(dir: &Path, unlock_key: Option<&SecretBytes>) -> Answer<Vec<NodeSeal>> {
    let joining = unlock_key.and_then(NodeSeal::by_unlock_key);
    if !has_data(dir) {
        return Ok(Vec::from_iter(joining));
    }
    match KeyRing::load(dir, unlock_key) {
        Ok(ring) => Ok(ring.node_seals().into_iter().chain(joining).collect()),
        Err(KeyError::Missing(_)) => Ok(Vec::new()),
        Err(KeyError::Locked(_)) => Err(locked()),
        Err(KeyError::WrongUnlockKey(_)) => Err(wrong_unlock_key()),
        Err(error) => Err(crate::manager::key_error(error)),
    }
}

/// What an unlock key seals with; none if it is none.
fn by(unlock_key: &SecretBytes) -> Option<Sealer> {
    const { assert!(UNLOCK_KEY_LEN == KEY_LEN) };
    Some(Sealer::new(unlock_key.expose().try_into().ok()?, None))
}

fn read(content: &[u8]) -> Option<(u64, Key, Option<Key>)> {
    let (version, keys) = content.split_first_chunk()?;
    let (current, other) = keys.split_first_chunk::<KEY_LEN>()?;
    let other = match other {
        [] => None,
        other => Some(Zeroizing::new(other.try_into().ok()?)),
    };
    Some((u64::from_be_bytes(*version), Zeroizing::new(*current), other))
}

fn fresh(path: &Path) -> Result<Key, KeyError> {
    let made = random::<KEY_LEN>().map(Zeroizing::new);
    made.map_err(|source| KeyError::Io { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::storage::DB_FILE;

    fn unlock_key(byte: u8) -> SecretBytes {
        SecretBytes::new(vec![byte; UNLOCK_KEY_LEN])
    }

    fn keys(ring: &KeyRing) -> (Key, Option<Key>) {
        (ring.current.clone(), ring.other.clone())
    }

    fn error(loaded: Result<KeyRing, KeyError>) -> String {
        loaded.map(drop).expect_err("refused").to_string()
    }

    #[test]
    fn a_key_file_is_private_and_what_is_none_is_named() {
        let dir = tempfile::tempdir().expect("a folder");
        assert!(matches!(KeyRing::load(dir.path(), None), Err(KeyError::Missing(_))));
        KeyRing::create(dir.path()).expect("a key");
        let path = dir.path().join(KEY_FILE);
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        let half = [CLEAR_HEADER, &[1; 8 + KEY_LEN - 1]].concat();
        let long = [CLEAR_HEADER, &[1; CONTENT_LEN_MAX + 1]].concat();
        for bad in [&b""[..], b"skep raft key 1\nshort", &half, &long, &[b'x'; 48], &[b'x'; 4096]] {
            fs::write(&path, bad).expect("written");
            assert!(matches!(KeyRing::load(dir.path(), None), Err(KeyError::Foreign(_))));
            assert!(KeyRing::create(dir.path()).is_err(), "a key that is there is never replaced");
        }
        let first = [FIRST_HEADER, &[9; KEY_LEN]].concat();
        fs::write(&path, first).expect("written");
        let ring = KeyRing::load(dir.path(), None).expect("the form before");
        assert_eq!((*ring.current, ring.version), ([9; KEY_LEN], 0));
    }

    #[test]
    fn behaviour_153_and_154_a_locked_key_file_opens_with_its_unlock_key_alone() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        let before = keys(&ring).0;
        ring.renew(5, unlock_key(1)).expect("written");
        assert_eq!(keys(&ring).1, Some(before.clone()), "what it sealed still opens");
        let text = fs::read(dir.path().join(KEY_FILE)).expect("read");
        for secret in [&before[..], &ring.current[..], unlock_key(1).expose()] {
            assert!(!text.windows(8).any(|window| window == &secret[..8]));
        }
        assert!(error(KeyRing::load(dir.path(), None)).ends_with("is encrypted"));
        let wrong = error(KeyRing::load(dir.path(), Some(&unlock_key(2))));
        assert!(wrong.ends_with("encrypted with another unlock key"), "{wrong}");
        let short = SecretBytes::new(vec![1; 3]);
        assert!(KeyRing::load(dir.path(), Some(&short)).is_err());
        let opened = KeyRing::load(dir.path(), Some(&unlock_key(1))).expect("opens");
        assert_eq!((keys(&opened), opened.version()), (keys(&ring), 5));
        assert!(opened.is_sealed_by(Some(&unlock_key(1))) && !opened.is_sealed_by(None));
    }

    #[test]
    fn a_rotated_unlock_key_leaves_the_old_one_worthless_and_a_dropped_one_the_file_clear() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        ring.renew(5, unlock_key(1)).expect("written");
        let first = ring.current.clone();
        ring.renew(6, unlock_key(2)).expect("written");
        assert!(KeyRing::load(dir.path(), Some(&unlock_key(1))).is_err());
        let opened = KeyRing::load(dir.path(), Some(&unlock_key(2))).expect("opens");
        assert_eq!(keys(&opened).1, Some(first));
        ring.follow(7, Clear::No).expect("written");
        assert!(KeyRing::load(dir.path(), None).is_err(), "still sealed");
        ring.follow(8, Clear::Yes).expect("written");
        let opened = KeyRing::load(dir.path(), None).expect("in clear");
        assert_eq!((keys(&opened), opened.version()), (keys(&ring), 8));
        assert!(KeyRing::load(dir.path(), Some(&unlock_key(2))).is_ok(), "none is needed");
    }

    #[test]
    fn a_nodes_key_opens_through_every_change_of_the_managers_key() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        ring.renew(5, unlock_key(1)).expect("written");
        let joining = NodeSeal::by_unlock_key(&unlock_key(1)).expect("a key");
        let before = joining.seal(b"key").expect("sealed");
        let opens = |seals: Vec<NodeSeal>, sealed: &[u8]| {
            seals.iter().any(|seal| seal.open(sealed).is_some())
        };
        let seals = node_seals(dir.path(), Some(&unlock_key(1))).expect("a node that joins");
        assert!(opens(seals, &before));
        assert!(node_seals(dir.path(), None).expect("no manager yet").is_empty());
        fs::write(dir.path().join(DB_FILE), "").expect("written");
        let seals = node_seals(dir.path(), Some(&unlock_key(1))).expect("a manager");
        assert!(opens(seals, &before), "the power went before the manager's own key sealed it");
        let sealed = ring.node_seals().remove(0).seal(b"key").expect("sealed");
        // The node was not told yet when the power went.
        ring.renew(6, unlock_key(2)).expect("written");
        assert!(matches!(node_seals(dir.path(), None), Err(e) if e == locked()));
        let wrong = node_seals(dir.path(), Some(&unlock_key(1))).expect_err("refused");
        assert_eq!(wrong, wrong_unlock_key());
        let seals = node_seals(dir.path(), Some(&unlock_key(2))).expect("opens");
        assert!(opens(seals, &sealed));
    }
}
