//! The record of the faults that leave a node's tasks running.

use skep_api::{Id, Node, Result};

use crate::state::{CAUSE_BYTES_MAX, Change, NodeFaults, View, one_line};
use crate::write::stores::StoreName;

impl NodeFaults {
    /// The change that stores this report of `node`, if it has news. Only the node's own tasks and
    /// their stores count. After an error, the node repeats the report.
    pub fn admit(mut self, view: &View, node: Id<Node>) -> Result<Option<Change>> {
        for tasks in [
            &mut self.failing_requests,
            &mut self.failing_triggers,
            &mut self.unreachable_routes,
            &mut self.unreachable_ports,
            &mut self.unusable_checks,
            &mut self.written_layers,
            &mut self.baseline_tasks,
        ] {
            tasks.retain(|id| view.task(*id).is_some_and(|task| task.node == Some(node)));
        }
        if !self.full_stores.is_empty() {
            let own = StoreName::all(view).filter(|(name, record)| {
                self.full_stores.contains(&record.id) && is_used_on(view, name, node)
            });
            self.full_stores = own.map(|(_, record)| record.id).collect();
        }
        self.failing_devices.retain(|name, cause| {
            *cause = one_line(cause, CAUSE_BYTES_MAX);
            view.node(node).is_some_and(|it| it.description.serial_port(name).is_some())
        });
        let key = node.to_string();
        if self == Self::default() {
            return Ok(view.remove_record::<Self>(&key));
        }
        let change = view.put_record(&key, "", &self);
        Ok((view.get(&key) != Some(&self)).then_some(change))
    }
}

/// Whether a service that may open the store has a wanted task on `node`.
pub(crate) fn is_used_on(view: &View, store: &StoreName, node: Id<Node>) -> bool {
    let mut tasks = store.services(view).flat_map(|service| view.tasks_of(service.id));
    tasks.any(|task| task.node == Some(node) && task.is_wanted())
}
