//! Why a build failed.

use std::error::Error as _;
use std::fmt::Display;
use std::io;
use std::path::Path;

/// The value and the rule, and the fix.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    /// The value of `SKEP_ACCEPT` with which the build would go on.
    pub acceptance: Option<Box<str>>,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None, acceptance: None }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// A failed file operation, as `open PATH: reason`.
    pub(crate) fn io(action: &str, path: &Path, error: &io::Error) -> Self {
        let causes = std::iter::successors(error.source(), |&cause| cause.source());
        let cause = causes.last().map(|cause| format!(": {cause}")).unwrap_or_default();
        let text = error.to_string();
        let mut letters = text.split(" (os error").next().unwrap_or(&text).chars();
        let first = letters.next().into_iter().flat_map(char::to_lowercase);
        let reason: String = first.chain(letters).collect();
        Self::new(format!("{action} {}: {reason}{cause}", path.display()))
    }

    /// Puts the place of the error before its message.
    pub(crate) fn within(self, place: &dyn Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(error.to_string())
    }
}

impl From<skep_api::Error> for Error {
    fn from(error: skep_api::Error) -> Self {
        Self { message: error.message, hint: error.hint, acceptance: None }
    }
}

impl From<Error> for skep_api::Error {
    fn from(error: Error) -> Self {
        Self { hint: error.hint, ..Self::invalid(error.message) }
    }
}
