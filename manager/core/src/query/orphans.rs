//! Tasks that the managers gave up while their node was down. They may still run, however long ago
//! that was, so a record outlives them until the node is back or removed.

use skep_api::{Id, Node, NodeState, STACK_LABEL, Task};

use crate::state::{Change, Orphans, View};

/// The change that remembers `tasks`, which are given up on `node`.
pub(crate) fn note<'a>(
    view: &'a View,
    node: Id<Node>,
    tasks: impl Iterator<Item = &'a Task>,
) -> Option<Change> {
    let key = node.to_string();
    let mut orphans = view.get::<Orphans>(&key).cloned().unwrap_or_default();
    let known = orphans.stacks.len();
    for spec in tasks.filter_map(|task| view.spec_of(task)) {
        let stack = spec.labels.get(STACK_LABEL);
        orphans.stacks.extend(stack.map(|stack| (stack.clone(), spec.name.clone())));
    }
    (orphans.stacks.len() > known).then(|| view.put_record(&key, "", &orphans))
}

/// The nodes that may still run such a task of `stack`, each with the name of its service.
pub(crate) fn of_stack<'a>(
    view: &'a View,
    stack: &'a str,
) -> impl Iterator<Item = (&'a str, &'a Node)> {
    let all = view.all::<Orphans>();
    all.filter_map(move |(key, it)| Some((it.stacks.get(stack)?.as_str(), absent(view, key)?)))
}

/// Removes the records of the nodes that are gone, or that are back and so stop those tasks.
pub(crate) fn clean_up(view: &View) -> Vec<Change> {
    view.remove_records::<Orphans>(|key, _| absent(view, key).is_none())
}

fn absent<'a>(view: &'a View, key: &str) -> Option<&'a Node> {
    let node = view.node(key.parse().ok()?)?;
    (node.status.state != NodeState::Ready).then_some(node)
}
