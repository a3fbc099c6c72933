//! Where a chain has each chunk. A node cannot read its backups, so it keeps this in a file. Without
//! that file, it uploads a full snapshot.
//!
//! | situation | the next snapshot |
//! |---|---|
//! | the archive is small | is full |
//! | the chain has twice the archive's size, or too many chunks | is full |
//! | the chain has its greatest length | replaces those last ones that cost least for each freed place |
//! | otherwise | is based on the last one |

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::CHAIN_MAX;

/// Up to this size, an increment would save too little.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The range of the average size of a chunk. The upper end is FastCDC's.
const CHUNK_BYTES_MIN: u64 = 64 << 10;
const CHUNK_BYTES_MAX: u64 = 4 << 20;
/// A larger volume gets larger chunks instead of more than these.
const FULL_CHUNKS_MAX: u64 = 1 << 16;
/// The chunks in an index: 16 MiB, which describe 2 TiB. Further ones are uploaded every time.
const CHUNKS_MAX: usize = 1 << 19;

/// The part of a chunk's SHA-256 that identifies it.
pub(super) const ID_BYTES: usize = 24;
/// A chunk's ID, and its offset in the plaintext of a snapshot.
pub(super) type Entry = [u8; ID_BYTES + 8];

/// The chunks of one chain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkIndex {
    pub(super) chunk_bytes: usize,
    /// From the full snapshot on.
    layers: Vec<Layer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Layer {
    generation: String,
    bytes: u64,
    count: usize,
    /// Sorted.
    #[serde(skip)]
    entries: Vec<Entry>,
}

impl ChunkIndex {
    /// The start of a chain for an archive of about this size.
    pub fn empty(archive_bytes: u64) -> Self {
        let bytes = (archive_bytes / FULL_CHUNKS_MAX).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        Self { chunk_bytes: bytes.next_power_of_two() as usize, layers: Vec::new() }
    }

    /// Applies the module's table: the result has the chain of the next snapshot's base.
    pub fn prepare(mut self, archive_bytes: u64) -> Self {
        let (empty, length) = (Self::empty(archive_bytes), self.layers.len());
        let bytes_from = |at: usize| self.layers[at..].iter().map(|it| it.bytes).sum::<u64>();
        let is_outgrown = self.room() == 0 && self.chunk_bytes < empty.chunk_bytes;
        if length == 0
            || is_outgrown
            || archive_bytes <= SMALL_BYTES_MAX
            || bytes_from(0) / 2 >= archive_bytes
        {
            return empty;
        }
        if length >= CHAIN_MAX {
            let cheapest =
                (1..length - 1).min_by_key(|&at| bytes_from(at) / (length - 1 - at) as u64);
            self.layers.truncate(cheapest.unwrap_or(1));
        }
        self
    }

    /// Cuts the chain off at its first snapshot that is not among the leader's `bases`.
    pub fn limit_to(mut self, bases: &[String]) -> Self {
        let common = self.layers.iter().zip(bases).take_while(|it| it.0.generation == *it.1);
        self.layers.truncate(common.count());
        self
    }

    /// The generation of the chain's last snapshot.
    pub fn base(&self) -> Option<&str> {
        self.layers.last().map(|layer| layer.generation.as_str())
    }

    /// A line of JSON, the entries, and a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = serde_json::to_vec(self).expect("it has no maps");
        file.push(b'\n');
        self.layers.iter().for_each(|layer| file.extend_from_slice(layer.entries.as_flattened()));
        file.extend(xxh3_64(&file).to_be_bytes());
        file
    }

    /// The inverse of [`Self::encode`]; `None` for a damaged file.
    pub fn decode(file: &[u8]) -> Option<Self> {
        let (file, _) =
            file.split_last_chunk().filter(|it| xxh3_64(it.0).to_be_bytes() == *it.1)?;
        let (json, rest) = file.split_at(file.iter().position(|byte| *byte == b'\n')? + 1);
        let (mut index, mut entries) =
            (serde_json::from_slice::<Self>(json).ok()?, rest.as_chunks().0);
        for layer in &mut index.layers {
            layer.entries = entries.split_off(..layer.count)?.to_vec();
        }
        Some(index)
    }

    /// The chunks that it can still take.
    pub(super) fn room(&self) -> usize {
        CHUNKS_MAX.saturating_sub(self.layers.iter().map(|layer| layer.count).sum())
    }

    /// The place in the chain of a snapshot with this chunk, and the chunk's offset there.
    pub(super) fn find(&self, id: &[u8]) -> Option<(u8, u64)> {
        self.layers.iter().zip(0..).find_map(|(layer, place)| {
            let at = layer.entries.binary_search_by(|entry| entry[..ID_BYTES].cmp(id)).ok()?;
            Some((place, u64::from_be_bytes(*layer.entries[at].last_chunk()?)))
        })
    }

    pub(super) fn push(&mut self, generation: String, bytes: u64, mut entries: Vec<Entry>) {
        entries.sort_unstable();
        entries.dedup_by(|one, other| one[..ID_BYTES] == other[..ID_BYTES]);
        self.layers.push(Layer { generation, bytes, count: entries.len(), entries });
    }
}
