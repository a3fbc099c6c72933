//! The node labels that a task's templates read are stored as a generic resource with the amount zero,
//! which the scheduler never claims. They are thereby written in the same change as the task's node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Generic, Task};

/// Begins the resource's kind. The JSON follows.
const PREFIX: &str = "skep.node_labels=";

/// Labels of a node, as they were when a task was assigned to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenLabels {
    /// The labels that the task reads.
    pub values: BTreeMap<String, String>,
    /// Whether it reads the whole map, so that a new label concerns it too.
    pub is_whole: bool,
}

impl FrozenLabels {
    /// Its entry in [`Task::generic`].
    pub fn to_entry(&self) -> (String, Generic) {
        let json = serde_json::to_string(self).expect("all map keys are strings");
        (format!("{PREFIX}{json}"), Generic::Count(0))
    }
}

impl Task {
    /// The node labels that it was assigned with, if its templates read any.
    pub fn frozen_labels(&self) -> Option<FrozenLabels> {
        let json = self.generic.iter().find_map(|(kind, amount)| carried(kind, amount))?;
        serde_json::from_str(json).ok()
    }

    /// The generic resources that it holds.
    pub fn generic_resources(&self) -> BTreeMap<String, Generic> {
        let mut resources = self.generic.clone();
        resources.retain(|kind, amount| carried(kind, amount).is_none());
        resources
    }
}

fn carried<'a>(kind: &'a str, amount: &Generic) -> Option<&'a str> {
    kind.strip_prefix(PREFIX).filter(|_| *amount == Generic::Count(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_feature_level_7_is_stable() {
        let values = [("site".to_owned(), "barn".to_owned())].into();
        let stored = include_str!("../../../tests/golden/level-7.frozen-labels.txt").trim_end();
        let entry = FrozenLabels { values, is_whole: false }.to_entry();
        assert_eq!(entry, (stored.to_owned(), Generic::Count(0)));
    }
}
