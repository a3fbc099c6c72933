//! Lines for the machine's journal, in its own protocol: one datagram of length-prefixed fields per
//! entry (systemd.io/JOURNAL_NATIVE_PROTOCOL).
//!
//! `journalctl -t TAG`, `CONTAINER_NAME=` and `CONTAINER_TAG=` find them as they do with Docker.

use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Assignment, Error, ErrorKind};
use skep_runtime::{LINE_MAX, LOG_BURST_MAX, Output, OutputStream};
use tokio::runtime::Handle;

/// Where journald listens.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";
/// syslog's error and info priorities.
const PRIORITY_ERROR: &[u8] = b"3";
const PRIORITY_INFO: &[u8] = b"6";
/// How many bytes of one task's lines may wait for the journal: a full burst.
const BACKLOG_BYTES_MAX: usize = LOG_BURST_MAX as usize;
/// The memory that a waiting line takes besides its text.
const LINE_COST: usize = 48;
/// How long the journal may accept nothing before the waiting lines are dropped.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The journal, for the lines of one task. The kernel queues as few as ten datagrams, so lines wait
/// in a backlog, and a sender with a socket exists only while there is one.
#[derive(Debug)]
pub(super) struct Journal(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    runtime: Handle,
    path: PathBuf,
    /// The fields that all entries of the task have.
    task: Vec<u8>,
    backlog: Mutex<Backlog>,
}

#[derive(Debug, Default)]
struct Backlog {
    lines: VecDeque<(OutputStream, Vec<u8>)>,
    bytes: usize,
    has_sender: bool,
    /// Whether a loss was reported since the backlog was last delivered in full.
    warned: bool,
}

impl Journal {
    /// Fails if nothing listens there.
    pub(super) fn open(path: &Path, task: &Assignment, tag: &str) -> Result<Self, Error> {
        connect(path).map_err(|error| {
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
        let (runtime, path) = (Handle::current(), path.to_owned());
        Ok(Self(Arc::new(Shared { runtime, path, task: fields, backlog: Mutex::default() })))
    }
}

impl Output for Journal {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        let mut backlog = self.0.backlog.lock();
        if backlog.bytes + text.len() + LINE_COST > BACKLOG_BYTES_MAX {
            return backlog.warn("it is too slow");
        }
        backlog.bytes += text.len() + LINE_COST;
        backlog.lines.push_back((stream, text.to_vec()));
        if !std::mem::replace(&mut backlog.has_sender, true) {
            let shared = self.0.clone();
            self.0.runtime.spawn(skep_api::boxed(async move {
                if let Err(error) = shared.deliver().await {
                    let mut backlog = shared.backlog.lock();
                    backlog.warn(&error.to_string());
                    *backlog = Backlog { warned: true, ..Backlog::default() };
                }
            }));
        }
    }
}

impl Shared {
    async fn deliver(&self) -> io::Result<()> {
        let socket = tokio::net::UnixDatagram::from_std(connect(&self.path)?)?;
        while let Some(entry) = self.next_entry() {
            tokio::time::timeout(STALL_MAX, socket.send(&entry)).await??;
        }
        Ok(())
    }

    /// The next entry to send. After `None`, the next line starts a new sender.
    fn next_entry(&self) -> Option<Vec<u8>> {
        let mut backlog = self.backlog.lock();
        let Some((stream, text)) = backlog.lines.pop_front() else {
            *backlog = Backlog::default();
            return None;
        };
        backlog.bytes -= text.len() + LINE_COST;
        let priority = match stream {
            OutputStream::Stdout => PRIORITY_INFO,
            OutputStream::Stderr => PRIORITY_ERROR,
        };
        let mut entry = self.task.clone();
        put(&mut entry, "PRIORITY", priority);
        put(&mut entry, "MESSAGE", &text);
        Some(entry)
    }
}

impl Backlog {
    fn warn(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.warned, true) {
            tracing::warn!(
                reason,
                "the journal is missing lines; `skep service logs` on a manager has them"
            );
        }
    }
}

fn connect(path: &Path) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    socket.set_nonblocking(true)?;
    // A datagram must fit in the send buffer. Linux doubles this value, after capping it at 208 KiB
    // by default, which leaves room for the longest line.
    rustix::net::sockopt::set_socket_send_buffer_size(&socket, LINE_MAX)?;
    Ok(socket)
}

/// A field in the form that takes any bytes.
fn put(entry: &mut Vec<u8>, name: &str, value: &[u8]) {
    entry.extend_from_slice(name.as_bytes());
    entry.push(b'\n');
    entry.extend_from_slice(&(value.len() as u64).to_le_bytes());
    entry.extend_from_slice(value);
    entry.push(b'\n');
}
