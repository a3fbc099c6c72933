//! Searches files, logs and responses for leaked secrets.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use crate::files_below;

/// This many consecutive bytes of a secret are a leak; fewer can be chance.
const WINDOW: usize = 9;

/// All encodings of fragments of some secrets, indexed by their first two bytes because files are
/// large and traces many.
pub struct Traces(Vec<Vec<Vec<u8>>>);

impl Traces {
    /// The traces of secrets.
    pub fn of(secrets: &[&[u8]]) -> Self {
        let mut by_start = vec![Vec::new(); 1 << 16];
        for trace in secrets.iter().flat_map(|secret| traces(secret)) {
            by_start[start(&trace)].push(trace);
        }
        Self(by_start)
    }

    /// The traces in a text.
    pub fn found(&self, text: &[u8]) -> Vec<String> {
        let mut seen = Vec::new();
        for at in 0..text.len().saturating_sub(1) {
            for trace in &self.0[start(&text[at..])] {
                if text[at..].starts_with(trace) {
                    seen.push(String::from_utf8_lossy(trace).into_owned());
                }
            }
        }
        seen
    }

    /// Checks the names and contents of all files in a directory tree.
    ///
    /// # Errors
    ///
    /// Names the file and the trace found.
    pub fn none_in(&self, dir: &Path, when: &str) -> Result<()> {
        for file in files_below(dir)? {
            // A file may go away between being listed and being read.
            let content = fs::read(&file).unwrap_or_default();
            let leaks = self.found(&content);
            ensure!(leaks.is_empty(), "{when}: {} has {leaks:?}", file.display());
            let leaks = self.found(file.to_string_lossy().as_bytes());
            ensure!(leaks.is_empty(), "{when}: a file is called {}", file.display());
        }
        Ok(())
    }
}

fn start(bytes: &[u8]) -> usize {
    usize::from(bytes[0]) << 8 | usize::from(bytes[1])
}

fn traces(secret: &[u8]) -> Vec<Vec<u8>> {
    let mut traces = Vec::new();
    for piece in secret.windows(WINDOW) {
        traces.push(piece.to_vec());
        let hex: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
        traces.push(hex.to_uppercase().into_bytes());
        traces.push(hex.into_bytes());
        // Three bytes are four letters: a piece that starts anywhere in a stream of base64 is one of
        // these, since pieces start at every byte.
        traces.push(STANDARD_NO_PAD.encode(piece).into_bytes());
        traces.push(URL_SAFE_NO_PAD.encode(piece).into_bytes());
        // As a debug print of bytes shows them.
        let numbers: Vec<String> = piece.iter().map(u8::to_string).collect();
        traces.push(numbers.join(", ").into_bytes());
    }
    traces
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A secret of text and one of bytes.
    const SECRETS: [&[u8]; 2] = [
        b"swarm-of-7319-bees-and-one-queen",
        &[0xf3, 0x01, 0x9a, 0x77, 0xe4, 0x0d, 0x0a, 0xc8, 0x5b, 0x92, 0x3e, 0xd1, 0x6f, 0xa0],
    ];

    #[test]
    fn the_scanner_finds_what_it_looks_for() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let traces = Traces::of(&SECRETS);
        for secret in SECRETS {
            for before in 0..3 {
                let hidden = [&b"xyz"[..before], secret, b"tail"].concat();
                let hex: String = hidden.iter().map(|byte| format!("{byte:02X}")).collect();
                let base64 = base64::engine::general_purpose::STANDARD.encode(&hidden);
                let debug = format!("{hidden:?}");
                for written in [hidden, base64.into(), hex.into(), debug.into()] {
                    assert!(!traces.found(&written).is_empty(), "before {before}");
                    fs::write(dir.path().join("leak"), written)?;
                    assert!(traces.none_in(dir.path(), "a test").is_err());
                }
            }
        }
        assert!(traces.found(b"nothing of the kind").is_empty());
        Ok(())
    }
}
