//! Reads SQLite's write-ahead log, as <https://sqlite.org/fileformat2.html#walformat> specifies it.
//!
//! A frame is valid if it has the header's salts, and a checksum that continues its predecessor's.
//! A transaction ends with a frame that states the database's length. Frames after the last such
//! frame belong to an open or rolled-back transaction, and SQLite overwrites them in place.

use std::fs::File;
use std::io;

use serde::{Deserialize, Serialize};

use crate::files::read_at;
use crate::segment::{check_size, number_at};
use crate::{StoreFile, StoreFiles, invalid};

const HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;
/// Its lowest bit is set if checksums read words as big-endian.
const MAGIC: u32 = 0x377f_0682;
const VERSION: u32 = 3_007_000;

/// A log with a valid header.
pub(crate) struct Log {
    file: File,
    header: [u8; HEADER_BYTES],
}

/// The end of a transaction in a log, or the start of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// They change whenever SQLite restarts the log.
    pub(crate) salts: [u32; 2],
    pub(crate) frames: u32,
    checksum: [u32; 2],
}

/// A committed transaction.
pub(crate) struct Transaction {
    /// The page in each of its frames.
    pub(crate) pages: Vec<u32>,
    /// The length of the database afterwards.
    pub(crate) file_pages: u32,
    pub(crate) end: Cursor,
}

impl Log {
    /// Returns `None` for a log that SQLite would treat as empty.
    pub(crate) fn open(files: &StoreFiles, database: StoreFile) -> io::Result<Option<Self>> {
        let Some(file) = files.log(database)? else { return Ok(None) };
        let mut header = [0; HEADER_BYTES];
        if !read_at(&file, &mut header, 0)? || number_at(&header, 0) & !1 != MAGIC {
            return Ok(None);
        }
        let log = Self { file, header };
        if log.checksum([0, 0], &header[..24]) != log.start().checksum {
            return Ok(None);
        }
        if number_at(&header, 4) != VERSION {
            return Err(invalid(format!("{} has an unknown version", database.log_name())));
        }
        check_size(log.page_size(), 1)?;
        Ok(Some(log))
    }

    pub(crate) fn page_size(&self) -> u32 {
        number_at(&self.header, 8)
    }

    pub(crate) fn start(&self) -> Cursor {
        Cursor { salts: pair_at(&self.header, 16), frames: 0, checksum: pair_at(&self.header, 24) }
    }

    /// Whether the log has not restarted since it was opened. SQLite replaces the header before it
    /// overwrites a frame, so this validates the frames that were read earlier.
    pub(crate) fn is_current(&self) -> io::Result<bool> {
        let mut header = [0; HEADER_BYTES];
        Ok(read_at(&self.file, &mut header, 0)? && header == self.header)
    }

    /// Whether `cursor` lies in this log, judging by the frame before it.
    pub(crate) fn contains(&self, cursor: Cursor) -> io::Result<bool> {
        if cursor.frames == 0 {
            return Ok(cursor == self.start());
        }
        let mut header = [0; FRAME_HEADER_BYTES];
        Ok(read_at(&self.file, &mut header, self.offset(cursor.frames))?
            && cursor.salts == self.start().salts
            && (pair_at(&header, 8), pair_at(&header, 16)) == (cursor.salts, cursor.checksum))
    }

    /// The transaction after `cursor`, if it is complete.
    pub(crate) fn transaction(&self, mut cursor: Cursor) -> io::Result<Option<Transaction>> {
        let mut frame = vec![0; FRAME_HEADER_BYTES + self.page_size() as usize];
        let mut pages = Vec::new();
        while let Some(number) = cursor.frames.checked_add(1)
            && read_at(&self.file, &mut frame, self.offset(number))?
            && pair_at(&frame, 8) == cursor.salts
        {
            let checksum = self.frame_checksum(cursor.checksum, &frame);
            let [page, file_pages] = pair_at(&frame, 0);
            if page == 0 || checksum != pair_at(&frame, 16) {
                break;
            }
            check_size(self.page_size(), page.max(file_pages).into())?;
            pages.push(page);
            cursor = Cursor { frames: number, checksum, ..cursor };
            if file_pages != 0 {
                return Ok(Some(Transaction { pages, file_pages, end: cursor }));
            }
        }
        Ok(None)
    }

    /// Reads the page in a committed frame, counted from 1. It may have been damaged since its scan.
    pub(crate) fn read_page(&self, frame: u32, page: &mut [u8]) -> io::Result<()> {
        // One read, from the checksum in the previous header on.
        let before = if frame == 1 { 8 } else { 8 + page.len() };
        let mut bytes = vec![0; before + FRAME_HEADER_BYTES + page.len()];
        let is_whole = read_at(&self.file, &mut bytes, self.offset(frame) - before as u64)?;
        let frame = &bytes[before..];
        let expected = (self.start().salts, self.frame_checksum(pair_at(&bytes, 0), frame));
        if !is_whole || (pair_at(frame, 8), pair_at(frame, 16)) != expected {
            return Err(damaged());
        }
        page.copy_from_slice(&frame[FRAME_HEADER_BYTES..]);
        Ok(())
    }

    fn frame_checksum(&self, previous: [u32; 2], frame: &[u8]) -> [u32; 2] {
        self.checksum(self.checksum(previous, &frame[..8]), &frame[FRAME_HEADER_BYTES..])
    }

    fn offset(&self, frame: u32) -> u64 {
        let frame_bytes = FRAME_HEADER_BYTES as u64 + u64::from(self.page_size());
        HEADER_BYTES as u64 + u64::from(frame - 1) * frame_bytes
    }

    /// Continues a checksum over `bytes`, whose length is a multiple of 8.
    fn checksum(&self, [mut first, mut second]: [u32; 2], bytes: &[u8]) -> [u32; 2] {
        let is_big_endian = number_at(&self.header, 0) & 1 == 1;
        for words in bytes.as_chunks::<8>().0 {
            let words = match is_big_endian {
                true => u64::from_be_bytes(*words).rotate_left(32),
                false => u64::from_le_bytes(*words),
            };
            first = first.wrapping_add(words as u32).wrapping_add(second);
            second = second.wrapping_add((words >> 32) as u32).wrapping_add(first);
        }
        [first, second]
    }
}

pub(crate) fn damaged() -> io::Error {
    invalid("the store's write-ahead log is damaged; check the disk of its home node")
}

fn pair_at(bytes: &[u8], offset: usize) -> [u32; 2] {
    [number_at(bytes, offset), number_at(bytes, offset + 4)]
}
