//! The pages that one follower still needs.
//!
//! A round sends the pages as they were when it began. If a transaction changes a page that the
//! round has yet to send, the old version is saved in memory. If those become too many, or the file
//! shrinks, the round is abandoned and its remaining pages join the next one. So a follower delays
//! nothing, and reaches a commit as long as it reads faster than different pages change.

use std::collections::BTreeMap;
use std::io;

use crate::log::{Log, Transaction};
use crate::page_set::PageSet;
use crate::segment::DATA_BYTES_MAX;
use crate::source::Source;
use crate::{End, Progress, Segment, StoreFile, StoreFiles};

/// The old pages that one round keeps in memory: as much as a log holds between two checkpoints.
const SAVED_BYTES_MAX: usize = 4 << 20;

pub(crate) struct Follower {
    /// The pages for the next round, by file.
    changed: [PageSet; 2],
    round: Option<Round>,
    /// The file and page at which sending continues. Keeping it when a round is abandoned stops
    /// often-changed pages from starving the others.
    next: (StoreFile, u32),
    /// The state at its last commit.
    pub(crate) reached: Option<Progress>,
    /// The first damaged page that was read for it.
    pub(crate) damage: Option<(StoreFile, u32)>,
}

struct Round {
    state: Progress,
    remaining: [PageSet; 2],
    saved: BTreeMap<(StoreFile, u32), Vec<u8>>,
    saved_bytes: usize,
}

impl Follower {
    pub(crate) fn new(changed: [PageSet; 2]) -> Self {
        Self { changed, round: None, next: (StoreFile::KeyValue, 1), reached: None, damage: None }
    }

    pub(crate) fn is_in_round(&self) -> bool {
        self.round.is_some()
    }

    pub(crate) fn is_current(&self) -> bool {
        self.round.is_none() && self.changed.iter().all(PageSet::is_empty)
    }

    /// Records a transaction that `source` is about to accept.
    pub(crate) fn record(
        &mut self,
        files: &StoreFiles,
        (file, source, log): (StoreFile, &Source, &Log),
        transaction: &Transaction,
    ) -> io::Result<()> {
        if let Some(round) = &mut self.round
            && !round.save(files, (file, source, log), transaction, &mut self.damage)?
            && let Some(abandoned) = self.round.take()
        {
            for (changed, remaining) in self.changed.iter_mut().zip(abandoned.remaining) {
                changed.merge(remaining);
            }
        }
        let changed = &mut self.changed[file.index()];
        transaction.pages.iter().for_each(|page| changed.insert(*page));
        changed.insert_between(source.pages, transaction.file_pages);
        Ok(())
    }

    /// The next segment. If no round is under way, one begins at `state`.
    pub(crate) fn read(
        &mut self,
        files: &StoreFiles,
        sources: &mut [Source; 2],
        state: Progress,
    ) -> io::Result<Option<Segment>> {
        let mut round = self.round.take().unwrap_or_else(|| {
            let mut remaining = std::mem::take(&mut self.changed);
            for (pages, source) in remaining.iter_mut().zip(sources.iter()) {
                pages.truncate(source.pages);
            }
            Round { state, remaining, saved: BTreeMap::new(), saved_bytes: 0 }
        });
        let Some((file, first)) = round.first_from(self.next) else {
            self.reached = Some(round.state);
            return Ok(None);
        };
        let source = &mut sources[file.index()];
        let page_size = source.page_size as usize;
        let remaining = &mut round.remaining[file.index()];
        let pages = Vec::from_iter(remaining.starting_at(first).take(DATA_BYTES_MAX / page_size));
        let mut data = source.read(files, &pages)?;
        self.damage = self.damage.or(source.first_damaged(files, &pages, &data)?);
        for (page, buffer) in pages.iter().zip(data.chunks_exact_mut(page_size)) {
            remaining.remove(*page);
            self.next = (file, page + 1);
            if let Some(saved) = round.saved.remove(&(file, *page)) {
                buffer.copy_from_slice(&saved);
                round.saved_bytes -= page_size;
            }
        }
        let file_pages = round.state.mark.0[file.index()].pages;
        if !round.remaining.iter().all(PageSet::is_empty) {
            self.round = Some(round);
            return Segment::new(file, file_pages, &pages, &data, End::More).map(Some);
        }
        sources.iter_mut().try_for_each(|source| source.verify(files))?;
        self.next = (StoreFile::KeyValue, 1);
        self.reached = Some(round.state);
        Segment::new(file, file_pages, &pages, &data, End::Commit).map(Some)
    }
}

impl Round {
    /// The first remaining page from a position on, wrapping around through both files.
    fn first_from(&self, (file, page): (StoreFile, u32)) -> Option<(StoreFile, u32)> {
        let other = StoreFile::ALL[1 - file.index()];
        [(file, page), (other, 1), (file, 1)].into_iter().find_map(|(file, page)| {
            Some((file, self.remaining[file.index()].starting_at(page).next()?))
        })
    }

    /// Saves the remaining pages that `transaction` changes. Returns whether the round can go on.
    fn save(
        &mut self,
        files: &StoreFiles,
        (file, source, log): (StoreFile, &Source, &Log),
        transaction: &Transaction,
        damage: &mut Option<(StoreFile, u32)>,
    ) -> io::Result<bool> {
        let remaining = &self.remaining[file.index()];
        if remaining.starting_at(transaction.file_pages + 1).next().is_some() {
            return Ok(false);
        }
        for &page in &transaction.pages {
            if !remaining.contains(page) || self.saved.contains_key(&(file, page)) {
                continue;
            }
            let mut old = vec![0; source.page_size as usize];
            self.saved_bytes += old.len();
            if self.saved_bytes > SAVED_BYTES_MAX {
                return Ok(false);
            }
            source.read_from(files, Some(log), &[page], &mut old)?;
            *damage = damage.or(source.first_damaged(files, &[page], &old)?);
            self.saved.insert((file, page), old);
        }
        Ok(true)
    }
}
