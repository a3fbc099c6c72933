//! The plaintext of an incremental snapshot. This is a stored format.
//!
//! [`MAGIC`] is followed by instructions, each of one byte and two big-endian `u64`:
//!
//! | byte | numbers | meaning |
//! |---|---|---|
//! | below 254 | length, offset | copy from the plaintext at that place in the chain; the full snapshot is 0 |
//! | 254 | length, 0 | the bytes follow |
//! | 255 | 0, the archive's XXH3 | the end |
//!
//! A reader knows nothing of chunks, so their boundaries may change in any release.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;

use fastcdc::v2020::FastCDC;
use ring::digest::{SHA256, digest};
use xxhash_rust::xxh3::Xxh3;

use super::index::{ChunkIndex, Entry, ID_BYTES};

const MAGIC: &[u8] = b"skep volume increment 1\n";
const LITERAL: u8 = 254;
const END: u8 = 255;
/// How much smaller or larger than the average a chunk may be.
const SPREAD: usize = 4;

#[derive(Clone, Copy, Default)]
struct Instruction {
    source: u8,
    length: u64,
    value: u64,
}

/// Turns an archive into a snapshot, which is full if the index is empty.
pub struct Encoder<W> {
    index: ChunkIndex,
    output: W,
    written: u64,
    /// The input that is in no chunk yet.
    buffer: Vec<u8>,
    entries: Vec<Entry>,
    /// A copy that the next chunk may extend.
    copy: Option<Instruction>,
    sum: Box<Xxh3>,
}

impl<W: Write> Encoder<W> {
    /// `index` comes from [`ChunkIndex::prepare`] or [`ChunkIndex::empty`].
    pub fn new(index: ChunkIndex, output: W) -> Self {
        let (buffer, entries, sum) = Default::default();
        Self { index, output, written: 0, buffer, entries, copy: None, sum }
    }

    /// Returns the index that is valid once the snapshot is stored as `generation`.
    pub fn finish(mut self, generation: String) -> io::Result<ChunkIndex> {
        while !self.buffer.is_empty() {
            self.cut()?;
        }
        self.end_copy()?;
        self.instruct(Instruction { source: END, length: 0, value: self.sum.digest() })?;
        self.output.flush()?;
        self.index.push(generation, self.written, self.entries);
        Ok(self.index)
    }

    /// Encodes the buffer's first chunk.
    fn cut(&mut self) -> io::Result<()> {
        let (mut buffer, average) = (std::mem::take(&mut self.buffer), self.index.chunk_bytes);
        let chunker = FastCDC::new(&buffer, average / SPREAD, average, average * SPREAD);
        let (_, end) = chunker.cut(0, buffer.len());
        self.add(&buffer[..end])?;
        buffer.drain(..end);
        self.buffer = buffer;
        Ok(())
    }

    fn add(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.sum.update(chunk);
        let (mut entry, length) = (Entry::default(), chunk.len() as u64);
        entry.copy_from_slice(digest(&SHA256, chunk).as_ref());
        let found = self.index.find(&entry[..ID_BYTES]);
        if let Some(copy) = &mut self.copy
            && found == Some((copy.source, copy.value + copy.length))
        {
            copy.length += length;
            return Ok(());
        }
        self.end_copy()?;
        if let Some((source, value)) = found {
            self.copy = Some(Instruction { source, length, value });
            return Ok(());
        }
        self.instruct(Instruction { source: LITERAL, length, value: 0 })?;
        if self.entries.len() < self.index.room() {
            entry[ID_BYTES..].copy_from_slice(&self.written.to_be_bytes());
            self.entries.push(entry);
        }
        self.emit(chunk)
    }

    fn end_copy(&mut self) -> io::Result<()> {
        self.copy.take().map_or(Ok(()), |copy| self.instruct(copy))
    }

    /// A full snapshot has no instructions.
    fn instruct(&mut self, Instruction { source, length, value }: Instruction) -> io::Result<()> {
        if self.index.base().is_none() {
            return Ok(());
        }
        let magic = if self.written == 0 { MAGIC } else { &[] };
        self.emit(&[magic, &[source], &length.to_be_bytes(), &value.to_be_bytes()].concat())
    }

    fn emit(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.written += bytes.len() as u64;
        self.output.write_all(bytes)
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let capacity = self.index.chunk_bytes * SPREAD;
        if self.buffer.len() == capacity {
            self.cut()?;
        }
        let count = data.len().min(capacity - self.buffer.len());
        self.buffer.extend_from_slice(&data[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The archive of an incremental snapshot. It ends without an error only if it is the original.
pub struct Decoder<R> {
    snapshot: R,
    bases: Vec<File>,
    /// What remains of the current instruction.
    rest: Instruction,
    sum: Box<Xxh3>,
}

impl<R: Read> Decoder<R> {
    /// `bases` are the plaintexts of the rest of the chain, from the full snapshot on.
    pub fn new(mut snapshot: R, bases: Vec<File>) -> io::Result<Self> {
        if take::<{ MAGIC.len() }>(&mut snapshot)? != MAGIC {
            return Err(io::Error::other("the backup has an unknown format; use a newer Skep"));
        }
        Ok(Self { snapshot, bases, rest: Instruction::default(), sum: Box::default() })
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self { snapshot, bases, rest, sum } = self;
        while rest.length == 0 && rest.source != END {
            [rest.source] = take(snapshot)?;
            rest.length = u64::from_be_bytes(take(snapshot)?);
            rest.value = u64::from_be_bytes(take(snapshot)?);
        }
        let count = rest.length.min(buffer.len() as u64);
        let buffer = &mut buffer[..count as usize];
        match (rest.source, bases.get(usize::from(rest.source))) {
            (END, _) if rest.value == sum.digest() && snapshot.read(&mut [0])? == 0 => {
                return Ok(0);
            }
            (LITERAL, _) => snapshot.read_exact(buffer)?,
            (END, _) | (_, None) => return Err(io::ErrorKind::InvalidData.into()),
            (_, Some(base)) => base.read_exact_at(buffer, rest.value)?,
        }
        sum.update(buffer);
        (rest.length, rest.value) = (rest.length - count, rest.value.saturating_add(count));
        Ok(buffer.len())
    }
}

fn take<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}
