//! The standard error of a confined process, where its panics are reported.

use std::io::Read;
use std::process::{Child, ChildStderr};
use std::time::{Duration, Instant};

/// The process is not trusted, so the node logs this much per period and discards the rest.
const LOGGED_BYTES_MAX: usize = 2048;
const PERIOD: Duration = Duration::from_secs(5);
/// The capacity of a pipe.
const READ_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Stderr {
    pipe: Option<ChildStderr>,
    read_at: Instant,
}

impl Stderr {
    pub(super) fn of(child: &mut Child) -> Self {
        let pipe = child.stderr.take().filter(|pipe| rustix::io::ioctl_fionbio(pipe, true).is_ok());
        Self { pipe, read_at: Instant::now() }
    }

    /// The text of the last period, if that has ended and there is any.
    pub(super) fn read_if_due(&mut self) -> Option<String> {
        (self.read_at.elapsed() >= PERIOD).then(|| self.read()).filter(|text| !text.is_empty())
    }

    /// The text since the last read. Does not block.
    pub(super) fn read(&mut self) -> String {
        self.read_at = Instant::now();
        let mut bytes = Vec::new();
        if let Some(pipe) = &mut self.pipe {
            // An empty pipe ends the read with an error.
            let _ = pipe.take(READ_BYTES_MAX).read_to_end(&mut bytes);
        }
        bytes.truncate(LOGGED_BYTES_MAX);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn text_is_read_once_per_period_and_truncated() {
        let mut command = Command::new("sh");
        command.args(["-c", "printf %9000s x >&2"]).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stderr = Stderr::of(&mut child);
        child.wait().unwrap();
        stderr.read_at = Instant::now() + 1000 * PERIOD;
        assert_eq!(stderr.read_if_due(), None);
        stderr.read_at = Instant::now() - PERIOD;
        assert_eq!(stderr.read_if_due(), Some(" ".repeat(LOGGED_BYTES_MAX)));
        assert_eq!(stderr.read(), "");
    }
}
