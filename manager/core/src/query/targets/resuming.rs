//! The tasks that a node is starting again, for example after a reboot. A reported state only
//! advances, so theirs is still RUNNING.

use std::collections::BTreeSet;

use skep_api::{Id, Node, Task, Time};

use crate::state::{Change, Resuming, View};

/// The change that stores a node's report, if it has news. Other nodes' tasks are ignored.
pub fn admit_resuming_report(
    view: &View,
    node: Id<Node>,
    mut tasks: BTreeSet<Id<Task>>,
) -> Option<Change> {
    let key = view.node(node)?.id.to_string();
    tasks.retain(|id| view.task(*id).is_some_and(|task| task.node == Some(node)));
    if tasks.is_empty() {
        return view.remove_record::<Resuming>(&key);
    }
    let record = Resuming { tasks };
    (view.get(&key) != Some(&record)).then(|| view.put_record(&key, "", &record))
}

pub(crate) fn is_resuming(view: &View, task: &Task) -> bool {
    // Most swarms have no record, and then need not format the key.
    let node = view.all::<Resuming>().next().and(task.node);
    let record = node.and_then(|node| view.get::<Resuming>(&node.to_string()));
    record.is_some_and(|it| it.tasks.contains(&task.id))
}

/// When `node` last changed its report, if it is resuming tasks.
pub(crate) fn reported_at(view: &View, node: Id<Node>) -> Option<Time> {
    view.record_meta::<Resuming>(&node.to_string()).map(|meta| meta.updated_at)
}
