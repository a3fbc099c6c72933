//! Tenants: users who share a swarm without trusting each other.
//!
//! A tenant owns stacks, and through them every object whose [`Meta`](crate::Meta) names one.

mod host;
mod quota;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::quota::{Quota, Quotas};
pub(crate) use self::settings::domain;
use crate::{Destination, Record, Time};

/// A tenant, stored under its name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tenant {
    /// A random ID. A tenant that is created again under the same name gets a new one.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The stacks that it owns, always including the one with its name.
    pub stacks: BTreeSet<String>,
    /// Whether its tasks are stopped and its credentials refused.
    pub suspended: bool,
    /// When it is suspended automatically, in nanoseconds since 1970.
    pub expires_at_ns: Option<u64>,
    /// How much it may use.
    pub quotas: Quotas,
    /// What it may do.
    pub policy: TenantPolicy,
    /// The stacks that it got without a hand-over. Volumes that an earlier stack of the same name
    /// left on nodes are not the tenant's.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub fresh_stacks: BTreeSet<String>,
    /// The template that it was created from; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub template: String,
    /// How long after its expiry it is deleted, if at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_after_ms: Option<u64>,
    /// The swarm time at which that delay or the expiry last changed, if there is a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry_set_at_ns: Option<u64>,
}

impl Record for Tenant {
    const KIND: &'static str = "tenant";
}

/// What a tenant may do. The default allows the least.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantPolicy {
    /// The inclusive ranges of ports that it may publish.
    pub ports: Vec<(u16, u16)>,
    /// The domains that its routes may use, with their subdomains.
    pub domains: Vec<String>,
    /// The host names or IDs of the nodes that run its tasks; empty for any node.
    pub nodes: Vec<String>,
    /// Placement constraints that all its tasks must meet.
    pub constraints: Vec<String>,
    /// Its registries, as `HOST[:PORT][/PREFIX]`; empty for those in the daemon's configuration.
    pub registries: Vec<String>,
    /// The destinations outside the swarm that its tasks may reach at most.
    pub egress: Vec<String>,
    /// The host directories that it may bind, with their subdirectories.
    pub bind_mounts: Vec<String>,
    /// The serial ports that it may use, by the paths under which nodes offer them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Whether it may publish ports in host mode.
    pub host_ports: bool,
    /// Public keys in PEM form, one of which must have signed each image; empty for no check.
    pub signing_keys: Vec<String>,
    /// Whether the host has named Landlock as required. `required` gives the effect.
    require_landlock: bool,
    /// The same for seccomp.
    require_seccomp: bool,
    /// Whether the host has waived both.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waives_confinement: bool,
}

/// The settings that new tenants start with, as [`Tenant::set`] accepts them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TenantDefaults(pub BTreeMap<String, String>);

impl TenantDefaults {
    /// The key of the swarm's one record.
    pub const KEY: &'static str = "swarm";
}

impl Record for TenantDefaults {
    const KIND: &'static str = "tenant-defaults";
}

/// What a node knows about a tenant. Each limit applies per node, and zero means unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantGrant {
    /// See [`Tenant::id`].
    pub id: String,
    /// The tenant's name.
    pub name: String,
    /// The memory that its tasks may use together.
    pub memory_bytes: u64,
    /// The CPU that its tasks may use together.
    pub nano_cpus: u64,
    /// The disk space for its volumes and stores.
    pub disk_bytes: u64,
    /// How fast its tasks may write logs.
    pub log_bytes_per_second: u64,
    /// How much time compiling its components may take.
    pub compile_seconds_per_hour: u64,
    /// Whether its tasks run only where the kernel provides Landlock.
    pub require_landlock: bool,
    /// Whether its tasks run only where the kernel provides seccomp.
    pub require_seccomp: bool,
}

impl Tenant {
    /// Stands for the tenant's name in a starter stack.
    pub const NAME_PLACEHOLDER: &'static str = "skep-starter-tenant";
    /// Stands for the tenant's host in a starter stack.
    pub const HOST_PLACEHOLDER: &'static str = "skep-starter-tenant.invalid";

    /// The default host of the tenant `name`, if the swarm has a tenant domain.
    pub fn default_host(name: &str, tenant_domain: &str) -> Option<String> {
        (!tenant_domain.is_empty()).then(|| format!("{}.{tenant_domain}", name.replace('_', "-")))
    }

    /// A tenant with the built-in quotas and policy.
    pub fn new(id: String, name: &str) -> Self {
        Self { id, name: name.to_owned(), stacks: [name.to_owned()].into(), ..Self::default() }
    }

    /// When it is suspended automatically.
    pub fn expires_at(&self) -> Option<Time> {
        self.expires_at_ns.map(Time::from_nanos)
    }

    /// Whether its expiry time has passed.
    pub fn is_expired(&self, now: Time) -> bool {
        self.expires_at().is_some_and(|at| at <= now)
    }

    /// The domains of its routes: `NAME.DOMAIN` for the swarm's tenant domain, then its policy's.
    pub fn domains(&self, tenant_domain: &str) -> Vec<String> {
        let own = Self::default_host(&self.name, tenant_domain);
        own.into_iter().chain(self.policy.domains.iter().cloned()).collect()
    }

    /// The name under which nodes record the volumes of its stack `stack`. For a fresh stack this is
    /// `STACK@ID`, which no earlier volume has.
    pub fn volume_stack(&self, stack: &str) -> String {
        match self.fresh_stacks.contains(stack) {
            true => format!("{stack}@{}", self.id),
            false => stack.to_owned(),
        }
    }

    /// What nodes are told about it.
    pub fn grant(&self) -> TenantGrant {
        let limit = |quota| self.quotas.limit(quota).unwrap_or(0);
        let [require_landlock, require_seccomp] = self.policy.required();
        TenantGrant {
            id: self.id.clone(),
            name: self.name.clone(),
            memory_bytes: limit(Quota::Memory),
            nano_cpus: limit(Quota::Cpus),
            disk_bytes: limit(Quota::Disk),
            log_bytes_per_second: limit(Quota::LogRate),
            compile_seconds_per_hour: limit(Quota::CompileTime),
            require_landlock,
            require_seccomp,
        }
    }
}

impl TenantPolicy {
    /// Whether its nodes must provide Landlock, and seccomp. They need both unless the host has
    /// chosen otherwise.
    fn required(&self) -> [bool; 2] {
        match [self.require_landlock, self.require_seccomp] {
            [false, false] => [!self.waives_confinement; 2],
            named => named,
        }
    }

    /// Whether the tenant may publish `port`.
    pub fn allows_port(&self, port: u16) -> bool {
        self.ports.iter().any(|(first, last)| (*first..=*last).contains(&port))
    }

    /// [`Self::egress`], parsed.
    pub fn egress_ceiling(&self) -> Vec<Destination> {
        self.egress.iter().filter_map(|text| text.parse().ok()).collect()
    }
}
