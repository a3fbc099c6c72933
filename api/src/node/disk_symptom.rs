//! Recognises the errors that a faulty disk causes. SQLite and the many callers of the file system
//! pass on only their texts.
//!
//! A pattern covers a whole clause, so a name within an error decides nothing. `%` stands for one
//! word and `*` for any text.

const FAILURES: &[&str] = &[
    // `EIO`, `ENOSPC`, `EROFS` and `EDQUOT`. Their descriptions depend on the C library.
    "* (os error 5)",
    "* (os error 28)",
    "* (os error 30)",
    "* (os error 122)",
    "no storage space",
    // SQLite.
    "disk I/O error",
    "database or disk is full",
    "database disk image is malformed",
    "attempt to write a readonly database",
    "unable to open database file*",
    // Skep's own checks of the free space.
    "No space left on device",
    "the disk is full",
    "the % disk is full",
    "a member's disk is %",
    "the disk is * on too many of the nodes that hold copies",
    "the mount or the disk is full",
    "it would use the space reserved by `--disk-reserve`",
    "the store has reached its size limit, or its home node's disk is full",
    "the store does not fit above the disk reserve of the home node",
    "the statement needs more temporary space than the home node has above its disk reserve",
    "the home node needs * above its disk reserve, and has *",
    "its node needs * above its disk reserve, and has *",
];

const TIMEOUTS: &[&str] = &[
    "the % timed out",
    "the store call timed out, and may still take effect",
    "the job timed out, and may still take effect",
    "database is locked",
    "the database is locked",
];

/// How a fault of the disk shows in an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskSymptom {
    Failure,
    /// A stalled disk may have held the operation up.
    Timeout,
}

impl DiskSymptom {
    /// Reads the source in `[CONTEXT: ]SOURCE[; ADVICE]`.
    pub(super) fn of(message: &str) -> Option<Self> {
        let error = message.split_once("; ").map_or(message, |(error, _)| error);
        // The `tempfile` crate appends this to its source.
        let error = error.split_once(" at path \"").map_or(error, |(error, _)| error);
        let source = error.rsplit_once(": ").map_or(error, |(_, source)| source);
        if FAILURES.iter().any(|pattern| matches(pattern, source) || matches(pattern, error)) {
            return Some(Self::Failure);
        }
        TIMEOUTS.iter().any(|pattern| matches(pattern, source)).then_some(Self::Timeout)
    }
}

/// Whether all of `text` matches. It never backtracks.
fn matches(pattern: &str, text: &str) -> bool {
    const WILDCARDS: [char; 2] = ['%', '*'];
    let Some((start, rest)) = pattern.split_once(WILDCARDS) else { return pattern == text };
    let Some(text) = text.strip_prefix(start) else { return false };
    let end = match rest.split_once(WILDCARDS) {
        Some((literal, _)) => text.find(literal),
        None => text.strip_suffix(rest).map(str::len),
    };
    let Some((value, text)) = end.map(|end| text.split_at(end)) else { return false };
    let fits = pattern[start.len()..].starts_with('*') || !value.contains(char::is_whitespace);
    fits && matches(rest, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_errors_source_points_to_the_disk() {
        use DiskSymptom::*;
        for (message, symptom) in [
            (
                "cannot record the move: No space left on device (os error 28); free some",
                Some(Failure),
            ),
            ("cannot write: Read-only file system (os error 30) at path \"/a\"", Some(Failure)),
            ("cannot store a download of 1 MiB: No space left on device", Some(Failure)),
            ("unable to open database file: /a/db", Some(Failure)),
            ("the database is locked; try again", Some(Timeout)),
            ("No such image: space:1", None),
            ("service space not found", None),
            ("no such table: disk", None),
            ("UNIQUE constraint failed: users.locked", None),
            ("cannot open `a (os error 28)`: Permission denied (os error 13)", None),
        ] {
            assert_eq!(DiskSymptom::of(message), symptom, "{message}");
        }
    }
}
