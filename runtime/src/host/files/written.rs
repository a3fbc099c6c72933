//! Some paths of the files in a writable layer, for telling a user what the task's end deletes.

use parking_lot::Mutex;

/// How many paths are remembered. A later file is added only once one of them is removed.
const PATHS_MAX: usize = 16;
/// How many paths are reported: enough for a sentence.
pub(crate) const WRITTEN_FILES_MAX: usize = 4;
/// A longer path is cut off.
const PATH_BYTES_MAX: usize = 200;

/// Absolute paths, in the order of their first write.
#[derive(Default)]
pub(crate) struct WrittenFiles(Mutex<Vec<String>>);

impl WrittenFiles {
    pub(crate) fn first(&self) -> Vec<String> {
        self.0.lock().iter().take(WRITTEN_FILES_MAX).cloned().collect()
    }

    pub(super) fn add(&self, path: &str) {
        let (mut paths, path) = (self.0.lock(), shorten_path(path));
        if paths.len() < PATHS_MAX && paths.iter().all(|known| known != path) {
            paths.push(path.to_owned());
        }
    }

    pub(super) fn remove(&self, path: &str) {
        self.0.lock().retain(|known| known != shorten_path(path));
    }

    pub(super) fn move_directory(&self, old: &str, new: &str) {
        for path in self.0.lock().iter_mut() {
            if let Some(rest) = path.strip_prefix(old).filter(|rest| rest.starts_with('/')) {
                *path = shorten_path(&format!("{new}{rest}")).to_owned();
            }
        }
    }
}

pub(crate) fn shorten_path(path: &str) -> &str {
    &path[..path.floor_char_boundary(PATH_BYTES_MAX)]
}
