//! Clients of scale-to-zero services, and their node's usage reports.
//!
//! Managers do not distinguish a client with an open request from one that waits for a task.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Service, Time};

/// The longest interval between a node's reports while a service is in use.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The CPU that each open request costs.
pub(crate) const NANO_CPUS_PER_REQUEST: u64 = 1_000_000;

/// The clients at one node; those of a service come and go together.
#[derive(Default)]
pub(crate) struct Clients {
    of: BTreeMap<Id<Service>, Stay>,
    report_at: Time,
}

struct Stay {
    since: Time,
    until: Time,
    /// Their open requests.
    open: u64,
}

impl Clients {
    /// Adds clients to a service, or extends their stay.
    pub(crate) fn come(&mut self, service: Id<Service>, open: u64, (now, until): (Time, Time)) {
        let stay = self.of.entry(service).or_insert(Stay { since: now, until, open });
        (stay.until, stay.open) = (until, open);
        // A client that may find no task is reported at once.
        self.report_at = now;
    }

    /// The usage to report now.
    pub(crate) fn report_usage(&mut self, now: Time) -> Vec<(Id<Service>, u64)> {
        self.of.retain(|_, stay| stay.until > now);
        if self.report_at > now {
            return Vec::new();
        }
        self.report_at = now.after(REPORT_INTERVAL);
        self.of.iter().map(|(service, stay)| (*service, stay.open)).collect()
    }

    /// A service's open requests.
    pub(crate) fn open(&self, service: Id<Service>) -> u64 {
        self.of.get(&service).map_or(0, |stay| stay.open)
    }

    /// The services that are used at that moment, and since when.
    pub(crate) fn used(&self, now: Time) -> impl Iterator<Item = (Id<Service>, Time)> {
        let stays = self.of.iter().filter(move |(_, stay)| stay.until > now);
        stays.map(|(service, stay)| (*service, stay.since))
    }
}
