//! Ending single tasks. There is no such thing in Swarm, where `docker rm -f` of a task's container
//! does it behind the managers' back; what follows is the same: the task failed, and its restart
//! policy says what replaces it.

use std::time::Duration;

use skep_api::{Error, ErrorKind, Id, Result, Task};

use crate::change::Change;
use crate::store::{View, not_found};

/// Admits that a task is ended as a failure, within that time. It must be on a node: one that waits
/// for a node has nothing to end.
pub fn admit_kill_task(view: &View, id: Id<Task>, grace: Duration) -> Result<Vec<Change>> {
    let task = view.task(id).ok_or_else(|| not_found("task", &id.to_string()))?;
    if !task.is_active() || task.node.is_none() {
        let message = format!("task {id} is not running");
        return Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("see its state with `skep service ps`"));
    }
    let grace = crate::tenancy::grant::stop_grace(view, task, grace);
    if task.kill.is_some_and(|before| before <= grace) {
        return Ok(Vec::new());
    }
    Ok(vec![Change::TaskKill { task: id, grace }])
}
