//! The calls that a proxy sends to the daemon's server.

use serde::{Deserialize, Serialize};
use skep_storage::{SqlRows, SqlValue};

use crate::os::channel::{Blob, bounded};

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    KeyValue(String, KeyValueCall),
    /// The connection lasts as long as the stream.
    OpenSql(u64, String),
    ExecuteSql(u64, String, #[serde(deserialize_with = "bounded")] Vec<SqlValue>),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum KeyValueCall {
    Open,
    Exists(String),
    List(Option<u64>),
    Increment(String, i64),
    Swap(String, Option<Blob>, Blob),
    Get(#[serde(deserialize_with = "bounded")] Vec<String>),
    Set(#[serde(deserialize_with = "bounded")] Vec<(String, Blob)>),
    Delete(#[serde(deserialize_with = "bounded")] Vec<String>),
}

/// A statement's rows, the last row ID and the number of changes.
pub(super) type Executed = (SqlRows, i64, u64);

impl Call {
    /// The length of its list.
    pub(crate) fn items(&self) -> usize {
        match self {
            Self::KeyValue(_, KeyValueCall::Get(keys) | KeyValueCall::Delete(keys)) => keys.len(),
            Self::KeyValue(_, KeyValueCall::Set(entries)) => entries.len(),
            Self::ExecuteSql(_, _, parameters) => parameters.len(),
            Self::KeyValue(..) | Self::OpenSql(..) => 0,
        }
    }
}
