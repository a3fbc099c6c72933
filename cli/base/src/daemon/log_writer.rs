//! Sends the daemon's log to standard error, and keeps a copy for `skep node logs`.

use std::io::{self, Write};

use skep_daemon::DaemonLog;

/// Gets each event in one write.
pub(super) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        DaemonLog::global().record(&without_colours(&String::from_utf8_lossy(event)));
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn without_colours(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit() || it == ';');
        plain.push_str(rest.strip_prefix('m').unwrap_or(part));
    }
    plain
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_copy_has_no_colours() {
        assert_eq!(super::without_colours("a \x1b[1;33mWARN\x1b[0m 5m"), "a WARN 5m");
    }
}
