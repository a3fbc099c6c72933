//! Adds the node's conditions to its description, which each new session reports.

use skep_api::{NodeCondition, NodeConditions, NodeDescription};
use tokio::sync::watch;

/// Follows `node` and `conditions` for as long as the result has a receiver.
pub(crate) fn describe(
    mut node: watch::Receiver<NodeDescription>,
    conditions: NodeConditions,
) -> watch::Receiver<NodeDescription> {
    let mut current = conditions.current();
    let (sender, described) = watch::channel(with(&node.borrow_and_update(), &current));
    tokio::spawn(skep_api::boxed(async move {
        loop {
            current = tokio::select! {
                Ok(()) = node.changed() => conditions.current(),
                changed = conditions.changed_from(&current) => changed,
                () = sender.closed() => return,
            };
            sender.send_replace(with(&node.borrow(), &current));
        }
    }));
    described
}

fn with(node: &NodeDescription, conditions: &[NodeCondition]) -> NodeDescription {
    NodeDescription { conditions: conditions.iter().copied().collect(), ..node.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_description_follows_the_conditions() {
        let conditions = NodeConditions::default();
        let node = watch::Sender::new(NodeDescription::default());
        let mut described = describe(node.subscribe(), conditions.clone());
        let raised = conditions.raise(NodeCondition::DiskFull);
        described.changed().await.unwrap();
        assert_eq!(
            described.borrow().conditions,
            std::collections::BTreeSet::from([NodeCondition::DiskFull])
        );
        drop(raised);
        described.changed().await.unwrap();
        assert_eq!(*described.borrow(), NodeDescription::default());
    }
}
