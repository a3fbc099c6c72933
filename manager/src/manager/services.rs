//! The managers' gRPC services: which handler serves each method, and where the leader is needed.

use std::sync::Arc;

use axum::middleware::{from_fn, from_fn_with_state};
use skep_wire::task_stream::INPUT_BYTES_MAX;
use skep_wire::{MESSAGE_BYTES_MAX, STORE_DATA_BYTES_MAX, pb, serve};
use tonic::service::Routes;

use super::Manager;
use crate::continuous_backup::{Backups, Peers};
use crate::control::{
    BackupService, Called, Control, LoanService, ProblemService, StoreService, TaskStreamService,
    TenantService,
};
use crate::dispatcher::Dispatcher;
use crate::forward::forward;
use crate::images::{Blobs, Transfers};
use crate::logs::Logs;
use crate::raft::{Membership, RaftService};
use crate::timekeeper::ClockService;
use crate::upgrade::Releases;
use crate::web_ui::WebUiService;

pub(crate) struct Handlers {
    backups: BackupService,
    blobs: Blobs,
    clock: ClockService,
    control: Control,
    dispatcher: Dispatcher,
    loans: LoanService,
    logs: Logs,
    peers: Peers,
    problems: ProblemService,
    releases: Releases,
    stores: StoreService,
    task_streams: TaskStreamService,
    tenants: TenantService,
    transfers: Transfers,
    uploads: Backups,
    web_ui: WebUiService,
}

impl Manager {
    /// All services for this manager's port. The server must put a [`skep_api::Caller`] into every
    /// request's extensions. Leader-only calls are forwarded to the leader.
    pub fn router(&self) -> axum::Router {
        let handlers = Arc::new(self.handlers());
        // `request_limits` has lower limits for single methods.
        macro_rules! server {
            ($module:ident::$server:ident $(, $bytes_max:expr)?) => {
                pb::$module::$server::from_arc(handlers.clone())
                    $(.max_decoding_message_size($bytes_max))?
            };
        }
        let membership = Membership(self.group.clone());
        let led = Routes::new(Called(self.control.clone()))
            .add_service(server!(stacks_server::StacksServer, MESSAGE_BYTES_MAX))
            .add_service(server!(hosting_server::HostingServer, MESSAGE_BYTES_MAX))
            .add_service(server!(stores_server::StoresServer, STORE_DATA_BYTES_MAX))
            .add_service(server!(backups_server::BackupsServer, MESSAGE_BYTES_MAX))
            .add_service(server!(operations_server::OperationsServer))
            .add_service(server!(tasks_server::TasksServer, 2 * INPUT_BYTES_MAX))
            .add_service(server!(broker_server::BrokerServer, MESSAGE_BYTES_MAX))
            .add_service(server!(readmission_server::ReadmissionServer))
            .add_service(server!(releases_server::ReleasesServer))
            .add_service(self.dispatcher_server())
            .add_service(self.ca_server())
            .add_service(self.dispatcher.relay().server())
            .add_service(pb::logs_server::LogsServer::new(self.logs.clone()))
            .add_service(pb::raft_membership_server::RaftMembershipServer::new(membership))
            .into_axum_router()
            .merge(self.dispatcher.assign_route())
            .merge(handlers.stores.node_call_route())
            .layer(from_fn(crate::request_limits::enforce))
            .merge(handlers.web_ui.clone().pages())
            .layer(from_fn_with_state(self.forward(), forward));
        let own = Routes::new(pb::raft_server::RaftServer::new(RaftService(self.group.clone())))
            .add_service(server!(peers_server::PeersServer))
            .add_service(server!(transfers_server::TransfersServer))
            .into_axum_router();
        self.guard(led.merge(own.reset_fallback()))
    }

    pub(crate) fn handlers(&self) -> Handlers {
        let control = || self.control.clone();
        let stores = StoreService { control: control(), jobs: self.logs.store_jobs() };
        Handlers {
            backups: BackupService::new(&self.control, &self.backups, self.logs.store_jobs()),
            blobs: self.transfers.blobs.clone(),
            clock: ClockService(self.group.clone()),
            control: control(),
            dispatcher: self.dispatcher.clone(),
            loans: LoanService::new(control()),
            logs: self.logs.clone(),
            peers: Peers,
            problems: ProblemService { control: control(), notifier: self.notifier.clone() },
            releases: Releases(self.group.clone()),
            task_streams: TaskStreamService(stores.clone()),
            stores,
            tenants: TenantService { control: control(), logs: self.logs.clone() },
            transfers: self.transfers.clone(),
            uploads: self.backups.clone(),
            web_ui: WebUiService { group: self.group.clone(), slot: self.web_ui.clone() },
        }
    }
}

serve! { stacks_server::Stacks for Handlers {
    control: get_local_ca renew_certificate list_stack_expiries
        list_revisions restore_revision confirm_rollback record_build get_rollout promote_rollout
        abort_rollout list_routes list_retained_routes list_pruned_services rollback_stack;
}}

serve! { hosting_server::Hosting for Handlers {
    control: create_invitation list_invitations remove_invitation update_invitation
        close_invitation renew_invitation preview_invitation accept_invitation put_tenant_template
        list_tenant_templates remove_tenant_template share_image list_shared_images list_visitors
        get_project list_lent_upstreams list_versions restore_version save_project share_project
        get_shared_project list_written_files get_sources;
    loans: get_loan;
    tenants: list_tenants get_tenant_usage put_tenants remove_tenant update_tenant_defaults;
}}

serve! { stores_server::Stores for Handlers {
    stores: list_stores inspect_store export_store import_store list_store_details
        export_store_pages create_empty_store move_store adopt_store run_sql get_key set_key
        list_keys get_store_group recover_stores;
    backups: remove_store;
}}

serve! { backups_server::Backups for Handlers {
    backups: get_lineage accept_branch record_proofs save_data enable_backups disable_backups
        request_backup retire_original get_backup_status list_backup_objects read_backup_object
        advance_rebuild restore_volume follow_backup get_restore begin_restore
        record_restore_save cancel_restore finish_restore move_volume cancel_volume_move
        abandon_volume list_volume_moves list_earlier_copies list_foreign_volumes match_volumes
        check_volume_restore;
}}

serve! { operations_server::Operations for Handlers {
    control: accept_time create_named_token list_named_tokens remove_named_token list_joins
        approve_join reject_join readmit_node list_targets pin_node unpin_node
        update_now start_upgrade get_upgrade resume_upgrade abort_upgrade;
    problems: list_problems list_acknowledged_problems acknowledge_problem unacknowledge_problem
        list_failing_services create_webhook list_webhooks remove_webhook resume_webhook
        test_webhook;
    web_ui: create_sign_in_code get_caller;
}}

serve! { tasks_server::Tasks for Handlers {
    control: run_command;
    task_streams: open_task_stream;
    logs: read_profile read_service_logs read_daemon_log;
}}

serve! { broker_server::Broker for Handlers {
    uploads: upload_backup;
    backups: declare_origin report_flaws report_coverage compare_volume check_volume_removal
        list_volume_dependents list_own_copies report_removal;
    control: attach_command report_written_files report_runs report_readiness report_resuming
        report_cron_outcomes;
    loans: spend_request;
    problems: report_faults;
    stores: create_store run_job report_store_group report_replicated_stores report_group_copy
        report_stores;
    dispatcher: report_volumes report_busy_tasks report_requests;
    logs: subscribe publish hold_logs;
}}

serve! { peers_server::Peers for Handlers {
    peers: check_backup_directory;
    blobs: hold_image;
    clock: read_clock;
}}

serve! { readmission_server::Readmission for Handlers {
    control: reissue;
}}

serve! { releases_server::Releases for Handlers {
    releases: follow_upgrade;
}}

serve! { transfers_server::Transfers for Handlers {
    blobs: get_blob;
    transfers: open read get_loaded;
}}
