//! Starting anew in the same process: what `skep daemon restart` does, after an upgrade above all.
//!
//! The process stays the same to whoever watches it, a service manager or a shell; its program and all
//! that it knew are new. The program is found as it was the first time, by the name that the daemon was
//! started by, so that a link or a file that was exchanged leads to the new one.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use skep_api::{Error, ErrorKind, Result};
use tokio_util::sync::CancellationToken;

/// How long a program has to say which version it is.
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after a request for it the node begins to stop: its answer has to get out first.
const ANSWER_PAUSE: Duration = Duration::from_millis(100);

/// What a node does after it has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Nothing.
    Stopped,
    /// Its program is to be started anew: see [`start_anew`].
    Returns,
}

/// The request for a restart, and this start of the daemon.
#[derive(Debug)]
pub(crate) struct Restart {
    asked: CancellationToken,
    /// Another one with each start: who asked knows by it that the node is back.
    pub(crate) start: String,
}

impl Restart {
    pub(crate) fn new() -> Result<Self> {
        let mut random = [0; 8];
        getrandom::fill(&mut random)
            .map_err(|error| Error::internal(format!("no random numbers: {error}")))?;
        let start = format!("{:016x}", u64::from_le_bytes(random));
        Ok(Self { asked: CancellationToken::new(), start })
    }

    /// Comes back when somebody wants it.
    pub(crate) async fn asked(&self) {
        self.asked.cancelled().await;
    }

    /// Asks for it, if there is a program that could be started: one that can't run would take the node
    /// down.
    pub(crate) async fn ask(&self) -> Result<()> {
        let (program, _) = command_line();
        let mut version = tokio::process::Command::new(&program);
        version.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        let ran = tokio::time::timeout(VERSION_TIMEOUT, version.status()).await;
        let trouble = match ran {
            Ok(Ok(status)) if status.success() => None,
            Ok(Ok(status)) => Some(status.to_string()),
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("it does not answer".to_owned()),
        };
        if let Some(trouble) = trouble {
            let program = program.to_string_lossy();
            let message =
                format!("`{program} --version` fails, the node goes on as it is: {trouble}");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("put a program there that runs on this machine, then try again"));
        }
        let asked = self.asked.clone();
        tokio::spawn(async move {
            tokio::time::sleep(ANSWER_PAUSE).await;
            asked.cancel();
        });
        Ok(())
    }
}

/// Becomes the program that this process was started as, with the same arguments. Comes back only if that
/// fails.
pub fn start_anew() -> io::Error {
    let (program, args) = command_line();
    Command::new(program).args(args).exec()
}

fn command_line() -> (OsString, impl Iterator<Item = OsString>) {
    let mut args = std::env::args_os();
    (args.next().unwrap_or_default(), args)
}
