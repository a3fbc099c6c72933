//! The text of a wait: what it is for, and when it fails, the cause, the last log lines and the fix.

use std::time::Duration;

use skep_api::{Note, Service, Task, TaskCause, TaskState, format_duration};
use skep_wire::pb;

use super::current::{by_slot, has_converged, is_updating};
use super::failure::{self, fix};
use super::stall::{Obstacle, has_no_node, is_retry, restart_delay};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::escape;
use crate::waits::Waits;

/// Enough for a panic message or the end of a stack trace.
const LOG_LINES_MAX: usize = 10;
/// Go prints a panic's message before its stack trace, which has up to 100 frames of two lines.
const TRACE_LINES_MAX: u64 = 300;
/// A log line may be far longer than a screen.
const LOG_LINE_CHARS_MAX: usize = 500;
/// The task's node may be unreachable, and the error is useful without its log.
const LOG_WAIT_MAX: Duration = Duration::from_secs(5);

/// What a service waits for. The text stays the same while the situation does.
pub(crate) fn reason(service: &Service, tasks: &[Task], waits: &Waits) -> Option<String> {
    if is_updating(service) && !waits.dependencies.is_empty() {
        return Some(dependencies(waits));
    }
    let slots = by_slot(service, tasks);
    let late = slots.values().filter(|task| !has_converged(service, task));
    let Some(task) = late.min_by_key(|task| task.status.err.is_empty()) else {
        let has_more = is_updating(service) && service.replicas() != Some(slots.len() as u64);
        let is_delayed = has_more && waits.is_update_delayed;
        return is_delayed.then(|| "the delay between tasks".to_owned());
    };
    if let Some(condition) = waits.disk_condition(task).filter(|_| task.status.err.is_empty()) {
        return Some(escape::field(condition));
    }
    Some(match task.status.state {
        _ if has_no_node(task) => placement(task, waits),
        _ if !task.status.err.is_empty() => failure_text(task).to_owned(),
        TaskState::New | TaskState::Pending => "scheduling".to_owned(),
        TaskState::Assigned | TaskState::Accepted => {
            "the node has not picked up the task".to_owned()
        }
        TaskState::Preparing if task.status.cause == Some(TaskCause::Compiling) => {
            "compiling the image for its first start on this node".to_owned()
        }
        TaskState::Preparing if task.status.cause == Some(TaskCause::Downloading) => {
            "downloading the image".to_owned()
        }
        TaskState::Preparing => "pulling and compiling the image".to_owned(),
        TaskState::Ready if !waits.dependencies.is_empty() => dependencies(waits),
        TaskState::Ready if is_retry(task) => {
            let delay = format_duration(restart_delay(service, task));
            let after = last_failure(service, tasks).map_or("the task exited", failure_text);
            format!("restart delay of {delay} ({after})")
        }
        TaskState::Ready => "the previous task is stopping".to_owned(),
        TaskState::Starting => "the task is starting and is not healthy yet".to_owned(),
        _ => return None,
    })
}

/// The error for an obstacle. It has a hint unless the cause is in a failed task.
pub(super) fn obstacle(
    obstacle: Obstacle,
    service: &Service,
    tasks: &[Task],
    waits: &Waits,
) -> CliError {
    const PLACEMENT_FIX: &str = "change the service's constraints, reservations or ports, or add a \
                                 node that fits; `skep node ls` lists the nodes";
    match obstacle {
        Obstacle::NoNode => {
            let why = tasks.iter().find(|task| has_no_node(task)).map(|t| placement(t, waits));
            CliError::new(format!("no node can accept a task: {}", why.unwrap_or_default()))
                .hint(PLACEMENT_FIX)
        }
        Obstacle::NoEligibleNode if !service.spec.options().devices.is_empty() => {
            let why = "no active node offers the service's devices and meets its constraints";
            CliError::new(why).hint(
                "offer them with `skep daemon --allow-device`; `skep node inspect` lists a node's \
                 ports under skep.devices",
            )
        }
        Obstacle::NoEligibleNode => {
            CliError::new("no active node meets the service's constraints").hint(PLACEMENT_FIX)
        }
        Obstacle::Dependency => {
            CliError::new(format!("the service {}, which makes no progress", dependencies(waits)))
                .hint("deploy or repair that service, or remove it from `depends_on`")
        }
        Obstacle::Disconnected => {
            let nodes = escape::field(&waits.disconnected_nodes.join(", "));
            CliError::new(format!("tasks stay on nodes that are down: {nodes}"))
                .hint("they are updated when their node returns; drain the node to move them")
        }
        Obstacle::NotRestarted => {
            CliError::new("a task exited, and the restart policy allows no further attempt")
        }
        Obstacle::Rejected => CliError::new("nodes reject the service's tasks"),
        Obstacle::UpdateOver => CliError::new("the update finished, but not all tasks are running"),
        Obstacle::Failing => CliError::new("the service's tasks keep failing"),
    }
}

fn placement(task: &Task, waits: &Waits) -> String {
    let details = if task.status.state == TaskState::Pending { waits.about(task) } else { &[] };
    escape::field(&[std::slice::from_ref(&task.status.err), details].concat().join("; "))
}

fn dependencies(waits: &Waits) -> String {
    escape::field(&format!("depends on {}", waits.dependencies.join(", ")))
}

/// Adds the last failure among `tasks` to an error, with its log and a fix.
pub(super) async fn add_failure(
    client: &Client,
    service: &Service,
    tasks: &[Task],
    error: &mut CliError,
) {
    let name = &service.spec.name;
    let more = format!("see `skep service ps --no-trunc {name}` and `skep service logs {name}`");
    let Some(task) = last_failure(service, tasks) else {
        error.hint.get_or_insert(more);
        return;
    };
    error.message += &format!("\nthe last failure: {}", escape::field(failure_text(task)));
    let log = tokio::time::timeout(LOG_WAIT_MAX, log_tail(client, task)).await;
    if let Ok(Ok(log)) = log
        && !log.is_empty()
    {
        error.message += &format!("\nthe last log lines of {}:{log}", task.short_name(name));
    }
    error.hint.get_or_insert(format!("{}; {more}", fix(task)));
}

async fn log_tail(client: &Client, task: &Task) -> CliResult<String> {
    let request = pb::LogsRequest {
        tasks: vec![task.id.to_string()],
        stdout: true,
        stderr: true,
        tail: Some(TRACE_LINES_MAX),
        ..Default::default()
    };
    let mut stream = client.logs().read(request).await?.into_inner();
    let mut lines = Vec::<String>::new();
    while let Some(message) = stream.message().await? {
        for line in message.lines {
            let text = escape::without_colours(&String::from_utf8_lossy(&line.text));
            lines.push(text.chars().take(LOG_LINE_CHARS_MAX).collect());
        }
    }
    Ok(excerpt(&lines))
}

/// The last lines, after the message of a panic or of a JavaScript stack that began before them.
fn excerpt(lines: &[String]) -> String {
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(LOG_LINES_MAX));
    let is_panic = |it: &String| it.starts_with("panic: ") || it.starts_with("fatal error: ");
    let mut shown = Vec::new();
    let is_frame = |it: &String| it.starts_with("    at ");
    let message =
        earlier.iter().rposition(|it| !is_frame(it)).filter(|_| last.iter().take(1).any(is_frame));
    if let Some(at) = earlier.iter().rposition(is_panic).or(message) {
        shown.push(earlier[at].as_str());
        shown.extend((at + 1 < earlier.len()).then_some("..."));
    }
    shown.extend(last.iter().map(String::as_str));
    shown.iter().flat_map(|line| ["\n  | ", line]).collect()
}

/// The task that most recently ended when it should not have.
pub(super) fn last_failure<'a>(service: &Service, tasks: &'a [Task]) -> Option<&'a Task> {
    let failed = tasks.iter().filter(|task| match task.status.state {
        TaskState::Failed | TaskState::Rejected => !task.status.err.is_empty(),
        TaskState::Complete => !has_converged(service, task),
        _ => false,
    });
    failed.max_by_key(|task| task.status.at)
}

pub(super) fn failure_text(task: &Task) -> &str {
    failure::split(task).0
}

/// A line for each secret that a service's own rollback has taken back along with the update.
pub(super) fn restored_secrets(service: &Service) -> Vec<Note> {
    // Only a failure action leaves a history without a previous spec.
    let Some(failed) = service.history.last().filter(|_| service.previous.is_none()) else {
        return Vec::new();
    };
    let restored = failed.spec.task.component.secrets.iter().filter_map(|old| {
        let new = service.spec.task.component.secrets.iter().find(|it| it.target == old.target)?;
        (new.id != old.id)
            .then(|| super::warnings::restored_secret(&service.spec.name, &old.name, &new.name))
    });
    restored.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_of_a_panic_is_shown_however_long_its_trace_is() {
        let last = "\n  | frame".repeat(LOG_LINES_MAX);
        for (first, frames, expected) in [
            ("panic: no database", 30, "\n  | panic: no database\n  | ..."),
            ("panic: no database", LOG_LINES_MAX, "\n  | panic: no database"),
            ("started", 30, ""),
        ] {
            let lines = [vec![first.to_owned()], vec!["frame".to_owned(); frames]].concat();
            assert_eq!(excerpt(&lines), format!("{expected}{last}"));
        }
        let lines = [vec!["Error: a".to_owned()], vec!["    at b".to_owned(); 30]].concat();
        assert!(excerpt(&lines).starts_with("\n  | Error: a\n  | ...\n  |     at b"));
    }
}
