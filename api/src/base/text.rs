//! Text that users wrote: decoding files as editors save them, and quoting values in messages.

use crate::{Error, Result};

/// How much of a value a message repeats: enough to recognise it, and a line or two of a terminal.
const EXCERPT_CHARS_MAX: usize = 120;

/// Decodes a text file: UTF-8, or UTF-16 with a byte order mark. The result has no byte order mark,
/// and CRLF and CR line ends become LF. The caller adds the file's name to an error.
pub fn decode_text(bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(undecodable("UTF-32 is not supported"));
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0, 1..=255, ..] | [1..=255, 0, ..] => {
            return Err(undecodable("the file looks like UTF-16 without a byte order mark"));
        }
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let before = String::from_utf8_lossy(&bytes[..error.utf8_error().valid_up_to()]);
            let line = with_line_feeds(&before).matches('\n').count() + 1;
            undecodable(&format!("line {line} is not UTF-8"))
        })?,
    };
    Ok(with_line_feeds(text.trim_start_matches('\u{feff}')))
}

/// The start of a value, for a message that must stay short whatever the user sent.
pub fn excerpt(value: &str) -> String {
    match value.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &value[..end]),
        None => value.to_owned(),
    }
}

/// How many characters must be added, removed, replaced or swapped with the next one.
pub fn edit_distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut rows = vec![(0..=b.len()).collect::<Vec<usize>>()];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let replaced = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut best = replaced.min(rows[i - 1][j] + 1).min(row[j - 1] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                best = best.min(rows[i - 2][j - 2] + 1);
            }
            row.push(best);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| undecodable("the file has a UTF-16 byte order mark but is not valid UTF-16"))
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn undecodable(reason: &str) -> Error {
    Error::invalid(reason).hint("save the file as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_ends_give_the_same_text() {
        for end in ["\n", "\r\n", "\r"] {
            let text = format!("\u{feff}a: é{end}{end}b: 🐝{end}");
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &text.as_bytes()[3..], &little, &big] {
                assert_eq!(decode_text(bytes).as_deref(), Ok("a: é\n\nb: 🐝\n"), "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_cause() {
        for (bytes, cause) in [
            (&b"a\r\nb\rcaf\xe9"[..], "line 3 is not UTF-8"),
            (b"a\0:\0", "without a byte order mark"),
            (b"\xff\xfea\0b", "not valid UTF-16"),
            (b"\xff\xfe\x00\xd8", "not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(decode_text(bytes).unwrap_err().message.contains(cause), "{cause}");
        }
    }
}
