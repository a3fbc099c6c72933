//! Restores the contents of one linear memory.
//!
//! Outside a pool, a memory is a private mapping of its initial contents, so discarding a page restores it. Only what
//! start functions wrote must be copied beforehand.
//!
//! | the kernel | after a request |
//! |---|---|
//! | lists private pages | they are overwritten with their originals, and so cause no fault in the next request |
//! | does not | all pages are discarded |

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use wasmtime::{Result, ensure};

use crate::code::target::OWN;
use crate::os::pagemap::{Pagemap, discard, keep_pages_apart, page_size};

/// The largest memory that is compared as a whole, to find what start functions wrote.
const UNLISTED_MEMORY_MAX: usize = 4 << 20;
/// What a new instance costs besides its page faults, in faults.
const INSTANCE_FAULTS: usize = 128;
/// How many pages can be compared in the time of one fault.
const COMPARISONS_PER_FAULT: usize = 32;

static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; page_size()]);

/// What is needed to restore one memory.
pub(super) struct Pages {
    pagemap: Option<&'static Pagemap>,
    base: usize,
    saved_len: usize,
    len: usize,
    /// The pages that have been private, by their offset. `None` stands for zeros.
    originals: BTreeMap<usize, Option<Box<[u8]>>>,
    private: Vec<Range<usize>>,
    /// How often a private page was unchanged. Those of one large request slow all later ones.
    unchanged: usize,
}

impl Pages {
    /// `None` if the memory cannot be restored. An error leaves it damaged.
    pub(super) fn save(
        memory: &mut [u8],
        pagemap: Option<&'static Pagemap>,
    ) -> Result<Option<Self>> {
        let (base, len) = (memory.as_ptr().addr(), memory.len());
        let (originals, private) = Default::default();
        let mut pages =
            Self { pagemap, base, saved_len: len, len, originals, private, unchanged: 0 };
        keep_pages_apart(memory, len.max(OWN.memory_reservation() as usize));
        if let Some(pagemap) = pagemap {
            pagemap.private_pages(memory, &mut pages.private)?;
            for at in pages.private.iter().cloned().flat_map(offsets) {
                pages.originals.insert(at, copy(&memory[page(at)]));
            }
        } else if len <= UNLISTED_MEMORY_MAX {
            let before = memory.to_vec();
            discard(memory)?;
            let written = offsets(0..len).filter(|at| memory[page(*at)] != before[page(*at)]);
            pages.originals = written.map(|at| (at, copy(&before[page(at)]))).collect();
            pages.restore(memory)?;
        } else {
            return Ok(None);
        }
        Ok(Some(pages))
    }

    /// Fails if the memory has moved, or if a new instance would be cheaper from now on.
    pub(super) fn restore(&mut self, memory: &mut [u8]) -> Result<()> {
        ensure!(memory.as_ptr().addr() == self.base, "its memory has moved");
        self.len = memory.len();
        #[cfg(test)]
        let memory = super::tests::without_omitted_page(memory);
        let Some(pagemap) = self.pagemap else {
            discard(memory)?;
            for (at, original) in &self.originals {
                memory[page(*at)].copy_from_slice(original.as_deref().unwrap_or(&ZEROS));
            }
            return Ok(());
        };
        pagemap.private_pages(memory, &mut self.private)?;
        let mut changed = 0;
        for range in &self.private {
            let saved = range.start.min(self.saved_len)..range.end.min(self.saved_len);
            if self.originals.range(saved.clone()).count() * page_size() < saved.len() {
                discard(&mut memory[saved.clone()])?;
                for at in offsets(saved) {
                    self.originals.entry(at).or_insert_with(|| copy(&memory[page(at)]));
                }
            }
            for at in offsets(range.clone()) {
                let original = self.originals.get(&at).and_then(Option::as_deref).unwrap_or(&ZEROS);
                if memory[page(at)] == *original {
                    self.unchanged += 1;
                } else {
                    memory[page(at)].copy_from_slice(original);
                    changed += 1;
                }
            }
        }
        let replacement = COMPARISONS_PER_FAULT * (INSTANCE_FAULTS + changed);
        ensure!(self.unchanged <= replacement, "it has too many private pages");
        Ok(())
    }

    /// By how much the memory exceeds its logical size.
    pub(super) fn slack(&self) -> usize {
        self.len - self.saved_len
    }

    /// At most this much is kept in originals.
    pub(super) fn copies(&self) -> usize {
        self.originals.len() * page_size()
    }

    /// At most this much of the memory is resident.
    pub(super) fn resident(&self) -> usize {
        self.private.iter().map(Range::len).sum::<usize>().max(self.copies())
    }
}

fn offsets(range: Range<usize>) -> impl Iterator<Item = usize> {
    range.step_by(page_size())
}

fn page(at: usize) -> Range<usize> {
    at..at + page_size()
}

fn copy(page: &[u8]) -> Option<Box<[u8]>> {
    (*page != **ZEROS).then(|| page.into())
}
