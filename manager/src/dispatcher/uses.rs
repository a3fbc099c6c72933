//! How much services are used that sleep otherwise.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, Node, Service, Time};

/// How long a node's word counts: while a service is used through it, it tells so every second.
const KEPT: Duration = Duration::from_secs(5);

/// What each node has open with each service.
#[derive(Debug, Default)]
pub(super) struct Uses(BTreeMap<(Id<Service>, Id<Node>), (u64, Time)>);

impl Uses {
    /// A node has so much open with a service; answers how much all nodes have.
    pub(super) fn add(&mut self, by: (Id<Service>, Id<Node>), open: u64, now: Time) -> u64 {
        self.0.retain(|_, (_, told)| now.since(*told) < KEPT);
        self.0.insert(by, (open, now));
        let of_service = self.0.iter().filter(|((service, _), _)| *service == by.0);
        of_service.fold(0, |sum, (_, (open, _))| sum.saturating_add(*open))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nodes_have_open_is_added_up_until_they_are_silent() {
        let mut uses = Uses::default();
        let mut add = |service, node, open, at| {
            uses.add((Id::from_u128(service), Id::from_u128(node)), open, Time::from_secs(at))
        };
        assert_eq!(add(1, 1, 5, 0), 5);
        assert_eq!(add(1, 2, 3, 1), 8);
        assert_eq!(add(2, 1, 1, 1), 1);
        assert_eq!(add(1, 1, 2, 4), 5);
        assert_eq!(add(1, 1, 2, 6), 2);
    }
}
