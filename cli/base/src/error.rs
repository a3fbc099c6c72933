//! Errors at the terminal: the message, a blank line, then the hint.

use std::fmt;
use std::io::Write;

use crate::escape;

/// Why a command failed, and its exit code (Docker's: 1, or 125 for a bad flag).
#[derive(Debug)]
pub struct CliError {
    pub message: String,
    pub hint: Option<String>,
    pub code: u8,
}

pub type CliResult<T> = Result<T, CliError>;

impl CliError {
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None, code: 1 }
    }

    /// Exits with `code`, without a message.
    pub fn silent(code: u8) -> Self {
        Self::new("").code(code)
    }

    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// A failed file operation, as `open PATH: reason`.
    pub fn io(action: &str, path: &std::path::Path, error: &std::io::Error) -> Self {
        let causes =
            std::iter::successors(std::error::Error::source(error), |cause| cause.source());
        let cause = causes.last().map(|cause| format!(": {cause}")).unwrap_or_default();
        Self::new(format!("{action} {}: {}{cause}", path.display(), os_text(error)))
    }

    /// An invalid flag value, in the words of Docker's client.
    pub fn flag(flag: &str, value: &str, why: &dyn fmt::Display) -> Self {
        Self::new(format!("invalid argument {value:?} for \"{flag}\" flag: {why}")).code(125)
    }

    /// A daemon error, formatted as by Docker's client.
    pub fn from_daemon(error: &skep_api::Error) -> Self {
        Self {
            message: format!("Error response from daemon: {}", error.message),
            hint: error.hint.clone(),
            code: 1,
        }
    }

    /// Writes the error to standard error.
    pub fn print(&self) {
        if self.message.is_empty() {
            return;
        }
        let mut err = std::io::stderr().lock();
        // A failure cannot be reported when standard error is closed.
        let _ = writeln!(err, "{}", escape::block(&self.message));
        if let Some(hint) = &self.hint {
            let _ = writeln!(err, "\nhint: {}", escape::block(hint));
        }
    }
}

/// An I/O error with the C library's message: `no such file or directory`.
pub fn os_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CliError {}

impl From<tonic::Status> for CliError {
    fn from(status: tonic::Status) -> Self {
        if let Some(error) = skep_wire::earlier_daemon(&status) {
            return error.into();
        }
        let error = Self::from_daemon(&skep_wire::from_status(&status));
        if skep_wire::code_of(&status) == Some(skep_api::ErrorCode::UnknownMethod) {
            return error.hint("this needs a newer daemon: upgrade every manager");
        }
        // Only transport errors have a source.
        match std::iter::successors(std::error::Error::source(&status), |it| it.source()).last() {
            Some(cause) => Self::new(format!("the connection to the daemon failed: {cause}"))
                .hint("the command may have taken effect; check the daemon with `skep info`"),
            None => error,
        }
    }
}

impl From<skep_api::Error> for CliError {
    fn from(error: skep_api::Error) -> Self {
        Self { message: error.message, hint: error.hint, code: 1 }
    }
}

impl From<skep_wire::WireError> for CliError {
    fn from(error: skep_wire::WireError) -> Self {
        Self::new(format!("cannot read the daemon's response: {error}"))
            .hint("the client and daemon versions may differ: see `skep version`")
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        Self::new(error.to_string())
    }
}

/// Several errors of one command, each on its line, as `rm a b c` collects them.
#[derive(Default)]
pub struct Errors(Vec<CliError>);

impl Errors {
    pub fn push(&mut self, error: CliError) {
        self.0.push(error);
    }

    pub fn into_result(self) -> CliResult<()> {
        let Some(last) = self.0.last() else { return Ok(()) };
        let (code, hint) = (last.code, last.hint.clone());
        let lines: Vec<String> = self.0.into_iter().map(|e| e.message).collect();
        Err(CliError { message: lines.join("\n"), hint, code })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_connection_is_explained() {
        let lost = tonic::Status::from_error(Box::new(std::io::Error::other("broken pipe")));
        let lost = CliError::from(lost);
        assert_eq!(lost.message, "the connection to the daemon failed: broken pipe");
        assert!(lost.hint.unwrap().starts_with("the command may have taken effect"));
        assert_eq!(CliError::from(tonic::Status::unavailable("no leader")).hint, None);
    }
}
