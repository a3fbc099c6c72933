//! A serial cable of two pseudo-terminals, which `socat` connects.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use rustix::fs::{Mode, OFlags};
use tempfile::{NamedTempFile, TempDir};

use crate::wait_for;

/// A program that runs until this is dropped.
pub struct Background {
    child: Child,
    output: NamedTempFile,
}

impl Background {
    /// Starts it.
    pub fn start(command: &mut Command) -> Result<Self> {
        let output = NamedTempFile::new()?;
        let child = command.stdin(Stdio::null()).stdout(output.reopen()?).spawn();
        let child = child.with_context(|| format!("cannot start {:?}", command.get_program()))?;
        Ok(Self { child, output })
    }

    /// The complete lines of its standard output so far.
    pub fn lines(&self) -> Result<Vec<String>> {
        let text = fs::read_to_string(self.output.path())?;
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        Ok(lines.map(str::to_owned).collect())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A cable. As with a USB adapter, its paths are links whose targets may change when it is plugged in.
pub struct Cable {
    // Dropped first: a link must not outlive its terminal, whose number another test may get.
    directory: TempDir,
    socat: Option<Background>,
}

impl Cable {
    /// A cable that is not plugged in yet.
    pub fn new() -> Result<Self> {
        Ok(Self { directory: tempfile::Builder::new().prefix("skep-").tempdir()?, socat: None })
    }

    /// The end for the daemon.
    pub fn port(&self) -> String {
        self.directory.path().join("port").display().to_string()
    }

    /// The end for the device.
    pub fn far_end(&self) -> PathBuf {
        self.directory.path().join("far")
    }

    /// Creates both ends. The daemon's has a terminal's defaults, which it must change itself.
    pub fn plug(&mut self) -> Result<()> {
        let near = format!("pty,link={}", self.port());
        let far = format!("pty,link={},rawer", self.far_end().display());
        self.socat = Some(Background::start(Command::new("socat").args([near, far]))?);
        // It sets the mode of the far end after it has created the link.
        let is_raw = || {
            let termios = rustix::termios::tcgetattr(Self::open(self.far_end())?)?;
            Ok(!termios.local_modes.contains(rustix::termios::LocalModes::ECHO))
        };
        wait_for("the pseudo-terminals", is_raw, |is_raw| *is_raw).map(drop)
    }

    /// Removes both ends, which hangs them up.
    pub fn unplug(&mut self) -> Result<()> {
        fs::remove_file(self.port())?;
        fs::remove_file(self.far_end())?;
        self.socat = None;
        Ok(())
    }

    /// Opens an end, without making it the test's terminal.
    pub fn open(end: impl Into<PathBuf>) -> Result<File> {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        Ok(rustix::fs::open(end.into(), flags, Mode::empty())?.into())
    }
}
