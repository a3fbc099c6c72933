//! The interface of the storage backends.

use std::fmt;

use todo_client::{Database, DatabaseError};
use todo_items::{Item, ItemId, ListError, State, Title};

use crate::directory::Directory;
use crate::settings::Settings;

/// A storage backend.
pub(crate) enum Storage {
    Directory(Directory),
    Database(Database),
}

/// A change that a user wants.
#[derive(Debug)]
pub(crate) enum Change {
    Add(Title),
    Tick(ItemId, State),
    Delete(ItemId),
}

/// A failed operation.
#[derive(Debug)]
pub(crate) enum StorageError {
    /// A setting is missing, or the database does not respond. The user cannot fix this.
    Unavailable(String),
    /// There is no such item.
    Missing(String),
    /// The storage is full.
    Full(String),
}

impl StorageError {
    pub(crate) const fn status(&self) -> u16 {
        match self {
            Self::Unavailable(_) => 503,
            Self::Missing(_) => 404,
            Self::Full(_) => 507,
        }
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unavailable(why) | Self::Missing(why) | Self::Full(why)) = self;
        f.write_str(why)
    }
}

impl From<ListError> for StorageError {
    fn from(error: ListError) -> Self {
        match error {
            ListError::Full => Self::Full(error.to_string()),
            ListError::Missing(_) => Self::Missing(error.to_string()),
        }
    }
}

impl From<DatabaseError> for StorageError {
    fn from(error: DatabaseError) -> Self {
        match error {
            DatabaseError::Away(why) => Self::Unavailable(why),
            DatabaseError::Missing(why) => Self::Missing(why),
            DatabaseError::Full(why) => Self::Full(why),
        }
    }
}

impl Storage {
    /// The backend that the settings name.
    pub(crate) fn open() -> Result<Self, StorageError> {
        match Settings::read().map_err(StorageError::Unavailable)? {
            Settings::Folder => Ok(Self::Directory(Directory::new())),
            Settings::Database(at) => Ok(Self::Database(Database::connect(&at)?)),
        }
    }

    /// The name that the page shows.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Directory(_) => "this task's /tmp".to_owned(),
            Self::Database(database) => database.name(),
        }
    }

    /// All items, in the order they were added.
    pub(crate) fn items(&mut self) -> Result<Vec<Item>, StorageError> {
        match self {
            Self::Directory(dir) => dir.items(),
            Self::Database(database) => Ok(database.items()?),
        }
    }

    /// Applies a change, and returns a new item's number.
    pub(crate) fn change(&mut self, change: Change) -> Result<Option<ItemId>, StorageError> {
        match self {
            Self::Directory(dir) => dir.change(change),
            Self::Database(database) => Ok(match change {
                Change::Add(title) => Some(database.add(title)?),
                Change::Tick(id, state) => database.tick(id, state).map(|()| None)?,
                Change::Delete(id) => database.delete(id).map(|()| None)?,
            }),
        }
    }
}
