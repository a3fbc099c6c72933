//! Takes the place of the channel to tracing-appender's thread, and writes each line at once.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use crate::Msg;

/// The crate of this name has no functions for WASI.
pub(crate) mod symlink {
    pub(crate) use std::fs::{remove_file as remove_symlink_file, soft_link as symlink_file};
}

#[derive(Clone)]
pub(crate) struct Direct(Arc<Mutex<dyn Write + Send>>);

impl Direct {
    pub(crate) fn new(writer: impl Write + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(writer)))
    }

    pub(crate) fn send(&self, message: Msg) -> io::Result<()> {
        let Msg::Line(line) = message else { return Ok(()) };
        // It is locked only if the writer itself logs.
        let mut writer = self.0.try_lock().map_err(|_| io::ErrorKind::WouldBlock)?;
        writer.write_all(&line)?;
        writer.flush()
    }

    pub(crate) fn try_send(&self, message: Msg) -> io::Result<()> {
        self.send(message)
    }
}

impl std::fmt::Debug for Direct {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Direct")
    }
}
