//! Writes a volume as a tar archive while its tasks run.
//!
//! One walk misses a file that moves to a directory which it has passed. A second walk therefore
//! adds what the first has not seen. It watches each directory before it lists it, and then follows
//! the arrivals until there is none. At that moment, it has seen every file.
//!
//! | an entry that is not stored yet | is |
//! |---|---|
//! | in the first walk, or has a free name in the second | stored |
//! | otherwise newer than the backup | left for the next one |
//! | older, and its name is free | stored |
//! | older, and another file was stored under its name | stored in the root, with a warning |

mod capture;
mod watch;

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::hash::{BuildHasher, Hash};
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cap_std::fs::Dir;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags};
use rustix::io::Errno;
use skep_api::Error;

use self::capture::{COMPANIONS, Source, changed_at};
use self::watch::Watch;
use super::{Kind, PathBudget, Stat, Writer, failed};
use crate::{PATH_MAX, Space};

/// Each level takes a descriptor and a stack frame.
const DEPTH_MAX: usize = 256;
/// Two marks for each of 1.8 million entries, in 36 MiB. A larger volume's moves are only reported.
const MARKS_MAX: usize = 3_600_000;
/// The walks after the first. One is repeated if it cannot keep up with the arrivals.
const SEARCHES_MAX: usize = 3;
/// The arrivals that one of them follows.
const ARRIVALS_MAX: usize = 100_000;
/// How far a file's times may lag behind the clock.
const TIME_STEP: Duration = Duration::from_secs(1);

/// An export copies the files that changed this recently before it reads them. Copying all would double its time.
const EXPORT_COPIES_WITHIN: Duration = Duration::from_secs(3600);

/// What the archive has.
#[derive(Hash)]
enum Mark<'a> {
    /// The time tells a reused inode apart.
    Inode(u64, SystemTime),
    Directory(&'a str),
    Leaf(&'a str),
    Database(&'a str),
}

struct Walk<'a> {
    space: &'a Space,
    writer: Writer<'a>,
    began: SystemTime,
    copies_since: Option<SystemTime>,
    /// Keyed hashes, which no task can make collide.
    marks: HashSet<u64>,
    /// `None` in the first walk.
    watch: Option<Watch>,
    takes_new: bool,
    budget: PathBudget,
    has_changed_directory: bool,
    needs_copies: bool,
    /// Whether a torn database or an unreadable file fails the archive. A backup reports them instead.
    is_export: bool,
    /// The entry that an error is about.
    current: String,
}

impl Space {
    /// Archives the volume. Only files that changed after `copies_since` are read from a copy.
    /// Returns whether another one changed while it was read.
    pub fn back_up_live(
        &self,
        copies_since: Option<SystemTime>,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<bool, Error> {
        run(self, Writer::of_volume(archive, warn), copies_since)
    }

    /// Archives the volume for a user, with each database as of one transaction, or fails.
    pub fn export_live(
        &self,
        archive: &mut dyn Write,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        let writer = Writer::of_path("", None, archive, warn);
        run(self, writer, SystemTime::now().checked_sub(EXPORT_COPIES_WITHIN)).map(drop)
    }
}

/// Returns whether a file changed that was not recent enough to be copied first.
pub(super) fn run<'a>(
    space: &'a Space,
    writer: Writer<'a>,
    copies_since: Option<SystemTime>,
) -> Result<bool, Error> {
    let is_export = writer.links.is_none();
    let mut walk = Walk {
        is_export,
        space,
        writer,
        began: SystemTime::now(),
        copies_since,
        marks: HashSet::new(),
        watch: None,
        takes_new: true,
        budget: PathBudget::default(),
        has_changed_directory: false,
        needs_copies: false,
        current: "/".to_owned(),
    };
    let action = if is_export { "export" } else { "back up" };
    walk.run().map_err(|error| failed(action, &walk.current, &error))?;
    Ok(walk.needs_copies)
}

impl Walk<'_> {
    fn run(&mut self) -> io::Result<()> {
        let root = self.space.directory()?;
        let first = root.open(".")?.into_std();
        // Earlier releases accept this entry, and ignore it.
        self.writer.append("", &stat(&first.metadata()?, Kind::Directory)?, &mut io::empty())?;
        self.descend(&first, "")?;
        for _ in 0..SEARCHES_MAX {
            self.watch = Some(Watch::new());
            self.descend(&root.open(".")?.into_std(), "")?;
            self.takes_new = false;
            if !self.has_changed_directory || (self.follow_arrivals(&root)? && !self.is_full()) {
                return self.writer.finish();
            }
        }
        self.writer.warn("moved files may be missing: there were too many to follow".to_owned());
        self.writer.finish()
    }

    /// Returns whether it has seen them all.
    fn follow_arrivals(&mut self, root: &Dir) -> io::Result<bool> {
        let mut count = 0;
        while count < ARRIVALS_MAX {
            let Some(arrivals) = self.watch.as_mut().and_then(Watch::arrivals) else { break };
            if arrivals.is_empty() {
                return Ok(true);
            }
            for (path, names) in arrivals {
                count += names.len();
                // A directory that has moved is an arrival itself.
                match root.open_dir(format!(".{path}")).map(Dir::into_std_file) {
                    Ok(directory) => self.visit_all(&directory, &path, names)?,
                    Err(error) if is_gone(&error) => {}
                    Err(_) => return Ok(false),
                }
            }
        }
        Ok(false)
    }

    fn descend(&mut self, directory: &File, path: &str) -> io::Result<()> {
        if let Some(watch) = &mut self.watch {
            watch.add(directory, path);
        }
        let (mut names, charged) = (BTreeSet::new(), self.budget.0);
        for name in list(directory)? {
            let name = name?;
            self.budget.charge(&name.to_string_lossy())?;
            names.insert(name);
        }
        self.visit_all(directory, path, names)?;
        self.budget.0 = charged;
        self.has_changed_directory |= changed_at(&directory.metadata()?) + TIME_STEP >= self.began;
        Ok(())
    }

    fn visit_all(
        &mut self,
        parent: &File,
        path: &str,
        names: BTreeSet<OsString>,
    ) -> io::Result<()> {
        for name in names {
            let path = format!("{path}/{}", name.display());
            self.current.clone_from(&path);
            let Some(name) = name.to_str() else {
                self.skip(&path, "the name is not valid UTF-8");
                continue;
            };
            if path.len() > PATH_MAX || path.matches('/').count() > DEPTH_MAX {
                if self.is_export {
                    return Err(io::ErrorKind::InvalidFilename.into());
                }
                self.skip(&path, "the path is too long");
                continue;
            }
            match open(parent, name) {
                Ok(Some((file, found))) if found.is_dir() => {
                    self.visit_directory(&file, &found, &path)?
                }
                Ok(Some((file, found))) => {
                    self.visit(&Source { parent, name, file }, &found, &path)?
                }
                Ok(None) => {}
                Err(error)
                    if error.kind() == io::ErrorKind::PermissionDenied && !self.is_export =>
                {
                    self.skip(&path, "the daemon may not read it");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn visit_directory(&mut self, file: &File, found: &Metadata, path: &str) -> io::Result<()> {
        // After a restore, nothing would release a database's lock.
        if self.is_beside_database(path, ".lock") && list(file)?.next().is_none() {
            return Ok(());
        }
        if self.admit(file, found, path)?.is_some_and(|name| name == path) {
            self.mark(Mark::Directory(path));
            self.writer.append(path, &stat(found, Kind::Directory)?, &mut io::empty())?;
        }
        self.descend(file, path)
    }

    fn visit(&mut self, source: &Source<'_>, found: &Metadata, path: &str) -> io::Result<()> {
        // SQLite rebuilds the shared memory, and the others were stored with their database.
        let mut suffixes = COMPANIONS.iter().chain(&["-shm"]);
        if found.is_file() && suffixes.any(|suffix| self.is_beside_database(path, suffix)) {
            return Ok(());
        }
        let Some(name) = self.admit(&source.file, found, path)? else { return Ok(()) };
        // An unfinished blob is marked as seen, so it is not taken for a moved file once it is finished.
        if path.split('/').nth(1) == Some(crate::BLOB_UPLOADS) {
            return Ok(());
        }
        if name != path {
            self.writer.warn(format!(
                "{path:?} was replaced by a moved file, which is stored as {name:?}"
            ));
        }
        self.mark(Mark::Leaf(&name));
        if self.watch.is_some() {
            parents(&name).for_each(|parent| self.mark(Mark::Directory(parent)));
        }
        if found.is_file() {
            return self.store(source, &name);
        }
        let kind = match found.is_symlink() {
            true => {
                let target = rustix::fs::readlinkat(&source.file, "", Vec::new())?;
                Kind::Symlink(OsString::from_vec(target.into_bytes()).into())
            }
            false => Kind::Special,
        };
        self.writer.append(&name, &stat(found, kind)?, &mut io::empty())
    }

    /// Applies the module's table, and returns the name under which to store an entry.
    fn admit(&mut self, file: &File, found: &Metadata, path: &str) -> io::Result<Option<String>> {
        let born = birth(file).map_or_else(|| found.modified(), Ok)?;
        let (mut name, inode) = (path.to_owned(), || Mark::Inode(found.ino(), born));
        if self.watch.is_some() {
            if self.is_full() || self.has(inode()) {
                return Ok(None);
            }
            let is_taken = self.has(Mark::Directory(path))
                || parents(path).chain([path]).any(|it| self.has(Mark::Leaf(it)));
            let is_new = (self.began..SystemTime::now() + TIME_STEP).contains(&born);
            if is_new && (is_taken || !self.takes_new) {
                return Ok(None);
            }
            if is_taken {
                name = format!("/skep-moved-{:016x}", self.marks.hasher().hash_one(inode()));
            }
        }
        self.mark(inode());
        Ok(Some(name))
    }

    fn store(&mut self, source: &Source<'_>, path: &str) -> io::Result<()> {
        let capture = source.capture(self.space, self.copies_since)?;
        if capture.is_database {
            // Even a full set takes it, or its companions would be stored twice.
            self.marks.insert(self.marks.hasher().hash_one(Mark::Database(path)));
        }
        let mut is_torn = false;
        for part in &capture.parts {
            let name = format!("{path}{}", part.suffix);
            if name != path && (self.has(Mark::Leaf(&name)) || self.has(Mark::Directory(&name))) {
                is_torn = true;
                continue;
            }
            self.mark(Mark::Leaf(&name));
            self.writer.append(&name, &stat(&part.found, Kind::File)?, &mut part.content()?)?;
        }
        if is_torn || capture.has_changed()? {
            if self.is_export && capture.is_database {
                let why = "the database changed while it was read; try again, or stop its tasks";
                return Err(io::Error::other(why));
            }
            self.needs_copies |= !capture.is_recent;
            let kind = if capture.is_database { "database " } else { "" };
            self.writer.warn(format!("{kind}{path:?} changed while it was read"));
        }
        Ok(())
    }

    fn skip(&mut self, path: &str, reason: &str) {
        if self.watch.is_none() || !(self.is_full() || self.has(Mark::Leaf(path))) {
            self.mark(Mark::Leaf(path));
            self.writer.warn(format!("skipped {path:?}: {reason}"));
        }
    }

    fn is_beside_database(&self, path: &str, suffix: &str) -> bool {
        path.strip_suffix(suffix).is_some_and(|database| self.has(Mark::Database(database)))
    }

    fn has(&self, mark: Mark<'_>) -> bool {
        self.marks.contains(&self.marks.hasher().hash_one(mark))
    }

    fn mark(&mut self, mark: Mark<'_>) {
        if !self.is_full() {
            self.marks.insert(self.marks.hasher().hash_one(mark));
        }
    }

    fn is_full(&self) -> bool {
        self.marks.len() >= MARKS_MAX
    }
}

/// Opens an entry without following a link; `None` if it is gone. Only files and directories can be read.
fn open(parent: &File, name: &str) -> io::Result<Option<(File, Metadata)>> {
    let attempt = || {
        let mode = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode;
        let kind = FileType::from_raw_mode(mode);
        let access = match kind {
            FileType::RegularFile | FileType::Directory => OFlags::RDONLY | OFlags::NONBLOCK,
            _ => OFlags::PATH,
        };
        let flags = access | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(parent, name, flags, Mode::empty())?);
        let found = file.metadata()?;
        Ok((FileType::from_raw_mode(found.mode()) == kind).then_some((file, found)))
    };
    attempt().or_else(|error| if is_gone(&error) { Ok(None) } else { Err(error) })
}

/// Whether a task has removed or replaced the entry.
fn is_gone(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
}

fn list(directory: &File) -> io::Result<impl Iterator<Item = io::Result<OsString>>> {
    let entries = rustix::fs::Dir::read_from(directory)?;
    let names = entries.map(|entry| Ok(OsString::from_vec(entry?.file_name().to_bytes().to_vec())));
    Ok(names.filter(|name| !matches!(name, Ok(name) if name == "." || name == "..")))
}

/// When a file was created, if its file system records that.
fn birth(file: &File) -> Option<SystemTime> {
    let found = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let time = (found.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(found.stx_btime)?;
    UNIX_EPOCH.checked_add(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec))
}

fn parents(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

fn stat(found: &Metadata, kind: Kind) -> io::Result<Stat> {
    let size = if kind == Kind::File { found.len() } else { 0 };
    let inode = (kind == Kind::File && found.nlink() > 1).then(|| (found.dev(), found.ino()));
    Ok(Stat { kind, size, mode: found.mode() & 0o777, modified: found.modified()?, inode })
}
