//! The database of the to-do stack: a TCP server with one log file.
//!
//! Invariants:
//! 1. A change acknowledged with `ok` is on disk: the log is synced before any response is sent.
//! 2. A record that was cut off at the log's end was never acknowledged, and is dropped at start.
//!    Damage anywhere else stops the database, with the file untouched.
//! 3. Without a password it serves no client.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use lines::{LINE_BYTES_MAX, Server};
use todo_items::{Format, SECRETS_FILE, TITLE_CHARS_MAX, read_connection};

mod log;
mod session;

pub use log::{Log, LogError};
pub use session::{Client, Database};

const _: () = assert!(LINE_BYTES_MAX >= TITLE_CHARS_MAX * 4 + 64, "a title must fit");

/// The default for `TODO_PORT`.
const PORT_DEFAULT: u16 = 4040;

/// The log's directory: the default for `TODO_DATA`.
const DATA_DEFAULT: &str = "/data";

/// A version of the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// Its name.
    pub name: &'static str,
    /// The format that it writes; it also reads all earlier ones.
    pub format: Format,
}

impl Version {
    /// The first version.
    pub const ONE: Self = Self { name: "1.0", format: Format::One };
    /// Keeps the time an item was added.
    pub const TWO: Self = Self { name: "2.0", format: Format::Two };

    /// The time that a new item gets; the first version has no place for it.
    fn now_secs(self) -> Option<u64> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        (self.format >= Format::Two).then_some(now.as_secs())
    }
}

/// Serves until the task is told to stop.
pub fn run(version: Version) -> ExitCode {
    match serve(version) {
        Ok(()) => {
            println!("todo-db {} was told to stop", version.name);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("todo-db {}: {error}", version.name);
            ExitCode::FAILURE
        }
    }
}

fn serve(version: Version) -> Result<(), String> {
    let dir =
        std::env::var_os("TODO_DATA").map_or_else(|| PathBuf::from(DATA_DEFAULT), PathBuf::from);
    let port = match std::env::var("TODO_PORT") {
        Ok(text) => text.parse().map_err(|_| format!("TODO_PORT: `{text}` is not a port"))?,
        Err(_) => PORT_DEFAULT,
    };
    let log = Log::open(&dir, version.format).map_err(|error| error.to_string())?;
    println!("todo-db {}: {} items in {}", version.name, log.list().items().len(), dir.display());
    let password = match read_connection(Path::new(SECRETS_FILE)) {
        Ok(connection) => Some(connection.password),
        Err(error) => {
            eprintln!("no password; refusing all clients: {SECRETS_FILE}: {error}");
            None
        }
    };
    let server = Server::listen(port, Database::new(log, version, password))
        .map_err(|error| format!("can't listen on port {port}: {error}"))?;
    println!("todo-db {} listens on port {port}", version.name);
    server.run().map_err(|error| error.to_string())
}
