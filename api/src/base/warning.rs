//! The two classes of warnings, and the only way to create one: a [`warnings!`](crate::warnings) table.
//!
//! | class | is | effect |
//! |---|---|---|
//! | [`Note`] | harmless, or a change that the user spelled out | It is printed, and the command continues. |
//! | [`Danger`] | a side effect that can lose data, expose it, or run other code than the user wrote | It stops the command before anything changes, until the user accepts its key. |
//!
//! A condition at run time is neither: the managers report it as a problem.

use std::borrow::Borrow;
use std::fmt::{self, Display};
use std::ops::Deref;

use sha2::{Digest, Sha256};

use crate::variables::SKEP_ACCEPT;
use crate::{Error, ErrorCode, ErrorKind, Result};

/// Declares warnings. Each entry becomes a function of its arguments, which its texts name.
///
/// ```text
/// note unused_flag(flag) = "{flag} has no effect on a component";
/// danger hidden_keys(store) = "a `url` hides the keys of {store}", fix "export the store first";
/// ```
#[macro_export]
macro_rules! warnings {
    ($($(#[$attribute:meta])* $class:ident $name:ident($($argument:ident),*) = $text:literal $(, fix $fix:literal)?;)*) => {
        $($crate::warnings!(@$class $(#[$attribute])* $name($($argument),*) $text $($fix)?);)*
    };
    (@note $(#[$attribute:meta])* $name:ident($($argument:ident),*) $text:literal) => {
        $(#[$attribute])*
        pub(crate) fn $name($($argument: impl std::fmt::Display),*) -> $crate::Note {
            $crate::Note::declared(format_args!($text))
        }
    };
    (@danger $(#[$attribute:meta])* $name:ident($($argument:ident),*) $text:literal $fix:literal) => {
        $(#[$attribute])*
        pub(crate) fn $name($($argument: impl std::fmt::Display),*) -> $crate::Danger {
            $crate::Danger::declared(format_args!($text), format_args!($fix))
        }
    };
}

/// The result of a check that can find both classes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct Warnings {
    /// In the order in which they are shown.
    pub notes: Vec<Note>,
    /// In the same order.
    pub dangers: Vec<Danger>,
}

impl Warnings {
    /// All of them as notes. See [`Danger::into_note`].
    pub fn into_notes(self) -> Vec<Note> {
        self.notes.into_iter().chain(self.dangers.into_iter().map(Danger::into_note)).collect()
    }
}

/// A warning that does not stop its command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note(String);

impl Note {
    /// Only for [`warnings!`](crate::warnings).
    #[doc(hidden)]
    pub fn declared(text: fmt::Arguments<'_>) -> Self {
        Self(text.to_string())
    }

    /// The texts of `notes`, for a response.
    pub fn texts(notes: impl IntoIterator<Item = Self>) -> Vec<String> {
        notes.into_iter().map(String::from).collect()
    }
}

/// A warning that stops its command. [`Danger::require_accepted`] is the only way past it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Danger {
    fact: String,
    fix: String,
    key: String,
}

impl Danger {
    /// The label with which a client without [`SKEP_ACCEPT`] accepts the dangers of a write.
    pub const LABEL: &str = "skep.accept";

    /// The header in which a client sends the value of [`SKEP_ACCEPT`].
    pub const HEADER: &str = "skep-accept";

    /// Only for [`warnings!`](crate::warnings).
    #[doc(hidden)]
    pub fn declared(fact: fmt::Arguments<'_>, fix: fmt::Arguments<'_>) -> Self {
        let fact = fact.to_string();
        Self { key: Self::key_of(&fact), fact, fix: fix.to_string() }
    }

    /// The key that accepts the danger which `identity` describes.
    pub fn key_of(identity: &str) -> String {
        Sha256::digest(identity)[..4].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The keys in a value of [`SKEP_ACCEPT`].
    pub fn keys_in(accepted: &str) -> impl Iterator<Item = &str> {
        accepted.split([',', ' ']).filter(|key| !key.is_empty())
    }

    /// Ties the key to the `version` of its object, so that it does not accept the same danger later.
    pub fn at(self, version: impl Display) -> Self {
        Self { key: Self::key_of(&format!("{}\n{version}", self.key)), ..self }
    }

    /// The fact alone, for a rollback or for a danger that an earlier write introduced.
    pub fn into_note(self) -> Note {
        Note(self.fact)
    }

    /// Refuses unless `accepted` has the key of each danger. Accepted ones remain as notes.
    pub fn require_accepted(dangers: Vec<Self>, accepted: &str) -> Result<Vec<Note>> {
        let is_open = |it: &&Self| !Self::keys_in(accepted).any(|key| key == it.key);
        let open = Vec::from_iter(dangers.iter().filter(is_open));
        if open.is_empty() {
            return Ok(dangers.into_iter().map(Self::into_note).collect());
        }
        let facts = Vec::from_iter(open.iter().map(|it| it.fact.as_str())).join("\n");
        let mut fixes = Vec::from_iter(open.iter().map(|it| it.fix.as_str()));
        fixes.dedup();
        let keys = Self::keys_in(accepted).chain(open.iter().map(|it| it.key.as_str()));
        let (fixes, keys) = (fixes.join("; "), Vec::from_iter(keys).join(","));
        Err(Error::new(ErrorKind::FailedPrecondition, facts)
            .hint(format!("{fixes}. To go on anyway, set {SKEP_ACCEPT}={keys}"))
            .with_code(ErrorCode::Danger))
    }
}

impl Display for Danger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fact)
    }
}

impl Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Deref for Note {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for Note {
    fn borrow(&self) -> &str {
        self
    }
}

impl PartialEq<&str> for Note {
    fn eq(&self, other: &&str) -> bool {
        self.0 == *other
    }
}

impl PartialEq<String> for Note {
    fn eq(&self, other: &String) -> bool {
        self.0 == *other
    }
}

impl From<Note> for String {
    fn from(note: Note) -> Self {
        note.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::warnings! {
        note unused(flag) = "{flag} has no effect";
        danger hidden(store) = "it hides {store}", fix "export {store} first";
    }

    fn keys(dangers: Vec<Danger>, accepted: &str) -> Option<String> {
        let hint = Danger::require_accepted(dangers, accepted).err()?.hint?;
        Some(hint.split_once('=')?.1.to_owned())
    }

    #[test]
    fn a_refusal_gives_the_fix_before_the_key() {
        assert_eq!(unused("--ipv6"), "--ipv6 has no effect");
        let error = Danger::require_accepted(vec![hidden("a")], "").unwrap_err();
        assert_eq!((error.message.as_str(), error.code), ("it hides a", Some(ErrorCode::Danger)));
        let hint = error.hint.unwrap();
        assert!(hint.starts_with("export a first. To go on anyway, set SKEP_ACCEPT="), "{hint}");
    }

    #[test]
    fn a_key_accepts_one_danger_of_one_version_of_one_object() {
        let key = keys(vec![hidden("a").at(1)], "").unwrap();
        assert_eq!(
            Danger::require_accepted(vec![hidden("a").at(1)], &key).unwrap(),
            ["it hides a"]
        );
        assert!(keys(vec![hidden("a").at(2)], &key).is_some());
        let both = keys(vec![hidden("a").at(1), hidden("b").at(1)], &key).unwrap();
        assert_eq!(both.split(',').count(), 2);
        assert_eq!(keys(vec![hidden("a").at(1), hidden("b").at(1)], &both), None);
    }
}
