//! Serves the profile of a task, as a log that its node writes for one reader.

use skep_api::{Error, ErrorKind, ExternalServer, NodeState, Result, TaskState};
use skep_manager_core::{View, check_not_held};
use skep_wire::pb::{self, LogSource};
use tonic::Request;

use super::Logs;
use super::broker::Scope;
use crate::response::{Messages, RpcResult, answer};

impl Logs {
    pub(crate) async fn read_profile(
        &self,
        request: Request<pb::ProfileRequest>,
    ) -> RpcResult<Messages<pb::LogsMessage>> {
        let lines =
            |task| pb::LogsRequest { tasks: vec![task], stdout: true, ..Default::default() };
        let scope = Scope { source: LogSource::Profile, ..Scope::default() };
        answer(self.open(request.map(|request| lines(request.task)), scope))
    }
}

/// Checks that the task with this ID runs on a node that can sample it.
pub(super) fn check(view: &View, id: &str) -> Result<()> {
    let task = id.parse().ok().and_then(|id| view.task(id));
    let task = task.ok_or_else(|| Error::not_found(format!("task {id} not found")))?;
    // An app that is slow to load, or not healthy yet, is still starting.
    let runs = matches!(task.status.state, TaskState::Starting | TaskState::Running);
    let (problem, fix) = match task.node.and_then(|node| view.node(node)).filter(|_| runs) {
        None => ("it is not running".to_owned(), "choose a running task from `skep service ps`"),
        Some(_) if view.spec_of(task).is_some_and(|spec| ExternalServer::of(spec).is_some()) => {
            ("it stands for an external server".to_owned(), "use that server's own tools")
        }
        Some(node) if node.status.state != NodeState::Ready => {
            check_not_held(node)?;
            let name = &node.description.hostname;
            (format!("node {name} is not available"), "try again when it is ready")
        }
        Some(_) => return Ok(()),
    };
    let text = format!("cannot profile task {id}: {problem}");
    Err(Error::new(ErrorKind::FailedPrecondition, text).hint(fix))
}
