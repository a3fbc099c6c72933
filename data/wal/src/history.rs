//! The content of a store's backup objects, and how to rebuild the store from them.
//!
//! A *generation* is a snapshot and the logs that follow it. Each of these objects is a header and
//! then segments. A commit segment is followed by its time, in nanoseconds since 1970. A round can
//! span several logs. Numbers are big-endian.
//!
//! | bytes | content of the header |
//! |---|---|
//! | 8 | `skepdb`, 0, and the version, 1 |
//! | 16 | the ID of the store |
//! | 8 | the time at which the generation began |
//! | 8 | the sequence number: 0 for the snapshot |
//! | 8 | a random ID of the object |
//! | 8 | the ID of the object before it, or 0 |
//!
//! Encryption protects each object. The header protects their order: an object of another store,
//! generation or position does not continue the chain.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};
use skep_api::{Id, StoreRecord, Time};

use crate::{Segment, Writer, invalid};

const MAGIC: [u8; 8] = *b"skepdb\0\x01";
/// Holds the segments of a round until its time is known.
const SPOOL_FILE: &str = "round";

/// The place of an object in a store's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectHeader {
    store: Id<StoreRecord>,
    /// When the generation began.
    pub started: Time,
    /// The number of logs up to and including this object.
    pub sequence: u64,
    id: u64,
    parent: u64,
}

/// Why a store was not rebuilt.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// The snapshot is newer than the requested time.
    #[error("the backup's earliest state is that of {earliest}")]
    TooEarly {
        /// When the generation began.
        started: Time,
        /// The time of its snapshot.
        earliest: Time,
    },
    /// An object is missing, damaged or out of place.
    #[error("cannot read the backup: {error}")]
    Read {
        /// The last state before that object.
        reached: Option<Time>,
        /// What is wrong with it.
        error: io::Error,
    },
    /// The directory cannot be written.
    #[error("cannot write the store's files: {0}")]
    Write(io::Error),
}

struct Rebuild {
    writer: Writer,
    spool: File,
    at: Option<Time>,
    previous: Option<ObjectHeader>,
    /// The time of the state in the files.
    reached: Option<Time>,
}

impl ObjectHeader {
    /// The header of a snapshot. `id` is random.
    pub fn snapshot(store: Id<StoreRecord>, started: Time, id: u64) -> Self {
        Self { store, started, sequence: 0, id, parent: 0 }
    }

    /// The header of the log after this object. `id` is random.
    #[must_use]
    pub fn next(&self, id: u64) -> Self {
        Self { sequence: self.sequence.saturating_add(1), id, parent: self.id, ..*self }
    }

    /// The first bytes of the object.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [&MAGIC[..], &self.store.as_u128().to_be_bytes()].concat();
        for number in [self.started.as_nanos(), self.sequence, self.id, self.parent] {
            bytes.extend(number.to_be_bytes());
        }
        bytes
    }

    fn read_from(input: &mut impl Read) -> io::Result<Self> {
        if read_array::<8>(input)? != MAGIC {
            return Err(invalid("an object is not in a format that this release knows"));
        }
        let store = Id::from_u128(u128::from_be_bytes(read_array(input)?));
        let mut number = || read_array(input).map(u64::from_be_bytes);
        let started = Time::from_nanos(number()?);
        Ok(Self { store, started, sequence: number()?, id: number()?, parent: number()? })
    }

    /// Fails unless this object of `store` follows `previous`.
    fn check(&self, store: Id<StoreRecord>, previous: Option<&Self>) -> io::Result<()> {
        let expected = match previous {
            Some(previous) => previous.next(self.id),
            None => Self::snapshot(store, self.started, self.id),
        };
        let (sequence, found) = (expected.sequence, self.sequence);
        let fault = if self.store != store {
            format!("belongs to store {}, not to {store}", self.store)
        } else if found != sequence {
            format!("is missing; object {found} is in its place")
        } else if *self != expected {
            "does not continue the object before it".to_owned()
        } else {
            return Ok(());
        };
        Err(invalid(format!("object {sequence} {fault}")))
    }
}

/// The bytes that follow a commit segment.
pub fn encode_commit_time(time: Time) -> [u8; 8] {
    time.as_nanos().to_be_bytes()
}

/// Writes the files of `store` into the empty `directory`, as they were at the last commit up to
/// `at`, or else at the last commit. `objects` are a snapshot and its logs. Returns the commit's time.
pub fn rebuild<R: Read>(
    store: Id<StoreRecord>,
    objects: impl IntoIterator<Item = io::Result<R>>,
    at: Option<Time>,
    directory: &Path,
) -> Result<Time, RebuildError> {
    let path = directory.join(SPOOL_FILE);
    let spool = File::options().read(true).write(true).create_new(true).open(&path);
    let spool = spool.map_err(RebuildError::Write)?;
    std::fs::remove_file(path).map_err(RebuildError::Write)?;
    let writer = Writer::new(directory);
    let mut rebuild = Rebuild { writer, spool, at, previous: None, reached: None };
    for object in objects {
        let mut object = BufReader::new(rebuild.reading(object)?);
        let header = rebuild.reading(ObjectHeader::read_from(&mut object))?;
        rebuild.reading(header.check(store, rebuild.previous.as_ref()))?;
        rebuild.previous = Some(header);
        let is_done = rebuild.apply_object(&header, &mut object)?;
        if is_done || rebuild.reached.is_none() {
            break;
        }
    }
    rebuild.reading(rebuild.reached.ok_or_else(|| invalid("its snapshot is incomplete")))
}

impl Rebuild {
    /// Returns whether the requested time has been reached.
    fn apply_object(
        &mut self,
        header: &ObjectHeader,
        object: &mut impl Read,
    ) -> Result<bool, RebuildError> {
        while let Some(segment) = self.reading(Segment::read_from(object))? {
            // The snapshot can be large, and is needed in any case.
            let written = match self.reached {
                None => self.writer.apply(&segment),
                Some(_) => self.spool.write_all(segment.as_bytes()),
            };
            written.map_err(RebuildError::Write)?;
            if !segment.is_commit() {
                continue;
            }
            let time = Time::from_nanos(u64::from_be_bytes(self.reading(read_array(object))?));
            if self.at.is_some_and(|at| time > at) {
                let too_early = RebuildError::TooEarly { started: header.started, earliest: time };
                return self.reached.map(|_| true).ok_or(too_early);
            }
            self.apply_spool().map_err(RebuildError::Write)?;
            self.reached = Some(time);
            // Times increase, so this also restores the last state before a damaged object.
            if self.at == Some(time) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn apply_spool(&mut self) -> io::Result<()> {
        let bytes = self.spool.stream_position()?;
        self.spool.rewind()?;
        let mut round = (&self.spool).take(bytes);
        while let Some(segment) = Segment::read_from(&mut round)? {
            self.writer.apply(&segment)?;
        }
        self.spool.rewind()
    }

    fn reading<T>(&self, outcome: io::Result<T>) -> Result<T, RebuildError> {
        outcome.map_err(|error| RebuildError::Read { reached: self.reached, error })
    }
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid("an object is incomplete"),
        _ => error,
    })?;
    Ok(bytes)
}
