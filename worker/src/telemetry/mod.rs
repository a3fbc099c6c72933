//! Logs, usage history, traffic counters and their export.
//!
//! Counters are lock-free and read on demand. Only workers export OTLP.

pub(crate) mod history;
pub(crate) mod logs;
pub(crate) mod otlp;
mod tenants;
pub(crate) mod traffic;
