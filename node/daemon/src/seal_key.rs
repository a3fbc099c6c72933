//! The key that encrypts a node's cached assignments.
//!
//! By default it is in the data directory, so against an attacker with the disk it protects only
//! erased data. With `--seal-key-file` it can be elsewhere, such as in a file that a TPM or another
//! machine supplies at boot, and then it protects the whole cache.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use skep_api::{Error, ErrorKind, Result, SecretBytes};
use skep_runtime::lock_secret;
use skep_worker::SealKey;
use zeroize::Zeroizing;

use crate::reload;

type Bytes = Zeroizing<[u8; SealKey::LEN]>;

/// The content of `--seal-key-file` as last loaded.
static LOADED: Mutex<Option<SecretBytes>> = Mutex::new(None);
/// The same from before a restart.
static PREVIOUS: OnceLock<SecretBytes> = OnceLock::new();

/// The label's value.
pub(crate) fn place(file: Option<&Path>) -> &'static str {
    if file.is_some() { "file" } else { "data-root" }
}

/// Loads `file`. Without one, loads or generates `own` in the data directory.
pub(crate) fn load(file: Option<&Path>, own: &Path) -> Result<SealKey> {
    let key = match file {
        // Nothing that this key encrypts can be read after the process ends.
        Some(file) if reload::missing::lacks(file) => {
            random().map_err(|error| unusable(file, &error))?
        }
        Some(file) => return load_file(file),
        None => match read(own) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                generate(own).map_err(|error| unusable(own, &error))?
            }
            // Losing this key loses only the cached assignments.
            Err(error) => {
                tracing::warn!(%error, file = %own.display(), "generating a new sealing key");
                generate(own).map_err(|error| unusable(own, &error))?
            }
            Ok(key) => key,
        },
    };
    Ok(SealKey::new(key))
}

/// The key in `--seal-key-file`. After a failed restart, the previous key replaces an unusable file.
pub(crate) fn load_file(file: &Path) -> Result<SealKey> {
    let key = match (read(file), reload::failure().and(PREVIOUS.get())) {
        (Ok(key), _) => key,
        (Err(error), None) => return Err(unusable(file, &error).hint(HINT)),
        (Err(error), Some(previous)) => {
            tracing::error!(%error, file = %file.display(), "using the previous sealing key");
            let mut key = Bytes::default();
            key.copy_from_slice(previous.expose());
            key
        }
    };
    *LOADED.lock() = Some(lock_secret(&SecretBytes::held_in(key.clone())));
    Ok(SealKey::new(key))
}

/// A file in memory that outlasts an exec, with the key of the last successful start.
pub(crate) fn pass_on() -> Option<File> {
    let has_started = reload::HAS_STARTED.load(Ordering::Relaxed);
    let key = if has_started { LOADED.lock().clone() } else { PREVIOUS.get().cloned() }?;
    let file = File::from(memfd_create("seal-key", MemfdFlags::empty()).ok()?);
    file.write_all_at(key.expose(), 0).ok().map(|()| file)
}

/// Takes the key from the file of [`pass_on`].
pub(crate) fn inherit(file: &File) {
    let mut key = Bytes::default();
    if file.read_exact_at(&mut *key, 0).is_ok() {
        PREVIOUS.get_or_init(|| lock_secret(&SecretBytes::held_in(key)));
    }
}

const HINT: &str = "a sealing key has 32 bytes: `head -c 32 /dev/urandom > FILE; chmod 400 FILE`";

fn unusable(file: &Path, error: &io::Error) -> Error {
    let message = format!("the sealing key {} can't be used: {error}", file.display());
    Error::new(ErrorKind::FailedPrecondition, message)
}

fn read(path: &Path) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        tracing::warn!(file = %path.display(), "the sealing key is readable by other users");
    }
    // One extra byte detects a file that is too long.
    let mut text = Zeroizing::new([0; SealKey::LEN + 1]);
    let mut len = 0;
    while len < text.len() {
        match file.read(&mut text[len..])? {
            0 => break,
            more => len += more,
        }
    }
    if len != SealKey::LEN {
        let size = if len > SealKey::LEN { "more".to_owned() } else { len.to_string() };
        return Err(io::Error::other(format!("it must have 32 bytes, got {size}")));
    }
    let mut key = Bytes::default();
    key.copy_from_slice(&text[..SealKey::LEN]);
    Ok(key)
}

fn random() -> io::Result<Bytes> {
    let mut key = Bytes::default();
    getrandom::fill(&mut *key).map_err(io::Error::other)?;
    Ok(key)
}

/// Generates a key and saves it durably. If a crash lost it, the cache would be unreadable.
fn generate(path: &Path) -> io::Result<Bytes> {
    let key = random()?;
    if let Err(error) = skep_durable::replace(path, &*key, skep_durable::PRIVATE) {
        tracing::warn!(%error, "the sealing key was not saved: the next start will need a manager");
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_default_key_is_created_once_and_a_configured_one_must_exist() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = dir.path().join("seal.key");
        load(None, &own).expect("made");
        let made = fs::read(&own).expect("there");
        assert_eq!(made.len(), SealKey::LEN);
        assert_eq!(own.metadata().expect("there").permissions().mode() & 0o777, 0o600);
        load(None, &own).expect("read");
        assert_eq!(fs::read(&own).expect("there"), made);

        let other = dir.path().join("elsewhere");
        for (bytes, why) in [(None, "No such file"), (Some(31), "got 31"), (Some(99), "got more")] {
            if let Some(bytes) = bytes {
                fs::write(&other, vec![7; bytes]).expect("written");
            }
            let error = load(Some(&other), &own).expect_err(why);
            assert!(error.message.contains(why) && error.hint.is_some(), "{error:?}");
        }
        fs::write(&other, [7; SealKey::LEN]).expect("written");
        load(Some(&other), &own).expect("read");
    }
}
