//! Where a stack's revision comes from.

use serde::{Deserialize, Serialize};

use crate::{Error, Record, Result};

/// The client's description of a deploy, which is sent beside its request.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Provenance {
    /// The project's commit, followed by `-dirty` if it had other changes; empty if it has none.
    pub commit: String,
    /// One line.
    pub message: String,
}

impl Record for Provenance {
    const KIND: &'static str = "provenance";
}

impl Provenance {
    /// The characters of each field. Both then fit into the records of a call.
    pub const CHARS_MAX: usize = 200;

    /// Checks the fields.
    pub fn new(commit: String, message: String) -> Result<Self> {
        for (name, text) in [("commit", &commit), ("message", &message)] {
            if text.chars().count() > Self::CHARS_MAX || text.contains(char::is_control) {
                return Err(Error::invalid(format!(
                    "the {name} {:?} must be one line of at most {} characters",
                    crate::excerpt(text),
                    Self::CHARS_MAX
                ))
                .hint("shorten it, and leave out control characters"));
            }
        }
        Ok(Self { commit, message })
    }
}
