//! The records of tenant templates, invitations and visitors.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{Digest, Id, Image, KeyText, RateLimit, Record, Upstream};

/// An invitation, stored under its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The digest of the link's token.
    pub proof: Digest,
    /// How many tenants it may create.
    pub uses: u32,
    /// How many it has created.
    pub used: u32,
    /// The date on which it expires, in nanoseconds since 1970.
    pub expires_at_ns: Option<u64>,
    /// The template of its tenants; empty for none.
    pub template: String,
    /// The tenant settings that override the template.
    pub settings: BTreeMap<String, String>,
    /// How fast it may be used.
    pub rate: Option<RateLimit>,
    /// How fast one client address may use it.
    pub address_rate: Option<RateLimit>,
    /// The address of the API for the visitors' CLI; empty for none.
    pub api_host: String,
    /// The CA certificates of that address, in PEM.
    pub api_ca: String,
    /// Absent until the link is changed. Managers below level 10 would drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) link: Option<ChangedLink>,
}

/// What an invitation remembers once its link was closed, renewed or given another expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangedLink {
    /// The digest of the first link's token.
    pub(crate) first_proof: Digest,
    pub(crate) is_closed: bool,
    /// The swarm time at which the expiry was last changed.
    pub(crate) expiry_set_at_ns: Option<u64>,
}

impl Invitation {
    /// Tells it from other invitations of the same name, and stays when its link is renewed.
    pub fn identity(&self) -> Digest {
        self.link.map_or(self.proof, |link| link.first_proof)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.link.is_some_and(|link| link.is_closed)
    }

    /// Must be called before `proof` changes.
    pub(crate) fn link_mut(&mut self) -> &mut ChangedLink {
        let first_proof = self.proof;
        self.link.get_or_insert(ChangedLink {
            first_proof,
            is_closed: false,
            expiry_set_at_ns: None,
        })
    }
}

/// The stack that an invitation deploys, stored under the invitation's name. It is a record of its
/// own so that counting a use does not rewrite it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Starter {
    /// The deploy request as protobuf, in Base64. It may contain secrets.
    pub request: KeyText,
}

impl Record for Invitation {
    const KIND: &'static str = "invitation";
}

impl Record for Starter {
    const KIND: &'static str = "starter";
}

/// Stored under the invitation's name, and removed with it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Loan {
    pub upstreams: Vec<Upstream>,
    /// The names of those that may have been withdrawn after a restored state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspended: Vec<String>,
}

/// The requests so far, by upstream. A visitor's are removed with its tenant, and stay in the total.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct LoanUse(pub(crate) BTreeMap<String, u64>);

impl Record for Loan {
    const KIND: &'static str = "loan";
}

impl Record for LoanUse {
    const KIND: &'static str = "loan-use";
}

/// The shared names. Loading a name again keeps its ID, and so keeps it shared; removing it does not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct SharedImages(pub(crate) BTreeMap<String, Id<Image>>);

impl SharedImages {
    pub(crate) const KEY: &'static str = "swarm";
}

impl Record for SharedImages {
    const KIND: &'static str = "shared-images";
}

/// When a stack is removed. Stored under the stack's name, and owned by it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StackExpiry {
    /// The date.
    pub(crate) expires_at_ns: u64,
    /// The swarm time at which it was set.
    pub(crate) set_at_ns: u64,
    /// Whether a deploy without an expiry keeps it, because it was not from the stack's file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lasts: bool,
}

impl Record for StackExpiry {
    const KIND: &'static str = "stack-expiry";
}

/// The names of the variables and other inputs that the client had at a stack's last deploy. Stored under the stack's name, and owned by it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StackVariables {
    pub(crate) names: BTreeSet<String>,
    /// The inputs that a deploy last gave up. They count again if a service returns to one of `earlier_specs`.
    pub(crate) earlier_names: BTreeSet<String>,
    /// The digests of the specs that this deploy replaced.
    pub(crate) earlier_specs: BTreeSet<String>,
}

impl Record for StackVariables {
    const KIND: &'static str = "stack-variables";
}

/// Named settings for new tenants, which override the swarm's defaults. Stored under its name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantTemplate {
    /// The settings, by flag name.
    pub settings: BTreeMap<String, String>,
}

impl Record for TenantTemplate {
    const KIND: &'static str = "tenant-template";
}

/// Stored under the tenant's name, and removed with it. It outlasts the invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visitor {
    /// The name of its invitation.
    pub invitation: String,
    /// That invitation's [identity](Invitation::identity), because a later one can have the same name.
    pub(crate) proof: Digest,
    /// The IDs of the services that it shares.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) shared: BTreeSet<String>,
}

impl Record for Visitor {
    const KIND: &'static str = "visitor";
}
