//! Reads the meaning of stored statuses from their texts.
//!
//! The patterns are those of the old releases, and do not follow later wording. A pattern covers a
//! whole text or clause, so a name or an app's output within it decides nothing. In a pattern, `%`
//! stands for one word and `*` for any text.

use skep_api::TaskState;
use skep_wire::pb::{self, TaskCause};

/// Begins the error of a task that ran, which may have written part of the rest itself.
const RAN: &str = "task: ";
const HINT: &str = "; hint: ";

const ENDINGS: &[(&str, TaskCause)] = &[
    ("non-zero exit (%)", TaskCause::Exited),
    ("non-zero exit (%): unhealthy: *", TaskCause::Unhealthy),
    ("unhealthy: *", TaskCause::Unhealthy),
    ("out of memory (limit * for all tasks of this node together)*", TaskCause::NodeOutOfMemory),
    ("out of memory (limit *)", TaskCause::OutOfMemory),
    ("out of memory: *", TaskCause::TenantOutOfMemory),
];

const OBSTACLES: &[(&str, TaskCause)] = &[
    ("quota `%` exceeded for tenant *", TaskCause::Quota),
    ("waiting for volume *", TaskCause::Volume),
    ("port % is in use by service %", TaskCause::Occupied),
    ("all ports of tenant % are in use", TaskCause::Occupied),
    ("No such image: *", TaskCause::NoSuchImage),
    ("* (the node's disk is %)", TaskCause::Disk),
];

/// The scheduler's filters that depend on other tasks.
const OCCUPIED: &[&str] = &[
    "insufficient resources on % node%",
    "serial port already in use on % node%",
    "host-mode port already in use on % node%",
    "max replicas per node limit exceed",
];

const PROGRESS: &[(&str, TaskCause)] =
    &[("compiling", TaskCause::Compiling), ("downloading * of *", TaskCause::Downloading)];

const PORT_CLOSED: &[&str] = &[
    "port % is *",
    "port % can't be opened on this node: *",
    "this node's user may not open port %: *",
];
const WRONG_TARGET: &str = "the published port leads to port %, but *";

const MIGRATION_FAILED: &[&str] = &[
    "update rolled back because the migration % failed*",
    "update paused because the migration % failed*",
    "rollback paused because the migration % failed*",
];

const RELAYED: &str =
    "mesh address % is unreachable: the node connects outbound, or a manager relays its traffic";

pub(super) fn task_status(status: &mut pb::TaskStatus) {
    if status.cause.is_some() || status.hint.is_some() || !status.closed_ports.is_empty() {
        return;
    }
    let is = |state: TaskState| status.state == state as u32;
    let line = status.err.lines().next().unwrap_or_default();
    let hinted = line.split_once(HINT).filter(|_| !line.starts_with(RAN)).map(|(error, _)| error);
    let mut cause = cause_of(hinted.unwrap_or(line));
    if is(TaskState::Rejected) && status.message == "task rejected by constraint enforcer" {
        cause = Some(TaskCause::Evicted);
    } else if is(TaskState::Preparing) && line.is_empty() {
        cause = look_up(PROGRESS, &status.message);
    } else if is(TaskState::Running) {
        let mut clauses = line.split("; ").skip_while(|it| first_value(PORT_CLOSED, it).is_some());
        if clauses.next().is_some_and(|clause| matches(WRONG_TARGET, clause)) {
            cause = Some(TaskCause::WrongTarget);
        }
        status.closed_ports = closed_ports(line);
    }
    status.hint = hinted.map(|error| status.err[error.len() + HINT.len()..].to_owned());
    status.cause = cause.map(Into::into);
}

fn cause_of(error: &str) -> Option<TaskCause> {
    if let Some(ending) = error.strip_prefix(RAN) {
        return look_up(ENDINGS, ending);
    }
    let mut filters = capture("no suitable node (*)", error).unwrap_or(error).split("; ");
    let is_occupied = filters.any(|filter| first_value(OCCUPIED, filter).is_some());
    if is_occupied { Some(TaskCause::Occupied) } else { look_up(OBSTACLES, error) }
}

/// The ports in the first clauses of `error`, before any text of a trigger's server.
pub(super) fn closed_ports(error: &str) -> Vec<u32> {
    let port = |it| first_value(PORT_CLOSED, it)?.trim_end_matches("/udp").parse::<u16>().ok();
    error.split("; ").map_while(port).map(u32::from).collect()
}

pub(super) fn update_status(status: &mut pb::UpdateStatus) {
    if let Some(name) = first_value(MIGRATION_FAILED, &status.message) {
        status.failed_migration = Some(name.to_owned());
    }
}

pub(super) fn node_status(status: &mut pb::NodeStatus) {
    status.is_relayed |= matches(RELAYED, &status.message);
}

/// The value of the first wildcard, if all of `text` matches. It never backtracks.
fn capture<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    const WILDCARDS: [char; 2] = ['%', '*'];
    let Some((start, rest)) = pattern.split_once(WILDCARDS) else {
        return (pattern == text).then_some("");
    };
    let text = text.strip_prefix(start)?;
    let (value, text) = text.split_at(match rest.split_once(WILDCARDS) {
        Some((literal, _)) => text.find(literal)?,
        None => text.strip_suffix(rest)?.len(),
    });
    let fits = pattern[start.len()..].starts_with('*') || !value.contains(char::is_whitespace);
    (fits && matches(rest, text)).then_some(value)
}

fn matches(pattern: &str, text: &str) -> bool {
    capture(pattern, text).is_some()
}

fn first_value<'a>(patterns: &[&str], text: &'a str) -> Option<&'a str> {
    patterns.iter().find_map(|pattern| capture(pattern, text))
}

fn look_up(table: &[(&str, TaskCause)], text: &str) -> Option<TaskCause> {
    table.iter().find(|(pattern, _)| matches(pattern, text)).map(|(_, cause)| *cause)
}
