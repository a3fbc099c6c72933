//! The records that keep a node at a version: pins, update windows and locks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{
    Id, Node, ReadinessReport, Record, SecretBytes, Service, ServiceSpec, SpecVersion, Task, Time,
};

use super::KeptWorkload;

/// Stored under `SERVICE/NODE`, by their IDs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pin {
    pub(crate) service: Id<Service>,
    pub(crate) node: Id<Node>,
    pub(crate) version: u64,
    /// What the image of that version is.
    pub(crate) workload: Option<KeptWorkload>,
    /// The store gives `version` this spec if it has none, and keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spec: Option<PinnedSpec>,
}

/// A spec and its registry login, which the spec's own JSON leaves out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinnedSpec {
    pub(crate) spec: ServiceSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) login: Option<Vec<u8>>,
}

impl PinnedSpec {
    pub(crate) fn new(spec: &ServiceSpec) -> Self {
        let mut spec = spec.clone();
        let login = spec.task.component.registry_auth.take().map(|it| it.expose().to_vec());
        Self { spec, login }
    }

    pub(crate) fn to_spec(&self) -> ServiceSpec {
        let mut spec = self.spec.clone();
        spec.task.component.registry_auth = self.login.clone().map(SecretBytes::new);
        spec
    }
}

impl std::fmt::Debug for PinnedSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PinnedSpec").field("spec", &self.spec).finish_non_exhaustive()
    }
}

impl Record for Pin {
    const KIND: &'static str = "pin";
}

impl Pin {
    pub(crate) const fn version(&self) -> SpecVersion {
        SpecVersion(self.version)
    }

    /// The spec that the store keeps for this record.
    pub(crate) fn kept_spec(&self) -> Option<(Id<Service>, SpecVersion)> {
        self.spec.as_ref().map(|_| (self.service, self.version()))
    }
}

/// A node's last report, stored under its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Readiness {
    /// Since when the node was online. A window may close during a later outage.
    pub(crate) since: Time,
    pub(crate) services: ReadinessReport,
}

impl Record for Readiness {
    const KIND: &'static str = "update-readiness";
}

/// The updates that no longer wait for a node, stored under its ID.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct UpdateOverride {
    /// The spec version of each service, and the tasks that were being replaced for another reason.
    pub(crate) services: BTreeMap<Id<Service>, (u64, BTreeSet<Id<Task>>)>,
}

impl Record for UpdateOverride {
    const KIND: &'static str = "update-override";
}
