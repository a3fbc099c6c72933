//! Two dates of a node travel in engine labels, in RFC 3339.

use crate::{NodeDescription, Time};

pub(super) const LAST_SEEN: &str = "skep.last_seen";
pub(super) const CERTIFICATE_EXPIRY: &str = "skep.certificate_expiry";

impl NodeDescription {
    /// When a node that is down last called, if the leader that marked it down had heard from it.
    pub fn last_seen(&self) -> Option<Time> {
        Time::parse_rfc3339(self.engine_labels.get(LAST_SEEN)?)
    }

    /// Records that date. The node's next session replaces the description, and so clears it.
    pub fn set_last_seen(&mut self, date: Time) {
        self.engine_labels.insert(LAST_SEEN.to_owned(), date.to_string());
    }

    /// When the node's certificate expires. Nodes before Skep 0.4 do not say.
    pub fn certificate_expiry(&self) -> Option<Time> {
        Time::parse_rfc3339(self.engine_labels.get(CERTIFICATE_EXPIRY)?)
    }

    /// Records that date.
    pub fn set_certificate_expiry(&mut self, date: Time) {
        self.engine_labels.insert(CERTIFICATE_EXPIRY.to_owned(), date.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable_and_hidden() {
        let mut node = NodeDescription::default();
        node.set_last_seen(Time::from_secs(1));
        node.set_certificate_expiry(Time::from_secs(2));
        assert_eq!(node.engine_labels["skep.last_seen"], "1970-01-01T00:00:01Z");
        assert_eq!(node.engine_labels["skep.certificate_expiry"], "1970-01-01T00:00:02Z");
        assert_eq!(node.plain_engine_labels().count(), 0);
    }
}
