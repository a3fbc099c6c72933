//! Runs the program that changes DNS records at a provider: `HOOK present|cleanup NAME. VALUE`.
//!
//! Only the daemon's own settings name it, so no credential of the swarm can run a program. Its
//! output goes to this manager's log and not into the swarm, because it may show credentials.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::message::Action;
use crate::certificates::transport::BoxError;

/// Some providers' tools wait until their servers have the record.
const RUN_MAX: Duration = Duration::from_secs(120);
/// How much of its standard error is logged.
const OUTPUT_BYTES_MAX: u64 = 2048;
/// The daemon's own variables, which include tokens and its link to systemd.
const PRIVATE_VARIABLES: [&str; 3] = ["SKEP_", "LISTEN_", "NOTIFY_SOCKET"];

/// Kills a hook that is given up, with the programs that it started.
struct Running(Option<Pid>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // It may have just ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

pub(super) async fn run(
    hook: &Path,
    action: Action,
    name: &str,
    value: &str,
) -> Result<(), BoxError> {
    let verb = if action == Action::Add { "present" } else { "cleanup" };
    let mut command = Command::new(hook);
    command.args([verb, &format!("{name}."), value]).process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    for (variable, _) in std::env::vars_os() {
        if PRIVATE_VARIABLES.iter().any(|prefix| variable.to_string_lossy().starts_with(prefix)) {
            command.env_remove(variable);
        }
    }
    let mut child = command.spawn().map_err(|error| format!("cannot start the hook: {error}"))?;
    let mut running = Running(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let mut stderr = child.stderr.take().ok_or("the hook has no standard error")?;
    let mut output = Vec::new();
    // A program that it leaves behind may keep the pipe open, so only its own exit counts.
    let reading = async {
        let _ = (&mut stderr).take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await;
        let _ = tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await;
        std::future::pending::<std::convert::Infallible>().await
    };
    let ended = tokio::select! {
        biased;
        never = reading => match never {},
        ended = timeout(RUN_MAX, child.wait()) => ended,
    };
    let outcome = match ended {
        Ok(status) => {
            running.0 = None;
            match status? {
                status if status.success() => return Ok(()),
                status => format!("ended with {status}"),
            }
        }
        Err(_) => format!("took more than {} s", RUN_MAX.as_secs()),
    };
    tracing::warn!(verb, name, output = ?String::from_utf8_lossy(&output), "the DNS hook failed");
    Err(format!("the hook {outcome}; the leader's log has its output").into())
}
