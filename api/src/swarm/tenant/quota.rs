//! The table of quotas: names, units and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    Bytes, Error, ErrorDetail, ErrorKind, NanoCpus, Result, excerpt, format_duration,
    parse_duration,
};

const UNLIMITED: &str = "unlimited";

enum Unit {
    Count,
    Size,
    Cpus,
    Seconds,
}

struct Row {
    name: &'static str,
    unit: Unit,
    least: u64,
    default: u64,
    help: &'static str,
}

macro_rules! quotas {
    ($($variant:ident $name:literal $unit:ident, $least:expr, $default:expr, $help:literal;)*) => {
        /// A finite resource that a tenant has a limit for.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Quota {
            $(#[doc = $help] $variant,)*
        }

        impl Quota {
            /// All quotas.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            fn row(self) -> Row {
                match self {
                    $(Self::$variant => Row {
                        name: $name,
                        unit: Unit::$unit,
                        least: $least,
                        default: $default,
                        help: $help,
                    },)*
                }
            }
        }
    };
}

// Variant, name, unit, lowest limit, default limit, description.
quotas! {
    Tasks "tasks" Count, 0, 10, "Concurrent tasks";
    Memory "memory" Size, 1 << 20, 256 << 20, "Memory in use on each node";
    Cpus "cpus" Cpus, 10_000_000, 500_000_000, "CPUs in use on each node";
    ReservedMemory "reserved-memory" Size, 0, 32 << 20, "Memory that tasks reserve";
    ReservedCpus "reserved-cpus" Cpus, 0, 100_000_000, "CPUs that tasks reserve";
    GenericResources "generic-resources" Count, 0, 0, "Generic resources that tasks reserve";
    Disk "disk" Size, 1 << 20, 256 << 20, "Disk space for images, volumes and stores";
    Addresses "addresses" Count, 0, 1024, "Addresses in the subnets of networks";
    Ports "published-ports" Count, 0, 5, "Published ports";
    Routes "routes" Count, 0, 10, "Routes";
    Services "services" Count, 0, 10, "Services";
    Networks "networks" Count, 0, 4, "Networks";
    Secrets "secrets" Count, 0, 32, "Secrets, including retained versions";
    Configs "configs" Count, 0, 32, "Configs, including retained versions";
    Images "images" Count, 0, 20, "Loaded images";
    Volumes "volumes" Count, 0, 10, "Volumes that services mount";
    Stores "stores" Count, 0, 4, "Key-value and SQLite stores";
    ObjectSize "object-size" Size, 0, 2 << 20, "Total size of specs, configs and secrets";
    JobCompletions "job-completions" Count, 0, 100, "Completions of replicated jobs";
    LogRate "log-rate" Size, 1, 64 << 10, "Log output per second on each node";
    CompileTime "compile-time" Seconds, 1, 600, "Compile time per hour on each node";
    ApiRate "api-rate" Count, 1, 50, "API requests per second on each manager";
    ApiStreams "api-streams" Count, 1, 64, "Concurrent API requests on each manager";
}

impl Quota {
    /// The quota with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|quota| quota.name() == name)
    }

    /// Its name, which is also its flag.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// What it limits.
    pub fn help(self) -> &'static str {
        self.row().help
    }

    /// An amount for display, rounded. `None` is unlimited.
    pub fn format(self, amount: Option<u64>) -> String {
        let Some(amount) = amount else { return UNLIMITED.to_owned() };
        match self.row().unit {
            Unit::Count => amount.to_string(),
            Unit::Size => Bytes(amount).to_string(),
            Unit::Cpus => NanoCpus(amount).to_string(),
            Unit::Seconds => format_duration(Duration::from_secs(amount)),
        }
    }

    /// Parses a limit. `None` is unlimited.
    pub fn parse(self, text: &str) -> Result<Option<u64>> {
        if text == UNLIMITED {
            return Ok(None);
        }
        let Row { name, unit, least, default, .. } = self.row();
        let (amount, kind) = match unit {
            Unit::Count => (text.parse().ok(), "a whole number"),
            Unit::Size => (text.parse().ok().map(|Bytes(n)| n), "a size"),
            Unit::Cpus => (text.parse().ok().map(|NanoCpus(n)| n), "a number"),
            Unit::Seconds => (parse_duration(text).ok().map(|time| time.as_secs()), "a duration"),
        };
        amount.filter(|amount| *amount >= least).map(Some).ok_or_else(|| {
            let (least, text) = (self.format(Some(least)), excerpt(text));
            Error::invalid(format!("{name} must be {kind} of at least {least}, got `{text}`"))
                .hint(format!("for example `{}` or `{UNLIMITED}`", self.format(Some(default))))
        })
    }

    /// The refusal of a request that would raise the use of `tenant` from `used` to `wanted`.
    pub fn exceeded(self, tenant: &str, used: u64, wanted: u64, limit: u64) -> Error {
        let name = self.name();
        let [used, wanted, limit] = [used, wanted, limit].map(|n| self.format(Some(n)));
        let message = format!(
            "quota `{name}` exceeded for tenant {tenant}: {used} in use, {wanted} needed, \
             limit {limit}"
        );
        Error::new(ErrorKind::FailedPrecondition, message)
            .hint(format!(
                "use less, or ask an administrator to raise it with `skep tenant update --{name}`"
            ))
            .with_detail(ErrorDetail::RaiseQuota(name.to_owned()))
    }
}

/// A tenant's limits. A quota that was never set has its built-in default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quotas(BTreeMap<String, Option<u64>>);

impl Quotas {
    /// The limit as a count, or in bytes, nanocpus or seconds. `None` is unlimited.
    pub fn limit(&self, quota: Quota) -> Option<u64> {
        self.0.get(quota.name()).copied().unwrap_or(Some(quota.row().default))
    }

    /// Changes a limit.
    pub fn set(&mut self, quota: Quota, limit: Option<u64>) {
        self.0.insert(quota.name().to_owned(), limit);
    }
}
