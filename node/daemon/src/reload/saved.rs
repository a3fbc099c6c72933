//! Keeps the previous settings across a reboot or a crash.
//!
//! | Event | `previous-settings.json` in the data directory |
//! |---|---|
//! | A restart is requested | Gets the settings in force, and the digest of the settings file |
//! | A start fails, and the file still has that digest | Supplies the settings to fall back to |
//! | A start with the file succeeds | Is removed |
//!
//! A start with a file that no restart has tried fails as usual, so its user sees the error. The
//! digest also identifies the right data directory when the file is too damaged to name it.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_api::Digest;

const NAME: &str = "previous-settings.json";

/// The settings file, and the settings with which the daemon runs.
static IN_FORCE: Mutex<Option<(Option<PathBuf>, Value)>> = Mutex::new(None);
/// The data directory in which this start found saved settings.
static FOUND_IN: OnceLock<PathBuf> = OnceLock::new();

/// Later releases must keep reading this format.
#[derive(Serialize, Deserialize)]
struct Saved {
    file_digest: String,
    settings: Value,
}

/// The largest settings file: far more than all settings take.
pub const CONFIG_FILE_BYTES_MAX: u64 = 1 << 20;

/// Tells a restart which `settings` to save, and which `file` replaces them.
pub fn set_in_force(file: Option<PathBuf>, settings: Value) {
    *IN_FORCE.lock() = Some((file, settings));
}

/// The content of the settings file. That of a pipe counts as empty, because reading consumes it.
/// So does that of a file which is too large for settings.
pub fn peek(file: Option<&Path>) -> Vec<u8> {
    let is_small = |it: fs::Metadata| it.is_file() && it.len() <= CONFIG_FILE_BYTES_MAX;
    file.filter(|file| file.metadata().is_ok_and(is_small))
        .and_then(|file| fs::read(file).ok())
        .unwrap_or_default()
}

/// A full or read-only disk does not prevent the restart.
pub(crate) fn save(data_root: &Path) {
    // The lock also keeps two requests from writing at once.
    if let Some((file, settings)) = &*IN_FORCE.lock()
        && let Err(error) = write(data_root, &peek(file.as_deref()), settings)
    {
        tracing::warn!(%error, "cannot save the settings in force, so a reboot needs a valid file");
    }
}

/// The settings that were saved for a file with this `content`.
pub(super) fn load(content: &[u8], data_roots: &[PathBuf]) -> Option<Value> {
    let (root, settings) = data_roots.iter().find_map(|root| Some((root, read(root, content)?)))?;
    FOUND_IN.get_or_init(|| root.clone());
    Some(settings)
}

/// Also removes them from the data directory that a restart has left, which is now out of date.
pub(crate) fn remove(data_root: &Path) {
    for root in FOUND_IN.get().map(PathBuf::as_path).into_iter().chain([data_root]) {
        let path = root.join(NAME);
        if path.exists()
            && let Err(error) =
                fs::remove_file(&path).and_then(|()| skep_durable::sync_parent(&path))
        {
            tracing::warn!(%error, "cannot remove {}", path.display());
        }
    }
}

fn write(data_root: &Path, content: &[u8], settings: &Value) -> io::Result<()> {
    // A postponed upgrade repeats its request for weeks.
    if read(data_root, content).as_ref() == Some(settings) {
        return Ok(());
    }
    let saved = Saved { file_digest: Digest::of(content).to_string(), settings: settings.clone() };
    let text = serde_json::to_vec(&saved)?;
    skep_durable::replace(&data_root.join(NAME), &text, skep_durable::PRIVATE)
}

fn read(data_root: &Path, content: &[u8]) -> Option<Value> {
    let saved: Saved = serde_json::from_slice(&fs::read(data_root.join(NAME)).ok()?).ok()?;
    (saved.file_digest == Digest::of(content).to_string()).then_some(saved.settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../../tests/golden/level-7.previous-settings.json");

    #[test]
    fn saved_settings_have_a_stable_form_and_belong_to_one_file() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [new, old] = dirs.each_ref().map(|dir| dir.path().to_owned());
        let settings = serde_json::json!({"http-port": 81});
        write(&old, b"abc", &settings).unwrap();
        assert_eq!(fs::read_to_string(old.join(NAME)).unwrap(), GOLDEN.trim_end());

        let roots = [new.clone(), old];
        assert_eq!(load(b"edited", &roots), None);
        assert_eq!(load(b"abc", &roots), Some(settings));
        remove(&new);
        assert_eq!(load(b"abc", &roots), None, "a node never returns to a directory that it left");
    }
}
