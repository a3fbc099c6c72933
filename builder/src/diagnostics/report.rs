//! The choices of a plan, and the settings that it cannot follow.

use std::fmt::{self, Display};

use skep_api::Note;

use super::unknowns::{Item, Unknowns};
use super::warnings::{self, Effect};

/// The cause of a choice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// `build.target` or `--target`.
    Target,
    /// A rule of Skep's own.
    #[default]
    Default,
    /// A path relative to the project, and a line if the file's content matters.
    File { name: String, line: Option<usize> },
}

impl Origin {
    pub(crate) fn file(name: impl Into<String>) -> Self {
        Self::File { name: name.into(), line: None }
    }

    pub(crate) fn line(name: impl Into<String>, line: usize) -> Self {
        Self::File { name: name.into(), line: Some(line) }
    }

    /// The first line of the file that contains `needle`.
    pub(crate) fn of_text(name: impl Into<String>, text: &str, needle: &str) -> Self {
        let line = text.lines().position(|line| line.contains(needle)).map(|index| index + 1);
        Self::File { name: name.into(), line }
    }
}

impl Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Target => f.write_str("the target"),
            Self::Default => f.write_str("default"),
            Self::File { name, line: None } => f.write_str(name),
            Self::File { name, line: Some(line) } => write!(f, "{name}:{line}"),
        }
    }
}

/// The reasons why an app may not work although it builds and starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guesses {
    /// The entry point and its origin, unless the project or the user named it.
    pub entry: Option<String>,
    /// The build targets that could replace that entry point.
    pub alternatives: Vec<String>,
    /// The project's steps that do not run.
    pub skipped: Vec<String>,
    /// It is a Django app, and no service of its stack migrates its database.
    pub needs_migrations: bool,
    /// It is a Python or JavaScript app.
    pub is_app: bool,
}

impl Guesses {
    /// Whether the entry point is stated, and every step runs.
    pub fn are_none(&self) -> bool {
        self.entry.is_none() && self.skipped.is_empty()
    }
}

/// What `skep build --plan` prints. A build prints only the notes and the unknown items.
#[derive(Debug, Default)]
pub struct Report {
    choices: Vec<[String; 3]>,
    notes: Vec<String>,
    #[cfg(test)]
    messages: Vec<String>,
    pub(crate) guesses: Guesses,
    pub(crate) unknowns: Unknowns,
}

impl Report {
    /// The subject, value and origin of each choice.
    pub fn choices(&self) -> &[[String; 3]] {
        &self.choices
    }

    /// One line each.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// The notes, with each unknown item as a warning in its place.
    #[cfg(test)]
    pub(crate) fn messages(&self) -> &[String] {
        &self.messages
    }

    pub(crate) fn choose(&mut self, subject: &str, value: impl Display, origin: &Origin) {
        self.choices.push([subject.to_owned(), value.to_string(), origin.to_string()]);
    }

    /// Lists a setting that is not followed. The `note` also has the consequence or the fix.
    pub(crate) fn warn(&mut self, origin: &Origin, note: Note) {
        self.list(origin, note, warnings::STATED);
    }

    /// Lists a line that is not followed, and may be why the app fails.
    pub(crate) fn unknown(&mut self, origin: &Origin, text: impl Display, effect: Effect) {
        self.skip(origin, &text.to_string(), "", effect);
    }

    /// The same for a step that must be accepted again if its `source` changes.
    pub(crate) fn skip(&mut self, origin: &Origin, text: &str, source: &str, effect: Effect) {
        self.guesses.skipped.push(format!("{origin}: {text}"));
        self.risk(origin, text, source, effect);
    }

    /// Adds an item to the command's list. `text` is only the fact.
    pub(crate) fn list(&mut self, origin: &Origin, text: impl Display, effect: Effect) {
        self.risk(origin, &text.to_string(), "", effect);
    }

    /// The same for an item that must be accepted again if its `source` changes.
    pub(crate) fn risk(&mut self, origin: &Origin, text: &str, source: &str, effect: Effect) {
        #[cfg(test)]
        add_new(&mut self.messages, warnings::item(origin, text).into());
        let (origin, text, source) = (origin.clone(), text.to_owned(), source.to_owned());
        self.unknowns.add(Item { origin, text, effect, source });
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.choices.extend(other.choices);
        self.guesses.skipped.extend(other.guesses.skipped);
        self.unknowns.append(&other.unknowns);
        #[cfg(test)]
        other.messages.into_iter().for_each(|text| add_new(&mut self.messages, text));
        other.notes.into_iter().for_each(|text| add_new(&mut self.notes, text));
    }

    pub(crate) fn note(&mut self, note: Note) {
        let text = String::from(note);
        #[cfg(test)]
        add_new(&mut self.messages, text.clone());
        add_new(&mut self.notes, text);
    }
}

fn add_new(all: &mut Vec<String>, text: String) {
    if !all.contains(&text) {
        all.push(text);
    }
}
