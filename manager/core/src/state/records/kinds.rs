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
    ($($table:ident: $type:ident => $reconcile:ident, $recompute:ident, $level:literal;)*) => {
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

        /// The feature level that introduced a known kind.
        pub(super) fn level(kind: &str) -> Option<u32> {
            match kind {
                $($type::KIND => Some($level),)*
                _ => None,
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
    // table: type => Reconcile, Recompute, feature level;
    acknowledgements: Acknowledgement => Nothing, Nothing, 9;
    acme_accounts: AcmeAccount => Nothing, Nothing, 4;
    approvals: ReadmissionApproval => Nothing, Nothing, 4;
    calendars: Calendar => Nothing, Nothing, 6;
    backups: BackupSettings => Nothing, NodeParts, 6;
    built_images: BuiltImage => Nothing, Nothing, 8;
    certificates: RouteCertificate => Nothing, SwarmPart, 4;
    dns_challenges: DnsChallenge => Nothing, Nothing, 6;
    expired: Expired => Nothing, Nothing, 6;
    failing_crons: FailingCron => Nothing, Nothing, 8;
    invitations: Invitation => Nothing, Nothing, 6;
    joins: Join => Nothing, Nothing, 7;
    join_tokens: NamedToken => Nothing, Nothing, 7;
    loans: Loan => Nothing, NodeParts, 9;
    loan_uses: LoanUse => Nothing, Nothing, 9;
    local_cas: LocalCa => Nothing, Nothing, 4;
    node_faults: NodeFaults => Nothing, Nothing, 9;
    node_runs: NodeRuns => Nothing, Nothing, 9;
    node_volumes: NodeVolumes => Nothing, Volumes, 6;
    lost_nodes: LostNode => Nothing, Nothing, 6;
    old_volumes: OldVolume => Nothing, Everything, 9;
    orderly_stops: OrderlyStop => Nothing, Nothing, 10;
    orphans: Orphans => Nothing, Nothing, 9;
    pruned_services: PrunedService => Nothing, Nothing, 4;
    pins: Pin => Nothing, Everything, 8;
    rebuilds: Rebuild => Nothing, NodeParts, 6;
    renewals: Renewal => Nothing, Nothing, 4;
    replaced_contents: ReplacedContent => Nothing, Nothing, 7;
    resubmissions: Resubmission => Nothing, Nothing, 7;
    resuming: Resuming => Nothing, Nothing, 8;
    retained_connectivity: RetainedConnectivity => Nothing, Routes, 7;
    retained_routes: RetainedRoutes => Nothing, Routes, 7;
    retired_certificates: Retired => Nothing, Nothing, 4;
    revisions: StackRevision => Nothing, Nothing, 8;
    revision_specs: RevisionSpec => Nothing, Nothing, 8;
    rollback_workloads: RollbackWorkload => Nothing, Nothing, 6;
    rollouts: Rollout => Nothing, Nothing, 6;
    rotations: Rotation => Nothing, Everything, 7;
    schedules: ScheduleStatus => KeyedService, Nothing, 4;
    scoped_images: ScopedImage => Nothing, NodeParts, 7;
    scoped_volumes: ScopedVolumes => Nothing, NodeParts, 7;
    settings: SwarmSettings => TenantRoutes, Everything, 4;
    shared_images: SharedImages => Nothing, Everything, 6;
    stack_expiries: StackExpiry => Nothing, Nothing, 6;
    stack_restores: StackRestore => Nothing, Everything, 9;
    standbys: Standby => Nothing, Standbys, 6;
    starters: Starter => Nothing, Nothing, 6;
    store_copies: StoreCopy => Nothing, Nothing, 6;
    store_disks: StoreDisk => Nothing, Nothing, 6;
    store_surveys: StoreSurvey => Nothing, NodeParts, 6;
    store_groups: StoreGroup => Nothing, NodeParts, 6;
    stores_awaiting: AwaitingReplication => Nothing, Nothing, 6;
    stores: StoreRecord => Nothing, NodeParts, 4;
    tenant_defaults: TenantDefaults => Nothing, Nothing, 4;
    tenant_templates: TenantTemplate => Nothing, Nothing, 6;
    tenants: Tenant => TenantServices, Everything, 4;
    tombstones: Tombstones => Nothing, SwarmPart, 4;
    triggers: ServiceTriggers => Nothing, Triggers, 6;
    trigger_statuses: TriggerStatus => Nothing, Triggers, 6;
    undone_deploys: UndoneDeploy => Nothing, Nothing, 8;
    update_overrides: UpdateOverride => Nothing, NodeParts, 9;
    update_readiness: Readiness => Nothing, Nothing, 9;
    visitors: Visitor => Nothing, Nothing, 8;
    volumes: Volume => Nothing, Volumes, 10;
    volume_homes: VolumeHome => Nothing, Volumes, 6;
    volume_moves: VolumeMove => Nothing, Everything, 9;
    volume_warnings: VolumeWarning => Nothing, Nothing, 6;
    webhooks: Webhook => Nothing, Nothing, 8;
}
