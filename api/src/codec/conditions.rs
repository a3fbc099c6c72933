//! A node's conditions travel in an engine label, which released managers store unchanged.

use crate::{NodeCondition, NodeDescription};

pub(super) const LABEL: &str = "skep.conditions";

impl NodeDescription {
    /// The conditions that the node reported. Those of later releases are left out.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        let Some(names) = self.engine_labels.get(LABEL) else { return Vec::new() };
        let known = NodeCondition::ALL.iter().copied();
        known.filter(|condition| names.split(',').any(|name| name == condition.name())).collect()
    }

    /// Replaces the reported conditions.
    pub fn set_conditions(&mut self, conditions: &[NodeCondition]) {
        let names: Vec<_> = conditions.iter().map(|condition| condition.name()).collect();
        if names.is_empty() {
            self.engine_labels.remove(LABEL);
        } else {
            self.engine_labels.insert(LABEL.to_owned(), names.join(","));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_conditions_is_stable() {
        let mut node = NodeDescription::default();
        node.set_conditions(NodeCondition::ALL);
        let stored =
            "disk-read-only,disk-full,disk-stalled,clock-wrong,duplicate-identity,file-missing";
        assert_eq!(node.engine_labels["skep.conditions"], stored);
        assert_eq!(node.conditions(), NodeCondition::ALL);
        node.engine_labels.insert(LABEL.to_owned(), "later,disk-full".to_owned());
        assert_eq!(node.conditions(), [NodeCondition::DiskFull]);
        node.set_conditions(&[]);
        assert_eq!(node, NodeDescription::default());
    }
}
