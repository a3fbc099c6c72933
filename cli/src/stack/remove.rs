//! `stack rm`.

use std::time::{Duration, Instant};

use skep_wire::pb;

use super::{list_services, note_nothing_found, of_stack, print_actions};
use crate::backup_save::last_backup;
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::out;

/// The pause between two checks doubles from the first of these to the second. Most tasks end at once.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The longest wait. A task on a node that is down ends only when the node returns.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Removes stacks, and waits until their tasks have ended, so that the next deploy does not overlap
/// with them. It also waits for their last backups.
pub(super) async fn run(client: &Client, stacks: &[String], detach: bool) -> CliResult<()> {
    let mut errors = Errors::default();
    for stack in stacks {
        let request = pb::RemoveStackRequest { stack: stack.clone() };
        match client.control().remove_stack(request).await {
            Ok(done) => {
                let actions = done.into_inner().actions;
                if actions.is_empty() {
                    note_nothing_found(client, stack);
                }
                print_actions(&actions)?;
                if !detach {
                    let ended = async {
                        let ended = tasks_ended(client, stack).await;
                        if !actions.is_empty() {
                            last_backup(client, stack).await;
                        }
                        ended
                    };
                    tokio::select! {
                        ended = Box::pin(ended) => ended.unwrap_or_else(|error| errors.push(error)),
                        _ = tokio::signal::ctrl_c() => {
                            out::note("Operation continuing in background.");
                            return Err(CliError::silent(crate::interrupt::CODE_INTERRUPTED));
                        }
                    }
                }
            }
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

/// Waits for the tasks of a stack without services, also if an earlier command removed those.
pub(super) async fn tasks_ended(client: &Client, stack: &str) -> CliResult<()> {
    let started = Instant::now();
    let request = pb::ListTasksRequest {
        labels: vec![of_stack(stack)],
        without_specs: true,
        ..Default::default()
    };
    let mut pause = PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        let left = client.control().list_tasks(request.clone()).await?.into_inner().tasks.len();
        // A later deploy may have created the stack again.
        if left == 0 || !list_services(client, stack).await?.is_empty() {
            return Ok(());
        }
        if started.elapsed() >= WAIT_MAX {
            let message =
                format!("stack {stack} is removed, but {left} of its tasks have not stopped yet");
            let hint = "`skep node ls` shows which nodes are down";
            return Err(CliError::new(message).hint(hint).code(crate::progress::CODE_TIMEOUT));
        }
    }
}
