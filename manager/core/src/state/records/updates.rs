//! The records of a service's update: its roll-out, and what a rollback needs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{
    ImageContent, Need, Record, RequestOutcomes, SpecVersion, Time, Workload, WorkloadKind,
};

/// An update that is not over, stored under its service's ID.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Rollout {
    /// The last spec version that was rolled out completely.
    pub(crate) previous: u64,
    /// What the image of that version is.
    pub(crate) workload: Option<KeptWorkload>,
    /// The first spec version with the new tasks. Scaling, for example, adds later ones.
    pub(crate) first: u64,
    /// The index of the open stage.
    pub(crate) stage: usize,
    pub(crate) opened_at: Time,
    /// When the stage had updated all that it could reach.
    pub(crate) watched_since: Option<Time>,
    /// Whether the stage has passed, and waits for its promotion.
    pub(crate) passed: bool,
    /// Why the stage failed. Unlike the service's status, this outlasts a write of the spec.
    pub(crate) halted: Option<String>,
    /// The slots whose failures an earlier stage or a forced promotion tolerated.
    pub(crate) accepted: BTreeSet<String>,
    /// What the previous version already got wrong, and so does not fail the new one.
    #[serde(default, skip_serializing_if = "Tolerated::is_empty")]
    pub(crate) tolerated: Tolerated,
    /// Empty in a record from below feature level 7.
    #[serde(default, skip_serializing_if = "RequestFindings::is_empty")]
    pub(crate) requests: RequestFindings,
}

/// The faults that stop no new task of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Tolerated {
    /// A health check that cannot run, because only secrets and configs have changed.
    pub(crate) unusable_check: bool,
    /// Published ports or routes without a listener.
    pub(crate) missing_listener: bool,
}

impl Tolerated {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Record for Rollout {
    const KIND: &'static str = "rollout";
}

impl Rollout {
    /// The spec version that the store keeps for this record.
    pub(crate) const fn previous(&self) -> SpecVersion {
        SpecVersion(self.previous)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredWorkload", into = "StoredWorkload")]
pub(crate) struct KeptWorkload(pub(crate) Workload);

#[derive(Serialize, Deserialize)]
struct StoredWorkload {
    is_http: bool,
    #[serde(rename = "platform")]
    wasi: String,
    /// The [interface](Need::interface) of each need.
    needs: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    capabilities: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "ImageContent::is_compiled")]
    content: ImageContent,
}

impl From<StoredWorkload> for KeptWorkload {
    fn from(
        StoredWorkload { is_http, wasi, needs, capabilities, content }: StoredWorkload,
    ) -> Self {
        let kind = if is_http { WorkloadKind::Http } else { WorkloadKind::Command };
        Self(Workload { kind, wasi, capabilities, content, needs: Need::of(&needs) })
    }
}

impl From<KeptWorkload> for StoredWorkload {
    fn from(KeptWorkload(workload): KeptWorkload) -> Self {
        let Workload { kind, wasi, capabilities, content, needs } = workload;
        let needs = needs.iter().map(|need| need.interface().to_owned()).collect();
        Self { is_http: kind.takes_requests(), wasi, needs, capabilities, content }
    }
}

/// What a roll-out has learnt from requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RequestFindings {
    /// The requests of the previous version, whose tasks may be gone.
    pub(crate) baseline: RequestOutcomes,
    /// By slot, because a finding outlasts its task.
    pub(crate) slots: BTreeMap<String, Finding>,
}

impl RequestFindings {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) requests: RequestOutcomes,
    /// `None` once the slot has failed.
    pub(crate) suspected_at: Option<Time>,
}

/// Stored under the service's ID. It applies until the service gets another spec version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resubmission {
    pub(crate) spec_version: u64,
}

impl Record for Resubmission {
    const KIND: &'static str = "resubmission";
}

/// The workload that an update replaced with another, stored under the service's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RollbackWorkload {
    pub(crate) image: String,
    #[serde(flatten)]
    pub(crate) workload: KeptWorkload,
}

impl Record for RollbackWorkload {
    const KIND: &'static str = "rollback-workload";
}
