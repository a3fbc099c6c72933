//! The checksums of a plain store's database, in a `-checksums` file that outlives a crash.
//!
//! SQLite's reads are checked as `page_sums` and `log_sums` describe. The file is synced with the
//! database, and until then every changed page is read from the log. A seal is written only after
//! the log is synced, so it may lag behind the log but never leads it.
//!
//! | number | content, in 8 big-endian bytes |
//! |---|---|
//! | 0 to 2 | the page size and the seal, as in a `-sums` file |
//! | 3 | 1 if the database has all sealed frames, so that the log may be gone |
//! | 4 | when the database was modified, as of its last sync |
//! | 5 | the number of *resets* |
//! | 6 to 9 | a note of the daemon |
//! | the rest | each page's checksum, or 0 |
//!
//! | when a process opens the database | result |
//! |---|---|
//! | the log lacks sealed frames | a reset: SQLite uses the frames before them |
//! | ... that the database has | a reset, which empties the log: its other frames would hide newer pages |
//! | another program has written the file, and changed pages | a reset, which forgets the pages' checksums |
//! | pages have changed otherwise | reading them fails |
//!
//! Every function blocks.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use super::log_sums::{EMPTY_SEAL, LogSums, digest, sealed_pieces};
use super::page_sums::{PageSums, UNKNOWN, beside, options};

const SUFFIX: &str = "-checksums";
const SEAL: u64 = 1;
const COPIED: u64 = 3;
const MODIFIED: u64 = 4;
const RESETS: u64 = 5;
const NOTE: u64 = 6;
pub(super) const HEADER_NUMBERS: u64 = 10;

/// The header of a log, and the frames that have its salts.
#[derive(Default)]
struct FoundLog {
    salt: Option<u32>,
    pieces: Vec<u64>,
    pages: BTreeSet<u64>,
}

impl PageSums {
    /// Gives a database that is not open its checksums, unless it has them. Those of the pages
    /// beyond `known_bytes` stay unknown.
    pub fn create_durable(database: &Path, known_bytes: u64) -> io::Result<()> {
        if Self::durable(database)?.is_some() {
            return Ok(());
        }
        let (source, mut size) = (options().open(database)?, [0; 2]);
        source.read_exact_at(&mut size, 16)?;
        let page_size = if size == [0, 1] { 65536 } else { u16::from_be_bytes(size).into() };
        if !is_page_size(page_size) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let (metadata, mut page) = (source.metadata()?, vec![0; page_size as usize]);
        let mut numbers = vec![page_size, EMPTY_SEAL[0], EMPTY_SEAL[1], 0, modified(&metadata)];
        numbers.resize(HEADER_NUMBERS as usize, 0);
        for index in 0..known_bytes.min(metadata.len()) / page_size {
            source.read_exact_at(&mut page, index * page_size)?;
            numbers.push(Self::checksum(&page));
        }
        let path = beside(database, SUFFIX);
        let file = options().create(true).truncate(true).open(&path)?;
        let sums = Self::new(file, page_size, Some(database));
        sums.write_numbers(0, &numbers).inspect_err(|_| drop(fs::remove_file(&path)))
    }

    /// The checksums of a plain store's database, unless their file is missing or has lost its header.
    pub fn durable(database: &Path) -> io::Result<Option<Self>> {
        let file = match options().open(beside(database, SUFFIX)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            // A disk that has failed can still be read.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                options().write(false).open(beside(database, SUFFIX))?
            }
            opened => opened?,
        };
        let mut sums = Self::new(file, 0, Some(database));
        sums.page_size = match sums.numbers::<{ HEADER_NUMBERS as usize }>(0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            header => header?[0],
        };
        Ok(is_page_size(sums.page_size).then_some(sums))
    }

    /// How often the database has lost commits, or was changed by another program.
    pub fn resets(&self) -> io::Result<u64> {
        self.numbers(RESETS).map(|[resets]| resets)
    }

    /// Four numbers that stay with the database. They are zero at first.
    pub fn note(&self) -> io::Result<[u64; 4]> {
        self.numbers(NOTE)
    }

    /// Replaces the note durably.
    pub fn set_note(&self, note: [u64; 4]) -> io::Result<()> {
        self.write_numbers(NOTE, &note).and_then(|()| self.file.sync_data())
    }

    /// The first of these pages of the file that is damaged. One without a checksum gets that of its
    /// content, so no checkpoint may have written them since they were read.
    pub fn first_damaged(&self, pages: &[(u32, &[u8])]) -> io::Result<Option<u32>> {
        for &(page, data) in pages {
            let found = Self::checksum(data);
            match self.get(page.into())? {
                // On a full disk, it stays unknown.
                UNKNOWN if data.len() as u64 == self.page_size => _ = self.set(page.into(), found),
                sum if sum != found => return Ok(Some(page)),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Whether the log lacks committed frames. SQLite may use it meanwhile.
    pub fn has_lost_commits(&self, database: &Path) -> io::Result<bool> {
        let seal: [u64; 3] = self.numbers(SEAL)?;
        let log = self.read_log(database)?;
        // The sealed frames change only after the seal was withdrawn, or they were copied.
        let [end, _, copied] = self.numbers(SEAL)?;
        let is_in_force = end >> 32 == seal[0] >> 32 && end <= seal[0];
        Ok(is_in_force && log.lacks([seal[0], seal[1], copied]))
    }
}

impl PageSums {
    /// Applies the module's table, before this process has a connection to the database.
    pub(super) fn recover(&self, database: &Path) -> io::Result<()> {
        let mut state = self.log.lock();
        if state.is_loaded() {
            return Ok(());
        }
        let [end, sum, copied, stamp, resets] = self.numbers(SEAL)?;
        let mut log = self.read_log(database)?;
        let is_lost = log.lacks([end, sum, copied]);
        if is_lost {
            log.pages.clear();
        }
        let found = modified(&database.metadata()?);
        // A partial checkpoint changes the date too. Another program's would have ended the log.
        let is_in_use = !is_lost && copied == 0 && sealed_pieces(end) > 0;
        let is_foreign = found != stamp && !is_in_use && self.differs(database, &log.pages)?;
        if is_lost || is_foreign {
            // Counted first, so that no crash hides it.
            self.write_numbers(RESETS, &[resets.wrapping_add(1)])?;
            self.file.sync_data()?;
            if is_lost && copied == 1 {
                let file = options().open(beside(database, "-wal"))?;
                file.set_len(0).and_then(|()| file.sync_data())?;
                log.pieces.clear();
            }
            self.write_seal(EMPTY_SEAL)?;
        }
        if is_foreign {
            self.file.set_len(8 * HEADER_NUMBERS)?;
            self.file.sync_data()?;
        }
        if found != stamp {
            // If this fails, the pages are compared again the next time.
            let _ = self.write_numbers(MODIFIED, &[found]);
        }
        *state = LogSums::unsealed(log.pieces);
        Ok(())
    }

    /// Follows the sync that completes a checkpoint.
    pub(super) fn record_checkpoint(&self) -> io::Result<()> {
        let Some(database) = &self.durable else { return Ok(()) };
        let stamp = database.metadata().map_or(0, |it| modified(&it));
        self.write_numbers(COPIED, &[1, stamp]).and_then(|()| self.file.sync_data())
    }

    pub(super) fn write_seal(&self, [end, digest]: [u64; 2]) -> io::Result<()> {
        self.write_numbers(SEAL, &[end, digest, 0][..2 + usize::from(self.is_durable())])
    }

    /// Whether a page of the file differs from its checksum, other than those in the log.
    fn differs(&self, database: &Path, logged: &BTreeSet<u64>) -> io::Result<bool> {
        let file = options().write(false).open(database)?;
        for page in (1..=file.metadata()?.len() / self.page_size).filter(|it| !logged.contains(it))
        {
            if self.get(page)? != UNKNOWN && self.is_damaged(&file, page as u32)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read_log(&self, database: &Path) -> io::Result<FoundLog> {
        let mut log = FoundLog::default();
        let file = match options().write(false).open(beside(database, "-wal")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(log),
            opened => opened?,
        };
        let read = |data: &mut [u8], piece| match file.read_exact_at(data, self.offset_of(piece)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            outcome => outcome.map(|()| true),
        };
        let number = |bytes: &[u8]| bytes.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
        let (mut header, mut frame) = ([0; 32], vec![0; 24 + self.page_size as usize]);
        if !read(&mut header, 0)? {
            return Ok(log);
        }
        log.salt = Some(number(&header[16..]));
        log.pieces.push(Self::checksum(&header));
        while read(&mut frame, log.pieces.len())?
            && frame[8..16] == header[16..24]
            && number(&frame) != 0
        {
            log.pages.insert(number(&frame).into());
            log.pieces.extend([&frame[..24], &frame[24..]].map(Self::checksum));
        }
        Ok(log)
    }

    fn numbers<const N: usize>(&self, first: u64) -> io::Result<[u64; N]> {
        let mut bytes = [[0; 8]; N];
        self.file.read_exact_at(bytes.as_flattened_mut(), 8 * first)?;
        Ok(bytes.map(u64::from_be_bytes))
    }

    fn write_numbers(&self, first: u64, numbers: &[u64]) -> io::Result<()> {
        let bytes = Vec::from_iter(numbers.iter().flat_map(|it| it.to_be_bytes()));
        self.file.write_all_at(&bytes, 8 * first)
    }
}

impl FoundLog {
    fn lacks(&self, [end, expected, copied]: [u64; 3]) -> bool {
        let is_superseded = copied == 1 && self.salt != Some((end >> 32) as u32);
        let sealed = self.pieces.get(..sealed_pieces(end));
        !is_superseded && sealed.is_none_or(|pieces| digest(0, pieces) != expected)
    }
}

fn is_page_size(bytes: u64) -> bool {
    bytes.is_power_of_two() && (512..=65536).contains(&bytes)
}

fn modified(file: &Metadata) -> u64 {
    file.mtime().wrapping_mul(1_000_000_000).wrapping_add(file.mtime_nsec()).cast_unsigned()
}
