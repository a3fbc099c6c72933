//! Sends the daemon's log to standard error, and keeps a copy for `skep node logs`.

use std::io::{self, Write};

use skep_daemon::DaemonLog;

/// Gets each event in one write.
pub(super) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        DaemonLog::global()
            .record(&crate::escape::without_colours(&String::from_utf8_lossy(event)));
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
