//! Detects source changes by polling, which also works on network and virtual file systems.
//!
//! file | watched
//! --- | ---
//! named as an input: compose files, `.env`, a `.wasm` build context | yes
//! in the list of a build's inputs | yes
//! git-ignored, hidden, an editor's backup, or known build output | no
//! in a virtual environment, installed packages or a cache | no
//! in a writable bind mount | no
//! receives this process's output | no
//! rewritten by every build | only between builds

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use ignore::WalkBuilder;
use skep_build::{BuildFiles, is_generated};

use super::warnings;
use crate::out;

/// Between these, polling takes about a twentieth of a core.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Files per directory tree. Scanning more would take longer than the poll interval.
const FILES_MAX: usize = 50_000;
/// Consecutive builds that may change a file before it counts as their output.
const REWRITES_MAX: u32 = 2;
/// How much of the end of a changed file is searched for the banner.
const TAIL_BYTES_MAX: u64 = 1 << 20;
const IGNORED_SUFFIXES: [&str; 5] = [".egg-info", ".pyc", ".wasm", "~", "#"];

/// The modification time and size of each file.
type Snapshot = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

#[derive(Default)]
pub(super) struct Watcher {
    roots: BTreeSet<PathBuf>,
    /// Files that builds have read, which may be ignored or outside the roots.
    inputs: BTreeSet<PathBuf>,
    excluded: BTreeSet<PathBuf>,
    snapshot: Snapshot,
    /// For each file that the last build changed, how many consecutive builds did.
    rewrites: BTreeMap<PathBuf, u32>,
}

/// The line to print when watching starts. It identifies a copy of the output, as `tee` writes.
pub(super) fn banner() -> String {
    format!("Watching for changes (process {}); press Ctrl-C to stop", std::process::id())
}

impl Watcher {
    /// Starts watching a file or a directory tree.
    pub(super) fn add(&mut self, root: PathBuf) {
        if self.roots.insert(root.clone()) {
            let files = self.scan(&root);
            if files.len() == FILES_MAX {
                out::warn(warnings::too_many_files(FILES_MAX, root.display()));
            }
            for (path, stamp) in files {
                self.snapshot.entry(path).or_insert(stamp);
            }
        }
    }

    /// Watches the inputs of a build, from the state in which it read them, and not its outputs.
    pub(super) fn follow(&mut self, files: &BuildFiles) {
        files.outputs.take().into_iter().for_each(|path| self.exclude(path));
        let visible: Snapshot = self.roots.iter().flat_map(|root| self.scan(root)).collect();
        // A build may delete ignored files that the previous one shipped.
        for path in self.inputs.iter().filter(|path| !path.exists()) {
            if !files.inputs.borrow().contains_key(path) {
                self.snapshot.remove(path);
            }
        }
        for (path, stamp) in files.inputs.take() {
            if !path.ancestors().any(|parent| self.excluded.contains(parent)) {
                // Another build may have read a file under the roots in its earlier state.
                if !visible.contains_key(&path) {
                    self.snapshot.extend(stamp.map(|stamp| (path.clone(), stamp)));
                }
                self.inputs.insert(path);
            }
        }
    }

    /// Stops watching a path, unless it contains a root.
    pub(super) fn exclude(&mut self, path: PathBuf) {
        if !self.roots.iter().any(|root| root.starts_with(&path)) {
            self.snapshot.retain(|file, _| !file.starts_with(&path));
            self.inputs.retain(|file| !file.starts_with(&path));
            self.excluded.insert(path);
        }
    }

    /// Called after a build. Waits for a change, which may have happened during that build.
    pub(super) async fn changed(&mut self) -> Vec<PathBuf> {
        let mut changed = self.changes_during_build();
        let mut interval = POLL_INTERVAL_MIN;
        while changed.is_empty() {
            tokio::time::sleep(interval).await;
            let started = Instant::now();
            changed = self.changes();
            interval = (started.elapsed() * 20).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
            // No build is running, so these are not build output.
            self.rewrites.retain(|path, _| !changed.contains(path));
        }
        out::note(&format!("{} changed", changed[0].display()));
        changed
    }

    fn changes_during_build(&mut self) -> Vec<PathBuf> {
        let mut changed = self.changes();
        let count = |path: &PathBuf| self.rewrites.get(path).map_or(1, |count| count + 1);
        self.rewrites = changed.iter().map(|path| (path.clone(), count(path))).collect();
        for path in changed.extract_if(.., |path| self.rewrites[path] > REWRITES_MAX) {
            out::note(&format!(
                "{} is rewritten during every build: add it to .gitignore, or save it again to rebuild",
                path.display()
            ));
        }
        changed
    }

    /// The files that were created, modified or removed since the last call.
    fn changes(&mut self) -> Vec<PathBuf> {
        let mut now: Snapshot = self.roots.iter().flat_map(|root| self.scan(root)).collect();
        now.extend(self.inputs.iter().filter_map(|it| Some((it.clone(), BuildFiles::stamp(it)?))));
        let written = now.iter().filter(|(path, stamp)| match self.snapshot.get(*path) {
            Some(before) => before != *stamp,
            // The first build creates it.
            None => !path.ends_with("Cargo.lock"),
        });
        let removed = self.snapshot.iter().filter(|(path, _)| !now.contains_key(*path));
        let paths = written.chain(removed).map(|(path, _)| path.clone());
        let (logs, changed): (Vec<_>, _) =
            paths.partition(|path| is_own_output(path).unwrap_or(false));
        self.snapshot = now;
        logs.into_iter().for_each(|log| self.exclude(log));
        changed
    }

    fn scan(&self, root: &Path) -> Snapshot {
        // Outside a repository, only the project's own ignore files apply.
        let in_repository = root.ancestors().any(|directory| directory.join(".git").exists());
        let excluded = self.excluded.clone();
        let mut walk = WalkBuilder::new(root);
        walk.require_git(in_repository).parents(in_repository).follow_links(true);
        walk.filter_entry(move |entry| {
            let name = entry.file_name().to_string_lossy();
            let is_derived = entry.file_type().is_some_and(|kind| kind.is_dir())
                && (name == "target" || is_generated(entry.path()));
            !is_derived
                && !IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
                && !excluded.contains(entry.path())
        });
        let files = walk.build().flatten().filter_map(|entry| {
            let found = entry.metadata().ok().filter(|found| found.is_file())?;
            Some((entry.into_path(), (found.modified().ok(), found.len())))
        });
        files.take(FILES_MAX).collect()
    }
}

fn is_own_output(path: &Path) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let found = file.metadata()?;
    for stream in [io::stdout().as_fd(), io::stderr().as_fd()] {
        let stream = File::from(stream.try_clone_to_owned()?).metadata()?;
        if (stream.dev(), stream.ino()) == (found.dev(), found.ino()) {
            return Ok(true);
        }
    }
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(found.len().saturating_sub(TAIL_BYTES_MAX)))?;
    file.take(TAIL_BYTES_MAX).read_to_end(&mut tail)?;
    Ok(String::from_utf8_lossy(&tail).contains(&banner()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn write(path: &Path, text: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn only_sources_count_as_changes() {
        let project = tempfile::tempdir().unwrap();
        let at = |name: &str| project.path().join(name);
        write(&at(".gitignore"), "/dist\n*.db\n!seed.db\n.env\n");
        let mut watcher = Watcher::default();
        for root in ["", ".env", "dist/input.wasm"] {
            watcher.add(at(root));
        }
        watcher.exclude(at("mounted"));
        watcher.exclude(at(""));
        write(&at("output.txt"), &banner());
        for name in [
            "target/x",
            "env/pyvenv.cfg",
            "env/lib/a.py",
            "cache/CACHEDIR.TAG",
            "shop.egg-info/PKG-INFO",
            ".hidden",
            "Cargo.lock",
            "dist/x",
            "a/b.db",
            "app.wasm",
            "a~",
            "mounted/x",
            "output.txt",
        ] {
            write(&at(name), "x");
            assert!(watcher.changes().is_empty(), "{name}");
        }
        for name in ["src/lib.rs", ".env", "Cargo.lock", "seed.db", "dist/input.wasm"] {
            write(&at(name), "other");
            assert_eq!(watcher.changes(), [at(name)]);
        }
        fs::remove_file(at("src/lib.rs")).unwrap();
        assert_eq!(watcher.changes(), [at("src/lib.rs")]);
    }

    #[test]
    fn a_builds_inputs_are_watched_and_its_outputs_are_not() {
        let parent = tempfile::tempdir().unwrap();
        let at = |name: &str| parent.path().join(name);
        let (mut watcher, files) = (Watcher::default(), BuildFiles::default());
        watcher.add(at("app"));
        for name in ["shared.js", "app/.hidden", "app/dist/index.html"] {
            write(&at(name), "x");
        }
        files.add_inputs([at("shared.js"), at("app/.hidden")]);
        files.outputs.borrow_mut().insert(at("app/dist"));
        write(&at("shared.js"), "edited during the build");
        watcher.follow(&files);
        assert_eq!(watcher.changes(), [at("shared.js")]);
        write(&at("app/.hidden"), "edited");
        assert_eq!(watcher.changes(), [at("app/.hidden")]);
    }

    #[test]
    fn a_file_that_every_build_writes_stops_causing_builds() {
        let project = tempfile::tempdir().unwrap();
        let mut watcher = Watcher::default();
        watcher.add(project.path().to_owned());
        let rebuilds = ["1", "22", "333", "4444"].map(|text| {
            write(&project.path().join("bundle.js"), text);
            watcher.changes_during_build().len()
        });
        assert_eq!(rebuilds, [1, 1, 0, 0]);
    }
}
