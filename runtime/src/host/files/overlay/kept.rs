//! The overlays of a layer that outlives its task.
//!
//! A journal names each path of the image that a task has changed or removed, with the
//! [fingerprint](super::versions::fingerprint) of the image's entry. The next task may have another image:
//!
//! | at a path, its image has | the layer's entry or removal |
//! |---|---|
//! | the same entry as before, or none as before | stays |
//! | a new or changed entry | gives way, and a file is [set aside](super::versions::set_aside) |
//! | no entry any more | stays, unless it equals the entry that the image had |
//!
//! The tasks of one process share an overlay's state. Another process waits for the journal's lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use cap_std::fs::{Dir, OpenOptions};
use parking_lot::{RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::{FileType, FlockOperation, OFlags, flock};
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_128;

use super::versions::{DEPTH_MAX, entry_at, fingerprint, names, set_aside};
use super::{Overlay, Place, State, open_file};

/// How long a task waits for its predecessor in another process to close the layer.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
const LOCK_POLL: Duration = Duration::from_millis(10);

/// What a task did to a path of the image. A record is this byte, the fingerprint, the path's length
/// in four bytes, and the path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    Changed = 1,
    Removed = 2,
}

/// The last fingerprint that was recorded for each mark and path.
type Records = BTreeMap<(Mark, String), u128>;

#[derive(Default)]
pub(super) struct Journal {
    /// Locked. The first change creates it.
    file: Option<File>,
    /// Where the last complete record ends.
    end: u64,
    /// The hashes of the changed paths whose records hold for the newest task's image.
    changed: BTreeSet<u128>,
    is_unsynced: bool,
    /// Whether the layer has counted the upper directory's names.
    is_counted: bool,
}

impl Journal {
    /// Call it before a task can sync a file, which the next task keeps only with its record.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| self.is_unsynced) {
            file.sync_data()?;
        }
        self.is_unsynced = false;
        Ok(())
    }

    /// Ignores a last record that a crash or a full disk has cut off.
    fn read(&mut self, bytes: &[u8]) -> Records {
        let (mut records, mut rest) = (Records::new(), bytes);
        while let Some((key, original, after)) = parse(rest) {
            records.insert(key, original);
            rest = after;
        }
        self.end = (bytes.len() - rest.len()) as u64;
        records
    }
}

fn parse(bytes: &[u8]) -> Option<((Mark, String), u128, &[u8])> {
    let (byte, rest) = bytes.split_first()?;
    let mark = [Mark::Changed, Mark::Removed].into_iter().find(|it| *it as u8 == *byte)?;
    let (original, rest) = rest.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (path, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some(((mark, str::from_utf8(path).ok()?.to_owned()), u128::from_le_bytes(*original), rest))
}

impl Overlay {
    pub(super) fn read(&self) -> io::Result<RwLockReadGuard<'_, State>> {
        self.resume()?;
        Ok(self.state.read())
    }

    pub(super) fn write(&self) -> io::Result<RwLockWriteGuard<'_, State>> {
        self.resume()?;
        Ok(self.state.write())
    }

    /// Creates the upper directory, and a kept layer's journal.
    pub(super) fn create_upper(&self, state: &mut State) -> io::Result<()> {
        let upper = self.layer.create_directory(self.kept_as.as_deref())?;
        if let Some(name) = &self.kept_as {
            state.journal.file = Some(self.lock_journal(name, true)?);
            state.journal.is_counted = true;
            // A task's synced files are durable only if these names are.
            let parent = std::os::fd::AsFd::as_fd(self.layer.space.descriptor());
            for directory in [self.layer.name.as_str(), "."] {
                open_file(parent, directory, OFlags::DIRECTORY)?.sync_all()?;
            }
        }
        state.upper = Some(upper);
        Ok(())
    }

    /// Records a change of the image's entry at `place`, if it has one and the layer is kept.
    pub(super) fn record(&self, state: &mut State, mark: Mark, place: &Place) -> io::Result<()> {
        let (journal, hash) = (&mut state.journal, xxh3_128(place.path.as_bytes()));
        let (Some(file), Some(lower)) = (&mut journal.file, place.lower) else { return Ok(()) };
        let is_change = mark == Mark::Changed;
        if is_change && (lower.kind == FileType::Directory || journal.changed.contains(&hash)) {
            return Ok(());
        }
        let original = fingerprint(&Dir::reopen_dir(&self.lower()?)?, &place.path)?;
        let (original, path) = (original.unwrap_or_default().to_le_bytes(), place.path.as_bytes());
        let len = (path.len() as u32).to_le_bytes();
        let record = [&[mark as u8][..], &original, &len, path].concat();
        file.set_len(journal.end).and_then(|()| file.write_all(&record))?;
        (journal.end, journal.is_unsynced) = (journal.end + record.len() as u64, true);
        journal.changed.extend(is_change.then_some(hash));
        Ok(())
    }

    /// Applies the module's table before the task's first call.
    fn resume(&self) -> io::Result<()> {
        let Some(name) = self.kept_as.as_ref().filter(|_| self.resumed.get().is_none()) else {
            return Ok(());
        };
        let state = &mut *self.state.write();
        if self.resumed.get().is_some() {
            return Ok(());
        }
        if state.journal.file.is_none() {
            match self.lock_journal(name, false) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => state.journal.file = Some(file?),
            }
        }
        if state.journal.file.is_some() {
            self.rebase(state, name)?;
        }
        self.resumed.get_or_init(|| ());
        Ok(())
    }

    fn lock_journal(&self, name: &str, create: bool) -> io::Result<File> {
        let (parent, path) = (self.layer.space.directory()?, self.journal_path(name));
        let file = match parent.open_with(&path, OpenOptions::new().append(true).create(create)) {
            // The files stay readable, and no change gets as far as the journal.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => parent.open(&path),
            opened => opened,
        };
        let (file, began) = (file?.into_std(), Instant::now());
        while flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            if began.elapsed() > LOCK_WAIT_MAX {
                return Err(Errno::BUSY.into());
            }
            std::thread::sleep(LOCK_POLL);
        }
        Ok(file)
    }

    fn journal_path(&self, name: &str) -> String {
        format!("{}/{name}.journal", self.layer.name)
    }

    fn rebase(&self, state: &mut State, name: &str) -> io::Result<()> {
        let (parent, mut bytes) = (self.layer.space.directory()?, Vec::new());
        parent.open(self.journal_path(name))?.read_to_end(&mut bytes)?;
        let path = format!("{}/{name}", self.layer.name);
        let upper = open_file(std::os::fd::AsFd::as_fd(&parent), &path, OFlags::DIRECTORY)?;
        let upper = Dir::from_std_file(upper);
        let lower = self.lower.as_ref().map(|it| Dir::reopen_dir(&**it)).transpose()?;
        state.hidden.clear();
        state.journal.changed.clear();
        for ((mark, path), original) in state.journal.read(&bytes) {
            let now = lower.as_ref().map(|it| fingerprint(it, &path)).transpose()?.flatten();
            let hash = xxh3_128(path.as_bytes());
            match mark {
                Mark::Removed if now == Some(original) => drop(state.hidden.insert(hash)),
                Mark::Changed if now == Some(original) => drop(state.journal.changed.insert(hash)),
                Mark::Changed if fingerprint(&upper, &path)? == Some(original) => {
                    upper.remove_file(&path)?;
                    self.layer.remove_name();
                }
                Mark::Changed | Mark::Removed => {}
            }
        }
        if let Some(lower) = &lower {
            give_way(state, (&upper, lower), ".")?;
        }
        if !std::mem::replace(&mut state.journal.is_counted, true) {
            self.layer.resume(count_names(&upper, 0)? + 1);
        }
        state.upper = Some(upper.into_std_file().into());
        Ok(())
    }
}

/// Sets aside the entries beneath `directory` that would hide a new or changed one of the image. The
/// image's depth bounds the recursion.
fn give_way(state: &State, (upper, lower): (&Dir, &Dir), directory: &str) -> io::Result<()> {
    for name in names(upper, directory)? {
        let path = format!("{directory}/{name}");
        let Some(found) = entry_at(lower, &path)?.filter(|_| !state.is_hidden(&path)) else {
            continue;
        };
        if found.is_dir() && upper.symlink_metadata(&path)?.is_dir() {
            give_way(state, (upper, lower), &path)?;
        } else if !state.journal.changed.contains(&xxh3_128(path.as_bytes())) {
            set_aside(upper, &path)?;
        }
    }
    Ok(())
}

fn count_names(directory: &Dir, depth: usize) -> io::Result<u64> {
    let mut count = 0;
    for entry in directory.entries()? {
        let entry = entry?;
        count += 1;
        if depth < DEPTH_MAX && entry.file_type()?.is_dir() {
            count += count_names(&entry.open_dir()?, depth + 1)?;
        }
    }
    Ok(count)
}
