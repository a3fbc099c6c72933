//! Checks what SQLite reads from a write-ahead log against what it wrote there.
//!
//! The log's own checksums do not suffice. SQLite uses them only when it opens the log, takes a
//! mismatch for the end, and computes those of a large transaction from what it reads back.
//!
//! A log consists of *pieces*: its header, and then each frame's header and page. Their checksums
//! are in memory. Each commit also writes a *seal* into the `-sums` file, by which a later process
//! checks the whole log, and `skep_wal` tells damage from the log's end. Numbers are big-endian.
//!
//! | bytes | content of the seal, which is all zeros once damage was found |
//! |---|---|
//! | 4 | the log's first salt |
//! | 4 | the number of committed frames, with its bits inverted |
//! | 8 | a digest of the checksums up to there |

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::page_sums::{PageSums, UNKNOWN, options};

pub(super) const EMPTY_SEAL: [u64; 2] = [u32::MAX as u64, 0];
const SEAL_OFFSET: u64 = 8;
const HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: u64 = 24;

/// What one process knows about a log.
#[derive(Debug, Default)]
pub(super) struct LogSums {
    pieces: Vec<u64>,
    /// The committed pieces and their digest, once the log was opened.
    sealed: Option<(usize, u64)>,
    is_damaged: bool,
    /// A plain store's seal that waits for the sync of its commit.
    pending: Option<[u64; 2]>,
}

impl LogSums {
    pub(super) fn unsealed(pieces: Vec<u64>) -> Self {
        Self { pieces, sealed: Some((0, 0)), ..Self::default() }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.sealed.is_some()
    }
}

impl PageSums {
    /// Fails unless the log has all committed frames. SQLite has locked the database.
    pub(super) fn open_log(&self, path: &Path) -> io::Result<()> {
        let mut log = self.log.lock();
        let checked = match log.sealed {
            _ if self.is_durable() => Ok(()),
            None => self.load_log(path).map(|loaded| *log = loaded),
            Some((count, _)) => {
                require(path.metadata().map_or(0, |it| it.len()) >= self.offset_of(count))
            }
        };
        drop(log);
        checked.inspect_err(|_| self.condemn_log())
    }

    /// Whether `data` is what was written at `offset`. SQLite reads less than a piece only to learn
    /// the page size or to continue a checksum, and an unwritten one only to find the log's end.
    pub(super) fn is_log_intact(&self, data: &[u8], offset: u64) -> bool {
        if data.len() as u64 == FRAME_HEADER_BYTES + self.page_size {
            let (header, page) = data.split_at(FRAME_HEADER_BYTES as usize);
            return self.is_log_intact(header, offset)
                && self.is_log_intact(page, offset + FRAME_HEADER_BYTES);
        }
        let piece = self.piece_at(offset, data.len());
        let sum = piece.and_then(|piece| self.log.lock().pieces.get(piece).copied());
        sum.is_none_or(|sum| sum == UNKNOWN || sum == Self::checksum(data))
    }

    /// Precedes a write of the log's header, or its truncation to nothing.
    pub(super) fn restart_log(&self) -> io::Result<()> {
        let mut log = self.log.lock();
        require(!log.is_damaged)?;
        self.write_seal(EMPTY_SEAL)?;
        *log = LogSums::unsealed(Vec::new());
        Ok(())
    }

    /// Follows a write. The last one of a commit is a frame's header with a length and salts.
    pub(super) fn record_log(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let piece = self.piece_at(offset, data.len()).ok_or(io::ErrorKind::InvalidInput)?;
        let (sum, mut log) = (Self::checksum(data), self.log.lock());
        require(!log.is_damaged)?;
        if self.is_durable() && log.sealed.is_some_and(|(count, _)| piece < count) {
            // SQLite overwrites a commit that failed after its last frame.
            self.write_seal(EMPTY_SEAL)?;
            (log.sealed, log.pending) = (Some((0, 0)), None);
        }
        if log.pieces.len() <= piece {
            log.pieces.resize(piece + 1, UNKNOWN);
        }
        log.pieces[piece] = sum;
        let &[_, length, salt, other_salt, _, _] = data.as_chunks::<4>().0 else { return Ok(()) };
        if length == [0; 4] || [salt, other_salt] == [[0; 4]; 2] {
            return Ok(());
        }
        let count = piece + 2;
        log.pieces.resize(count, UNKNOWN);
        let (known, before) = log.sealed.unwrap_or_default();
        let digest = digest(before, log.pieces.get(known..).ok_or(io::ErrorKind::InvalidInput)?);
        let frames = (count / 2) as u32;
        let end = (u64::from(u32::from_be_bytes(salt)) << 32) | u64::from(!frames);
        match self.is_durable() {
            true => log.pending = Some([end, digest]),
            false => self.write_seal([end, digest])?,
        }
        log.sealed = Some((count, digest));
        Ok(())
    }

    /// Runs `sync`, which returns whether it succeeded, and then seals the commit before it.
    pub(super) fn sync_log(&self, sync: impl FnOnce() -> bool) {
        let seal = self.log.lock().pending;
        let is_synced = sync();
        let mut log = self.log.lock();
        if let Some(seal) = log.pending.take_if(|it| Some(*it) == seal).filter(|_| is_synced) {
            // The commit is durable, and the earlier seal is still true.
            let _ = self.write_seal(seal);
        }
    }

    /// Refuses further writes, and has the daemon discard the log, unless that is the only copy.
    pub(super) fn condemn_log(&self) {
        if self.is_durable() {
            return;
        }
        let mut log = self.log.lock();
        log.is_damaged = true;
        // If it fails, the daemon still sees SQLite's errors.
        let _ = self.write_seal([0; 2]);
    }

    fn load_log(&self, path: &Path) -> io::Result<LogSums> {
        let mut seal = [[0; 8]; 2];
        self.file.read_exact_at(seal.as_flattened_mut(), SEAL_OFFSET)?;
        let [end, expected] = seal.map(u64::from_be_bytes);
        let count = sealed_pieces(end);
        let file = options().create(true).truncate(false).open(path)?;
        let pieces = (0..count).map(|piece| self.read_piece(&file, piece));
        let pieces = pieces.collect::<io::Result<Vec<u64>>>()?;
        require(digest(0, &pieces) == expected)?;
        // A process that was killed within a commit leaves frames that no seal covers.
        file.set_len(self.offset_of(count))?;
        Ok(LogSums { pieces, sealed: Some((count, expected)), ..LogSums::default() })
    }

    fn read_piece(&self, log: &File, piece: usize) -> io::Result<u64> {
        let offset = self.offset_of(piece);
        let mut data = vec![0; (self.offset_of(piece + 1) - offset) as usize];
        log.read_exact_at(&mut data, offset).map(|()| Self::checksum(&data))
    }

    pub(super) fn offset_of(&self, piece: usize) -> u64 {
        let Some(before) = (piece as u64).checked_sub(1) else { return 0 };
        HEADER_BYTES + before.div_ceil(2) * FRAME_HEADER_BYTES + before / 2 * self.page_size
    }

    /// The piece that has exactly these bytes.
    fn piece_at(&self, offset: u64, len: usize) -> Option<usize> {
        let frames = offset.saturating_sub(HEADER_BYTES) / (FRAME_HEADER_BYTES + self.page_size);
        let piece = (2 * frames as usize..).take(3).find(|it| self.offset_of(*it) == offset)?;
        (self.offset_of(piece + 1) == offset + len as u64).then_some(piece)
    }
}

/// The pieces that a seal covers.
pub(super) fn sealed_pieces(end: u64) -> usize {
    match !(end as u32) as usize {
        0 => 0,
        frames => frames.saturating_mul(2).saturating_add(1),
    }
}

pub(super) fn digest(before: u64, pieces: &[u64]) -> u64 {
    pieces.iter().fold(before, |digest, sum| PageSums::checksum(&(digest ^ sum).to_be_bytes()))
}

fn require(is_intact: bool) -> io::Result<()> {
    is_intact.then_some(()).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
