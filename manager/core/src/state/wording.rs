//! Helpers for the text of messages.

use skep_api::{Error, ErrorKind};

/// The error for a request that the swarm's state does not allow.
pub(crate) fn refused(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::FailedPrecondition, message)
}

/// The first few names and a count of the rest; `None` if there are no names.
pub fn name_some(names: impl Iterator<Item = String>) -> Option<String> {
    let mut names: Vec<String> = names.collect();
    names.sort();
    let others = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    let named = names.join(", ");
    match others {
        0 => Some(named).filter(|named| !named.is_empty()),
        _ => Some(format!("{named} and {others} more")),
    }
}

/// The most nodes named in one sentence.
const NAMED_MAX: usize = 3;

/// Cuts `text`, and replaces the characters that break a line or reorder it.
pub(crate) fn one_line(text: &str, bytes_max: usize) -> String {
    let is_layout =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line = String::new();
    for c in text.chars() {
        if line.len() + c.len_utf8() > bytes_max {
            return line + "...";
        }
        line.push(if is_layout(c) { ' ' } else { c });
    }
    line
}

/// A cause is one line in a table or a chat, and a webhook's record holds hundreds.
pub(crate) const CAUSE_BYTES_MAX: usize = 300;
