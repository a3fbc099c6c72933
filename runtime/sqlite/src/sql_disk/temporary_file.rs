//! A temporary file of SQLite. It begins in memory and continues on the disk.
//!
//! | situation | the file grows |
//! |---|---|
//! | it already has a part on the disk | on the disk, or fails |
//! | most of the task's memory budget is free | in memory |
//! | the disk has room | on the disk |
//! | otherwise | in memory, as far as the budget allows, so that queries work on a full disk |

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use skep_runtime_base::FileSlot;

use super::{Call, DESCRIPTORS, PREFIX, STEP_BYTES, SqlDisk};
use crate::sql_memory::{Reservation, Urgency};

const CHUNK_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(super) struct TemporaryFile {
    len: u64,
    chunks: Vec<(Vec<u8>, Reservation)>,
    /// What follows the chunks.
    rest: Option<DiskPart>,
}

/// A file that is deleted when it is dropped.
struct DiskPart {
    file: File,
    path: PathBuf,
    /// Its length, which is charged to `disk`.
    bytes: u64,
    disk: Arc<SqlDisk>,
    _slot: FileSlot,
}

impl TemporaryFile {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Fills `buffer`. Returns `false` if the file ends earlier; the rest is then zero.
    pub(super) fn read(&self, buffer: &mut [u8], mut offset: u64) -> io::Result<bool> {
        let present = self.len.saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (mut wanted, beyond) = buffer.split_at_mut(present);
        beyond.fill(0);
        while !wanted.is_empty() && offset < self.memory_bytes() {
            let (chunk, start) = locate(offset);
            let count = wanted.len().min(CHUNK_BYTES - start);
            wanted[..count].copy_from_slice(&self.chunks[chunk].0[start..start + count]);
            wanted = &mut wanted[count..];
            offset += count as u64;
        }
        if let Some(rest) = self.rest.as_ref().filter(|_| !wanted.is_empty()) {
            rest.file.read_exact_at(wanted, offset - self.memory_bytes())?;
        }
        Ok(beyond.is_empty())
    }

    pub(super) fn write(&mut self, mut data: &[u8], mut offset: u64) -> io::Result<()> {
        self.grow(offset + data.len() as u64)?;
        while !data.is_empty() && offset < self.memory_bytes() {
            let (chunk, start) = locate(offset);
            let count = data.len().min(CHUNK_BYTES - start);
            self.chunks[chunk].0[start..start + count].copy_from_slice(&data[..count]);
            data = &data[count..];
            offset += count as u64;
        }
        match self.rest.as_ref().filter(|_| !data.is_empty()) {
            Some(rest) => rest.file.write_all_at(data, offset - self.memory_bytes()),
            None => Ok(()),
        }
    }

    pub(super) fn set_len(&mut self, len: u64) -> io::Result<()> {
        if len >= self.len {
            return self.grow(len);
        }
        let on_disk = len.saturating_sub(self.memory_bytes());
        if let Some(rest) = self.rest.as_mut().filter(|_| on_disk > 0) {
            rest.file.set_len(on_disk)?;
            rest.disk.release(rest.bytes - on_disk);
            rest.bytes = on_disk;
        } else {
            self.rest = None;
            let (chunk, start) = locate(len);
            self.chunks.truncate(chunk + usize::from(start > 0));
            if let Some((last, _)) = self.chunks.get_mut(chunk) {
                last[start..].fill(0);
            }
        }
        self.len = len;
        Ok(())
    }

    fn memory_bytes(&self) -> u64 {
        self.chunks.len() as u64 * CHUNK_BYTES as u64
    }

    fn missing_bytes(&self, len: u64) -> u64 {
        len.saturating_sub(self.memory_bytes() + self.rest.as_ref().map_or(0, |rest| rest.bytes))
    }

    fn grow(&mut self, len: u64) -> io::Result<()> {
        if self.missing_bytes(len) > 0 && !self.grow_in_memory(len, Urgency::Optional) {
            let call = Call::current();
            let refusal = match &call {
                Some(call) => self.grow_on_disk(call, len)?.err(),
                None => None,
            };
            if self.missing_bytes(len) > 0 && !self.grow_in_memory(len, Urgency::Required) {
                let Some(call) = call else { return Err(io::ErrorKind::OutOfMemory.into()) };
                call.refusal.set(refusal);
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        self.len = self.len.max(len);
        Ok(())
    }

    fn grow_in_memory(&mut self, len: u64, urgency: Urgency) -> bool {
        while self.rest.is_none()
            && self.memory_bytes() < len
            && let Some(reservation) = Reservation::new(CHUNK_BYTES, urgency)
        {
            self.chunks.push((vec![0; CHUNK_BYTES], reservation));
        }
        self.memory_bytes() >= len
    }

    /// The inner error is the reason why there is no room.
    fn grow_on_disk(&mut self, call: &Call, len: u64) -> io::Result<Result<(), &'static str>> {
        let bytes = self.missing_bytes(len).next_multiple_of(STEP_BYTES);
        let mut rest = match self.rest.take() {
            Some(rest) => rest,
            None => {
                let Some(slot) = call.disk.descriptors.try_acquire() else {
                    return Ok(Err(DESCRIPTORS));
                };
                if call.disk.free_bytes() < bytes {
                    return Ok(Err(super::RESERVE));
                }
                DiskPart::create(&call.disk, slot)?
            }
        };
        let taken = call.take_temporary(bytes);
        let grown = match taken {
            Ok(()) => rest.grow(bytes),
            Err(_) => Ok(()),
        };
        self.rest = Some(rest).filter(|rest| rest.bytes > 0);
        grown.map(|()| taken)
    }
}

impl DiskPart {
    fn create(disk: &Arc<SqlDisk>, slot: FileSlot) -> io::Result<Self> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let path = disk.directory.join(format!("{PREFIX}{}", LAST.fetch_add(1, Relaxed)));
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self { file, path, bytes: 0, disk: disk.clone(), _slot: slot })
    }

    /// Appends zeros, for which space has been taken.
    fn grow(&mut self, bytes: u64) -> io::Result<()> {
        self.file.set_len(self.bytes + bytes).inspect_err(|_| self.disk.release(bytes))?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for DiskPart {
    fn drop(&mut self) {
        // Otherwise it is removed when the database is next opened.
        let _ = std::fs::remove_file(&self.path);
        self.disk.release(self.bytes);
    }
}

/// The chunk that holds `offset`, and the offset within it.
fn locate(offset: u64) -> (usize, usize) {
    ((offset / CHUNK_BYTES as u64) as usize, (offset % CHUNK_BYTES as u64) as usize)
}

#[cfg(test)]
mod tests {
    use skep_api::Bytes;
    use skep_storage::DiskReserve;

    use super::super::{QUOTA, SqlDiskLimits};
    use super::*;
    use crate::SqlMemory;

    /// Runs `work` with 1 MiB of memory, and returns why it was refused space.
    fn run(quota_bytes: u64, work: impl FnOnce(&std::path::Path)) -> Option<&'static str> {
        let directory = tempfile::tempdir().unwrap();
        let disk = SqlDisk::new(directory.path(), DiskReserve::Bytes(Bytes(0)));
        let limits = SqlDiskLimits { quota_bytes, ..SqlDiskLimits::default() };
        let work = || disk.charge(limits, || work(directory.path()));
        let ((), refusal) = SqlMemory::new(1 << 20).charge(&Arc::default(), work);
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        assert_eq!((disk.temporary.load(Relaxed), disk.taken.load(Relaxed)), (0, 0));
        refusal
    }

    #[test]
    fn it_behaves_like_a_file_across_memory_and_disk() {
        let refusal = run(u64::MAX, |directory| {
            let mut file = TemporaryFile::default();
            let mut model = Vec::new();
            let steps = [(0, 100), (60_000, 300_000), (2_000_000, 9), (900_000, 0), (950_000, 5)];
            let steps = steps.into_iter().chain([(70_000, 0), (200_000, 700_000), (0, 0), (9, 9)]);
            for (step, (offset, len)) in steps.enumerate() {
                let data = vec![step as u8 + 1; len];
                if len == 0 {
                    file.set_len(offset as u64).unwrap();
                    model.truncate(offset);
                } else {
                    file.write(&data, offset as u64).unwrap();
                    model.resize(model.len().max(offset + len), 0);
                    model[offset..offset + len].copy_from_slice(&data);
                }
                let mut found = vec![0xff; model.len() + 1];
                assert!(!file.read(&mut found, 0).unwrap());
                assert_eq!(found.pop(), Some(0));
                assert!(found == model, "step {step}");
                assert_eq!(SqlDisk::temporary_bytes(directory) > 0, model.len() > 256 << 10);
            }
        });
        assert_eq!(refusal, None);
    }

    #[test]
    fn without_disk_space_it_uses_the_whole_memory_budget_and_then_fails() {
        let refusal = run(0, |_| {
            let mut file = TemporaryFile::default();
            file.write(&vec![1; 1 << 20], 0).unwrap();
            assert_eq!(file.write(&[1], 1 << 20).unwrap_err().kind(), io::ErrorKind::StorageFull);
        });
        assert_eq!(refusal, Some(QUOTA));
    }
}
