//! What a backup says about a volume besides its files. This is a stored format.
//!
//! It follows the archive's end marker, where no `tar` reads: a line of JSON that is padded to whole
//! blocks, and [`MAGIC`]. An archive without one ends in zeros, so no file can pass for it.

use std::collections::BTreeMap;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};

const MAGIC: &[u8] = b"\nskep volume 1\n";
const BLOCK_BYTES: usize = 512;
/// A reader keeps this much of the archive's end in memory.
const BYTES_MAX: usize = 1 << 20;
/// The text of the flaws. It fits into a warning.
const EXAMPLES_BYTES_MAX: usize = 300;

/// The files that a backup lacks, or has in a state that they may never have had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flaws {
    pub count: u64,
    /// The first ones.
    pub examples: String,
}

impl Flaws {
    /// Adds the description of one.
    pub fn add(&mut self, flaw: &str) {
        self.count += 1;
        if self.examples.is_empty() {
            let fitting = flaw.char_indices().take_while(|(at, _)| *at < EXAMPLES_BYTES_MAX);
            self.examples.extend(fitting.map(|(_, letter)| letter));
        } else if self.examples.len() + flaw.len() < EXAMPLES_BYTES_MAX {
            self.examples.extend(["; ", flaw]);
        }
    }
}

impl std::fmt::Display for Flaws {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let files = if self.count == 1 { "file is" } else { "files are" };
        write!(f, "{} {files} missing or inconsistent", self.count)?;
        if self.examples.is_empty() { Ok(()) } else { write!(f, " ({})", self.examples) }
    }
}

/// The end of a volume's backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trailer {
    pub volume: String,
    pub labels: BTreeMap<String, String>,
    pub flaws: Flaws,
}

impl Trailer {
    /// Nothing, if there is nothing to say. Labels that do not fit become a flaw.
    pub fn encode(&mut self) -> Vec<u8> {
        if self.labels.is_empty() && self.flaws.count == 0 {
            return Vec::new();
        }
        let mut bytes = serde_json::to_vec(self).expect("all map keys are strings");
        bytes.resize((bytes.len() + MAGIC.len()).next_multiple_of(BLOCK_BYTES) - MAGIC.len(), b' ');
        bytes.extend_from_slice(MAGIC);
        if bytes.len() > BYTES_MAX {
            self.labels.clear();
            self.flaws.add(&format!("skipped the labels: they exceed {BYTES_MAX} bytes"));
            return self.encode();
        }
        bytes
    }
}

/// Passes an archive on, and finds its trailer.
pub struct TrailerReader<R> {
    archive: R,
    tail: Vec<u8>,
}

impl<R> TrailerReader<R> {
    /// Reads `archive`.
    pub fn new(archive: R) -> Self {
        Self { archive, tail: Vec::new() }
    }

    /// Takes the trailer, once everything has been read.
    pub fn take_trailer(&mut self) -> Option<Trailer> {
        let tail = std::mem::take(&mut self.tail);
        serde_json::from_slice(tail.strip_suffix(MAGIC)?.rsplit(|byte| *byte == 0).next()?).ok()
    }
}

impl<R: Read> Read for TrailerReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.archive.read(buffer)?;
        if self.tail.len() + count > 2 * BYTES_MAX {
            self.tail.drain(..self.tail.len().saturating_sub(BYTES_MAX));
        }
        self.tail.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}
