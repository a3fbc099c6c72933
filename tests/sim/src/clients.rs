//! Clients of services that sleep while nobody uses them, and what their node tells managers of them.
//!
//! A client has something open with a service, or waits for a task of it: to managers that is the same.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Service, Time};

/// How long a node goes without a word at most while a service is used through it.
const TELL_PAUSE: Duration = Duration::from_secs(1);

/// The CPU that each open request costs.
pub(crate) const NANO_CPUS_PER_REQUEST: u64 = 1_000_000;

/// The clients at one node; those of a service come and go together.
#[derive(Default)]
pub(crate) struct Clients {
    of: BTreeMap<Id<Service>, Stay>,
    tell_at: Time,
}

struct Stay {
    since: Time,
    until: Time,
    /// How much they have open.
    open: u64,
}

impl Clients {
    /// Clients come to a service, or those that are there stay until then.
    pub(crate) fn come(&mut self, service: Id<Service>, open: u64, (now, until): (Time, Time)) {
        let stay = self.of.entry(service).or_insert(Stay { since: now, until, open });
        (stay.until, stay.open) = (until, open);
        // Who may find no task has managers told at once.
        self.tell_at = now;
    }

    /// What managers are to be told now.
    pub(crate) fn tell(&mut self, now: Time) -> Vec<(Id<Service>, u64)> {
        self.of.retain(|_, stay| stay.until > now);
        if self.tell_at > now {
            return Vec::new();
        }
        self.tell_at = now.after(TELL_PAUSE);
        self.of.iter().map(|(service, stay)| (*service, stay.open)).collect()
    }

    /// How much is open with a service.
    pub(crate) fn open(&self, service: Id<Service>) -> u64 {
        self.of.get(&service).map_or(0, |stay| stay.open)
    }

    /// The services that are used at that moment, and since when.
    pub(crate) fn used(&self, now: Time) -> impl Iterator<Item = (Id<Service>, Time)> {
        let stays = self.of.iter().filter(move |(_, stay)| stay.until > now);
        stays.map(|(service, stay)| (*service, stay.since))
    }
}
