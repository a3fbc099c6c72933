//! Records: small typed values, and the one carrier of data that a released type has no field for.
//! A record is stored in the replicated state, or sent beside a gRPC message or error.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A value that managers store as JSON under its kind and a case-sensitive key.
///
/// The JSON is a stored format: a later release must still read it, so give new fields a default.
pub trait Record: Serialize + DeserializeOwned {
    /// The name of this kind of record, without a `/`.
    const KIND: &'static str;
}

/// At most one record of each kind. Kinds and fields of a later release are kept as they are.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Records(BTreeMap<String, serde_json::Value>);

impl Records {
    /// Adds a record, or replaces that of its kind.
    pub fn put<R: Record>(&mut self, record: &R) {
        let json = serde_json::to_value(record).expect("a record's map keys are strings");
        self.0.insert(R::KIND.to_owned(), json);
    }

    /// The record of that kind. One that is invalid is an error, and does not pass for a missing one.
    pub fn get<R: Record>(&self) -> Result<Option<R>> {
        let invalid = |error| Error::invalid(format!("invalid record `{}`: {error}", R::KIND));
        self.0.get(R::KIND).map(R::deserialize).transpose().map_err(invalid)
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The form in which they are sent: a JSON object with a member for each kind.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all map keys are strings")
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(json: &[u8]) -> Result<Self> {
        serde_json::from_slice(json)
            .map_err(|error| Error::invalid(format!("invalid records: {error}")))
    }
}
