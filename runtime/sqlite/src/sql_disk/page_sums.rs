//! Fails SQLite's read of a damaged page, in a database that has a `-sums` file beside it.
//!
//! That file has big-endian numbers of 8 bytes: the page size, two for the seal of `log_sums`, then
//! each page's checksum, or 0 if it is unknown. SQLite's writes update it. It is never synced, so it
//! must not outlive a crash. `durable_sums` has the variant for plain stores, which does.
#![expect(unsafe_code, reason = "SQLite takes a file's methods as C callbacks")]

use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::fs::{self, File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::{io, slice};

use parking_lot::Mutex;
use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods};

use super::durable_sums::HEADER_NUMBERS;
use super::log_sums::{EMPTY_SEAL, LogSums};
use super::no_wait;
use super::vfs::{Methods, code, sums_of};

pub(super) const UNKNOWN: u64 = 0;
/// SQLite reads a database's header without a lock, and later again as a part of its page.
const HEADER_BYTES: u64 = 100;

static METHODS: OnceLock<Methods> = OnceLock::new();
/// By device and inode, so that the connections of a database share one descriptor.
static OPEN: Mutex<BTreeMap<(u64, u64), Weak<PageSums>>> = Mutex::new(BTreeMap::new());

/// The checksums against which [`crate::SqlDisk::vfs`] checks a database's pages, in any process.
#[derive(Debug)]
pub struct PageSums {
    pub(super) file: File,
    pub(super) page_size: u64,
    pub(super) log: Mutex<LogSums>,
    /// The path of the database, if it is a plain store's.
    pub(super) durable: Option<PathBuf>,
}

impl PageSums {
    /// The checksum of a page: XXH3, but never 0.
    pub fn checksum(page: &[u8]) -> u64 {
        xxhash_rust::xxh3::xxh3_64(page).max(1)
    }

    /// Writes those of a database that is not open yet, with 0 for an unknown one. Blocks.
    pub fn create(database: &Path, page_size: u32, sums: &[u64]) -> io::Result<Self> {
        let (path, page_size) = (beside(database, "-sums"), u64::from(page_size));
        let file = options().create_new(true).open(&path)?;
        let numbers = [&page_size].into_iter().chain(&EMPTY_SEAL).chain(sums);
        let bytes = Vec::from_iter(numbers.flat_map(|it| it.to_be_bytes()));
        file.write_all_at(&bytes, 0).inspect_err(|_| drop(fs::remove_file(&path)))?;
        Ok(Self::new(file, page_size, None))
    }

    /// Whether a page, counted from 1, is damaged. SQLite may write it meanwhile. Blocks.
    pub fn is_damaged(&self, database: &File, page: u32) -> io::Result<bool> {
        let (page, mut data) = (u64::from(page), vec![0; self.page_size as usize]);
        let sum = self.get(page)?;
        let read = database.read_exact_at(&mut data, page.saturating_sub(1) * self.page_size);
        let differs = read.is_err() || Self::checksum(&data) != sum;
        Ok(sum != UNKNOWN && differs && self.get(page)? == sum)
    }

    pub(super) fn new(file: File, page_size: u64, durable: Option<&Path>) -> Self {
        Self { file, page_size, log: Mutex::default(), durable: durable.map(Path::to_owned) }
    }

    pub(super) fn is_durable(&self) -> bool {
        self.durable.is_some()
    }

    pub(super) fn open(database: &Path) -> io::Result<Option<Arc<Self>>> {
        let file = match options().open(beside(database, "-sums")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Self::open_durable(database);
            }
            opened => opened?,
        };
        let (metadata, mut first) = (file.metadata()?, [0; 8]);
        file.read_exact_at(&mut first, 0)?;
        let page_size = u64::from_be_bytes(first);
        if !(512..=65536).contains(&page_size) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(Self::share(&metadata, Some(Self::new(file, page_size, None))))
    }

    /// The connections of a database keep their checksums even if that file is lost meanwhile.
    fn open_durable(database: &Path) -> io::Result<Option<Arc<Self>>> {
        let Ok(metadata) = database.metadata() else { return Ok(None) };
        let sums = Self::share(&metadata, Self::durable(database)?);
        sums.map(|sums| sums.recover(database).map(|()| sums)).transpose()
    }

    /// The open checksums that belong to `file`, or else `new`.
    fn share(file: &fs::Metadata, new: Option<Self>) -> Option<Arc<Self>> {
        let mut open = OPEN.lock();
        open.retain(|_, sums| sums.strong_count() > 0);
        let shared = open.entry((file.dev(), file.ino())).or_default();
        let sums = shared.upgrade().or_else(|| new.map(Arc::new))?;
        *shared = Arc::downgrade(&sums);
        Some(sums)
    }

    /// # Safety
    ///
    /// The parent VFS must have just opened `file`, as a database.
    pub(super) unsafe fn attach(self: Arc<Self>, file: *mut sqlite3_file) {
        // SAFETY: an open file has methods, and room for the pointer.
        unsafe {
            let methods = METHODS.get_or_init(|| {
                let original = (*file).pMethods.read();
                let checked = sqlite3_io_methods {
                    xRead: Some(read),
                    xWrite: Some(write),
                    xTruncate: Some(truncate),
                    xFileSize: Some(file_size),
                    xClose: Some(close),
                    xSync: Some(sync),
                    ..original
                };
                Methods { original, checked }
            });
            sums_of(file).write(Arc::into_raw(self));
            (*file).pMethods = &raw const methods.checked;
        }
    }

    pub(super) fn get(&self, page: u64) -> io::Result<u64> {
        let (mut sum, offset) = ([0_u8; 8], self.slot(page).cast_signed());
        // SAFETY: the file is open, and `sum` has 8 bytes.
        let count =
            unsafe { no_wait::read(self.file.as_raw_fd(), sum.as_mut_ptr().cast(), 8, offset) };
        if count < 0 { Err(io::Error::last_os_error()) } else { Ok(u64::from_be_bytes(sum)) }
    }

    pub(super) fn set(&self, page: u64, sum: u64) -> c_int {
        match self.file.write_all_at(&sum.to_be_bytes(), self.slot(page)) {
            // A full disk must not prevent the checkpoint that follows a deletion.
            Err(_) if self.is_durable() && self.get(page).ok() == Some(UNKNOWN) => ffi::SQLITE_OK,
            written => code(written),
        }
    }

    fn slot(&self, page: u64) -> u64 {
        8 * (page + if self.is_durable() { HEADER_NUMBERS - 1 } else { EMPTY_SEAL.len() as u64 })
    }
}

pub(super) fn beside(database: &Path, suffix: &str) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

pub(super) fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    options
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    buffer: *mut c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    let Some(read) = METHODS.get().and_then(|it| it.original.xRead) else {
        return ffi::SQLITE_IOERR_READ;
    };
    let is_filled =
        |outcome: c_int| matches!(outcome, ffi::SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ);
    // SAFETY: `attach` has prepared `file`. Each buffer has the length that the parent is given.
    unsafe {
        let (sums, outcome) = (&**sums_of(file), read(file, buffer, len, offset));
        if !is_filled(outcome) || offset as u64 + len as u64 <= HEADER_BYTES {
            return outcome;
        }
        let (size, index) = (sums.page_size, offset as u64 / sums.page_size);
        let found = if len as u64 == size {
            PageSums::checksum(slice::from_raw_parts(buffer.cast::<u8>(), len as usize))
        } else {
            // The end of a large value is read without the rest of its page.
            let (mut page, start) = (vec![0_u8; size as usize], (index * size).cast_signed());
            if !is_filled(read(file, page.as_mut_ptr().cast(), size as c_int, start)) {
                return ffi::SQLITE_IOERR_READ;
            }
            PageSums::checksum(&page)
        };
        match sums.get(index + 1) {
            Ok(sum) if sum == UNKNOWN || sum == found => outcome,
            Ok(_) if sums.is_durable() => ffi::SQLITE_CORRUPT,
            _ => ffi::SQLITE_IOERR_READ,
        }
    }
}

/// SQLite writes whole pages.
unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    data: *const c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    let Some(write) = METHODS.get().and_then(|it| it.original.xWrite) else {
        return ffi::SQLITE_IOERR_WRITE;
    };
    // SAFETY: `attach` has prepared `file`, and `data` has `len` bytes.
    unsafe {
        let (sums, content) =
            (&**sums_of(file), slice::from_raw_parts(data.cast::<u8>(), len as usize));
        let page = offset as u64 / sums.page_size + 1;
        // So that `is_damaged` ignores a page that is being written, in a working copy.
        let mut outcome = if sums.is_durable() { ffi::SQLITE_OK } else { sums.set(page, UNKNOWN) };
        if outcome == ffi::SQLITE_OK {
            outcome = write(file, data, len, offset);
        }
        if outcome == ffi::SQLITE_OK {
            sums.set(page, PageSums::checksum(content))
        } else {
            outcome
        }
    }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, len: i64) -> c_int {
    let Some(truncate) = METHODS.get().and_then(|it| it.original.xTruncate) else {
        return ffi::SQLITE_IOERR_TRUNCATE;
    };
    // SAFETY: `attach` has prepared `file`.
    unsafe {
        let sums = &**sums_of(file);
        match code(sums.file.set_len(sums.slot(len as u64 / sums.page_size + 1))) {
            ffi::SQLITE_OK => truncate(file, len),
            failure => failure,
        }
    }
}

unsafe extern "C" fn sync(file: *mut sqlite3_file, flags: c_int) -> c_int {
    let Some(sync) = METHODS.get().and_then(|it| it.original.xSync) else {
        return ffi::SQLITE_IOERR_FSYNC;
    };
    // SAFETY: `attach` has prepared `file`.
    unsafe {
        match sync(file, flags) {
            ffi::SQLITE_OK => code((**sums_of(file)).record_checkpoint()),
            failure => failure,
        }
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, and `attach` made the pointer from an `Arc`.
    unsafe {
        drop(Arc::from_raw(*sums_of(file)));
        METHODS.get().and_then(|it| it.original.xClose).map_or(ffi::SQLITE_OK, |close| close(file))
    }
}

/// SQLite would take an emptied file for a new database, without reading a page.
unsafe extern "C" fn file_size(file: *mut sqlite3_file, len: *mut i64) -> c_int {
    let Some(size) = METHODS.get().and_then(|it| it.original.xFileSize) else {
        return ffi::SQLITE_IOERR_FSTAT;
    };
    // SAFETY: `attach` has prepared `file`, and the parent sets `len` if it succeeds.
    unsafe {
        let (sums, outcome) = (&**sums_of(file), size(file, len));
        let is_emptied =
            outcome == ffi::SQLITE_OK && *len == 0 && sums.get(1).ok() != Some(UNKNOWN);
        if is_emptied { ffi::SQLITE_IOERR_FSTAT } else { outcome }
    }
}
