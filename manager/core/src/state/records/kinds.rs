//! The kinds of record that this release knows, and what a write of each affects.
//!
//! To add a kind, declare its type in this folder, implement [`Record`] for it, and add a row at the
//! end of this file.

use std::sync::Arc;

use skep_api::{
    Config, NodeRuns, Record, RouteCertificate, ScheduleStatus, StoreGroup, StoreRecord,
    SwarmSettings, Tenant, TenantDefaults, Tombstones,
};

use super::*;
use crate::state::Map;

/// The services whose reconcilers read a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reconcile {
    Nothing,
    /// The service whose ID is the record's key.
    KeyedService,
    /// The services of the tenant that the record describes.
    TenantServices,
    /// Tenants' services with routes, whose policy depends on the swarm's tenant domain.
    TenantRoutes,
}

/// The parts of assignments that read a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recompute {
    Nothing,
    /// The swarm's part, which is computed once for all nodes.
    SwarmPart,
    /// The parts with the standby tasks that the record describes.
    Standbys,
    /// The parts with any standby task, which must not start on an earlier copy of a volume.
    Volumes,
    /// The parts with the tasks of the service whose triggers the record describes.
    Triggers,
    /// The parts with the routes, ports and tasks of the services that have such a record.
    Routes,
    /// The part that each node has to itself.
    NodeParts,
    Everything,
}

/// A kind of record that the store decodes into a table. Only the list in this file implements it.
pub trait KnownRecord: Record + 'static {
    /// The record under `key`.
    fn get<'a>(tables: &'a RecordTables, key: &str) -> Option<&'a Arc<Self>>;
    /// All records, by key.
    fn all(tables: &RecordTables) -> impl Iterator<Item = (&str, &Self)>;
}

macro_rules! record_kinds {
    ($($table:ident: $type:ident => $reconcile:ident, $recompute:ident;)*) => {
        /// The decoded records: one table for each known kind, by key. All have the same type, so that the map's
        /// code is compiled once.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct RecordTables {
            $($table: Map<Arc<str>, Decoded>,)*
        }

        /// The value of a record of any known kind.
        #[derive(Clone, Debug, PartialEq)]
        pub(in crate::state) enum Decoded {
            $($type(Arc<$type>),)*
        }

        impl Decoded {
            /// Decodes a record. The result is `None` for an unknown kind, and for a user's config.
            pub(in crate::state) fn new(config: &Config) -> Result<Option<Self>, RecordError> {
                match kind_and_key(config) {
                    $(Some(($type::KIND, key)) => Ok(Some(Self::$type(decode(config, key)?))),)*
                    _ => Ok(None),
                }
            }
        }

        impl RecordTables {
            pub(super) fn find(&self, kind: &str, key: &str) -> Option<Decoded> {
                match kind {
                    $($type::KIND => self.$table.get(key).cloned(),)*
                    _ => None,
                }
            }

            pub(super) fn insert(&mut self, key: &str, record: Decoded) {
                match record {
                    $(Decoded::$type(_) => drop(self.$table.insert(key.into(), record)),)*
                }
            }

            pub(super) fn remove(&mut self, kind: &str, key: &str) -> Option<Decoded> {
                match kind {
                    $($type::KIND => self.$table.remove(key),)*
                    _ => None,
                }
            }
        }

        $(impl KnownRecord for $type {
            fn get<'a>(tables: &'a RecordTables, key: &str) -> Option<&'a Arc<Self>> {
                match tables.$table.get(key)? {
                    Decoded::$type(value) => Some(value),
                    _ => None,
                }
            }

            fn all(tables: &RecordTables) -> impl Iterator<Item = (&str, &Self)> {
                tables.$table.iter().filter_map(|(key, value)| match value {
                    Decoded::$type(value) => Some((&**key, &**value)),
                    _ => None,
                })
            }
        })*

        /// What a write of this kind affects.
        pub(super) fn affects(kind: &str) -> (Reconcile, Recompute) {
            match kind {
                $($type::KIND => (Reconcile::$reconcile, Recompute::$recompute),)*
                _ => (Reconcile::Nothing, Recompute::Nothing),
            }
        }

        #[cfg(test)]
        pub(super) const KINDS: &[&str] = &[$($type::KIND),*];
    };
}

impl RecordTables {
    /// The volumes from `key` on.
    pub(super) fn volumes_from<'a>(
        &'a self,
        key: &Arc<str>,
    ) -> impl Iterator<Item = (&'a str, &'a Volume)> + use<'a> {
        self.volumes.from(key).filter_map(|(key, value)| match value {
            Decoded::Volume(volume) => Some((&**key, &**volume)),
            _ => None,
        })
    }
}

record_kinds! {
    // table: type => Reconcile, Recompute;
    acknowledgements: Acknowledgement => Nothing, Nothing;
    acme_accounts: AcmeAccount => Nothing, Nothing;
    approvals: ReadmissionApproval => Nothing, Nothing;
    calendars: Calendar => Nothing, Nothing;
    backups: BackupSettings => Nothing, NodeParts;
    built_images: BuiltImage => Nothing, Nothing;
    pushed_images: PushedImage => Nothing, Nothing;
    certificates: RouteCertificate => Nothing, SwarmPart;
    dns_challenges: DnsChallenge => Nothing, Nothing;
    expired: Expired => Nothing, Nothing;
    failing_crons: FailingCron => Nothing, Nothing;
    followed_tags: FollowedTag => Nothing, Nothing;
    invitations: Invitation => Nothing, Nothing;
    issued_keys: IssuedKey => Nothing, Nothing;
    joins: Join => Nothing, Nothing;
    join_tokens: NamedToken => Nothing, Nothing;
    loans: Loan => Nothing, NodeParts;
    loan_uses: LoanUse => Nothing, Nothing;
    local_cas: LocalCa => Nothing, Nothing;
    node_faults: NodeFaults => Nothing, Nothing;
    node_runs: NodeRuns => Nothing, Nothing;
    node_volumes: NodeVolumes => Nothing, Volumes;
    lost_nodes: LostNode => Nothing, Nothing;
    old_volumes: OldVolume => Nothing, Everything;
    orderly_stops: OrderlyStop => Nothing, Nothing;
    orphans: Orphans => Nothing, Nothing;
    pruned_services: PrunedService => Nothing, Nothing;
    pins: Pin => Nothing, Everything;
    rebuilds: Rebuild => Nothing, NodeParts;
    removed_nodes: RemovedNode => Nothing, Nothing;
    renewals: Renewal => Nothing, Nothing;
    replaced_contents: ReplacedContent => Nothing, Nothing;
    resubmissions: Resubmission => Nothing, Nothing;
    resuming: Resuming => Nothing, Nothing;
    retained_connectivity: RetainedConnectivity => Nothing, Routes;
    retained_routes: RetainedRoutes => Nothing, Routes;
    retired_certificates: Retired => Nothing, Nothing;
    revisions: StackRevision => Nothing, Nothing;
    revision_specs: RevisionSpec => Nothing, Nothing;
    rollback_workloads: RollbackWorkload => Nothing, Nothing;
    rollouts: Rollout => Nothing, Nothing;
    rotations: Rotation => Nothing, Everything;
    schedules: ScheduleStatus => KeyedService, Nothing;
    scoped_images: ScopedImage => Nothing, NodeParts;
    scoped_volumes: ScopedVolumes => Nothing, NodeParts;
    settings: SwarmSettings => TenantRoutes, Everything;
    shared_images: SharedImages => Nothing, Everything;
    stack_expiries: StackExpiry => Nothing, Nothing;
    stack_variables: StackVariables => Nothing, Nothing;
    stack_restores: StackRestore => Nothing, Everything;
    standbys: Standby => Nothing, Standbys;
    starters: Starter => Nothing, Nothing;
    store_copies: StoreCopy => Nothing, Nothing;
    store_disks: StoreDisk => Nothing, Nothing;
    store_surveys: StoreSurvey => Nothing, NodeParts;
    store_groups: StoreGroup => Nothing, NodeParts;
    stores_awaiting: AwaitingReplication => Nothing, Nothing;
    stores: StoreRecord => Nothing, NodeParts;
    tenant_defaults: TenantDefaults => Nothing, Nothing;
    tenant_templates: TenantTemplate => Nothing, Nothing;
    tenants: Tenant => TenantServices, Everything;
    tombstones: Tombstones => Nothing, SwarmPart;
    triggers: ServiceTriggers => Nothing, Triggers;
    trigger_statuses: TriggerStatus => Nothing, Triggers;
    undone_deploys: UndoneDeploy => Nothing, Nothing;
    update_overrides: UpdateOverride => Nothing, NodeParts;
    update_readiness: Readiness => Nothing, Nothing;
    upgrades: Upgrade => Nothing, Nothing;
    upgrade_reports: UpgradeReport => Nothing, Nothing;
    visitors: Visitor => Nothing, Nothing;
    volumes: Volume => Nothing, Volumes;
    volume_homes: VolumeHome => Nothing, Volumes;
    volume_moves: VolumeMove => Nothing, Everything;
    volume_warnings: VolumeWarning => Nothing, Nothing;
    webhooks: Webhook => Nothing, Nothing;
}
