//! A client for the database of the to-do stack, as `todo/PROTOCOL.md` describes it.

use std::fmt;
use std::io;
use std::time::Duration;

use lines::Client;
use todo_items::{
    Command, Connection, ITEMS_MAX, Item, ItemId, Refusal, State, Title, parse_item_line,
};

/// The timeout of a database request.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// An authenticated connection to the database.
#[derive(Debug)]
pub struct Database {
    client: Client,
    at: String,
    version: String,
}

/// A failed operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseError {
    /// The database is unreachable, or its response is invalid.
    Away(String),
    /// There is no such item.
    Missing(String),
    /// The database is full.
    Full(String),
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Away(why) | Self::Missing(why) | Self::Full(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for DatabaseError {}

impl Database {
    /// Connects and authenticates.
    pub fn connect(to: &Connection) -> Result<Self, DatabaseError> {
        let at = format!("{}:{}", to.host, to.port);
        let client =
            Client::connect((to.host.as_str(), to.port), RESPONSE_MAX).map_err(|error| {
                DatabaseError::Away(format!("the database {at} can't be reached: {error}"))
            })?;
        let mut database = Self { client, at, version: String::new() };
        database.ask(&Command::Auth(to.password.clone()))?;
        database.version = database.ask(&Command::Version)?;
        Ok(database)
    }

    /// Its address and version: `the database at todo-db:4040 (todo-db 2.0)`.
    pub fn name(&self) -> String {
        format!("the database at {} ({})", self.at, self.version)
    }

    /// All items, in the order they were added.
    pub fn items(&mut self) -> Result<Vec<Item>, DatabaseError> {
        let count = self.ask(&Command::List)?;
        let count: usize = match count.parse() {
            Ok(count) if count <= ITEMS_MAX => count,
            _ => return Err(self.nonsense(&count)),
        };
        (0..count)
            .map(|_| {
                let line = self.client.line().map_err(|error| self.broken(&error))?;
                parse_item_line(&line).ok_or_else(|| self.nonsense(&line))
            })
            .collect()
    }

    /// Adds an item and returns its number.
    pub fn add(&mut self, title: Title) -> Result<ItemId, DatabaseError> {
        let id = self.ask(&Command::Add(title))?;
        id.parse().map_err(|_| self.nonsense(&id))
    }

    /// Marks an item as done or open.
    pub fn tick(&mut self, id: ItemId, state: State) -> Result<(), DatabaseError> {
        self.ask(&Command::Tick(id, state)).map(drop)
    }

    /// Deletes an item.
    pub fn delete(&mut self, id: ItemId) -> Result<(), DatabaseError> {
        self.ask(&Command::Delete(id)).map(drop)
    }

    /// Sends a command and returns the text after `ok`.
    fn ask(&mut self, command: &Command) -> Result<String, DatabaseError> {
        let line = self.client.ask(&command.to_string()).map_err(|error| self.broken(&error))?;
        let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
        match word {
            "ok" => Ok(rest.to_owned()),
            "error" => Err(self.refused(rest)),
            _ => Err(self.nonsense(&line)),
        }
    }

    fn refused(&self, rest: &str) -> DatabaseError {
        let (word, why) = rest.split_once(' ').unwrap_or((rest, ""));
        match Refusal::from_word(word) {
            Some(Refusal::Missing) => DatabaseError::Missing(why.to_owned()),
            Some(Refusal::Full) => DatabaseError::Full(why.to_owned()),
            _ => DatabaseError::Away(format!("the database {} reported: {why}", self.at)),
        }
    }

    fn broken(&self, error: &io::Error) -> DatabaseError {
        DatabaseError::Away(format!("the database {} did not respond: {error}", self.at))
    }

    fn nonsense(&self, line: &str) -> DatabaseError {
        let line: String = line.chars().take(80).collect();
        DatabaseError::Away(format!("the database {} sent a bad response: {line}", self.at))
    }
}
