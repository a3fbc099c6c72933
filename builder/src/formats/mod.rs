//! Parsers for the files of other tools. They take text, and never read the disk.

pub(crate) mod compose;
pub(crate) mod dockerfile;
pub(crate) mod dockerignore;
pub(crate) mod document;
pub(crate) mod gettext;
pub(crate) mod hosts;
pub(crate) mod names;
pub(crate) mod npm_lock;
pub(crate) mod package;
pub(crate) mod procfile;
pub(crate) mod proxy;
pub(crate) mod python;
pub(crate) mod script;
pub(crate) mod script_tree;
pub(crate) mod server;
pub(crate) mod spin;

use std::path::{Component, Path, PathBuf};

pub use skep_images::digest_of;

/// Decodes a file as [`skep_api::decode_text`] does, and also UTF-16 without a byte order mark. Other
/// invalid bytes, such as a comment in Latin-1, become U+FFFD.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let mark: &[u8] = match bytes {
        [1..=0xfd, 0, ..] => &[0xff, 0xfe],
        [0, 1..=0xff, ..] => &[0xfe, 0xff],
        _ => &[],
    };
    skep_api::decode_text(&[mark, bytes].concat()).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(bytes);
        text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
    })
}

/// Resolves `.` and `..` without consulting the file system.
pub(crate) fn normalized(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if result.file_name().is_some() => _ = result.pop(),
            other => result.push(other),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_encoding_gives_the_same_text() {
        for text in ["a\nb\n", "\u{feff}a\r\nb\r\n", "a\rb\r"] {
            let little = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
            let big = Vec::from_iter(text.encode_utf16().flat_map(u16::to_be_bytes));
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes), "a\nb\n", "{bytes:?}");
            }
        }
        assert_eq!(decode(b"# caf\xe9\rb"), "# caf\u{fffd}\nb");
    }
}
