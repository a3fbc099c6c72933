//! All manager decisions, as pure functions.
//!
//! This crate defines a swarm's state, the admission of user writes, and reconciliation. It uses no
//! clock, random source, network, disk or thread: time and IDs are passed in, changes are returned.
//! Its shell (the `skep-manager` crate) replicates changes through Raft and delivers the results to
//! users and nodes; the simulator runs the same functions in virtual time.
//!
//! - [`Store`] is the state. [`Store::apply`] applies one Raft [`Entry`] atomically and returns
//!   [`Event`]s. [`Store::view`] returns a [`View`]: a cheap snapshot that serves all queries.
//!   [`View::snapshot`] and [`Store::restore`] serialize and restore the store.
//! - [`Change`] is the only way to modify the store.
//! - `admit_*` turn a user request into changes or an error, and [`Admission::plan`] completes and
//!   checks those.
//! - [`decide`] turns a view and the [`Dirty`] set into changes; [`wake_at`] gives the time to call
//!   it if no event occurs. Both are stateless: the view holds all state.
//! - [`explain_service`] explains task placement and what an update is waiting for.
//! - [`assignments`] computes a node's assignments, [`grant`] a task's permissions, and [`diff`]
//!   the incremental update for a node. [`Assigner`] assigns and diffs for many nodes.
//!
//! The folders are the layers, and each imports only from those before it: `state` (the store and
//! its records), `query` (questions about the state), `write` (admission and reconcilers) and
//! `report` (what users and nodes are told). `tests` has the unit tests' cluster.
//!
//! Invariants: the same inputs give the same decisions, byte for byte. Each slot has one desired
//! task at a time. Observed and desired states only advance. Tasks share their spec. Every
//! rejection gives a reason. The cost of a decision about a service depends only on that service's
//! size: store indexes serve all other lookups.

mod query;
mod report;
mod state;
#[cfg(test)]
mod tests;
mod write;

pub use query::binds::check_binds;
pub use query::capabilities::{excluded_imports_warning, note_interfaces, usable_imports};
pub use query::depends_on::unmet_dependencies;
pub use query::devices::device_warnings;
pub use query::dirty::Dirty;
pub use query::held::check_not_held;
pub use query::in_shell::{has_entry_script, health_script_warning, runs_in_shell};
pub use query::live::live_images;
pub use query::needs::{Dependent, Needs, Provider, Removal, Resource};
pub use query::node_labels::node_label_warning;
pub use query::outdated::is_up_to_date;
pub use query::rollout::failed_requests::RequestTally;
pub use query::secrets::current_version::rotation_warnings;
pub use query::standing::run_totals;
pub use query::targets::resuming::admit_resuming_report;
pub use query::targets::state::{DeviceProgress, DeviceState, device_states};
pub use query::targets::{HoldReason, Target, target};
pub use query::volumes::CopyStatus;
pub use report::assign::{
    Advance, AssignedItem, Assigner, AssignmentSet, ItemChange, assignments, diff, grant,
    mesh_places,
};
pub use report::effects::Effects;
pub use report::events::{Told, tell};
pub use report::explain::{Explanation, explain_service, explain_task};
pub use report::problems;
pub use report::status::rollout::{RolloutFailure, RolloutStatus, RolloutVersion, rollout_status};
pub use report::status::routes::{RouteStatus, route_statuses, route_warnings};
pub use report::status::{ServiceStatus, service_status};
pub use state::cron::zoned_time;
pub use state::image_defaults::ImageDefaults;
#[cfg(feature = "planted-bugs")]
pub use state::planted;
pub use state::stack_view::INGRESS_NETWORK;
pub use state::{
    ApplyError, Change, ENTRY_BYTES_MAX, ENTRY_CHANGES_MAX, Entry, Event, FEATURE_LEVEL, Happened,
    HeldVolume, KeptSpec, Key, Object, PrunedService, ReadmissionApproval, RecordError,
    RestoreError, Snapshot, Store, StoreCopy, TaskEvent, TaskHappened, View, name_some,
};
pub use write::admit::blobs::place_blobs;
pub use write::admit::dangers::{introduced, take_accepted};
pub use write::admit::external::bind_external;
pub use write::admit::node_runs::admit_node_runs;
pub use write::admit::overlap::{check_overlap, spec_versions};
pub use write::admit::pin::{PinOutcome, admit_pin_node, admit_unpin_node};
pub use write::admit::plan::{Admission, ImageFacts, Plan, WriteKind};
pub use write::admit::rollout::{Promotion, admit_promote_rollout, note_rollouts};
pub use write::admit::update_guard::{admit_readiness_report, admit_update_now};
pub use write::admit::{
    Action, Admitted, Content, Force, NextRoot, Prune, REPLICAS_MAX, RollbackStep, SWARM_PORTS,
    ServiceWrite, StackRequest, Verb, admit_create_access, admit_create_config,
    admit_create_network, admit_create_secret, admit_create_service, admit_init, admit_kill_task,
    admit_owner, admit_put_image, admit_remove_access, admit_remove_config, admit_remove_image,
    admit_remove_network, admit_remove_node, admit_remove_secret, admit_remove_service,
    admit_remove_stack, admit_rollback_stack, admit_rotate_config, admit_rotate_join_token,
    admit_rotate_root, admit_rotate_secret, admit_rotate_unlock_key, admit_stack,
    admit_update_cluster, admit_update_config, admit_update_node, admit_update_secret,
    admit_update_service, admit_update_settings, admit_workload, closed_ports, import_warnings,
    note_action, note_deed, refuse_predefined,
};
pub use write::admit::{
    AttachTarget, StreamRequest, StreamTarget, admit_attach, admit_node_call, admit_task_stream,
    check_exec, wake_for_stream,
};
pub use write::admit::{CommandJob, CommandRequest, admit_command, is_command_job};
pub use write::admit::{
    admit_abort_rollout, admit_with_secret_variables, check_exposure,
    check_exposure_with_templates, may_expose_files, secret_templates, subscriber_updates,
    subscription_warnings, take_secret_variables, updated_template_users,
};
pub use write::decide::{
    Decision, PASS_CHANGES_MAX, RETURN_PERIODS, RotationProgress, UpdateReason, UpdateWait,
    cpu_demand, decide, decide_with, demand, disconnected_nodes, placement_warnings, renew_at,
    root_digest, rotation_progress, schedule_status, start_at, unseated, waits_for, wake_at,
};
pub use write::decide::{
    admit_finish_rotation, awaited_nodes, is_left_behind, is_offline, is_recorded_key,
    note_issued_key,
};
pub use write::losses::removal_warnings;
pub use write::revise::REVISIONS_MAX;
pub use write::revision;
pub use write::rollback_workload::note_rollback_workloads;
pub use write::routes::admit_routes;
pub use write::standby::record_standbys;
pub use write::stores::{
    HeldStore, ReportOutcome, Retirement, StoreName, StorePlan, StoreReport, begin_store_survey,
    sole_data_warnings,
};
pub use write::tenancy::{
    QuotaUse, TenantRequest, admit_put_tenants, admit_remove_tenant, admit_tenant_defaults,
    admit_tenant_limits, conceal_names, find_tenant, quota_use, tenant_not_found, tenant_warnings,
};
pub use write::tenant_data::{admit_tenant_image, pinned_digest};
pub use write::triggers::note_triggers;
pub use write::volumes::moves as volume_moves;
pub use write::volumes::{admit_abandon, admit_volume_report, volume_warnings};
pub use write::volumes::{foreign_volumes, note_orderly_stop};
pub use write::{
    backup, calendar, certificates, editing, enrolment, follow, hosting, replication, upgrade,
};
