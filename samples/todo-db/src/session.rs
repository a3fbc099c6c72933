//! Command handling, independent of connections.

use std::io;

use lines::Service;
use todo_items::{Command, Item, Record, Refusal, State, item_line};

use crate::{Log, LogError, Version};

/// The log and its access control.
#[derive(Debug)]
pub struct Database {
    log: Log,
    version: Version,
    password: Option<String>,
}

/// A client's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Client {
    /// Not authenticated yet.
    #[default]
    Unknown,
    /// Authenticated.
    Known,
}

impl Service for Database {
    type Client = Client;

    fn answer(&mut self, line: &str, client: &mut Client) -> io::Result<String> {
        self.hear(line, client).map_err(stops)
    }

    /// Syncs all changes to disk.
    fn settle(&mut self) -> io::Result<()> {
        self.log.sync().map_err(stops)
    }
}

impl Database {
    /// A database on that log. Without a password it refuses every client.
    pub fn new(log: Log, version: Version, password: Option<String>) -> Self {
        Self { log, version, password }
    }

    fn hear(&mut self, line: &str, client: &mut Client) -> Result<String, LogError> {
        let command = match Command::parse(line) {
            Ok(command) => command,
            Err(why) => return Ok(refuse(Refusal::Bad, &why)),
        };
        let Some(password) = &self.password else {
            let why = "the database has no password yet: mount its secret";
            return Ok(refuse(Refusal::NoPassword, why));
        };
        if let Command::Auth(said) = &command {
            if !lines::same(said, password) {
                return Ok(refuse(Refusal::Auth, "the password is wrong"));
            }
            *client = Client::Known;
            return Ok("ok\n".to_owned());
        }
        if *client == Client::Unknown {
            return Ok(refuse(Refusal::Auth, "authenticate first: auth PASSWORD"));
        }
        self.obey(command)
    }

    fn obey(&mut self, command: Command) -> Result<String, LogError> {
        match command {
            Command::Auth(_) => Ok("ok\n".to_owned()),
            Command::Version => Ok(format!("ok todo-db {}\n", self.version.name)),
            Command::List => {
                let items = self.log.list().items();
                let mut answer = format!("ok {}\n", items.len());
                items.for_each(|item| answer += &item_line(item));
                Ok(answer)
            }
            Command::Add(title) => {
                let id = self.log.list().next_id();
                let added_secs = self.version.now_secs();
                let item = Item { id, state: State::Open, added_secs, title };
                self.change(Record::Add(item), &format!("ok {id}\n"))
            }
            Command::Tick(id, state) => self.change(Record::Tick(id, state), "ok\n"),
            Command::Delete(id) => self.change(Record::Delete(id), "ok\n"),
        }
    }

    fn change(&mut self, record: Record, ok: &str) -> Result<String, LogError> {
        use todo_items::ListError::{Full, Missing};
        match self.log.append(record) {
            Ok(()) => Ok(ok.to_owned()),
            Err(LogError::Refused(error)) => {
                let refusal = match error {
                    Full => Refusal::Full,
                    Missing(_) => Refusal::Missing,
                };
                Ok(refuse(refusal, &error.to_string()))
            }
            Err(error @ LogError::NotWritten(_)) => Ok(refuse(Refusal::Full, &error.to_string())),
            Err(error) => Err(error),
        }
    }
}

/// The server stops if the log is no longer reliable.
fn stops(error: LogError) -> io::Error {
    io::Error::other(error.to_string())
}

fn refuse(refusal: Refusal, why: &str) -> String {
    format!("error {} {why}\n", refusal.word())
}
