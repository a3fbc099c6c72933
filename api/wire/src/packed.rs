//! Assignment items that are encoded once for many nodes, and sent as deltas.
//!
//! Concatenated protobuf messages decode as their union, so an item is kept as a *fragment*: an
//! encoded `AssignmentsMessage` with only that item. A large item also has a packed form, a zstd frame
//! whose prefix is the version that the node already has.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prost::Message;
use prost::bytes::Bytes;
use skep_api::{AssignmentItem, AssignmentKey, Assignments};

use crate::{WireError, pb};

/// Packing a smaller item saves less than its frame and key cost.
const PACKED_BYTES_MIN: usize = 200;
/// Bounds what a frame may expand to. An item and its base fit zstd's default window limit.
const PACKED_BYTES_MAX: usize = 64 << 20;
/// Deltas cached per item. Nodes that keep up all have one of the last few versions.
const DELTAS_MAX: usize = 16;
/// The smallest window that zstd accepts.
const WINDOW_LOG_MIN: u32 = 10;

/// An item in the forms in which it is sent. Not for secrets, which are encrypted per stream.
pub struct SharedItem {
    /// Identifies this version of the item within the process.
    serial: u64,
    key: AssignmentKey,
    fragment: Bytes,
    /// The encoded item, which is the tail of `fragment`.
    encoded: Bytes,
    /// Packed fragments by the serial of their base, newest first.
    deltas: Mutex<VecDeque<(Option<u64>, Bytes)>>,
}

impl SharedItem {
    /// Encodes `item`.
    pub fn new(item: &AssignmentItem) -> Self {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let (key, item) = (item.key(), pb::AssignmentItem::from(item));
        let length = item.encoded_len();
        let message = pb::AssignmentsMessage { set: vec![item], ..Default::default() };
        let fragment = Bytes::from(message.encode_to_vec());
        let encoded = fragment.slice(fragment.len() - length..);
        let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
        Self { serial, key, fragment, encoded, deltas: Mutex::default() }
    }

    /// The fragment for a stream that last received this key as the packed form of `base`.
    ///
    /// # Errors
    ///
    /// zstd cannot allocate its context.
    pub fn packed(&self, base: Option<&Self>) -> io::Result<Bytes> {
        if !self.is_packable() {
            return Ok(self.fragment.clone());
        }
        let base = base.filter(|base| base.is_packable());
        let serial = base.map(|base| base.serial);
        // Held while compressing, so that concurrent streams do not repeat the work.
        let mut deltas = self.deltas.lock();
        if let Some((_, fragment)) = deltas.iter().find(|(from, _)| *from == serial) {
            return Ok(fragment.clone());
        }
        let frame = compress(&self.encoded, base.map_or(&[][..], |base| &base.encoded[..]))?;
        let item = pb::PackedItem { frame, base: base.map(|_| pb::AssignmentKey::from(&self.key)) };
        let message = pb::AssignmentsMessage { packed: vec![item], ..Default::default() };
        let fragment = Bytes::from(message.encode_to_vec());
        deltas.push_front((serial, fragment.clone()));
        deltas.truncate(DELTAS_MAX);
        Ok(fragment)
    }

    fn is_packable(&self) -> bool {
        (PACKED_BYTES_MIN..=PACKED_BYTES_MAX).contains(&self.encoded.len())
    }
}

/// Reads one stream of assignments, and keeps the bases of later deltas.
#[derive(Default)]
pub struct Unpacker {
    bases: BTreeMap<AssignmentKey, Vec<u8>>,
}

impl Unpacker {
    /// Converts the stream's next message, with its packed items restored.
    ///
    /// # Errors
    ///
    /// The message is malformed or a delta does not fit its base. The stream cannot be continued.
    pub fn read(&mut self, mut message: pb::AssignmentsMessage) -> Result<Assignments, WireError> {
        if message.complete {
            self.bases.clear();
        }
        let packed = std::mem::take(&mut message.packed);
        let mut assignments = Assignments::try_from(message)?;
        let replaced = assignments.set.iter().map(AssignmentItem::key);
        for key in replaced.chain(assignments.remove.iter().copied()) {
            self.bases.remove(&key);
        }
        for item in packed {
            assignments.set.push(self.unpack(item)?);
        }
        Ok(assignments)
    }

    fn unpack(&mut self, packed: pb::PackedItem) -> Result<AssignmentItem, WireError> {
        let base = match packed.base.map(AssignmentKey::try_from).transpose()? {
            Some(key) => self.bases.remove(&key).ok_or_else(|| {
                WireError::malformed("PackedItem.base", format!("{key:?} was not received"))
            })?,
            None => Vec::new(),
        };
        let invalid = |reason: String| WireError::malformed("PackedItem.frame", reason);
        let encoded = decompress(&packed.frame, &base).map_err(|e| invalid(e.to_string()))?;
        let item = pb::AssignmentItem::decode(&encoded[..]).map_err(|e| invalid(e.to_string()))?;
        let item = AssignmentItem::try_from(item)?;
        self.bases.insert(item.key(), encoded);
        Ok(item)
    }
}

fn compress(content: &[u8], base: &[u8]) -> io::Result<Vec<u8>> {
    let level = zstd::DEFAULT_COMPRESSION_LEVEL;
    let mut encoder = zstd::stream::write::Encoder::with_ref_prefix(Vec::new(), level, base)?;
    let window_log = (content.len() + base.len()).next_power_of_two().ilog2();
    encoder.window_log(window_log.max(WINDOW_LOG_MIN))?;
    encoder.long_distance_matching(!base.is_empty())?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(content.len() as u64))?;
    encoder.write_all(content)?;
    encoder.finish()
}

fn decompress(frame: &[u8], base: &[u8]) -> io::Result<Vec<u8>> {
    let decoder = zstd::stream::read::Decoder::with_ref_prefix(frame, base)?;
    let mut content = Vec::new();
    decoder.take(PACKED_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > PACKED_BYTES_MAX {
        return Err(io::Error::other(format!("expands to more than {PACKED_BYTES_MAX} bytes")));
    }
    content.shrink_to_fit();
    Ok(content)
}
