//! The task's files for bashkit. Modes travel within WASI's calls (runtime/src/host/files/modes.rs).

use std::cell::Cell;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use bashkit::streams::{HELD_BYTES_MAX, too_large};
use bashkit::{DirEntry, FileSystem, FileSystemExt, FileType, Metadata, Result, async_trait};
use wasip2::clocks::wall_clock::Datetime;
use wasip2::filesystem::preopens::get_directories;
use wasip2::filesystem::types::{Descriptor, ErrorCode, NewTimestamp, PathFlags};
use wasip2::random::random::get_random_u64;

use crate::paths::{self, physical};
use crate::streams::write_failure;

const SET_MODE: u64 = 0x1_736b_6570;
const MODE_SHIFT: u32 = 20;

thread_local! {
    /// The mask of the running command. No call that creates a file lets another command run first.
    pub static UMASK: Cell<u32> = const { Cell::new(0o022) };
    static ROOTS: Vec<(Descriptor, String)> = get_directories();
}

pub fn enable_modes() {
    // It fails only on a node without modes, which has no children either.
    let _ = fs::read_link("/.skep-modes");
}

/// Calls WASI with the directory that has `path`, and the rest of the path.
fn at<T>(
    path: &Path,
    call: impl FnOnce(&Descriptor, &str) -> std::result::Result<T, ErrorCode>,
) -> io::Result<T> {
    ROOTS.with(|roots| {
        let below =
            roots.iter().filter_map(|(root, name)| Some((root, path.strip_prefix(name).ok()?)));
        let (root, rest) =
            below.min_by_key(|it| it.1.as_os_str().len()).ok_or(ErrorKind::NotFound)?;
        let rest = rest.to_str().filter(|rest| !rest.is_empty()).unwrap_or(".");
        call(root, rest).map_err(|code| {
            io::Error::other(code.message().split(", similar").next().unwrap_or_default())
        })
    })
}

fn set_times(path: &Path, accessed: u64, seconds: u64, nanoseconds: u32) -> io::Result<()> {
    let time = |seconds, nanoseconds| NewTimestamp::Timestamp(Datetime { seconds, nanoseconds });
    let (accessed, modified) = (time(accessed, 0), time(seconds, nanoseconds));
    at(path, |root, rest| root.set_times_at(PathFlags::SYMLINK_FOLLOW, rest, accessed, modified))
}

pub fn set_modified(path: &Path, time: SystemTime) -> io::Result<()> {
    let time = time.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
    set_times(path, time.as_secs(), time.as_secs(), time.subsec_nanos())
}

pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    // An image's file is copied only for a real change.
    if stat(path)?.mode == mode & 0o777 {
        return Ok(());
    }
    set_times(path, SET_MODE, (mode & 0o777).into(), 0)
}

pub fn stat(path: &Path) -> io::Result<Metadata> {
    metadata(path, PathFlags::SYMLINK_FOLLOW)
}

pub fn lstat(path: &Path) -> io::Result<Metadata> {
    metadata(path, PathFlags::empty())
}

fn metadata(path: &Path, flags: PathFlags) -> io::Result<Metadata> {
    let found = if flags.is_empty() { fs::symlink_metadata(path) } else { fs::metadata(path) }?;
    let stored = at(path, |root, rest| root.stat_at(flags, rest))?.link_count >> MODE_SHIFT;
    let (file_type, usual) = match found.file_type() {
        kind if kind.is_dir() => (FileType::Directory, 0o755),
        kind if kind.is_symlink() => (FileType::Symlink, 0o777),
        kind if kind.is_file() => (FileType::File, 0o644),
        _ => (FileType::Fifo, 0o666),
    };
    let mode = if stored == 0 { usual } else { stored as u32 & 0o777 };
    let modified = found.modified().unwrap_or(UNIX_EPOCH);
    Ok(Metadata { file_type, size: found.len(), mode, modified, created: modified })
}

/// Opens a file, and applies the umask if that creates it.
pub fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let before = fs::metadata(path);
    if before.as_ref().is_ok_and(fs::Metadata::is_dir) {
        return Err(io::Error::other("Is a directory"));
    }
    let file = options.open(path)?;
    if before.is_err() {
        set_mode(path, 0o666 & !UMASK.get())?;
    }
    Ok(file)
}

pub fn create(path: &Path, appends: bool) -> io::Result<File> {
    open(path, File::options().write(true).create(true).append(appends).truncate(!appends))
}

fn write(path: &Path, content: &[u8], appends: bool) -> io::Result<()> {
    create(path, appends)?.write_all(content).map_err(write_failure)
}

pub fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// What tells a file from all others, in place of its device and inode.
type Identity = (u64, u64);

pub fn identity(path: &Path) -> Option<Identity> {
    hash(path, PathFlags::SYMLINK_FOLLOW)
}

/// The same, but a link has its own.
pub fn own_identity(path: &Path) -> Option<Identity> {
    hash(path, PathFlags::empty())
}

fn hash(path: &Path, flags: PathFlags) -> Option<Identity> {
    let hash = at(path, |root, rest| root.metadata_hash_at(flags, rest));
    hash.ok().map(|hash| (hash.upper, hash.lower))
}

pub fn same_file() -> io::Error {
    io::Error::other("they are the same file")
}

/// Whether a copy would read what it writes, until the disk is full.
pub fn is_own_output(input: Option<&Path>, output: Option<&Path>) -> bool {
    input.zip(output).is_some_and(|(input, output)| {
        input.metadata().is_ok_and(|it| it.len() > 0) && identity(input) == identity(output)
    })
}

/// Has `fill` create an entry beside `path`, which takes its place only once it is whole.
pub fn replace(path: &Path, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let new = path.with_file_name(format!(".skep-{:016x}", get_random_u64()));
    fill(&new).and_then(|()| fs::rename(&new, path)).inspect_err(|_| {
        // It may not exist, and the first failure is the one to report.
        let _ = remove(&new, true);
    })
}

/// Replaces a file with one of the same mode. The old one gets the name `backup`.
pub fn rewrite(path: &Path, content: &[u8], backup: Option<&Path>) -> io::Result<()> {
    replace(path, |new| {
        let mut file = File::create_new(new)?;
        set_mode(new, stat(path)?.mode)?;
        file.write_all(content).map_err(write_failure)?;
        backup.map_or(Ok(()), |backup| fs::rename(path, physical(backup)?))
    })
}

pub fn link(target: &Path, path: &Path) -> io::Result<()> {
    let parent = fs::canonicalize(path.parent().unwrap_or(path))?;
    let exists = physical(&parent.join(target)).is_ok_and(|it| it.exists());
    // WASI follows no absolute link, so it gets the relative path to the same file.
    let mut relative = PathBuf::new();
    if target.is_absolute() {
        let shared = parent.iter().zip(target).take_while(|(one, other)| one == other).count();
        relative.extend(parent.iter().skip(shared).map(|_| ".."));
        relative.extend(target.iter().skip(shared));
        relative.extend(relative.as_os_str().is_empty().then_some("."));
    }
    let target = if target.is_absolute() { &relative } else { target };
    at(path, |root, rest| root.symlink_at(&target.to_string_lossy(), rest))?;
    if exists && !path.exists() {
        fs::remove_file(path)?;
        return Err(io::Error::other("a link cannot lead into or out of a mount"));
    }
    Ok(())
}

pub fn remove(path: &Path, recursive: bool) -> io::Result<()> {
    match fs::symlink_metadata(path)?.is_dir() {
        true if path.parent().is_none() => Err(io::Error::other("it is the root directory")),
        true if recursive => fs::remove_dir_all(path),
        true => fs::remove_dir(path),
        false => fs::remove_file(path),
    }
}

/// bashkit passes each path as it is written, after the working directory.
pub struct Files;

impl FileSystemExt for Files {}

#[async_trait]
impl FileSystem for Files {
    async fn read_file(&self, path: &Path) -> Result<Vec<u8>> {
        let (file, mut bytes) = (open(&physical(path)?, File::options().read(true))?, Vec::new());
        if file.metadata()?.len() > HELD_BYTES_MAX as u64
            || file.take(HELD_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > HELD_BYTES_MAX
        {
            return Err(too_large().into());
        }
        Ok(bytes)
    }

    async fn write_file(&self, path: &Path, content: &[u8]) -> Result<()> {
        Ok(write(&physical(path)?, content, false)?)
    }

    async fn append_file(&self, path: &Path, content: &[u8]) -> Result<()> {
        Ok(write(&physical(path)?, content, true)?)
    }

    async fn mkdir(&self, path: &Path, recursive: bool) -> Result<()> {
        let path = &*physical(path)?;
        let missing = path.ancestors().skip(1).take_while(|it| recursive && !it.exists());
        for path in Vec::from_iter(missing).into_iter().rev().chain([path]) {
            fs::create_dir(path).and_then(|()| set_mode(path, 0o777 & !UMASK.get()))?;
        }
        Ok(())
    }

    async fn remove(&self, path: &Path, recursive: bool) -> Result<()> {
        Ok(remove(&paths::entry(path)?, recursive)?)
    }

    async fn stat(&self, path: &Path) -> Result<Metadata> {
        Ok(stat(&physical(path)?)?)
    }

    async fn lstat(&self, path: &Path) -> Result<Metadata> {
        Ok(lstat(&physical(path)?)?)
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>> {
        let (path, mut entries) = (physical(path)?, Vec::new());
        for name in names(&path)? {
            let name = name.to_string_lossy().into_owned();
            match lstat(&path.join(&name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                metadata => entries.push(DirEntry { name, metadata: metadata? }),
            }
        }
        Ok(entries)
    }

    async fn exists(&self, path: &Path) -> Result<bool> {
        Ok(physical(path).is_ok_and(|it| it.exists()))
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        Ok(fs::rename(paths::entry(from)?, physical(to)?)?)
    }

    async fn copy(&self, from: &Path, to: &Path) -> Result<()> {
        self.write_file(to, &self.read_file(from).await?).await
    }

    async fn symlink(&self, target: &Path, path: &Path) -> Result<()> {
        Ok(link(target, &physical(path)?)?)
    }

    async fn read_link(&self, path: &Path) -> Result<PathBuf> {
        Ok(fs::read_link(physical(path)?)?)
    }

    async fn chmod(&self, path: &Path, mode: u32) -> Result<()> {
        Ok(set_mode(&physical(path)?, mode)?)
    }

    async fn set_modified_time(&self, path: &Path, time: SystemTime) -> Result<()> {
        Ok(set_modified(&physical(path)?, time)?)
    }
}
