//! The entries of the group's log. Their encoding is a stored format.

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use skep_api::{Id, StoreIdentity, StoreRecord};
use skep_data_core::fence::{self, Job, Step};
use skep_wal::Segment;

use super::StoreId;

/// A change to one store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) store: StoreId,
    pub(super) change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// Creates two empty files. The store is incomplete until it has a description.
    Create,
    Write(Batch),
    /// Drops the store's unfinished round.
    Abort,
    /// Replaces the store's description.
    Describe(Description),
    Remove,
}

/// What a complete store says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Description {
    /// The name is empty until managers have listed the store.
    pub(super) identity: StoreIdentity,
    /// Where it is moving. While this is set, no leader serves it.
    pub(super) successor: Option<StoreRecord>,
}

/// A part of a round: of the pages that take a store from one version to the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    /// The term in which the pages were computed.
    pub(super) term: u64,
    /// The version of the store on which they were computed. Each round adds one.
    pub(super) base: u64,
    /// Counts the parts of the round from zero. The last one's segment is a commit.
    pub(super) part: u32,
    pub(super) segment: Segment,
}

impl Description {
    pub(super) fn is_fenced(&self) -> bool {
        fence::next_step(self.successor, Job::Absent) != Step::Serve
    }
}

impl Entry {
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        bytes.put_u128(self.store.as_u128());
        match &self.change {
            Change::Create => bytes.put_u8(1),
            Change::Write(batch) => {
                bytes.put_u8(2);
                bytes.put_u64(batch.term);
                bytes.put_u64(batch.base);
                bytes.put_u32(batch.part);
                bytes.put_slice(batch.segment.as_bytes());
            }
            Change::Abort => bytes.put_u8(3),
            Change::Describe(description) => {
                bytes.put_u8(4);
                bytes.extend(serde_json::to_vec(description).expect("it has no map"));
            }
            Change::Remove => bytes.put_u8(5),
        }
        bytes.into()
    }

    /// `None` for a damaged entry, or one of a later release.
    pub(super) fn decode(mut bytes: Bytes) -> Option<Self> {
        let store = Id::from_u128(bytes.try_get_u128().ok()?);
        let change = match bytes.try_get_u8().ok()? {
            1 => Change::Create,
            2 => Change::Write(Batch {
                term: bytes.try_get_u64().ok()?,
                base: bytes.try_get_u64().ok()?,
                part: bytes.try_get_u32().ok()?,
                segment: Segment::from_bytes(bytes.to_vec()).ok()?,
            }),
            3 => Change::Abort,
            4 => Change::Describe(serde_json::from_slice(&bytes).ok()?),
            5 => Change::Remove,
            _ => return None,
        };
        Some(Self { store, change })
    }
}

#[cfg(test)]
mod tests {
    use skep_wal::{End, StoreFile};

    use super::*;

    #[test]
    fn entries_keep_their_format() {
        let segment = Segment::new(StoreFile::Sql, 1, &[1], &[7; 512], End::Commit).unwrap();
        let header = b"\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x04";
        let write = [header, segment.as_bytes()].concat();
        let batch = Batch { term: 2, base: 3, part: 4, segment };
        for (change, rest) in [
            (Change::Create, &b"\x01"[..]),
            (Change::Write(batch), &write[..]),
            (Change::Abort, b"\x03"),
            (
                Change::Describe(Description::default()),
                b"\x04{\"identity\":{\"name\":\"\",\"swarm\":\"\"},\"successor\":null}",
            ),
            (Change::Remove, b"\x05"),
        ] {
            let bytes = Bytes::from([&9_u128.to_be_bytes(), rest].concat());
            let entry = Entry { store: Id::from_u128(9), change };
            assert_eq!(entry.encode(), bytes);
            assert_eq!(Entry::decode(bytes.clone()), Some(entry));
            assert_eq!(Entry::decode(bytes.slice(..16)), None);
        }
    }
}
