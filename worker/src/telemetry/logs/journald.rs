//! Lines for the machine's journal, in its own protocol: a datagram an entry, of fields with their length
//! (systemd.io/JOURNAL_NATIVE_PROTOCOL).
//!
//! `journalctl -t TAG`, `CONTAINER_NAME=` and `CONTAINER_TAG=` find them as they do with Docker.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use skep_api::{Assignment, Error, ErrorKind};
use skep_runtime::{Output, OutputStream};

/// Where journald listens.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";
/// What syslog calls errors and information.
const PRIORITY_ERROR: &[u8] = b"3";
const PRIORITY_INFO: &[u8] = b"6";

/// The journal, for the lines of one task.
#[derive(Debug)]
pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    /// The fields that all entries of the task have.
    task: Vec<u8>,
    /// Whether the last line was lost.
    loses: AtomicBool,
}

impl Journal {
    /// Fails if nobody listens there.
    pub(super) fn open(path: &Path, task: &Assignment, tag: &str) -> Result<Self, Error> {
        let socket = connectable(path).map_err(|error| {
            let text = format!(
                "log driver `journald`: no journal listens on this node at {}: {error}",
                path.display()
            );
            Error::new(ErrorKind::FailedPrecondition, text)
        })?;
        let mut fields = Vec::new();
        for (name, value) in [
            ("SYSLOG_IDENTIFIER", tag),
            ("CONTAINER_TAG", tag),
            ("CONTAINER_NAME", &task.name),
            ("IMAGE_NAME", &task.grant.image),
            ("SKEP_TASK_ID", &task.task.to_string()),
            ("SKEP_SERVICE_ID", &task.service.to_string()),
        ] {
            put(&mut fields, name, value.as_bytes());
        }
        let loses = AtomicBool::new(false);
        Ok(Self { socket, path: path.to_owned(), task: fields, loses })
    }
}

fn connectable(path: &Path) -> io::Result<UnixDatagram> {
    UnixDatagram::unbound()?.connect(path)?;
    // Not connected itself: a journal that was started anew is found again.
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

impl Output for Journal {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        let priority = match stream {
            OutputStream::Stdout => PRIORITY_INFO,
            OutputStream::Stderr => PRIORITY_ERROR,
        };
        let mut entry = self.task.clone();
        put(&mut entry, "PRIORITY", priority);
        put(&mut entry, "MESSAGE", text);
        // A task does not wait for the journal: what it has no room for is in the task's files.
        let sent = self.socket.send_to(&entry, &self.path);
        let lost_before = self.loses.swap(sent.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (sent, lost_before) {
            tracing::warn!(%error, "the journal misses lines of tasks");
        }
    }
}

/// A field in the form that takes any bytes.
fn put(entry: &mut Vec<u8>, name: &str, value: &[u8]) {
    entry.extend_from_slice(name.as_bytes());
    entry.push(b'\n');
    entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    entry.extend_from_slice(value);
    entry.push(b'\n');
}
