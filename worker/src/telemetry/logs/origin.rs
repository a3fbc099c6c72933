//! The first line of each log file, which says whose log it is once managers have removed the task.
//!
//! It is written with the file's first record, and so costs no write of its own. It is not a valid
//! record, so readers of every release skip it.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use skep_api::{Id, Service, Time};

use super::writer::numbers;

/// Far above two IDs and three numbers.
const HEADER_BYTES_MAX: u64 = 1024;

/// The owner of a task's log, and the limits that outlast the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) service: Id<Service>,
    /// When the task was created, in swarm time.
    pub(super) created_at: Time,
    /// The space for the retained logs of the service.
    pub(super) bytes_max: u64,
    /// The tenant's ID, and the space for its retained logs.
    pub(super) tenant: Option<(String, u64)>,
}

impl Origin {
    pub(super) fn header(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }

    /// The newest header in a task's directory.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        for number in numbers(dir)?.into_iter().rev() {
            let file = File::open(dir.join(number.to_string()))?;
            let mut line = Vec::new();
            BufReader::new(file.take(HEADER_BYTES_MAX)).read_until(b'\n', &mut line)?;
            if let Ok(origin) = serde_json::from_slice(&line) {
                return Ok(Some(origin));
            }
        }
        Ok(None)
    }

    /// Adds the header to a log that lacks it, because of an earlier release or a full disk.
    pub(super) fn ensure_in(&self, dir: &Path) -> io::Result<()> {
        let (None, Some(last)) = (Self::read(dir)?, numbers(dir)?.pop()) else { return Ok(()) };
        let path = dir.join((last + 1).to_string());
        OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path)?
            .write_all(&self.header())
    }
}
