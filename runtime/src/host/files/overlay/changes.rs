//! Changes of an overlay's names.
//!
//! Each first copies what it needs to the upper directory, which the task cannot observe, and then
//! makes one system call there. So a change that fails, as on a full disk, can be repeated.

use std::io;
use std::time::SystemTime;

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, linkat, mkdirat,
    renameat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use skep_storage::BLOCK_COST;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;

use super::{Cover, Mark, Metadata, Overlay, Place, State, Walk, entries, open_file};

const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

impl Overlay {
    pub(crate) fn create_directory(&self, path: &str) -> io::Result<()> {
        if is_volume_probe(path) {
            return Err(Errno::ROFS.into());
        }
        let state = &mut *self.write()?;
        let mut walk = self.walk_to_new(state, path.trim_end_matches('/'))?;
        let created = self.create(state, &mut walk, |state, path| {
            Ok(mkdirat(state.upper()?, path, DIRECTORY_MODE)?)
        });
        // With this error, the interpreters' SQLite reads an image's database without locks.
        if created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
            && let Some(database) = path.strip_suffix("-locks")
            && self.walk(state, database, PathFlags::SYMLINK_FOLLOW)?.last.upper.is_none()
        {
            return Err(Errno::ROFS.into());
        }
        created
    }

    pub(crate) fn symlink(&self, target: &str, path: &str) -> io::Result<()> {
        if target.starts_with('/') {
            return Err(Errno::PERM.into());
        }
        let state = &mut *self.write()?;
        let mut walk = self.walk_to_new(state, path)?;
        self.create(state, &mut walk, |state, path| Ok(symlinkat(target, state.upper()?, path)?))
    }

    pub(crate) fn link(&self, path: &str, links: PathFlags, new: &str) -> io::Result<()> {
        let state = &mut *self.write()?;
        let kind = self.walk(state, path, links)?.last.found()?.kind;
        self.walk_to_new(state, new)?;
        if kind == FileType::Directory {
            return Err(Errno::PERM.into());
        }
        let mut old = self.walk_to_change(state, path, links)?;
        self.copy_up(state, &mut old, u64::MAX)?;
        let mut new = self.walk_to_new(state, new)?;
        let _held = self.layer.exclude_measurements()?;
        self.create(state, &mut new, |state, path| {
            Ok(linkat(state.upper()?, &old.last.path, state.upper()?, path, AtFlags::empty())?)
        })?;
        self.note_file(&new.last);
        Ok(())
    }

    /// Removes a directory with `REMOVEDIR`, and otherwise anything else.
    pub(crate) fn remove(&self, path: &str, flags: AtFlags) -> io::Result<()> {
        let state = &mut *self.write()?;
        let mut walk = self.walk(state, path, PathFlags::empty())?;
        self.check_removable(state, &walk.last, flags)?;
        if walk.last.upper.is_some() {
            self.unlink(state, &walk.last, |state| {
                Ok(unlinkat(state.upper()?, &walk.last.path, flags)?)
            })?;
        } else {
            self.copy_parents(state, &mut walk.parents)?;
            let parent = walk.parents.last().ok_or(Errno::BUSY)?;
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            let times = Timestamps { last_access: now, last_modification: now };
            utimensat(state.upper()?, &parent.path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        self.hide(state, &walk.last)?;
        self.note_write(&walk.last);
        self.layer.files.remove(&self.task_path(&walk.last));
        Ok(())
    }

    pub(crate) fn rename(&self, path: &str, new_path: &str) -> io::Result<()> {
        let state = &mut *self.write()?;
        let new = self.walk_to_change(state, new_path, PathFlags::empty());
        let mut old = self.walk(state, path, PathFlags::empty())?;
        let (new, moved) = (new?.last, old.last.found()?);
        let is_directory = moved.kind == FileType::Directory;
        self.check_movable(&old.last)?;
        match new.found() {
            _ if new_path.ends_with('/') && !is_directory => return Err(Errno::NOTDIR.into()),
            _ if is_beneath(&new.path, &old.last.path) => return Err(Errno::INVAL.into()),
            _ if is_beneath(&old.last.path, &new.path) => return Err(Errno::NOTEMPTY.into()),
            Ok(found) if found.identity == moved.identity => return Ok(()),
            Ok(_) if is_directory => self.check_removable(state, &new, AtFlags::REMOVEDIR)?,
            Ok(_) => self.check_removable(state, &new, AtFlags::empty())?,
            Err(_) => {}
        }
        self.copy_up(state, &mut old, u64::MAX)?;
        self.copy_content(state, &old.last)?;
        let mut new = self.walk(state, new_path, PathFlags::empty())?;
        self.copy_parents(state, &mut new.parents)?;
        // A directory grows for a new name, and never shrinks.
        let [from, to] = [&old, &new].map(|walk| walk.parents.last().map(|it| &it.path));
        if from != to && new.last.upper.is_none() {
            self.layer.reserve(BLOCK_COST)?;
        }
        self.record(state, Mark::Changed, &new.last)?;
        self.unlink(state, &new.last, |state| {
            Ok(renameat(state.upper()?, &old.last.path, state.upper()?, &new.last.path)?)
        })?;
        self.hide(state, &old.last)?;
        // A replaced file keeps its position in a listing.
        if is_directory || new.last.kind() != Some(moved.kind) {
            self.hide(state, &new.last)?;
        }
        state.journal.sync()?;
        self.note_write(&new.last);
        if is_directory {
            self.layer.files.move_directory(&self.task_path(&old.last), &self.task_path(&new.last));
        } else {
            self.layer.files.remove(&self.task_path(&old.last));
            self.note_file(&new.last);
        }
        Ok(())
    }

    pub(crate) fn set_mode(&self, path: &str, links: PathFlags, mode: u32) -> io::Result<()> {
        let state = &mut *self.write()?;
        let mut walk = self.walk_to_change(state, path, links)?;
        if walk.last.kind().ok_or(Errno::NOENT)? == FileType::Symlink {
            return Err(Errno::NOTSUP.into());
        }
        self.copy_up(state, &mut walk, u64::MAX)?;
        self.note_write(&walk.last);
        self.set_upper_mode(state, &walk.last, mode)
    }

    /// Sets the times of the last access and modification.
    pub(crate) fn set_times(
        &self,
        path: &str,
        links: PathFlags,
        times: [Option<SystemTime>; 2],
    ) -> io::Result<()> {
        let state = &mut *self.write()?;
        let mut walk = self.walk_to_change(state, path, links)?;
        walk.last.kind().ok_or(Errno::NOENT)?;
        self.copy_up(state, &mut walk, u64::MAX)?;
        let [last_access, last_modification] = times.map(|time| {
            let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
            let since = since.and_then(|since| Timespec::try_from(since).ok());
            since.unwrap_or(Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT })
        });
        let times = Timestamps { last_access, last_modification };
        utimensat(state.upper()?, &walk.last.path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        self.note_write(&walk.last);
        Ok(())
    }

    /// Resolves a path that is about to be written, after creating its virtual parents.
    pub(super) fn walk_to_change(
        &self,
        state: &mut State,
        path: &str,
        links: PathFlags,
    ) -> io::Result<Walk> {
        for (directory, cover) in &self.covered {
            if *cover != Cover::Directory || !is_beneath(path, directory) {
                continue;
            }
            let mut walk = self.walk(state, directory, PathFlags::empty())?;
            if walk.last.kind().is_none() {
                self.copy_parents(state, &mut walk.parents)?;
                let create = || Ok(mkdirat(state.upper()?, &walk.last.path, DIRECTORY_MODE)?);
                self.layer.add_name(0, create)?;
            }
        }
        let walk = self.walk(state, path, links)?;
        self.check_uncovered(&walk.last)?;
        Ok(walk)
    }

    pub(super) fn create<T>(
        &self,
        state: &mut State,
        walk: &mut Walk,
        create: impl FnOnce(&State, &str) -> io::Result<T>,
    ) -> io::Result<T> {
        self.copy_parents(state, &mut walk.parents)?;
        let created = self.layer.add_name(0, || create(state, &walk.last.path))?;
        self.note_write(&walk.last);
        Ok(created)
    }

    /// Gives an existing place an upper entry, with at most `bytes` of its content.
    pub(super) fn copy_up(&self, state: &mut State, walk: &mut Walk, bytes: u64) -> io::Result<()> {
        self.copy_parents(state, &mut walk.parents)?;
        self.copy_entry(state, walk.parents.last(), &mut walk.last, bytes)?;
        // Afterwards, so that a copy which a crash has cut off gives way to its original.
        self.record(state, Mark::Changed, &walk.last)
    }

    pub(super) fn note_write(&self, place: &Place) {
        if !is_database_lock(place) {
            self.layer.note_write();
        }
    }

    /// Remembers the path of a file that the task has written.
    pub(super) fn note_file(&self, place: &Place) {
        if !is_database_lock(place) {
            self.layer.files.add(&self.task_path(place));
        }
    }

    fn task_path(&self, place: &Place) -> String {
        format!("{}{}", self.mounted_at, place.path.trim_start_matches('.'))
    }

    fn walk_to_new(&self, state: &mut State, path: &str) -> io::Result<Walk> {
        let walk = self.walk_to_change(state, path.trim_end_matches('/'), PathFlags::empty())?;
        match walk.last.kind() {
            Some(_) => Err(Errno::EXIST.into()),
            None if path.ends_with('/') => Err(Errno::NOENT.into()),
            None => Ok(walk),
        }
    }

    fn check_uncovered(&self, place: &Place) -> io::Result<()> {
        let mut mounts = self.covered.iter().filter(|(_, cover)| *cover == Cover::Mount);
        match mounts.any(|(path, _)| place.path == *path || is_beneath(&place.path, path)) {
            true => Err(Errno::ROFS.into()),
            false => Ok(()),
        }
    }

    fn check_movable(&self, place: &Place) -> io::Result<()> {
        self.check_uncovered(place)?;
        match place.path == "." || self.covered.iter().any(|(path, _)| *path == place.path) {
            true => Err(Errno::BUSY.into()),
            false => Ok(()),
        }
    }

    /// The kernel checks that the upper directory is empty.
    fn check_removable(&self, state: &State, place: &Place, flags: AtFlags) -> io::Result<()> {
        self.check_movable(place)?;
        match (place.found()?.kind == FileType::Directory, flags.contains(AtFlags::REMOVEDIR)) {
            (true, false) => Err(Errno::ISDIR.into()),
            (false, true) => Err(Errno::NOTDIR.into()),
            _ if self.lower_names(state, place)?.is_empty() => Ok(()),
            _ => Err(Errno::NOTEMPTY.into()),
        }
    }

    fn lower_names(&self, state: &State, place: &Place) -> io::Result<Vec<String>> {
        let mut names = Vec::<String>::new();
        if place.lower.is_some_and(|found| found.kind == FileType::Directory) {
            for entry in entries(self.lower()?, &place.path)? {
                names.extend(entry?.file_name().to_str().ok().map(str::to_owned));
            }
        }
        names.retain(|name| {
            name != "." && name != ".." && !state.is_hidden(&format!("{}/{name}", place.path))
        });
        Ok(names)
    }

    /// Runs `remove`, which takes the name of the place's upper entry if it has one.
    fn unlink(
        &self,
        state: &mut State,
        place: &Place,
        remove: impl FnOnce(&State) -> io::Result<()>,
    ) -> io::Result<()> {
        let _held = self.layer.exclude_measurements()?;
        let Some(found) = place.upper else { return remove(state) };
        if found.has_one_name() {
            self.keep_if_open(state, &place.path, &found)?;
        }
        remove(state)?;
        if found.has_one_name() {
            state.origins.remove(&found.identity);
        }
        self.layer.remove_name();
        Ok(())
    }

    fn copy_parents(&self, state: &mut State, parents: &mut [Place]) -> io::Result<()> {
        let mut parent = None;
        for place in parents {
            self.copy_entry(state, parent, place, 0)?;
            parent = Some(&*place);
        }
        Ok(())
    }

    /// Copies everything beneath a copied directory. The image's depth bounds the recursion.
    fn copy_content(&self, state: &mut State, directory: &Place) -> io::Result<()> {
        for name in self.lower_names(state, directory)? {
            let mut place = self.child(state, directory, &name)?;
            self.copy_entry(state, Some(directory), &mut place, u64::MAX)?;
            self.record(state, Mark::Changed, &place)?;
            self.copy_content(state, &place)?;
        }
        Ok(())
    }

    fn copy_entry(
        &self,
        state: &mut State,
        parent: Option<&Place>,
        place: &mut Place,
        bytes: u64,
    ) -> io::Result<()> {
        if place.upper.is_some() {
            return Ok(());
        }
        match parent {
            None => self.create_upper(state)?,
            Some(_) => self.write_copy(state, place, bytes)?,
        }
        place.upper = Metadata::at(state.upper()?, &place.path)?;
        let Some(original) = place.lower else { return Ok(()) };
        // The other names of a file stay with the original.
        if original.has_one_name() {
            state.origins.insert(place.found()?.identity, original.identity);
            self.redirect_readers(state, &place.path, &original)?;
        }
        place.upper = place.upper.map(|copy| Metadata { times: original.times, ..copy });
        for place in parent.into_iter().chain([&*place]) {
            place.found()?.copy_times_to(state.upper()?, &place.path)?;
        }
        if place.found()?.mode != original.mode {
            // The file system may have no modes.
            let _ = self.set_upper_mode(state, place, original.mode);
        }
        Ok(())
    }

    fn set_upper_mode(&self, state: &State, place: &Place, mode: u32) -> io::Result<()> {
        self.layer.space.set_mode(&open_file(state.upper()?, &place.path, OFlags::RDONLY)?, mode)
    }

    fn write_copy(&self, state: &State, place: &Place, bytes: u64) -> io::Result<()> {
        let (original, upper, path) = (place.found()?, state.upper()?, place.path.as_str());
        self.layer.add_name(original.size.min(bytes), || match original.kind {
            FileType::Directory => Ok(mkdirat(upper, path, DIRECTORY_MODE)?),
            FileType::Symlink => Ok(symlinkat(self.link_target(state, place)?, upper, path)?),
            _ => {
                let source = open_file(self.lower()?, path, OFlags::RDONLY)?;
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
                let mut copy = open_file(upper, path, flags)?;
                let copied = io::copy(&mut io::Read::take(source, bytes), &mut copy);
                if copied.is_err() {
                    unlinkat(upper, path, AtFlags::empty())?;
                }
                copied.map(drop)
            }
        })
    }
}

fn is_beneath(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Interpreters create such a directory to learn whether a path is on a volume. If that worked here,
/// they would no longer redirect a database to its volume.
fn is_volume_probe(path: &str) -> bool {
    let digits = path.rsplit_once("/.skep-").map_or("", |(_, digits)| digits);
    digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// The interpreters' SQLite creates its locks even to read.
fn is_database_lock(place: &Place) -> bool {
    place.path.rsplit('/').take(2).any(|name| name.ends_with("-locks"))
}
