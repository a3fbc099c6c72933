//! The protobuf messages and services of `proto/`, and their conversions to and from `skep-api`
//! types.
//!
//! No other crate knows a field number. Output converts with `From<&Domain>` and input with
//! `TryFrom<pb::Message>`. A peer or a damaged disk may supply anything, so every error names the
//! message and the field, and nothing panics. Debug output never shows a secret. The manager
//! converts the entries and snapshots of `raft.proto`, since it owns their types.

mod access;
mod action;
mod assignment;
mod authority;
mod backup_status;
mod component;
mod error;
mod event_filters;
mod field;
mod grant;
mod image;
pub mod mesh_ping;
mod needs;
pub mod node_call;
mod node_job;
mod object;
mod packed;
mod protocol;
mod redact;
mod request_limits;
mod rewrite;
mod secrecy;
mod serve;
mod service;
mod spec;
mod status;
mod task;
pub mod task_stream;
mod unary;
mod usage;
mod user_channel;
mod volume_report;

pub use error::WireError;
pub use event_filters::EventFilters;
pub use field::nanos;
pub use needs::dependents;
pub use node_job::Job;
pub use packed::{SharedItem, Unpacker};
pub use protocol::{PROTOCOL, check_protocol, earlier_caller, earlier_daemon};
pub use request_limits::{RequestSchema, path_of};
pub use secrecy::{SecretOpener, SecretSealer};
pub use serve::Handling;
pub use status::{code_of, from_status, to_status};
pub use user_channel::{UserChannel, UserHeaders, user_channel};

/// The messages and services of `proto/*.proto`, with their clients and servers.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code; proto/ has the docs"
)]
pub mod pb {
    tonic::include_proto!("skep.v2");

    pub use self::upgrade::*;
    use crate::pb as v2;

    mod upgrade {
        tonic::include_proto!("skep.v1");
    }

    /// Messages for OpenTelemetry collectors.
    pub mod otlp {
        tonic::include_proto!("opentelemetry");
    }
}

/// The largest request: a stack deploy sends all its configs at once, and a dozen of full size (1
/// MB) fit. Tonic's own limit, 4 MiB, would refuse five.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A message with a store's data: its largest value or script, and the fields around that.
pub const STORE_DATA_BYTES_MAX: usize = 9 * 1024 * 1024;

/// The largest response that a client accepts: all that gRPC can frame. A list or a node's
/// assignments come in one message, whose size follows the swarm's state.
pub const ANSWER_BYTES_MAX: usize = u32::MAX as usize;
