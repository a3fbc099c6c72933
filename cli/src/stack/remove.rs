//! `stack rm`.

use std::time::{Duration, Instant};

use skep_wire::pb;

use super::{list_services, print_actions};
use crate::client::Client;
use crate::error::{CliResult, Errors};
use crate::out;

/// How often is looked whether tasks ended.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How long tasks are waited for: those on nodes that are down end when these are back. A task that is
/// asked to stop has ten seconds by default.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Removes stacks, and waits until their tasks ended: who deploys again right away must not meet what
/// is still going.
pub(super) async fn run(client: &Client, stacks: &[String], detach: bool) -> CliResult<()> {
    let mut errors = Errors::default();
    for stack in stacks {
        let ids = list_services(client, stack).await?.iter().map(|s| s.id.to_string()).collect();
        let request = pb::RemoveStackRequest { stack: stack.clone() };
        match client.control().remove_stack(request).await {
            Ok(done) => {
                let actions = done.into_inner().actions;
                if actions.is_empty() {
                    out::note(&format!("Nothing found in stack: {stack}"));
                }
                print_actions(&actions)?;
                if !detach {
                    tokio::select! {
                        ended = tasks_ended(client, ids) => ended?,
                        _ = tokio::signal::ctrl_c() => {
                            out::note("Operation continuing in background.");
                            return Ok(());
                        }
                    }
                }
            }
            Err(status) => errors.push(status.into()),
        }
    }
    errors.into_result()
}

async fn tasks_ended(client: &Client, ids: Vec<String>) -> CliResult<()> {
    if ids.is_empty() {
        return Ok(());
    }
    let started = Instant::now();
    let mut tick = tokio::time::interval(LOOK_EVERY);
    loop {
        tick.tick().await;
        // By the tasks' own word: their services are gone, and can't be asked for.
        let all = client.control().list_tasks(pb::ListTasksRequest::default()).await?.into_inner();
        let tasks = all.tasks.iter().filter_map(|row| row.task.as_ref());
        let left = tasks.filter(|task| ids.contains(&task.service)).count();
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
