//! What `skep up` keeps for a project, in a directory of its own below `$XDG_STATE_HOME/skep/up`.
//!
//! file | content
//! --- | ---
//! `node.json` | the [`Record`]
//! `given.json` | the volumes and secrets that Skep gave the last deploy
//! `node.lock`, `session.lock` | see [`Lock`]
//! `node.log` | the output of a node in the background
//! `skep.sock` | the node's socket, unless that path is too long
//! `data/` | the node's data directory

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{FlockType, Pid, fcntl_getlk};
use serde::{Deserialize, Serialize};
use skep_api::{Digest, OrderBy};
use skep_build::stack::given::Given;

use crate::args::NodeFlags;
use crate::error::{CliError, CliResult};

/// Keeps the path of the socket short.
const NAME_CHARS_MAX: usize = 16;
const RECORD: &str = "node.json";
const GIVEN: &str = "given.json";

/// The state of one stack from one directory. Two checkouts of a project do not share data.
#[derive(Debug, Clone)]
pub(crate) struct Project {
    state: PathBuf,
}

/// How a project's node was last started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) stack: String,
    /// The directory of the compose file.
    pub(crate) directory: PathBuf,
    pub(crate) version: String,
    /// Whether the node outlives the `skep up` that started it.
    pub(crate) detached: bool,
    pub(crate) socket: PathBuf,
    /// The address of its swarm port, once it has created its swarm.
    pub(crate) listen_addr: Option<String>,
    pub(crate) flags: NodeFlags,
}

/// POSIX record locks, because the kernel names the process that holds one. That process must not
/// open the file again: closing any descriptor releases the lock.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lock {
    /// Held by the node.
    Node,
    /// Held by the one `skep up` or `skep down` that may start or stop the node.
    Session,
}

impl Record {
    /// The node's address, as `-H` takes it.
    pub(crate) fn host(&self) -> String {
        format!("unix://{}", self.socket.display())
    }
}

impl Project {
    /// The project of `stack` in the canonical `directory`. Its state may not exist yet.
    pub(crate) fn new(directory: &Path, stack: &str) -> CliResult<Self> {
        let root = root().ok_or_else(|| {
            CliError::new("cannot locate a directory for the data of `skep up`")
                .hint("set HOME or XDG_STATE_HOME to an absolute path")
        })?;
        Ok(Self::at(root.join(directory_name(directory, stack))))
    }

    pub(crate) const fn at(state: PathBuf) -> Self {
        Self { state }
    }

    /// This user's projects.
    pub(crate) fn all() -> Vec<(Self, Record)> {
        let entries = root().and_then(|root| fs::read_dir(root).ok()).into_iter().flatten();
        let projects = entries.flatten().map(|entry| Self::at(entry.path()));
        let mut all: Vec<_> =
            projects.filter_map(|project| project.record().map(|it| (project, it))).collect();
        all.order_by(|a, b| a.0.state.cmp(&b.0.state));
        all
    }

    pub(crate) fn state(&self) -> &Path {
        &self.state
    }

    pub(crate) fn create(&self) -> CliResult<()> {
        let created = skep_durable::create_directories(&self.state)
            .and_then(|()| fs::set_permissions(&self.state, Permissions::from_mode(0o700)));
        created.map_err(|error| {
            CliError::io("create", &self.state, &error)
                .hint("set XDG_STATE_HOME to a writable directory")
        })
    }

    /// Deletes the state. The node must have stopped.
    pub(crate) fn remove(&self) -> CliResult<()> {
        let remove = || {
            // Renamed first, so that an interruption does not leave a node half of its data.
            let data = self.state.join("data");
            if data.exists() {
                let removed = self.state.join(format!("removed-{}", std::process::id()));
                skep_durable::rename(&data, &removed)?;
            }
            fs::remove_dir_all(&self.state)
        };
        remove().map_err(|error: io::Error| CliError::io("remove", &self.state, &error))
    }

    /// A damaged record counts as missing, because the next start writes a new one.
    pub(crate) fn record(&self) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.state.join(RECORD)).ok()?).ok()
    }

    pub(crate) fn save(&self, record: &Record) -> CliResult<()> {
        self.write(RECORD, record)
    }

    pub(crate) fn given(&self) -> Vec<Given> {
        serde_json::from_slice(&fs::read(self.state.join(GIVEN)).unwrap_or_default())
            .unwrap_or_default()
    }

    pub(crate) fn save_given(&self, given: &[Given]) -> CliResult<()> {
        self.write(GIVEN, &given)
    }

    fn write(&self, name: &str, value: &impl Serialize) -> CliResult<()> {
        let path = self.state.join(name);
        let text = serde_json::to_vec_pretty(value).map_err(io::Error::from);
        text.and_then(|text| skep_durable::replace(&path, &text, skep_durable::PRIVATE))
            .map_err(|error| CliError::io("write", &path, &error))
    }

    /// Takes a lock until the file is dropped.
    pub(crate) fn lock(&self, lock: Lock) -> CliResult<File> {
        let path = self.lock_path(lock);
        let file = File::create(&path).map_err(|error| CliError::io("create", &path, &error))?;
        let Err(error) = fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) else {
            return Ok(file);
        };
        Err(match self.holder(lock) {
            None => CliError::io("lock", &path, &error.into()),
            Some(pid) => CliError::new(format!(
                "`skep up` is already running for this project (process {})",
                pid.as_raw_nonzero()
            ))
            .hint("stop it with `skep down`, or follow it with `skep --context up stack logs -f`"),
        })
    }

    /// The other process that holds a lock.
    pub(crate) fn holder(&self, lock: Lock) -> Option<Pid> {
        let file = File::open(self.lock_path(lock)).ok()?;
        fcntl_getlk(&file, &FlockType::WriteLock.into()).ok()??.pid
    }

    fn lock_path(&self, lock: Lock) -> PathBuf {
        self.state.join(match lock {
            Lock::Node => "node.lock",
            Lock::Session => "session.lock",
        })
    }
}

/// The records of the nodes that run.
pub(crate) fn running() -> Vec<Record> {
    let all = Project::all().into_iter();
    all.filter_map(|(project, record)| project.holder(Lock::Node).map(|_| record)).collect()
}

/// The directory of all projects. It is not below `~/.local/share/skep`, which belongs to a daemon.
pub(crate) fn root() -> Option<PathBuf> {
    Some(crate::user_file::state_directory()?.join("up"))
}

fn directory_name(directory: &Path, stack: &str) -> String {
    let key = [directory.as_os_str().as_encoded_bytes(), b"\0", stack.as_bytes()].concat();
    let hash = Digest::of(&key).hex();
    let name = stack.chars().filter(char::is_ascii_alphanumeric).take(NAME_CHARS_MAX);
    format!("{}-{hash:.12}", String::from_iter(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another name would lose every developer's data.
    #[test]
    fn the_state_directory_keeps_its_name() {
        assert_eq!(
            directory_name("/home/ann/notes".as_ref(), "../my notes"),
            "mynotes-9999f2958854"
        );
    }

    #[test]
    fn a_stored_record_is_read() {
        let text = r#"{"stack": "notes", "directory": "/n", "version": "0.3.0", "detached": true,
            "socket": "/s/skep.sock", "listen_addr": "127.0.0.1:4000",
            "flags": {"allow-host-port": [5432]}}"#;
        let expected = Record {
            stack: "notes".to_owned(),
            directory: "/n".into(),
            version: "0.3.0".to_owned(),
            detached: true,
            socket: "/s/skep.sock".into(),
            listen_addr: Some("127.0.0.1:4000".to_owned()),
            flags: NodeFlags { allow_host_port: vec![5432], ..NodeFlags::default() },
        };
        assert_eq!(serde_json::from_str::<Record>(text).unwrap(), expected);
    }
}
