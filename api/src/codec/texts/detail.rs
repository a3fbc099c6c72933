//! The reasons that released error types hold as strings.

use super::capture;

/// The meaning of an error's reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail<'a> {
    /// A task lacks memory for this reason.
    OutOfMemory(&'a str),
}

impl<'a> Detail<'a> {
    /// The meaning of `text`, if it is a known one.
    pub fn of(text: &'a str) -> Option<Self> {
        capture("out of memory: *", text).map(Self::OutOfMemory)
    }
}
