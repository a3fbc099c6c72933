//! The key file, which holds the storage keys that encrypt a manager's database.
//!
//! In an autolocked swarm, the file itself is encrypted with the unlock key, which is on no disk.
//! During a key change the file holds both keys. It is written before the database is re-encrypted,
//! so it can decrypt whatever a crash leaves. The file also records the version of the authority
//! that it reflects, because a starting manager replays older versions and must not revert to them.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use skep_api::SecretBytes;
use zeroize::Zeroizing;

use crate::ca::{UNLOCK_KEY_LEN, locked, wrong_unlock_key};
use crate::crypt::{Cipher, KEY_LEN, NodeSeal, RecordLocation, random};
use crate::manager::has_data;

/// The key file's name in the manager's directory.
pub(crate) const KEY_FILE: &str = "raft.key";

/// The file's headers. Every change of format gets a new one.
const PLAINTEXT_HEADER: &[u8] = b"skep raft keys 2\n";
const ENCRYPTED_HEADER: &[u8] = b"skep sealed raft keys 2\n";
/// The format from before autolock, which holds only one key.
const FIRST_HEADER: &[u8] = b"skep raft key 1\n";
/// The version, and two keys.
const CONTENT_LEN_MAX: usize = 8 + 2 * KEY_LEN;
/// Larger than a file of any format.
const FILE_LEN_MAX: u64 = 256;
const KEYS: RecordLocation = RecordLocation::Named("raft keys");

type Key = Zeroizing<[u8; KEY_LEN]>;

/// The key file can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    /// The file does not exist.
    #[error("the key `{0}` is missing")]
    Missing(PathBuf),
    /// The file is not a key file.
    #[error("`{0}` is not a Skep key file")]
    Foreign(PathBuf),
    /// It is encrypted, and no unlock key was given.
    #[error("the key `{0}` is encrypted")]
    Locked(PathBuf),
    /// It is encrypted with a different unlock key.
    #[error("the key `{0}` is encrypted with another unlock key")]
    WrongUnlockKey(PathBuf),
    /// The disk or the random source failed.
    #[error("can't read or write the key `{path}`")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// A manager's storage keys.
pub(crate) struct KeyRing {
    path: PathBuf,
    /// The key that encrypts the database.
    current: Key,
    /// The previous key, which some records may still use.
    previous: Option<Key>,
    /// The key that encrypts the file.
    unlock_key: Option<SecretBytes>,
    /// The version of the authority that the file reflects.
    version: u64,
}

impl KeyRing {
    /// Loads the keys in `dir`, or generates one. The file and its name are durable before the key
    /// encrypts anything.
    pub(crate) fn create(dir: &Path) -> Result<Self, KeyError> {
        match Self::load(dir, None) {
            Err(KeyError::Missing(_)) => {}
            found => return found,
        }
        let path = dir.join(KEY_FILE);
        let current = generate_key(&path)?;
        let ring = Self { path, current, previous: None, unlock_key: None, version: 0 };
        ring.save()?;
        Ok(ring)
    }

    /// Loads the keys in `dir`, using the unlock key if they are encrypted.
    pub(crate) fn load(dir: &Path, unlock_key: Option<&SecretBytes>) -> Result<Self, KeyError> {
        let path = dir.join(KEY_FILE);
        let mut text = Zeroizing::new(Vec::with_capacity(FILE_LEN_MAX as usize));
        match File::open(&path).and_then(|file| file.take(FILE_LEN_MAX).read_to_end(&mut text)) {
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(KeyError::Missing(path)),
            Err(source) => return Err(KeyError::Io { path, source }),
        }
        let (content, unlock_key) = if let Some(ciphertext) = text.strip_prefix(ENCRYPTED_HEADER) {
            let key = unlock_key.ok_or_else(|| KeyError::Locked(path.clone()))?;
            let opened = cipher_of(key).and_then(|cipher| cipher.decrypt(KEYS, ciphertext).ok());
            let opened = opened.ok_or_else(|| KeyError::WrongUnlockKey(path.clone()))?;
            (opened, Some(key.clone()))
        } else if let Some(content) = text.strip_prefix(PLAINTEXT_HEADER) {
            (Zeroizing::new(content.to_vec()), None)
        } else if let Some(key) = text.strip_prefix(FIRST_HEADER) {
            (Zeroizing::new([&0_u64.to_be_bytes()[..], key].concat()), None)
        } else {
            return Err(KeyError::Foreign(path));
        };
        let (version, current, previous) =
            read(&content).ok_or_else(|| KeyError::Foreign(path.clone()))?;
        Ok(Self { path, current, previous, unlock_key, version })
    }

    /// A cipher that encrypts with the current key and decrypts with either.
    pub(crate) fn cipher(&self) -> Cipher {
        Cipher::new(&self.current, self.previous.as_deref())
    }

    /// The ciphers that may have encrypted the node's key, starting with the current one.
    pub(crate) fn node_seals(&self) -> Vec<NodeSeal> {
        let all = std::iter::once(&self.current).chain(&self.previous);
        all.map(|key| NodeSeal::new(key)).collect()
    }

    /// Whether the file is encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.unlock_key.is_some()
    }

    /// Whether records may still be encrypted with the previous key.
    pub(crate) fn is_changing(&self) -> bool {
        self.previous.is_some()
    }

    /// The version of the authority that the file reflects.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Whether the file is encrypted with `unlock_key`; for `None`, whether it is plaintext.
    pub(crate) fn is_encrypted_with(&self, unlock_key: Option<&SecretBytes>) -> bool {
        self.unlock_key.as_ref() == unlock_key
    }

    /// Rewrites the file with the same keys, for a later version of the authority.
    pub(crate) fn set_version(
        &mut self,
        version: u64,
        encryption: Encryption,
    ) -> Result<(), KeyError> {
        self.version = version;
        if encryption == Encryption::Remove {
            self.unlock_key = None;
        }
        self.save()
    }

    /// Replaces the current key with a new one, and encrypts the file with `unlock_key`. The
    /// previous key is discarded, so all its records must already be re-encrypted.
    pub(crate) fn rotate(&mut self, version: u64, unlock_key: SecretBytes) -> Result<(), KeyError> {
        let next = Self {
            path: self.path.clone(),
            current: generate_key(&self.path)?,
            previous: Some(self.current.clone()),
            unlock_key: Some(unlock_key),
            version,
        };
        next.save()?;
        *self = next;
        Ok(())
    }

    /// Replaces the file atomically.
    fn save(&self) -> Result<(), KeyError> {
        let failed = |source| KeyError::Io { path: self.path.clone(), source };
        let mut content = Zeroizing::new(Vec::with_capacity(CONTENT_LEN_MAX));
        content.extend_from_slice(&self.version.to_be_bytes());
        content.extend_from_slice(self.current.as_slice());
        content.extend(self.previous.iter().flat_map(|key| key.iter()));
        let text = match &self.unlock_key {
            None => Zeroizing::new([PLAINTEXT_HEADER, &content].concat()),
            Some(key) => {
                let cipher =
                    cipher_of(key).ok_or_else(|| failed(io::ErrorKind::InvalidInput.into()))?;
                let fill = |out: &mut Vec<u8>| out.extend_from_slice(&content);
                let ciphertext = cipher.encrypt(KEYS, content.len(), fill).map_err(failed)?;
                Zeroizing::new([ENCRYPTED_HEADER, &ciphertext].concat())
            }
        };
        skep_durable::replace(&self.path, &text, skep_durable::PRIVATE).map_err(failed)
    }
}

/// What happens to the file's encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encryption {
    /// The file becomes plaintext.
    Remove,
    /// The file keeps its unlock key, if it has one.
    Keep,
}

/// The ciphers that may have encrypted the node's key, on a manager or on a joining node that has
/// no manager data yet. Returns [`locked`] if the storage keys are encrypted and no unlock key was
/// given.
pub fn node_seals(dir: &Path, unlock_key: Option<&SecretBytes>) -> skep_api::Result<Vec<NodeSeal>> {
    let joining = unlock_key.and_then(NodeSeal::by_unlock_key);
    if !has_data(dir) {
        // The key of a damaged database that was removed still encrypts the node's key.
        let former = KeyRing::load(dir, unlock_key).map(|ring| ring.node_seals());
        return Ok(former.unwrap_or_default().into_iter().chain(joining).collect());
    }
    match KeyRing::load(dir, unlock_key) {
        Ok(ring) => Ok(ring.node_seals().into_iter().chain(joining).collect()),
        Err(KeyError::Missing(_)) => Ok(Vec::new()),
        Err(KeyError::Locked(_)) => Err(locked()),
        Err(KeyError::WrongUnlockKey(_)) => Err(wrong_unlock_key()),
        Err(error) => Err(crate::manager::key_error(error)),
    }
}

/// The cipher of an unlock key, or `None` if the key has the wrong length.
fn cipher_of(unlock_key: &SecretBytes) -> Option<Cipher> {
    const { assert!(UNLOCK_KEY_LEN == KEY_LEN) };
    Some(Cipher::new(unlock_key.expose().try_into().ok()?, None))
}

fn read(content: &[u8]) -> Option<(u64, Key, Option<Key>)> {
    let (version, keys) = content.split_first_chunk()?;
    let (current, previous) = keys.split_first_chunk::<KEY_LEN>()?;
    let previous = match previous {
        [] => None,
        previous => Some(Zeroizing::new(previous.try_into().ok()?)),
    };
    Some((u64::from_be_bytes(*version), Zeroizing::new(*current), previous))
}

fn generate_key(path: &Path) -> Result<Key, KeyError> {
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
        (ring.current.clone(), ring.previous.clone())
    }

    fn error(loaded: Result<KeyRing, KeyError>) -> String {
        loaded.map(drop).expect_err("refused").to_string()
    }

    #[test]
    fn a_key_file_is_private_and_a_foreign_one_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(matches!(KeyRing::load(dir.path(), None), Err(KeyError::Missing(_))));
        KeyRing::create(dir.path()).expect("a key");
        let path = dir.path().join(KEY_FILE);
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        let half = [PLAINTEXT_HEADER, &[1; 8 + KEY_LEN - 1]].concat();
        let long = [PLAINTEXT_HEADER, &[1; CONTENT_LEN_MAX + 1]].concat();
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
    fn behaviour_153_and_154_a_locked_key_file_opens_with_its_unlock_key_only() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        let before = keys(&ring).0;
        ring.rotate(5, unlock_key(1)).expect("written");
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
        assert!(opened.is_encrypted_with(Some(&unlock_key(1))) && !opened.is_encrypted_with(None));
    }

    #[test]
    fn rotation_revokes_the_old_unlock_key_and_removal_decrypts_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        ring.rotate(5, unlock_key(1)).expect("written");
        let first = ring.current.clone();
        ring.rotate(6, unlock_key(2)).expect("written");
        assert!(KeyRing::load(dir.path(), Some(&unlock_key(1))).is_err());
        let opened = KeyRing::load(dir.path(), Some(&unlock_key(2))).expect("opens");
        assert_eq!(keys(&opened).1, Some(first));
        ring.set_version(7, Encryption::Keep).expect("written");
        assert!(KeyRing::load(dir.path(), None).is_err(), "still sealed");
        ring.set_version(8, Encryption::Remove).expect("written");
        let opened = KeyRing::load(dir.path(), None).expect("in clear");
        assert_eq!((keys(&opened), opened.version()), (keys(&ring), 8));
        assert!(KeyRing::load(dir.path(), Some(&unlock_key(2))).is_ok(), "none is needed");
    }

    #[test]
    fn a_nodes_key_opens_through_every_change_of_the_managers_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut ring = KeyRing::create(dir.path()).expect("a key");
        ring.rotate(5, unlock_key(1)).expect("written");
        let joining = NodeSeal::by_unlock_key(&unlock_key(1)).expect("a key");
        let before = joining.seal(b"key").expect("sealed");
        let opens = |seals: Vec<NodeSeal>, ciphertext: &[u8]| {
            seals.iter().any(|seal| seal.open(ciphertext).is_some())
        };
        let seals = node_seals(dir.path(), Some(&unlock_key(1))).expect("a node that joins");
        assert!(opens(seals, &before));
        assert!(node_seals(dir.path(), None).expect("no manager yet").is_empty());
        fs::write(dir.path().join(DB_FILE), "").expect("written");
        let seals = node_seals(dir.path(), Some(&unlock_key(1))).expect("a manager");
        assert!(opens(seals, &before), "the power went before the manager's own key sealed it");
        let ciphertext = ring.node_seals().remove(0).seal(b"key").expect("sealed");
        // The power failed before the node re-encrypted its key.
        ring.rotate(6, unlock_key(2)).expect("written");
        assert!(matches!(node_seals(dir.path(), None), Err(e) if e == locked()));
        let wrong = node_seals(dir.path(), Some(&unlock_key(1))).expect_err("refused");
        assert_eq!(wrong, wrong_unlock_key());
        let seals = node_seals(dir.path(), Some(&unlock_key(2))).expect("opens");
        assert!(opens(seals, &ciphertext));
    }
}
