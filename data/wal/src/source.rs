//! The committed state of one database: its file, overlaid with the frames of its log.
//!
//! A checkpoint writes only pages that have a frame, and those are read from the log. So reading
//! needs no lock against SQLite, as long as every frame is scanned before it is checkpointed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files::{Stamp, missing, read_at};
use crate::log::{Cursor, Log, Transaction, damaged};
use crate::page_set::PageSet;
use crate::seal::Seal;
use crate::segment::{check_size, number_at};
use crate::{StoreFile, StoreFiles, invalid};

/// The frames after which a checkpoint is due: SQLite's default.
const CHECKPOINT_FRAMES: u32 = 1000;
/// The frames of a transaction that is cheap to read again at every scan.
const UNCONFIRMED_FRAMES_MAX: u32 = 16;
/// The pages that share an entry of the index.
const GROUP: u32 = 16;
/// The page that SQLite reserves for locks, and never writes, is at most this large.
const LOCK_PAGE_BYTES_MAX: u64 = 65536;
/// A log restarts at most once between two checkpoints, so the second attempt to read it succeeds.
const ATTEMPTS_MAX: usize = 3;

/// Returns the first damaged one of the pages that were read from the database file at a path.
pub type PageCheck = fn(&Path, &[(u32, &[u8])]) -> io::Result<Option<u32>>;

pub(crate) struct Source {
    pub(crate) check: Option<PageCheck>,
    file: StoreFile,
    inode: u64,
    /// The file with the log's seal.
    sums: Option<File>,
    pub(crate) page_size: u32,
    /// The committed length.
    pub(crate) pages: u32,
    /// The end of the last transaction, unless the log is empty.
    cursor: Option<Cursor>,
    /// The newest frame of each page, or 0, by the page number divided by [`GROUP`].
    index: BTreeMap<u32, [u32; GROUP as usize]>,
    /// The start of the last transaction, while SQLite may still overwrite it. It does so if the
    /// commit fails after its last frame was written, for example in `fsync`.
    unconfirmed: Option<Cursor>,
    /// The file after the last checkpoint, or `None` during one.
    stamp: Option<Stamp>,
    /// The frames that a complete checkpoint has copied into the file.
    checkpointed: u32,
    /// Whether a checkpoint may have copied all frames, after which SQLite restarts the log.
    may_restart: bool,
}

/// Identifies a committed state of a database, also after a restart of the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileMark {
    inode: u64,
    pub(crate) pages: u32,
    log: Option<Cursor>,
    /// Present if the file alone held that state.
    file: Option<Stamp>,
}

impl Source {
    pub(crate) fn open(files: &StoreFiles, file: StoreFile) -> io::Result<Self> {
        for _ in 0..ATTEMPTS_MAX {
            let mut source = Self::without_log(files, file)?;
            let Some(log) = Log::open(files, file)? else { return Ok(source) };
            source.follow_restart(Some(&log))?;
            while let Some(transaction) = source.next_transaction(files, &log)? {
                source.accept(&transaction);
            }
            // An earlier checkpoint may have been complete.
            source.may_restart = true;
            if log.is_current()? {
                return Ok(source);
            }
        }
        Err(foreign_change(file))
    }

    fn without_log(files: &StoreFiles, file: StoreFile) -> io::Result<Self> {
        let stamp = files.stamp(file)?;
        if stamp.bytes == 0 {
            return Err(missing(file));
        }
        let mut header = [0; 18];
        read_at(files.database(file, stamp.inode)?, &mut header, 0)?;
        let page_size = match u16::from_be_bytes([header[16], header[17]]) {
            1 => 65536,
            size => u32::from(size),
        };
        if !header.starts_with(b"SQLite format 3\0") || check_size(page_size, 1).is_err() {
            let name = file.name();
            return Err(invalid(format!(
                "the store's file {name} is damaged: it is not a database"
            )));
        }
        let pages = stamp.bytes.div_ceil(page_size.into());
        check_size(page_size, pages)?;
        Ok(Self {
            check: None,
            file,
            inode: stamp.inode,
            sums: files.sums(file)?,
            page_size,
            pages: pages as u32,
            cursor: None,
            index: BTreeMap::new(),
            unconfirmed: None,
            stamp: Some(stamp),
            checkpointed: 0,
            may_restart: true,
        })
    }

    /// Accepts the transactions that were committed since the last scan, and returns their number.
    /// `before` sees each one while the previous version of its pages can still be read.
    pub(crate) fn scan(
        &mut self,
        files: &StoreFiles,
        mut before: impl FnMut(&Self, &Log, &Transaction) -> io::Result<()>,
    ) -> io::Result<u64> {
        let mut count = 0;
        for _ in 0..ATTEMPTS_MAX {
            // Read first, because SQLite may commit or restart the log meanwhile.
            let seal = Seal::read(self.sums.as_ref())?;
            count += self.scan_log(files, &mut before)?;
            if seal.is_reached(self.cursor) {
                return Ok(count);
            }
        }
        Err(damaged())
    }

    fn scan_log(
        &mut self,
        files: &StoreFiles,
        before: &mut impl FnMut(&Self, &Log, &Transaction) -> io::Result<()>,
    ) -> io::Result<u64> {
        let Some(log) = self.current_log(files)? else { return Ok(0) };
        let mut count = 0;
        while let Some(transaction) = self.next_transaction(files, &log)? {
            before(self, &log, &transaction)?;
            self.accept(&transaction);
            count += 1;
        }
        // A new transaction confirms its predecessor by continuing its checksum.
        if count == 0 {
            self.check_last_transaction(&log)?;
        }
        Ok(count)
    }

    /// Reads the newest scanned version of some pages.
    pub(crate) fn read(&mut self, files: &StoreFiles, pages: &[u32]) -> io::Result<Vec<u8>> {
        let mut data = vec![0; pages.len() * self.page_size as usize];
        for _ in 0..ATTEMPTS_MAX {
            let log = self.current_log(files)?;
            let outcome = self.read_from(files, log.as_ref(), pages, &mut data);
            if log.map_or(Ok(true), |log| log.is_current())? {
                return outcome.map(|()| data);
            }
        }
        Err(foreign_change(self.file))
    }

    /// As [`Self::read`], from a log that cannot restart meanwhile.
    pub(crate) fn read_from(
        &self,
        files: &StoreFiles,
        log: Option<&Log>,
        pages: &[u32],
        data: &mut [u8],
    ) -> io::Result<()> {
        let mut opened = None;
        for (page, buffer) in pages.iter().zip(data.chunks_exact_mut(self.page_size as usize)) {
            if let Some((log, frame)) = log.zip(self.frame(*page)) {
                log.read_page(frame, buffer)?;
                continue;
            }
            let database = opened.map_or_else(|| files.database(self.file, self.inode), Ok)?;
            opened = Some(database);
            // SQLite also reads zeros beyond the end of the file.
            read_at(database, buffer, u64::from(page - 1) * u64::from(self.page_size))?;
        }
        Ok(())
    }

    /// The first damaged one of the pages that were just read. The log has its own checksums.
    pub(crate) fn first_damaged(
        &self,
        files: &StoreFiles,
        pages: &[u32],
        data: &[u8],
    ) -> io::Result<Option<(StoreFile, u32)>> {
        let Some(check) = self.check else { return Ok(None) };
        let pages = pages.iter().copied().zip(data.chunks_exact(self.page_size as usize));
        let pages = Vec::from_iter(pages.filter(|(page, _)| self.frame(*page).is_none()));
        let damaged = match pages.first() {
            None => None,
            // The header states the length if its two change counters agree.
            Some((1, it)) if it[24..28] == it[92..96] && number_at(it, 28) > self.pages => {
                Some(self.pages + 1)
            }
            Some(_) => check(&files.path(self.file), &pages)?,
        };
        Ok(damaged.map(|page| (self.file, page)))
    }

    /// Fails if the pages that were read so far may not be those of the scanned transactions.
    pub(crate) fn verify(&mut self, files: &StoreFiles) -> io::Result<()> {
        self.check_stamp(files)?;
        self.current_log(files)?.map_or(Ok(()), |log| self.check_last_transaction(&log))
    }

    /// Compares the scanned frames with SQLite's own count, while no transaction writes.
    pub(crate) fn confirm(&mut self, committed_frames: u32) -> io::Result<()> {
        if committed_frames != self.frames() {
            return Err(withdrawn_commit());
        }
        self.unconfirmed = None;
        Ok(())
    }

    pub(crate) fn needs_confirmation(&self) -> bool {
        self.unconfirmed.is_some_and(|start| self.frames() - start.frames > UNCONFIRMED_FRAMES_MAX)
    }

    /// Whether the log is long, or the file would shrink.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        let bytes = u64::from(self.pages) * u64::from(self.page_size);
        self.frames() > self.checkpointed
            && (self.frames() >= CHECKPOINT_FRAMES
                || self.stamp.is_some_and(|stamp| stamp.bytes > bytes))
    }

    pub(crate) fn begin_checkpoint(&mut self, files: &StoreFiles) -> io::Result<()> {
        self.check_stamp(files)?;
        self.stamp = None;
        self.may_restart = true;
        Ok(())
    }

    /// `copied` is the number of frames that the file now holds.
    pub(crate) fn end_checkpoint(&mut self, files: &StoreFiles, copied: u32) -> io::Result<()> {
        self.stamp = Some(files.stamp(self.file)?);
        self.current_log(files)?;
        if self.may_restart && copied == self.frames() {
            self.checkpointed = copied;
        }
        Ok(())
    }

    pub(crate) fn mark(&self) -> FileMark {
        let file = self.stamp.filter(|_| self.checkpointed == self.frames());
        FileMark { inode: self.inode, pages: self.pages, log: self.cursor, file }
    }

    /// The pages that changed since `mark`, if the files still tell.
    pub(crate) fn changes_since(
        &self,
        files: &StoreFiles,
        mark: &FileMark,
    ) -> io::Result<Option<PageSet>> {
        let log = Log::open(files, self.file)?;
        let is_scanned = |cursor: &Cursor| {
            self.cursor.is_some_and(|own| own.salts == cursor.salts && own.frames >= cursor.frames)
        };
        let known_frames = match (mark.log.filter(is_scanned), log) {
            _ if mark.inode != self.inode => return Ok(None),
            (Some(cursor), Some(log)) if log.contains(cursor)? => cursor.frames,
            _ if mark.file.is_some() && mark.file == self.stamp => 0,
            _ => return Ok(None),
        };
        let mut changed = PageSet::default();
        for (group, frames) in &self.index {
            let pages = (group * GROUP..).zip(frames).filter(|(_, frame)| **frame > known_frames);
            pages.for_each(|(page, _)| changed.insert(page));
        }
        changed.insert_between(mark.pages.min(self.pages), self.pages);
        Ok(Some(changed))
    }

    fn frames(&self) -> u32 {
        self.cursor.map_or(0, |cursor| cursor.frames)
    }

    fn frame(&self, page: u32) -> Option<u32> {
        let frames = self.index.get(&(page / GROUP))?;
        Some(frames[(page % GROUP) as usize]).filter(|frame| *frame != 0)
    }

    fn current_log(&mut self, files: &StoreFiles) -> io::Result<Option<Log>> {
        let log = Log::open(files, self.file)?;
        self.follow_restart(log.as_ref())?;
        Ok(log)
    }

    /// Forgets the frames of a log that SQLite has restarted or truncated.
    fn follow_restart(&mut self, log: Option<&Log>) -> io::Result<()> {
        let start = log.map(Log::start);
        if start.map(|start| start.salts) == self.cursor.map(|cursor| cursor.salts) {
            return Ok(());
        }
        let seal = Seal::read(self.sums.as_ref())?;
        if self.cursor.is_some_and(|cursor| seal.is_for(cursor)) {
            return Err(damaged());
        }
        if !self.may_restart || log.is_some_and(|log| log.page_size() != self.page_size) {
            return Err(foreign_change(self.file));
        }
        self.cursor = start;
        self.index.clear();
        self.unconfirmed = None;
        self.checkpointed = 0;
        Ok(())
    }

    fn next_transaction(&self, files: &StoreFiles, log: &Log) -> io::Result<Option<Transaction>> {
        let Some(cursor) = self.cursor else { return Ok(None) };
        let Some(transaction) = log.transaction(cursor)? else { return Ok(None) };
        if transaction.file_pages > self.pages {
            // As SQLite checks before a checkpoint: a small log cannot claim a huge database.
            let unlogged = transaction.file_pages.saturating_sub(transaction.end.frames);
            let bytes = u64::from(unlogged) * u64::from(self.page_size);
            if bytes > files.stamp(self.file)?.bytes + LOCK_PAGE_BYTES_MAX {
                let name = self.file.name();
                return Err(invalid(format!(
                    "the store's file {name} is damaged: it is too short"
                )));
            }
        }
        Ok(Some(transaction))
    }

    fn accept(&mut self, transaction: &Transaction) {
        for (frame, page) in (self.frames() + 1..).zip(&transaction.pages) {
            self.index.entry(page / GROUP).or_default()[(page % GROUP) as usize] = frame;
        }
        self.unconfirmed = self.cursor.replace(transaction.end);
        self.pages = transaction.file_pages;
        self.may_restart = false;
    }

    fn check_last_transaction(&self, log: &Log) -> io::Result<()> {
        let Some(start) = self.unconfirmed else { return Ok(()) };
        let end = log.transaction(start)?.map(|transaction| transaction.end);
        match end == self.cursor || !log.is_current()? {
            true => Ok(()),
            false if self.sums.is_some() => Err(damaged()),
            false => Err(withdrawn_commit()),
        }
    }

    fn check_stamp(&self, files: &StoreFiles) -> io::Result<()> {
        let found = files.stamp(self.file)?;
        match self.stamp.is_none_or(|stamp| stamp == found) {
            true => Ok(()),
            false => Err(foreign_change(self.file)),
        }
    }
}

fn foreign_change(file: StoreFile) -> io::Error {
    invalid(format!("the store's file {} was changed outside the store's log", file.name()))
}

fn withdrawn_commit() -> io::Error {
    invalid("a commit failed after it was written to the store's log")
}
