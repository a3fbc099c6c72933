//! `skep daemon restart`.

use std::time::{Duration, Instant};

use skep_api::membership::RELOAD_FAILED;
use skep_wire::pb;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;

/// How long to wait for the daemon to return: longer than its tasks usually take to stop.
const RESTART_MAX: Duration = Duration::from_secs(120);
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// Restarts the daemon, and waits until it responds again.
pub async fn run(client: &Client) -> CliResult<()> {
    let before = client.node_control().info(pb::InfoRequest {}).await?.into_inner();
    // A daemon of any release understands this call, so its refusal is shown as it is.
    let refused = |status| CliError::from_daemon(&skep_wire::from_status(&status));
    client.node_control().restart(pb::RestartRequest {}).await.map_err(refused)?;
    let limit = Instant::now() + RESTART_MAX;
    loop {
        tokio::time::sleep(RESTART_PAUSE).await;
        // The socket stays open, so a call waits for the new daemon.
        let info = async { client.node_control().info(pb::InfoRequest {}).await };
        let now = match tokio::time::timeout_at(limit.into(), info).await {
            Ok(Ok(info)) => info.into_inner(),
            _ if Instant::now() < limit => continue,
            _ => {
                let message = "timed out waiting for the daemon to restart";
                return Err(CliError::new(message).hint(
                    "check the daemon's log: tasks may still be stopping, or startup may have failed",
                ));
            }
        };
        if now.start != before.start {
            // A daemon of an earlier release may respond, after a failed upgrade.
            if let Some(failure) = now.warnings.iter().find(|it| it.starts_with(RELOAD_FAILED)) {
                return Err(CliError::new(failure.trim_start_matches("WARNING: "))
                    .hint("correct the cause and restart again"));
            }
            return out::line(&match now.version == before.version {
                true => format!("{} restarted with version {}", now.node_name, now.version),
                false => {
                    format!(
                        "{} restarted with version {} (previously {})",
                        now.node_name, now.version, before.version
                    )
                }
            });
        }
    }
}
