//! The status lines of tasks, updates, routes and nodes.

use std::net::SocketAddr;

use super::{capture, look_up};
use crate::membership::RELOAD_FAILED;

/// The meaning of a status line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice<'a> {
    /// A task's node compiles its image.
    Compiling,
    /// A task's node downloads its image.
    Downloading,
    /// The disk of a task's node has a condition.
    DiskCondition,
    /// A node cannot open this port.
    PortClosed(u16),
    /// A task does not listen on the target of its published port.
    WrongTarget,
    /// An update waits for its delay between tasks.
    UpdateDelay,
    /// The failure of this migration ended an update.
    MigrationFailed(&'a str),
    /// A node accepts no mesh connections, but its tasks are reachable.
    Relayed,
    /// A daemon runs with its previous settings.
    ReloadFailed,
    /// A daemon accepts credentials over TLS at this address.
    TlsListener(SocketAddr),
}

const PLAIN: &[(&str, Notice<'static>)] = &[
    ("compiling", Notice::Compiling),
    ("downloading * of *", Notice::Downloading),
    ("the node's disk is %", Notice::DiskCondition),
    ("the published port leads to port %, but *", Notice::WrongTarget),
    ("waits for the delay between tasks", Notice::UpdateDelay),
    ("waits % more: the delay between tasks", Notice::UpdateDelay),
    (
        "mesh address % is unreachable: the node connects outbound, or a manager relays its traffic",
        Notice::Relayed,
    ),
];

const PORT_CLOSED: &[&str] = &[
    "port % is *",
    "port % can't be opened on this node: *",
    "this node's user may not open port %: *",
];

const MIGRATION_FAILED: &[&str] = &[
    "update rolled back because the migration % failed*",
    "update paused because the migration % failed*",
    "rollback paused because the migration % failed*",
];

impl<'a> Notice<'a> {
    /// The meaning of `line`, if it is a known one.
    pub fn of(line: &'a str) -> Option<Self> {
        let value = |patterns: &[&str]| patterns.iter().find_map(|pattern| capture(pattern, line));
        if let Some(port) = value(PORT_CLOSED) {
            port.trim_end_matches("/udp").parse().ok().map(Self::PortClosed)
        } else if let Some(address) = value(&["tcp://% (* or tokens)"]) {
            address.parse().ok().map(Self::TlsListener)
        } else if line.starts_with(RELOAD_FAILED) {
            Some(Self::ReloadFailed)
        } else {
            value(MIGRATION_FAILED).map(Self::MigrationFailed).or_else(|| look_up(PLAIN, line))
        }
    }

    /// The problems of ports in the error of a running task or of a route. They come first, before
    /// any text of a trigger's server.
    pub fn of_ports(error: &'a str) -> impl Iterator<Item = Self> {
        let on_nodes = error.strip_prefix("on ").and_then(|rest| rest.split_once(": "));
        on_nodes.map_or(error, |(_, error)| error).split("; ").map_while(Self::of)
    }
}
