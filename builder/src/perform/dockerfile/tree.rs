//! Keeps a stage's files in a directory of the cache, where installed packages survive between builds.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::Note;
use crate::perform::interpreted::cache::{LOCK, Lock};
use crate::perform::tools::required_cache;
use crate::plan::dockerfile::files::{Files, Source};

const PACKAGES: &str = "node_modules";
/// A project that was not built for this long has to install its packages again.
const UNUSED_MAX: Duration = Duration::from_secs(14 * 24 * 3600);

/// The directories of one build, which no other uses meanwhile.
pub(super) struct Trees {
    directory: PathBuf,
    context: PathBuf,
    _lock: Lock,
}

impl Trees {
    pub(super) fn lock(context: &Path, key: &str, note: Note) -> Result<Self> {
        let cache = required_cache("a Dockerfile's build")?;
        let hash = digest_of(format!("{}\0{key}", context.display()).as_bytes()).hex();
        let directory = cache.join(format!("stages/{hash:.16}"));
        // A build script may read the project's env files there.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
        created.map_err(|error| Error::io("lock", &directory, &error))?;
        let _lock = Lock::exclusive(&directory, "this project", note)?;
        prune(&cache.join("stages"));
        Ok(Self { directory, context: context.to_owned(), _lock })
    }

    /// Where the tree `name` has an image's `path`.
    pub(super) fn path(&self, name: &str, path: &Path) -> PathBuf {
        within(&self.directory.join(name), path)
    }

    /// If any file has changed, replaces all but the installed packages, so that no output is stale.
    pub(super) fn update(&self, name: &str, files: &Files) -> Result<()> {
        let (root, record) =
            (self.directory.join(name), self.directory.join(format!("{name}.digest")));
        let mut digests = Vec::new();
        for source in files.values() {
            if let Source::File(path) = source {
                let path = self.context.join(path);
                digests.push(digest_of(&crate::perform::tools::read(&path)?).hex());
            }
        }
        let digest = digest_of(format!("{files:?}{digests:?}").as_bytes()).hex();
        if root.is_dir() && fs::read_to_string(&record).is_ok_and(|known| known == digest) {
            return Ok(());
        }
        self.forget(name)?;
        fs::create_dir_all(&root)
            .and_then(|()| clear(&root))
            .map_err(|error| Error::io("clear", &root, &error))?;
        write(&self.context, files, &root)?;
        fs::write(&record, digest).map_err(|error| Error::io("write", &record, &error))
    }

    /// The files below `top` in the tree `name`, after a script has run among those that were `given`.
    pub(super) fn list(&self, name: &str, top: &Path, given: &Files) -> io::Result<Files> {
        let is_package = |path: &Path| path.iter().any(|name| name == PACKAGES);
        let mut files = given.clone();
        files.retain(|path, _| is_package(path) || !path.starts_with(top));
        let mut pending = vec![top.to_owned()];
        while let Some(path) = pending.pop() {
            let file = self.path(name, &path);
            let kind = file.symlink_metadata()?;
            if kind.is_dir() && !is_package(&path) {
                for entry in file.read_dir()? {
                    pending.push(path.join(entry?.file_name()));
                }
                files.insert(path, Source::Directory);
            } else if kind.is_file() {
                let is_same = match given.get(&path) {
                    Some(Source::File(from)) => {
                        fs::read(self.context.join(from))? == fs::read(&file)?
                    }
                    Some(Source::Text(text)) => text.as_bytes() == fs::read(&file)?,
                    _ => false,
                };
                let source = if is_same { given[&path].clone() } else { Source::File(file) };
                files.insert(path, source);
            }
        }
        Ok(files)
    }

    /// Has the next update replace the tree.
    fn forget(&self, name: &str) -> Result<()> {
        skep_durable::remove_if_exists(&self.directory.join(format!("{name}.digest")))?;
        Ok(())
    }
}

/// Deletes the trees of old builds. Each build renews the time of its lock file, and tries again.
fn prune(stages: &Path) {
    for directory in stages.read_dir().into_iter().flatten().flatten().map(|it| it.path()) {
        let Ok(lock) = File::open(directory.join(LOCK)) else { continue };
        let age =
            lock.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
        if age.is_some_and(|it| it > UNUSED_MAX) && lock.try_lock().is_ok() {
            // A partly deleted tree must not pass for a current one.
            let unused = directory.with_extension("old");
            let _ = fs::rename(&directory, &unused).and_then(|()| fs::remove_dir_all(&unused));
        }
    }
}

fn within(root: &Path, path: &Path) -> PathBuf {
    root.components().chain(path.components().skip(1)).collect()
}

pub(super) fn write(context: &Path, files: &Files, root: &Path) -> Result<()> {
    for (path, source) in files {
        // Installed packages have links, which may lead out of the tree.
        if path.iter().any(|name| name == PACKAGES) {
            continue;
        }
        let to = within(root, path);
        let written = fs::create_dir_all(to.with_file_name("")).and_then(|()| match source {
            Source::File(from) => fs::copy(context.join(from), &to).map(drop),
            Source::Text(text) => fs::write(&to, text),
            Source::Directory => fs::create_dir_all(&to),
        });
        written.map_err(|error| Error::io("write", &to, &error))?;
    }
    Ok(())
}

pub(super) fn clear(directory: &Path) -> io::Result<()> {
    for entry in directory.read_dir()? {
        let path = entry?.path();
        if !path.symlink_metadata()?.is_dir() {
            fs::remove_file(&path)?;
        } else if !path.ends_with(PACKAGES) {
            clear(&path)?;
            if path.read_dir()?.next().is_none() {
                fs::remove_dir(&path)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_trees_that_no_build_holds_are_pruned() -> io::Result<()> {
        let (stages, mut locks) = (tempfile::tempdir()?, Vec::new());
        let paths = ["old", "held", "new"].map(|name| stages.path().join(name));
        for path in &paths {
            fs::create_dir(path)?;
            locks.push(File::create(path.join("lock"))?);
        }
        locks[..2].iter().try_for_each(|it| it.set_modified(std::time::UNIX_EPOCH))?;
        locks[1].lock()?;
        prune(stages.path());
        assert_eq!(paths.map(|it| it.exists()), [false, true, true]);
        Ok(())
    }

    #[test]
    fn a_listing_refers_to_the_tree_only_for_new_and_changed_files() -> io::Result<()> {
        let cache = tempfile::tempdir()?;
        let (directory, context) = (cache.path().to_owned(), PathBuf::new());
        let _lock = Lock::exclusive(&directory, "this test", |_| {}).map_err(io::Error::other)?;
        let trees = Trees { directory, context, _lock };
        let files = |paths: &[&str], text: &str| {
            Files::from_iter(paths.iter().map(|it| (it.into(), Source::Text(text.to_owned()))))
        };
        let given = files(&["/app/same", "/app/changed"], "old");
        let written = files(&["/app/changed", "/app/public/new", "/app/ui/own"], "new");
        for files in [&given, &written] {
            assert!(write(&trees.context, files, &cache.path().join("tree")).is_ok());
        }
        let mut found = trees.list("tree", Path::new("/"), &given)?;
        assert_eq!(found[Path::new("/app/same")], Source::Text("old".to_owned()));
        found.retain(|_, it| matches!(it, Source::File(_)));
        assert!(found.keys().eq(written.keys()));
        Ok(())
    }
}
