//! Searches a process's memory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

/// Read at once.
const CHUNK: usize = 1 << 20;

/// Whether those bytes are anywhere in a process's memory.
pub fn has_in_memory(pid: u32, bytes: &[u8]) -> Result<bool> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let memory = File::open(format!("/proc/{pid}/mem"))?;
    let mut buffer = vec![0; CHUNK];
    for (start, end) in maps.lines().filter_map(readable) {
        let mut at = start;
        while at < end {
            let length = CHUNK.min(usize::try_from(end - at).context("a range of memory")?);
            // A region unmapped meanwhile is unreadable and no longer counts.
            let read = memory.read_at(&mut buffer[..length], at).unwrap_or(0);
            if has(&buffer[..read], bytes) {
                return Ok(true);
            }
            // Chunks overlap, to find matches across a boundary.
            let step = if length < CHUNK { length } else { length - bytes.len() };
            at += u64::try_from(step).context("a step")?;
        }
    }
    Ok(false)
}

/// A line of `maps` whose memory can be read and may hold what the process wrote.
fn readable(line: &str) -> Option<(u64, u64)> {
    let (range, rest) = line.split_once(' ')?;
    if !rest.starts_with("rw") {
        return None;
    }
    let (start, end) = range.split_once('-')?;
    Some((u64::from_str_radix(start, 16).ok()?, u64::from_str_radix(end, 16).ok()?))
}

fn has(text: &[u8], bytes: &[u8]) -> bool {
    let Some((first, rest)) = bytes.split_first() else { return true };
    let mut text = text;
    // By the first byte, which the standard library finds fast.
    while let Some(at) = text.iter().position(|byte| byte == first) {
        text = &text[at + 1..];
        if text.starts_with(rest) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn data_in_another_process_is_found() -> Result<()> {
        // Put together by the shell: its arguments are memory too.
        let script = "word=7319; kept=\"bees-$word-queen\"; echo ready; read wait";
        let mut child = Command::new("sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().context("an output")?).read_line(&mut line)?;
        assert!(has_in_memory(child.id(), b"bees-7319-queen")?);
        assert!(!has_in_memory(child.id(), b"bees-7320-queen")?);
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    #[test]
    fn bytes_are_found_wherever_they_stand() {
        for text in ["abc", "xabc", "xxabc", "aabc", "ababc"] {
            assert!(has(text.as_bytes(), b"abc"), "{text}");
        }
        assert!(!has(b"ab", b"abc") && !has(b"acb", b"abc"));
    }
}
