//! Types shared by the to-do web app and its database: items, their stored records, and the
//! protocol between the two (see `PROTOCOL.md`).
//!
//! Plain data: it opens no file and no connection.

mod connection;
mod item;
mod list;
mod protocol;
mod record;

pub use connection::{Connection, ConnectionError, SECRETS_FILE, read_connection};
pub use item::{Item, ItemId, State, TITLE_CHARS_MAX, Title, TitleError};
pub use list::{ITEMS_MAX, List, ListError};
pub use protocol::{Command, Refusal, item_line, parse_item_line};
pub use record::{Format, Record, RecordError};
