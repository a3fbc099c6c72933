//! The records of a stack's revisions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_api::{Provenance, Record, Rollback, STACK_LABEL, ServiceSpec, Time};

use crate::state::View;

/// One entry of a history, stored under `STACK/SEQUENCE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackRevision {
    /// The same for all entries with the same content.
    pub id: String,
    /// The digest of each service's spec, by name.
    pub(crate) services: BTreeMap<String, String>,
    /// When the stack got it.
    pub at: Time,
    /// The name of the credential; empty if no user is known to have written it.
    pub author: String,
    /// The commit and the message.
    pub provenance: Provenance,
    /// Whether a service's failure action undid a part of the entry before.
    pub is_automatic_rollback: bool,
    /// Whether it is a save that did not start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_failed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) setback: Option<Setback>,
    /// Whether it stays only because the newest entry may still fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_spare: bool,
    /// The last rollback that began here. It explains the state that a cut request leaves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) left_by: Option<Rollback>,
}

impl Record for StackRevision {
    const KIND: &'static str = "revision";
}

/// Why a rollback passes an entry by, unless the user names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Setback {
    Failed,
    /// A rollback or a restore went to a revision before it.
    RolledBack,
}

/// Stored under `STACK/DIGEST`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RevisionSpec {
    pub(crate) spec: ServiceSpec,
    /// Not part of the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) login: Option<Vec<u8>>,
}

impl Record for RevisionSpec {
    const KIND: &'static str = "revision-spec";
}

impl View {
    /// The specs of all stored revisions, each with its stack.
    pub(crate) fn revision_specs(&self) -> impl Iterator<Item = (&String, &ServiceSpec)> {
        let all = self.all::<RevisionSpec>();
        all.filter_map(|(_, it)| Some((it.spec.labels.get(STACK_LABEL)?, &it.spec)))
    }
}

impl std::fmt::Debug for RevisionSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RevisionSpec").field("spec", &self.spec).finish_non_exhaustive()
    }
}
