//! Memory for secrets. It is never swapped or included in a core dump, and is zeroed when freed.
#![expect(unsafe_code, reason = "the kernel is told about pages by their address")]

use std::io;
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::mm::{Advice, MapFlags, ProtFlags};
use skep_api::SecretBytes;
use zeroize::Zeroize;

/// Whether the failure to lock a secret has been logged. Once is enough.
static WARNED: AtomicBool = AtomicBool::new(false);

/// Copies a secret into locked pages of its own. If that fails, logs a warning and returns the
/// secret as it is.
pub fn lock_secret(secret: &SecretBytes) -> SecretBytes {
    if secret.is_empty() {
        return secret.clone();
    }
    match Pages::new(secret.expose()) {
        Ok(pages) => SecretBytes::held_in(pages),
        Err(error) => {
            tracing::warn!(%error, "cannot allocate locked pages for a secret; using ordinary memory");
            secret.clone()
        }
    }
}

/// Locked pages that hold a secret.
struct Pages {
    start: NonNull<u8>,
    /// The length of the secret.
    len: usize,
    /// The length of the mapping.
    size: usize,
}

// SAFETY: this value owns the pages. They are written only when it is created and dropped.
unsafe impl Send for Pages {}
// SAFETY: as above.
unsafe impl Sync for Pages {}

impl Pages {
    fn new(secret: &[u8]) -> io::Result<Self> {
        let page = rustix::param::page_size();
        let size = secret.len().next_multiple_of(page);
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE);
        // SAFETY: the kernel chooses a new address, so no existing memory is affected.
        let start = unsafe { rustix::mm::mmap_anonymous(ptr::null_mut(), size, access, flags)? };
        let start = NonNull::new(start.cast::<u8>()).ok_or(io::ErrorKind::OutOfMemory)?;
        let pages = Self { start, len: secret.len(), size };
        let at = start.as_ptr().cast();
        // SAFETY: the range is the mapping that was just created.
        unsafe {
            rustix::mm::madvise(at, size, Advice::LinuxDontDump)?;
            if let Err(error) = rustix::mm::mlock(at, size)
                && !WARNED.swap(true, Ordering::Relaxed)
            {
                tracing::warn!(%error, "secrets can't be locked into memory: raise LimitMEMLOCK");
            }
            // Copied last, because pages that are not locked yet could be swapped.
            ptr::copy_nonoverlapping(secret.as_ptr(), start.as_ptr(), secret.len());
        }
        Ok(pages)
    }
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `len` bytes are initialised, and nothing writes to them while `self` is shared.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, which `self` owns, and no reference into it is left.
        unsafe {
            slice::from_raw_parts_mut(self.start.as_ptr(), self.size).zeroize();
            // Unmapping also unlocks, and cannot fail for a mapped range.
            let _ = rustix::mm::munmap(self.start.as_ptr().cast(), self.size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's flags for the mapping that contains an address.
    fn flags_of(address: usize) -> Option<String> {
        let maps = std::fs::read_to_string("/proc/self/smaps").ok()?;
        let mut inside = false;
        for line in maps.lines() {
            let range = line.split(' ').next().and_then(|range| range.split_once('-'));
            let bounds = range.and_then(|(low, high)| {
                let parse = |text| usize::from_str_radix(text, 16).ok();
                Some(parse(low)?..parse(high)?)
            });
            match bounds {
                Some(bounds) => inside = bounds.contains(&address),
                None if inside && line.starts_with("VmFlags:") => return Some(line.to_owned()),
                None => {}
            }
        }
        None
    }

    #[test]
    fn a_secret_is_locked_and_excluded_from_dumps() {
        let secret = lock_secret(&SecretBytes::new(b"hunter2".to_vec()));
        assert_eq!(secret.expose(), b"hunter2");
        let address = secret.expose().as_ptr() as usize;
        assert_eq!(address % rustix::param::page_size(), 0);
        let flags = flags_of(address).unwrap();
        assert!(flags.contains(" dd"), "in no dump: {flags}");
        assert!(flags.contains(" lo"), "locked: {flags}");
        let copy = secret.clone();
        drop(secret);
        assert_eq!(copy.expose(), b"hunter2");
        drop(copy);
        // The pages are unmapped, or another thread has reused the address.
        let flags = flags_of(address).unwrap_or_default();
        assert!(!flags.contains(" lo"), "{flags}");
    }

    #[test]
    fn large_and_empty_secrets_are_kept() {
        let large = vec![7; 500 << 10];
        assert_eq!(lock_secret(&SecretBytes::new(large.clone())).expose(), large);
        assert!(lock_secret(&SecretBytes::new(Vec::new())).is_empty());
    }
}
