//! Admission of user writes, one file per object kind.
//!
//! An `admit_*` function takes a view and a request and returns the changes to propose or an error,
//! with Swarm's text where it has one. [`plan`] has the steps that every write then passes.
//! Admission is atomic: the whole request must be valid. If the
//! store changes before the changes are applied, they all fail, and the caller admits the request
//! again.

pub(crate) mod access;
mod action;
pub(crate) mod audit;
pub(crate) mod authority;
mod automation;
pub(crate) mod blobs;
mod command;
mod config;
mod connections;
pub(crate) mod dangers;
mod diff;
pub(crate) mod docker_api;
mod exposure;
pub(crate) mod external;
pub(crate) mod failing_cron;
mod image;
mod image_defaults;
mod imports;
mod limits;
mod migration;
pub(crate) mod name;
mod network;
mod network_update;
mod node;
mod node_call;
pub(crate) mod node_faults;
pub(crate) mod node_runs;
mod option;
pub(crate) mod overlap;
mod ownership;
pub(crate) mod pin;
pub(crate) mod plan;
mod port;
mod port_limits;
mod reference;
pub(crate) mod rollout;
mod rotate;
pub(crate) mod route_secret;
mod secret;
mod secret_variables;
mod service;
mod settings;
mod spec;
pub(crate) mod stack;
pub(crate) mod stack_rollback;
mod subscriptions;
mod swarm;
mod task;
mod task_stream;
mod templating;
#[cfg(test)]
mod tests;
pub(crate) mod update_guard;
pub(crate) mod upstreams;

pub use self::access::{admit_create_access, admit_remove_access};
pub use self::action::{Action, Verb};
pub use self::audit::{note_action, note_deed};
pub use self::authority::{
    NextRoot, admit_rotate_join_token, admit_rotate_root, admit_rotate_unlock_key,
};
pub use self::command::{CommandJob, CommandRequest, admit_command, is_command_job};
pub use self::config::{admit_create_config, admit_remove_config, admit_update_config};
pub use self::exposure::{
    check_exposure, check_exposure_with_templates, may_expose_files, secret_templates,
    updated_template_users,
};
pub use self::image::{admit_put_image, admit_remove_image};
pub(crate) use self::imports::denies_wasi_0_3;
pub use self::imports::import_warnings;
pub use self::network::{admit_create_network, admit_remove_network, refuse_predefined};
pub use self::node::{Force, admit_remove_node, admit_update_node};
pub use self::node_call::admit_node_call;
pub use self::ownership::admit_owner;
pub(crate) use self::ownership::owns_image_name;
pub use self::port::closed_ports;
pub(crate) use self::port::{check_conflicts, open_port};
pub use self::port_limits::SWARM_PORTS;
pub use self::rotate::{admit_rotate_config, admit_rotate_secret};
pub use self::secret::{admit_create_secret, admit_remove_secret, admit_update_secret};
pub use self::secret_variables::{admit_with_secret_variables, take_secret_variables};
pub use self::service::{
    ServiceWrite, admit_abort_rollout, admit_create_service, admit_remove_service,
    admit_update_service, admit_workload,
};
pub use self::settings::admit_update_settings;
pub use self::spec::REPLICAS_MAX;
pub use self::stack::{Content, Prune, StackRequest, admit_remove_stack, admit_stack};
pub use self::stack_rollback::{RollbackStep, admit_rollback_stack};
pub use self::subscriptions::{subscriber_updates, subscription_warnings};
pub use self::swarm::{admit_init, admit_update_cluster};
pub use self::task::admit_kill_task;
pub use self::task_stream::{
    AttachTarget, StreamRequest, StreamTarget, admit_attach, admit_task_stream, check_exec,
    wake_for_stream,
};

use skep_api::{Error, ErrorKind, Id, Meta, Result, SpecVersion};

use crate::state::Change;

/// An admitted create request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted<T> {
    /// The new object's ID.
    pub id: Id<T>,
    /// Changes to propose.
    pub changes: Vec<Change>,
}

/// Rejects a write based on a version older than the last spec write. The system also writes
/// objects (a node's state, a service's ports), which must not fail a user's update. `spec_version`
/// is the version that the last spec write replaced, so any later one is accepted.
fn check_sequence(read: u64, meta: &Meta, spec_version: SpecVersion) -> Result<()> {
    let is_current = read == meta.version || (read > spec_version.0 && read < meta.version);
    if is_current { Ok(()) } else { Err(out_of_sequence()) }
}

/// The error for a write based on a stale read.
fn out_of_sequence() -> Error {
    Error::new(ErrorKind::OutOfSequence, "update out of sequence")
        .hint("the object was modified concurrently: inspect it and repeat the update")
}
