//! Decodes causes from texts, where a released type, stored field or node has no code for them.
//!
//! **The patterns are frozen.** Released nodes and clients write and match these texts, and they are
//! stored. A pattern covers a whole text or clause, so a name or an app's output within it decides
//! nothing. In a pattern, `%` stands for one word and `*` for any text.

mod detail;
mod notice;
mod task_cause;
#[cfg(test)]
mod tests;
mod verdict;

pub use self::detail::Detail;
pub use self::notice::Notice;
pub use self::task_cause::TaskCause;

const WILDCARDS: [char; 2] = ['%', '*'];

/// The value of the first wildcard, if all of `text` matches. It never backtracks.
fn capture<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    let Some((start, rest)) = pattern.split_once(WILDCARDS) else {
        return (pattern == text).then_some("");
    };
    let text = text.strip_prefix(start)?;
    let (value, text) = text.split_at(match rest.split_once(WILDCARDS) {
        Some((literal, _)) => text.find(literal)?,
        None => text.strip_suffix(rest)?.len(),
    });
    let fits = pattern[start.len()..].starts_with('*') || !value.contains(char::is_whitespace);
    (fits && matches(rest, text)).then_some(value)
}

fn matches(pattern: &str, text: &str) -> bool {
    capture(pattern, text).is_some()
}

fn matches_any(patterns: &[&str], text: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, text))
}

fn look_up<T: Copy>(table: &[(&str, T)], text: &str) -> Option<T> {
    table.iter().find(|(pattern, _)| matches(pattern, text)).map(|(_, value)| *value)
}
