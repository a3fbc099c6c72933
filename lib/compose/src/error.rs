//! Compose file errors, with locations and hints, and warnings.

use std::collections::BTreeMap;
use std::fmt;

use skep_api::Note;

use crate::parse::Position;

/// Why a compose file is refused.
///
/// `Display` gives only Docker's text, so that scripts that match it keep working. The location and
/// the fix are separate fields, and form the hint of [`skep_api::Error`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ComposeError {
    /// What is wrong: the path inside the file, the value or the rule.
    pub message: String,
    /// The file, as it was named to `load`.
    pub file: Option<Box<str>>,
    /// The line in that file, from 1.
    pub line: Option<usize>,
    /// The column in that line, from 1, if known.
    pub column: Option<usize>,
    /// The fix.
    pub hint: Option<Box<str>>,
    /// Where in the file it is, from the root.
    pub(crate) path: Box<[String]>,
    /// Forbidden keys and what to do instead; see [`Self::deploy_message`].
    pub(crate) forbidden: Box<[Forbidden]>,
}

/// A forbidden key, and what to do instead.
pub(crate) type Forbidden = (&'static str, &'static str);

impl ComposeError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            file: None,
            line: None,
            column: None,
            hint: None,
            path: Box::default(),
            forbidden: Box::default(),
        }
    }

    pub(crate) fn at(mut self, path: &[String]) -> Self {
        self.path = path.into();
        self
    }

    /// Extends the path by `keys`, which are separated by dots.
    pub(crate) fn under(mut self, keys: &str) -> Self {
        self.path = self.path.into_iter().chain(keys.split('.').map(str::to_owned)).collect();
        self
    }

    pub(crate) fn on(mut self, spot: Position) -> Self {
        self.line = Some(spot.line);
        self.column = Some(spot.column);
        self
    }

    pub(crate) fn on_line(mut self, line: usize) -> Self {
        self.line = Some(line);
        self
    }

    pub(crate) fn in_file(mut self, file: &str) -> Self {
        self.file = Some(file.into());
        self
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into().into());
        self
    }

    /// The text `docker stack deploy` gives, which explains forbidden keys one by one, where
    /// `docker stack config` (and `Display`) only says that there are some.
    pub fn deploy_message(&self) -> String {
        if self.forbidden.is_empty() {
            return self.message.clone();
        }
        let lines: Vec<String> =
            self.forbidden.iter().map(|(key, why)| format!("{key}: {why}")).collect();
        format!("Compose file contains unsupported options:\n\n{}\n", lines.join("\n\n"))
    }

    /// The keys that lead to the fault, from the root of the file.
    pub fn path(&self) -> &[String] {
        &self.path
    }

    /// `todo.yaml, line 3, column 5`, as far as it is known.
    pub fn place(&self) -> Option<String> {
        let file = self.file.as_deref()?;
        Some(match (self.line, self.column) {
            (Some(line), Some(column)) => format!("{file}, line {line}, column {column}"),
            (Some(line), None) => format!("{file}, line {line}"),
            (None, _) => file.to_owned(),
        })
    }
}

impl From<ComposeError> for skep_api::Error {
    fn from(error: ComposeError) -> Self {
        let out = Self::invalid(error.deploy_message());
        match (error.place(), error.hint) {
            (Some(place), Some(hint)) => out.hint(format!("{hint} (in {place})")),
            (Some(place), None) => out.hint(format!("see {place}")),
            (None, Some(hint)) => out.hint(hint),
            (None, None) => out,
        }
    }
}

/// A compose setting that is ignored or deprecated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// Found while a file was loaded; shown by `stack config` and `stack deploy`.
    Notice(Note),
    /// Keys that have no effect in a stack, sorted; shown by `stack deploy` only.
    Unsupported(Vec<String>),
    /// Obsolete keys, and why; shown by `stack deploy` only.
    Deprecated(BTreeMap<String, String>),
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Notice(text) => f.write_str(text),
            Self::Unsupported(keys) => {
                write!(f, "Ignoring unsupported options: {}\n\n", keys.join(", "))
            }
            Self::Deprecated(keys) => {
                let lines: Vec<String> =
                    keys.iter().map(|(key, why)| format!("{key}: {why}")).collect();
                write!(f, "Ignoring deprecated options:\n\n{}\n\n", lines.join("\n\n"))
            }
        }
    }
}
