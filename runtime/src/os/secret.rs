//! Memory for secrets: never swapped to a disk, in no core dump, overwritten when it is let go.
#![expect(unsafe_code, reason = "the kernel is told about pages by their address")]

use std::io;
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::mm::{Advice, MapFlags, ProtFlags};
use skep_api::SecretBytes;
use zeroize::Zeroize;

/// Whether it was said that secrets can't be locked: once is enough.
static WARNED: AtomicBool = AtomicBool::new(false);

/// The same secret, in pages of its own that are kept from disks. Where they can't be had, it stays
/// where it is, and the log says so.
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

/// Pages with a secret in them.
struct Pages {
    start: NonNull<u8>,
    /// How many bytes the secret has.
    len: usize,
    /// How many bytes the pages have.
    size: usize,
}

// SAFETY: the pages are this value's alone; they are written when it is made and when it is dropped,
// and only read between.
unsafe impl Send for Pages {}
// SAFETY: as above.
unsafe impl Sync for Pages {}

impl Pages {
    fn new(secret: &[u8]) -> io::Result<Self> {
        let page = rustix::param::page_size();
        let size = secret.len().next_multiple_of(page);
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE);
        // SAFETY: the kernel chooses a new place: no memory of ours is touched.
        let start = unsafe { rustix::mm::mmap_anonymous(ptr::null_mut(), size, access, flags)? };
        let start = NonNull::new(start.cast::<u8>()).ok_or(io::ErrorKind::OutOfMemory)?;
        let pages = Self { start, len: secret.len(), size };
        let at = start.as_ptr().cast();
        // SAFETY: the range is the mapping that was just made.
        unsafe {
            rustix::mm::madvise(at, size, Advice::LinuxDontDump)?;
            if let Err(error) = rustix::mm::mlock(at, size)
                && !WARNED.swap(true, Ordering::Relaxed)
            {
                tracing::warn!(%error, "secrets can't be locked into memory: raise LimitMEMLOCK");
            }
            // After that: what is not locked yet could go to a disk.
            ptr::copy_nonoverlapping(secret.as_ptr(), start.as_ptr(), secret.len());
        }
        Ok(pages)
    }
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: so many bytes were written there, and nobody writes while `self` is shared.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: the mapping is ours, whole, and nobody has a reference into it any more.
        unsafe {
            slice::from_raw_parts_mut(self.start.as_ptr(), self.size).zeroize();
            // Unmapping unlocks. It fails for no range that was mapped.
            let _ = rustix::mm::munmap(self.start.as_ptr().cast(), self.size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the kernel says of the mapping around an address.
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
    fn a_secret_lies_in_pages_that_no_disk_sees() {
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
        // The pages are gone, or another thread has them by now.
        let flags = flags_of(address).unwrap_or_default();
        assert!(!flags.contains(" lo"), "{flags}");
    }

    #[test]
    fn a_large_secret_and_none_at_all() {
        let large = vec![7; 500 << 10];
        assert_eq!(lock_secret(&SecretBytes::new(large.clone())).expose(), large);
        assert!(lock_secret(&SecretBytes::new(Vec::new())).is_empty());
    }
}
