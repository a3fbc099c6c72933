//! The back end of the daily log: it reads and writes entries in the database.
//!
//! A traditional server: it needs its database at start-up and for every request, and exits if the
//! database is unreachable. The swarm restarts it.
//!
//! | command | response |
//! | --- | --- |
//! | `entries` | `ok N`, then N lines `SECONDS TEXT`, the newest first |
//! | `write TEXT` | `ok` |

use std::io;
use std::path::Path;
use std::process::ExitCode;

use lines::{Server, Service};
use todo_client::{Database, DatabaseError};
use todo_items::{Connection, Item, SECRETS_FILE, Title, read_connection};

const PORT: u16 = 5000;

fn main() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), String> {
    let database = read_connection(Path::new(SECRETS_FILE))
        .map_err(|error| format!("{SECRETS_FILE}: {error}"))?;
    let found = Database::connect(&database).map_err(|error| error.to_string())?;
    println!("found {}", found.name());
    let server =
        Server::listen(PORT, Log { database }).map_err(|error| format!("port {PORT}: {error}"))?;
    server.run().map_err(|error| error.to_string())
}

struct Log {
    database: Connection,
}

impl Service for Log {
    type Client = ();

    fn answer(&mut self, line: &str, (): &mut ()) -> io::Result<String> {
        // An error propagates and exits the process.
        let mut database = Database::connect(&self.database).map_err(io::Error::other)?;
        match line.split_once(' ').unwrap_or((line, "")) {
            ("entries", "") => Ok(list(&database.items().map_err(io::Error::other)?)),
            ("write", text) => match Title::new(text).map(|text| database.add(text)) {
                Ok(Ok(_)) => Ok("ok\n".to_owned()),
                Ok(Err(DatabaseError::Full(why))) => Ok(format!("error full {why}\n")),
                Ok(Err(error)) => Err(io::Error::other(error)),
                Err(error) => Ok(format!("error bad {error}\n")),
            },
            _ => Ok("error bad the commands are entries and write TEXT\n".to_owned()),
        }
    }
}

fn list(entries: &[Item]) -> String {
    let line = |entry: &Item| {
        format!("{} {}\n", entry.added_secs.unwrap_or_default(), entry.title.as_str())
    };
    let lines: String = entries.iter().rev().map(line).collect();
    format!("ok {}\n{lines}", entries.len())
}
