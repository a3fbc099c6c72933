//! Logs, usage history, traffic counters and their export.

pub(crate) mod history;
pub(crate) mod logs;
pub(crate) mod otlp;
mod tenants;
pub(crate) mod traffic;
