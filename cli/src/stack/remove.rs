//! `stack rm`.

use std::time::{Duration, Instant};

use skep_wire::pb;

use super::{list_services, note_nothing_found, print_actions};
use crate::backup_save::last_backup;
use crate::client::Client;
use crate::error::{CliResult, Errors};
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
        let ids = list_services(client, stack).await?.iter().map(|s| s.id.to_string()).collect();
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
                        tasks_ended(client, ids).await?;
                        if !actions.is_empty() {
                            last_backup(client, stack).await;
                        }
                        CliResult::Ok(())
                    };
                    tokio::select! {
                        ended = Box::pin(ended) => ended?,
                        _ = tokio::signal::ctrl_c() => {
                            out::note("Operation continuing in background.");
                            return Err(crate::error::CliError::silent(crate::interrupt::CODE_INTERRUPTED));
                        }
                    }
                }
            }
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

pub(super) async fn tasks_ended(client: &Client, ids: Vec<String>) -> CliResult<()> {
    if ids.is_empty() {
        return Ok(());
    }
    let started = Instant::now();
    // The services are gone, but their IDs still select their tasks.
    let request = pb::ListTasksRequest { services: ids, without_specs: true, ..Default::default() };
    let mut pause = PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
        let left = client.control().list_tasks(request.clone()).await?.into_inner().tasks.len();
        if left == 0 {
            return Ok(());
        }
        if started.elapsed() >= WAIT_MAX {
            out::note(&format!(
                "{left} tasks have not stopped yet: `skep node ls` shows which nodes are down"
            ));
            return Ok(());
        }
    }
}
