//! A *pack* holds the functions of one compilation, so that a later one need not compile them again.
//!
//! It is a cache entry whose content is a series of records: Cranelift's key, the length of the
//! function in four bytes, and the function. The key is a SHA-256 of everything that the function's
//! code depends on, so a compilation has the same result with and without packs.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::{self, ThreadId};

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use wasmtime::CacheStore;

use crate::code::cache::{TRAILER_LEN, trailer};

/// The size of all packs together, and so of one. That of a Python app has about 20 MiB.
pub(super) const PACK_BYTES_MAX: u64 = 512 << 20;
const KEY_LEN: usize = 32;
const HEAD_LEN: u64 = KEY_LEN as u64 + 4;
const BUFFER_LEN: usize = 64 << 10;
/// A function is left out of a pack if the next one is large and this many times its size.
///
/// Cranelift's key includes a stale exception table from the thread's last trampoline, because
/// `DataFlowGraph::clear` forgets it. Compiling a function empties that table, and finding one does
/// not. About one function in ten is therefore missed, unless its predecessor is compiled again.
const PREDECESSOR_RATIO: usize = 16;
const LARGE_BYTES_MIN: usize = 8 << 10;

type Key = [u8; KEY_LEN];

/// The packs that a compilation reads, and the one that it writes. Functions stay on disk, so that
/// they take none of the compiler's memory.
#[derive(Debug, Default)]
pub(super) struct Packs {
    files: Vec<File>,
    /// The file, offset and length of each function.
    index: HashMap<Key, (usize, u64, usize)>,
    new: Mutex<Option<Writer>>,
}

#[derive(Debug)]
struct Writer {
    file: BufWriter<File>,
    hasher: Sha256,
    len: u64,
    keys: HashSet<Key>,
    /// Each thread's last function, which is written once the size of its next one is known.
    last: HashMap<ThreadId, (Key, Vec<u8>)>,
}

impl Packs {
    /// A pack that cannot be opened is left out; its functions are compiled. Blocks.
    pub(super) fn open(reads: &[PathBuf], write: Option<&Path>) -> Self {
        let mut packs = Self::default();
        for file in reads.iter().flat_map(File::open) {
            let _ = packs.add_to_index(&file);
            packs.files.push(file);
        }
        let file = write.and_then(|path| File::options().write(true).open(path).ok());
        let writer = file.map(|file| Writer {
            file: BufWriter::with_capacity(BUFFER_LEN, file),
            hasher: Sha256::new(),
            len: 0,
            keys: HashSet::new(),
            last: HashMap::new(),
        });
        Self { new: Mutex::new(writer), ..packs }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.is_empty() && self.new.lock().is_none()
    }

    /// Completes the new pack.
    pub(super) fn finish(&self, fingerprint: u64) {
        let Some(mut new) = self.new.lock().take() else { return };
        if new.finish(fingerprint).is_err() {
            new.discard();
        }
    }

    fn add_to_index(&mut self, file: &File) -> io::Result<()> {
        let end = file.metadata()?.len().saturating_sub(TRAILER_LEN as u64);
        let mut reader = BufReader::with_capacity(BUFFER_LEN, file);
        let mut offset = 0;
        while offset < end {
            let (mut key, mut len) = ([0; KEY_LEN], [0; 4]);
            reader.read_exact(&mut key).and_then(|()| reader.read_exact(&mut len))?;
            let len = u32::from_le_bytes(len);
            let start = offset + HEAD_LEN;
            offset = start + u64::from(len);
            if offset <= end {
                self.index.entry(key).or_insert((self.files.len(), start, len as usize));
            }
            reader.seek_relative(len.into())?;
        }
        Ok(())
    }

    /// Adds a function to the new pack, if there is one.
    fn record(&self, key: Key, function: &[u8]) -> bool {
        let mut new = self.new.lock();
        let Some(writer) = new.as_mut() else { return false };
        let before = writer.last.insert(thread::current().id(), (key, function.to_vec()));
        let is_kept = |(_, before): &(Key, Vec<u8>)| {
            function.len() < LARGE_BYTES_MIN.max(before.len().saturating_mul(PREDECESSOR_RATIO))
        };
        if before.filter(is_kept).is_some_and(|(key, before)| writer.write(key, &before).is_err()) {
            new.take().into_iter().for_each(Writer::discard);
        }
        new.is_some()
    }
}

impl Writer {
    fn write(&mut self, key: Key, function: &[u8]) -> io::Result<()> {
        let len = self.len + HEAD_LEN + function.len() as u64;
        if len + TRAILER_LEN as u64 <= PACK_BYTES_MAX && self.keys.insert(key) {
            self.len = len;
            for part in [&key[..], &(function.len() as u32).to_le_bytes(), function] {
                self.hasher.update(part);
                self.file.write_all(part)?;
            }
        }
        Ok(())
    }

    fn finish(&mut self, fingerprint: u64) -> io::Result<()> {
        for (key, function) in std::mem::take(&mut self.last).into_values() {
            self.write(key, &function)?;
        }
        self.file.write_all(&trailer(fingerprint, self.len, &self.hasher.finalize_reset()))?;
        self.file.flush()
    }

    /// Empties the file, because a full disk needs its space for the code.
    fn discard(self) {
        let _ = self.file.into_parts().0.set_len(0);
    }
}

impl CacheStore for Packs {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let key = Key::try_from(key).ok()?;
        let (file, offset, len) = *self.index.get(&key)?;
        let mut function = vec![0; len];
        self.files[file].read_exact_at(&mut function, offset).ok()?;
        self.record(key, &function);
        Some(function.into())
    }

    fn insert(&self, key: &[u8], function: Vec<u8>) -> bool {
        Key::try_from(key).is_ok_and(|key| self.record(key, &function))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::code::cache::read_entry;

    #[test]
    fn a_new_pack_has_the_functions_that_were_read_or_compiled() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
        File::create(&first).and(File::create(&second)).unwrap();
        let packs = Packs::open(&[], Some(&first));
        for key in [1, 2, 2] {
            packs.insert(&[key; 32], vec![key; 3]);
        }
        packs.finish(7);
        let record = |key| [&[key; 32][..], &[3, 0, 0, 0], &[key; 3]].concat();
        assert_eq!(std::fs::read(&first).unwrap()[..78], [record(1), record(2)].concat());
        read_entry(&File::open(&first).unwrap(), 7).unwrap();

        let packs = Packs::open(&[directory.path().join("missing"), first], Some(&second));
        assert_eq!(packs.get(&[2; 32]).as_deref(), Some(&[2; 3][..]));
        packs.insert(&[3; 32], vec![3]);
        packs.finish(7);
        let packs = Packs::open(&[second], None);
        assert_eq!([1, 2, 3].map(|key| packs.get(&[key; 32]).is_some()), [false, true, true]);
    }

    #[test]
    fn the_small_predecessor_of_a_large_function_is_left_out() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let packs = Packs::open(&[], Some(file.path()));
        for (key, len) in [(1, 10), (2, 500), (3, 9000), (4, 90_000)] {
            packs.insert(&[key; 32], vec![0; len]);
        }
        packs.finish(7);
        let packs = Packs::open(&[file.path().to_owned()], None);
        let found = [1, 2, 3, 4].map(|key| packs.get(&[key; 32]).is_some());
        assert_eq!(found, [true, false, true, true]);
    }

    #[test]
    fn a_failed_write_only_ends_the_recording() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let packs = Packs::open(&[], Some(file.path()));
        packs.new.lock().as_mut().unwrap().file = BufWriter::new(File::open(&file).unwrap());
        assert_eq!([1, 2].map(|key| packs.insert(&[key; 32], vec![0; BUFFER_LEN])), [true, false]);
        assert!(packs.is_empty());
    }
}
