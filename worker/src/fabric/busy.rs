//! Which of this node's tasks are in use, and which threads serve them.

use skep_api::{Id, Task};
use skep_runtime::ConnectionThreads;

use super::Fabric;

impl Fabric {
    /// The tasks that have a request or a connection open, by ID.
    pub(crate) fn busy_tasks(&self) -> Vec<Id<Task>> {
        let state = self.state.read();
        state.members.values().filter(|it| it.load.is_busy()).map(|it| it.task).collect()
    }

    /// The threads that should serve the connections of a task of this node.
    pub(crate) fn connection_threads(&self, task: Id<Task>) -> Option<ConnectionThreads> {
        let member = self.state.read().members.get(&task).cloned()?;
        member.connection_threads()
    }
}
