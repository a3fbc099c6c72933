//! SQLite's `unix-excl` VFS, with our own temporary files, checks on pages and on the
//! log, and no waiting in inline statements.
#![expect(unsafe_code, reason = "SQLite takes a VFS as C callbacks")]

use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::{io, ptr, slice};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

use super::temporary_file::TemporaryFile;
use super::{Call, PageSums, no_wait};
use crate::SqlMemory;
use crate::sql_memory::is_inline;

const NAME: &CStr = c"skep";

/// What SQLite's memory for a temporary file holds.
#[repr(C)]
struct Handle {
    base: sqlite3_file,
    file: *mut TemporaryFile,
}

/// The methods that all files of one kind share.
pub(super) struct Methods {
    pub(super) original: sqlite3_io_methods,
    pub(super) checked: sqlite3_io_methods,
}

static PARENT: AtomicPtr<sqlite3_vfs> = AtomicPtr::new(ptr::null_mut());
static LOG_METHODS: OnceLock<Methods> = OnceLock::new();
static TEMPORARY_METHODS: sqlite3_io_methods = sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(succeed),
    xFileSize: Some(size),
    xLock: Some(succeed),
    xUnlock: Some(succeed),
    xCheckReservedLock: Some(is_locked),
    xFileControl: Some(control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(characteristics),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

pub(super) fn register() -> Option<&'static CStr> {
    static IS_REGISTERED: LazyLock<bool> = LazyLock::new(|| {
        // Finding a VFS initialises SQLite, after which its allocator is fixed.
        if !SqlMemory::install() {
            return false;
        }
        // SAFETY: a built-in VFS is static, and only registering another one writes to it. The copy
        // is leaked, as SQLite requires. Its inherited methods do not use their first argument.
        unsafe {
            let parent = ffi::sqlite3_vfs_find(c"unix-excl".as_ptr());
            if parent.is_null() {
                return false;
            }
            PARENT.store(parent, Ordering::Release);
            let mut vfs = parent.read();
            vfs.zName = NAME.as_ptr();
            vfs.pNext = ptr::null_mut();
            vfs.szOsFile = vfs.szOsFile.max(size_of::<Handle>() as c_int);
            vfs.szOsFile += size_of::<*const PageSums>() as c_int;
            vfs.xOpen = Some(open);
            vfs.xSleep = Some(no_wait::sleep);
            no_wait::replace_reads(parent)
                && ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0) == ffi::SQLITE_OK
        }
    });
    IS_REGISTERED.then_some(NAME)
}

unsafe extern "C" fn open(
    _: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    granted: *mut c_int,
) -> c_int {
    // SAFETY: `file` has `szOsFile` aligned bytes, and `granted` is null or valid. The parent gets
    // SQLite's arguments, and its own VFS, whose name selects the locking mode.
    unsafe {
        if name.is_null() {
            let base = sqlite3_file { pMethods: &raw const TEMPORARY_METHODS };
            file.cast::<Handle>().write(Handle { base, file: Box::into_raw(Box::default()) });
            if !granted.is_null() {
                granted.write(flags);
            }
            return ffi::SQLITE_OK;
        }
        let parent = PARENT.load(Ordering::Acquire);
        let Some(open) = (*parent).xOpen else { return ffi::SQLITE_CANTOPEN };
        let path = Path::new(OsStr::from_bytes(CStr::from_ptr(name).to_bytes()));
        let is_database = flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
        let Ok(sums) = is_database.then(|| PageSums::open(path)).transpose() else {
            (*file).pMethods = ptr::null();
            return ffi::SQLITE_CANTOPEN;
        };
        // A log borrows the checksums of its database, which SQLite closes later.
        let borrowed: *const PageSums = match flags & ffi::SQLITE_OPEN_WAL {
            0 => ptr::null(),
            _ => *sums_of(ffi::sqlite3_database_file_object(name)),
        };
        if borrowed.as_ref().is_some_and(|sums| sums.open_log(path).is_err()) {
            (*file).pMethods = ptr::null();
            return ffi::SQLITE_IOERR_READ;
        }
        let outcome = open(parent, name, file, flags, granted);
        sums_of(file).write(borrowed);
        if let Some(sums) = sums.flatten().filter(|_| outcome == ffi::SQLITE_OK) {
            sums.attach(file);
        }
        if outcome == ffi::SQLITE_OK && flags & ffi::SQLITE_OPEN_WAL != 0 {
            let methods = LOG_METHODS.get_or_init(|| {
                let original = (*file).pMethods.read();
                let checked = sqlite3_io_methods {
                    xRead: Some(read_log),
                    xWrite: Some(write_log),
                    xTruncate: Some(truncate_log),
                    xSync: Some(sync_log),
                    ..original
                };
                Methods { original, checked }
            });
            (*file).pMethods = &raw const methods.checked;
        }
        outcome
    }
}

/// Where a database or its log keeps its checksums, or null: after the parent's part of `file`.
///
/// # Safety
///
/// `file` must belong to this VFS.
pub(super) unsafe fn sums_of(file: *mut sqlite3_file) -> *mut *const PageSums {
    // SAFETY: `register` has added the room. The parent's part has pointers, so its end is aligned.
    unsafe { file.byte_add((*PARENT.load(Ordering::Acquire)).szOsFile as usize).cast() }
}

unsafe extern "C" fn write_log(
    file: *mut sqlite3_file,
    data: *const c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    let original = LOG_METHODS.get().map(|methods| &methods.original);
    let Some((write, size)) = original.and_then(|it| it.xWrite.zip(it.xFileSize)) else {
        return ffi::SQLITE_IOERR_WRITE;
    };
    let growth = || {
        let mut bytes = offset;
        // SAFETY: the parent opened `file`. If the call fails, it leaves `bytes` unchanged.
        unsafe { size(file, &raw mut bytes) };
        u64::try_from(offset + i64::from(len) - bytes).unwrap_or(0)
    };
    if Call::current().is_some_and(|call| !call.allows_log_write(len as u64, growth)) {
        return ffi::SQLITE_FULL;
    }
    // SAFETY: `open` has prepared `file`, `data` has `len` bytes, and the parent gets SQLite's arguments.
    unsafe {
        let Some(sums) = (*sums_of(file)).as_ref() else { return write(file, data, len, offset) };
        let content = slice::from_raw_parts(data.cast::<u8>(), len as usize);
        if offset == 0 && sums.restart_log().is_err() {
            return ffi::SQLITE_IOERR_WRITE;
        }
        match write(file, data, len, offset) {
            ffi::SQLITE_OK => code(sums.record_log(content, offset as u64)),
            failure => failure,
        }
    }
}

unsafe extern "C" fn read_log(
    file: *mut sqlite3_file,
    buffer: *mut c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    let Some(read) = LOG_METHODS.get().and_then(|it| it.original.xRead) else {
        return ffi::SQLITE_IOERR_READ;
    };
    // SAFETY: `open` has prepared `file`, and a successful read fills the `len` bytes of `buffer`.
    unsafe {
        let outcome = read(file, buffer, len, offset);
        let Some(sums) = (*sums_of(file)).as_ref() else { return outcome };
        let is_damaged = match outcome {
            ffi::SQLITE_OK => {
                let data = slice::from_raw_parts(buffer.cast::<u8>(), len as usize);
                !sums.is_log_intact(data, offset as u64)
            }
            _ => !is_inline(),
        };
        if is_damaged {
            sums.condemn_log();
            return ffi::SQLITE_IOERR_READ;
        }
        outcome
    }
}

unsafe extern "C" fn sync_log(file: *mut sqlite3_file, flags: c_int) -> c_int {
    let mut outcome = ffi::SQLITE_IOERR_FSYNC;
    let Some(sync) = LOG_METHODS.get().and_then(|it| it.original.xSync) else { return outcome };
    // SAFETY: `open` has prepared `file`, and the parent gets SQLite's arguments.
    unsafe {
        let Some(sums) = (*sums_of(file)).as_ref() else { return sync(file, flags) };
        sums.sync_log(|| {
            outcome = sync(file, flags);
            outcome == ffi::SQLITE_OK
        });
    }
    outcome
}

unsafe extern "C" fn truncate_log(file: *mut sqlite3_file, len: i64) -> c_int {
    let Some(truncate) = LOG_METHODS.get().and_then(|it| it.original.xTruncate) else {
        return ffi::SQLITE_IOERR_TRUNCATE;
    };
    // SAFETY: `open` has prepared `file`, and the parent gets SQLite's arguments.
    unsafe {
        if len == 0 && (*sums_of(file)).as_ref().is_some_and(|sums| sums.restart_log().is_err()) {
            return ffi::SQLITE_IOERR_TRUNCATE;
        }
        truncate(file, len)
    }
}

/// # Safety
///
/// `file` must be an open temporary file. SQLite uses each from one thread at a time.
unsafe fn content<'a>(file: *mut sqlite3_file) -> &'a mut TemporaryFile {
    // SAFETY: `open` wrote a handle with a pointer from a box.
    unsafe { &mut *(*file.cast::<Handle>()).file }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, and `open` made the pointer from a box.
    drop(unsafe { Box::from_raw((*file.cast::<Handle>()).file) });
    ffi::SQLITE_OK
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    buffer: *mut c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: the file is open, and `buffer` has `len` bytes, which are initialised first.
    let outcome = unsafe {
        let buffer = buffer.cast::<u8>();
        buffer.write_bytes(0, len as usize);
        content(file).read(slice::from_raw_parts_mut(buffer, len as usize), offset as u64)
    };
    match outcome {
        Ok(true) => ffi::SQLITE_OK,
        Ok(false) => ffi::SQLITE_IOERR_SHORT_READ,
        Err(_) => ffi::SQLITE_IOERR_READ,
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    data: *const c_void,
    len: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: the file is open, and `data` has `len` bytes, which are only copied.
    code(unsafe {
        content(file).write(slice::from_raw_parts(data.cast(), len as usize), offset as u64)
    })
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, len: i64) -> c_int {
    // SAFETY: the file is open.
    code(unsafe { content(file) }.set_len(len as u64))
}

unsafe extern "C" fn size(file: *mut sqlite3_file, len: *mut i64) -> c_int {
    // SAFETY: the file is open, and `len` is valid for writing.
    unsafe { len.write(content(file).len() as i64) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn is_locked(_: *mut sqlite3_file, is_locked: *mut c_int) -> c_int {
    // SAFETY: the pointer is valid for writing.
    unsafe { is_locked.write(0) };
    ffi::SQLITE_OK
}

/// A private file needs neither locks nor syncing.
extern "C" fn succeed(_: *mut sqlite3_file, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

extern "C" fn control(_: *mut sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

extern "C" fn sector_size(_: *mut sqlite3_file) -> c_int {
    4096
}

extern "C" fn characteristics(_: *mut sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE
}

pub(super) fn code(outcome: io::Result<()>) -> c_int {
    match outcome.map_err(|error| error.kind()) {
        Ok(()) => ffi::SQLITE_OK,
        Err(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => ffi::SQLITE_FULL,
        Err(io::ErrorKind::OutOfMemory) => ffi::SQLITE_IOERR_NOMEM,
        Err(_) => ffi::SQLITE_IOERR_WRITE,
    }
}
