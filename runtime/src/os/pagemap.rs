//! Finds and discards the *private* pages of a private mapping: those that differ from its file, or from
//! zeros, because they were written.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use rustix::mm::{Advice, madvise};

/// `_IOWR('f', 16, struct pm_scan_arg)`, since Linux 6.7.
const PAGEMAP_SCAN: u32 = 0xc060_6610;
const IS_FILE: u64 = 1 << 2;
const IS_PRESENT: u64 = 1 << 3;
/// Also set for a page that is migrating.
const IS_SWAPPED: u64 = 1 << 4;
const IS_ZERO_PAGE: u64 = 1 << 5;
/// The ranges of one call; a scan continues where it ended.
const RANGES_MAX: usize = 32;

/// This process's page tables.
pub(crate) struct Pagemap(File);

/// The kernel's `struct pm_scan_arg`.
#[repr(C)]
#[derive(Default)]
struct Scan {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

impl Pagemap {
    /// `None` on an older kernel, and in a confined process.
    pub(crate) fn get() -> Option<&'static Self> {
        static OWN: LazyLock<Option<Pagemap>> = LazyLock::new(|| {
            let (pagemap, page) = (Pagemap(File::open("/proc/self/pagemap").ok()?), page_size());
            let (written, mut found) = (std::hint::black_box(vec![1_u8; 2 * page]), Vec::new());
            let aligned = &written[written.as_ptr().align_offset(page)..][..page];
            pagemap.private_pages(aligned, &mut found).ok()?;
            (found.first() == Some(&(0..page))).then_some(pagemap)
        });
        OWN.as_ref()
    }

    /// Replaces `found` with the offsets of the private pages of `memory`, which must be whole pages.
    pub(crate) fn private_pages(
        &self,
        memory: &[u8],
        found: &mut Vec<Range<usize>>,
    ) -> io::Result<()> {
        found.clear();
        let base = memory.as_ptr().addr() as u64;
        // Each has a start, an end and categories.
        let mut ranges = [[0_u64; 3]; RANGES_MAX];
        let mut scan = Scan {
            size: size_of::<Scan>() as u64,
            start: base,
            end: base + memory.len() as u64,
            vec_len: RANGES_MAX as u64,
            category_inverted: IS_FILE | IS_ZERO_PAGE,
            category_mask: IS_FILE | IS_ZERO_PAGE,
            category_anyof_mask: IS_PRESENT | IS_SWAPPED,
            ..Scan::default()
        };
        while scan.start < scan.end {
            scan.vec = ranges.as_mut_ptr().expose_provenance() as u64;
            // SAFETY: the kernel writes only `scan`, and at most `vec_len` entries of `ranges`.
            #[expect(unsafe_code, reason = "no library has this call")]
            let count =
                unsafe { libc::ioctl(self.0.as_raw_fd(), PAGEMAP_SCAN as _, &raw mut scan) };
            let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
            if scan.walk_end <= scan.start {
                return Err(io::Error::other("the scan made no progress"));
            }
            let offsets =
                |[start, end, _]: &[u64; 3]| (start - base) as usize..(end - base) as usize;
            found.extend(ranges[..count].iter().map(offsets));
            scan.start = scan.walk_end;
        }
        Ok(())
    }
}

pub(crate) fn page_size() -> usize {
    rustix::param::page_size()
}

/// Gives whole pages of a private mapping the contents of its file again, or zeros.
pub(crate) fn discard(memory: &mut [u8]) -> io::Result<()> {
    if !(memory.as_ptr().addr() | memory.len()).is_multiple_of(page_size()) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: only the contents of the borrowed bytes change.
    #[expect(unsafe_code, reason = "the call changes memory")]
    unsafe { madvise(memory.as_mut_ptr().cast(), memory.len(), Advice::LinuxDontNeed) }?;
    Ok(())
}

/// Keeps the pages of the `len` bytes from the start of `memory` apart. In a huge page, one write would make
/// 2 MiB private. A written page that the kernel has merged with its page of zeros would not count as private.
pub(crate) fn keep_pages_apart(memory: &mut [u8], len: usize) {
    for advice in [Advice::LinuxNoHugepage, Advice::LinuxUnmergeable] {
        // SAFETY: the advice changes neither contents nor permissions. A kernel without the feature refuses it.
        #[expect(unsafe_code, reason = "rustix treats all advice alike")]
        let _ = unsafe { madvise(memory.as_mut_ptr().cast(), len, advice) };
    }
}
