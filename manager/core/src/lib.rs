//! Every decision that managers make, as functions.
//!
//! This crate is the heart of a swarm: what is stored, what users may write, and what managers do
//! about it by themselves. It knows no clock, no random source, no network, no disk and no thread:
//! time and ids are passed in, changes are returned. The shell around it (the `skep-manager` crate)
//! puts changes through raft and carries what comes out to people and nodes; the simulator runs the
//! same functions in virtual time.
//!
//! - [`Store`] is the state. [`Store::apply`] takes one raft [`Entry`], all of it or nothing, and
//!   tells what happened as [`Event`]s. [`Store::view`] is a [`View`]: a snapshot that costs nothing
//!   to take, with every question that can be asked. [`View::snapshot`] and [`Store::restore`] turn
//!   the store into data and back.
//! - [`Change`] is the only way that the store moves.
//! - `admit_*` turn what a user asks into changes, or into the reason why not.
//! - [`decide`] turns a view and what is [`Dirty`] into changes; [`wake_at`] says when to call it
//!   though nothing happened. Both keep nothing between calls: the view says it all.
//! - [`explain_service`] says why tasks are where they are or nowhere, and what an update waits for.
//! - [`assignments`] is what one node is to know, [`grant`] what one task may touch, and [`diff`]
//!   what to send to a node that knows something already. [`Assigner`] does both for many nodes.
//!
//! Invariants: the same inputs give the same decisions, byte for byte. One task a slot is wanted at
//! any time. Observed states move forward, desired states upwards. Tasks share their spec. Each
//! "no" says why. A decision about a service costs what that service is worth, however many others
//! there are: everything else is answered by an index of the store.

mod admit;
mod assign;
pub mod backup;
pub mod calendar;
mod capabilities;
pub mod certificates;
mod change;
mod cron;
mod decide;
mod draft;
mod events;
mod expand;
mod explain;
pub mod hosting;
mod live;
mod path;
#[cfg(feature = "planted-bugs")]
pub mod planted;
pub mod replication;
mod revise;
mod rollback_workload;
mod rollout;
mod routes;
mod standby;
mod status;
mod store;
mod stores;
mod tenancy;
mod tenant_data;
#[cfg(test)]
mod testing;
mod triggers;
mod volumes;
mod web_ui;

pub use admit::{
    Action, Admitted, Content, Force, INGRESS_NETWORK, NextRoot, Prune, REPLICAS_MAX, RollbackStep,
    SWARM_PORTS, ServiceWrite, StackRequest, Verb, admit_create_access, admit_create_config,
    admit_create_network, admit_create_secret, admit_create_service, admit_imports, admit_init,
    admit_join, admit_kill_task, admit_owner, admit_ports, admit_put_image, admit_remove_access,
    admit_remove_config, admit_remove_image, admit_remove_network, admit_remove_node,
    admit_remove_secret, admit_remove_service, admit_remove_stack, admit_rollback_stack,
    admit_rotate_config, admit_rotate_join_token, admit_rotate_root, admit_rotate_secret,
    admit_rotate_unlock_key, admit_stack, admit_update_cluster, admit_update_config,
    admit_update_node, admit_update_secret, admit_update_service, admit_update_settings,
    admit_workload, closed_ports, missing_imports_warning, note_action, note_deed,
    note_scoped_deed, refuse_predefined, rotation_warnings, unapplied_network_changes,
};
pub use admit::{ImageDefaults, admit_abort_rollout, check_exposure, may_expose_files};
pub use assign::{
    Advance, AssignedItem, Assigner, AssignmentSet, ItemChange, assignments, diff, grant,
    mesh_places,
};
pub use capabilities::{excluded_imports_warning, note_interfaces, usable_imports};
pub use change::{Change, ENTRY_BYTES_MAX, ENTRY_CHANGES_MAX, Entry, FEATURE_LEVEL, Key, Object};
pub use cron::zoned_time;
pub use decide::{
    Decision, Dirty, PASS_CHANGES_MAX, RETURN_PERIODS, RotationProgress, UpdateReason, UpdateWait,
    cpu_demand, decide, decide_with, demand, device_warnings, disconnected_nodes, is_up_to_date,
    renew_at, root_digest, rotation_progress, schedule_status, start_at, unmet_dependencies,
    unseated, waits_for, wake_at,
};
pub use events::{Told, tell};
pub use explain::{Explanation, explain_service, explain_task, name_some};
pub use live::live_images;
pub use revise::REVISIONS_MAX;
pub use rollback_workload::note_rollback_workloads;
pub use rollout::failed_requests::RequestTally;
pub use rollout::{
    Promotion, RolloutFailure, RolloutStatus, RolloutVersion, admit_promote_rollout, note_rollouts,
    rollout_status,
};
pub use routes::{RouteStatus, admit_routes, removal_warnings, route_statuses, route_warnings};
pub use standby::record_standbys;
pub use status::{ServiceStatus, service_status, service_status_of};
pub use store::{
    ApplyError, Event, Happened, KeptSpec, PrunedService, RECORDS_LEVEL, ReadmissionApproval,
    RecordError, RestoreError, Snapshot, Store, TaskEvent, TaskHappened, View,
};
pub use stores::{
    HeldStore, ReportOutcome, Retirement, STORE_CATALOG_LEVEL, StoreCopy, StoreName, StoreReport,
    admit_store_scopes, begin_store_survey, sole_data_warnings,
};
pub use tenancy::{
    QuotaUse, TenantRequest, admit_put_tenants, admit_remove_tenant, admit_tenant_defaults,
    admit_tenant_limits, conceal_names, find_tenant, quota_use, tenant_not_found, tenant_warnings,
};
pub use tenant_data::{admit_tenant_image, pinned_digest};
pub use triggers::note_triggers;
pub use volumes::{HeldVolume, admit_volume_report, admit_volumes, volume_warnings};
