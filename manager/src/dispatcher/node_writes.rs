//! Edits of node objects, written in batches: after a change of leader, every node registers again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Id, Node, Result};
use skep_manager_core::{Change, ENTRY_CHANGES_MAX, Object};
use tokio::sync::oneshot;

use super::{NODE_WRITES_MAX, absent};
use crate::raft::{Group, ProposeError};

/// The edits that accumulate during one commit form the next.
pub(super) struct NodeWrites {
    group: Arc<Group>,
    waiting: Mutex<VecDeque<Waiting>>,
    turn: tokio::sync::Mutex<()>,
}

struct Waiting {
    node: Id<Node>,
    edit: Box<dyn Fn(&mut Node) + Send + Sync>,
    done: oneshot::Sender<Result<()>>,
}

impl NodeWrites {
    pub(super) fn new(group: Arc<Group>) -> Arc<Self> {
        Arc::new(Self { group, waiting: Mutex::default(), turn: tokio::sync::Mutex::default() })
    }

    /// Stores the result of `edit`, if it differs from the stored node.
    pub(super) async fn update(
        self: &Arc<Self>,
        node: Id<Node>,
        edit: impl Fn(&mut Node) + Send + Sync + 'static,
    ) -> Result<()> {
        let (done, written) = oneshot::channel();
        self.waiting.lock().push_back(Waiting { node, edit: Box::new(edit), done });
        // A cancelled caller must not abandon the edits of others.
        tokio::spawn(skep_api::boxed(self.clone().flush()));
        let stopped = |_| Error::new(ErrorKind::Unavailable, "the manager is stopping");
        written.await.map_err(stopped)??;
        self.group.reader().view().node(node).map(drop).ok_or_else(|| absent(&self.group, node))
    }

    async fn flush(self: Arc<Self>) {
        let _turn = self.turn.lock().await;
        let waiting = std::iter::from_fn(|| self.waiting.lock().pop_front());
        let batch: Vec<_> =
            waiting.filter(|one| !one.done.is_closed()).take(ENTRY_CHANGES_MAX).collect();
        let written = self.write(&batch).await;
        for one in batch {
            let written = match &written {
                // One oversized node fails alone.
                Err(error) if error.kind == ErrorKind::InvalidArgument => {
                    self.write(std::slice::from_ref(&one)).await
                }
                written => written.clone(),
            };
            // The caller may be gone.
            let _ = one.done.send(written);
        }
    }

    async fn write(&self, batch: &[Waiting]) -> Result<()> {
        for _ in 0..NODE_WRITES_MAX {
            let (view, mut nodes) = (self.group.reader().view(), BTreeMap::new());
            for Waiting { node, edit, .. } in batch {
                if let Some(stored) = view.node(*node) {
                    edit(nodes.entry(*node).or_insert_with(|| stored.clone()));
                }
            }
            nodes.retain(|id, node| view.node(*id) != Some(&*node));
            let changes = nodes.into_values().map(Object::Node).map(Change::Update).collect();
            match self.group.propose(changes).await {
                Err(ProposeError::Refused(_)) => {}
                written => return written.map(drop).map_err(Error::from),
            }
        }
        Err(Error::internal("cannot update nodes: too many concurrent writes"))
    }
}
