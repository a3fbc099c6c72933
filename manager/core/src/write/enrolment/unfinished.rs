//! Joins that have a certificate. Global services, root rotations and backups wait for every node, so
//! one that does not connect is taken out of the swarm until its machine calls again.
//!
//! | situation | change |
//! |---|---|
//! | the node has connected, or an administrator removed it | the record is removed |
//! | the node has not connected for [`CONNECT_MAX`] | the join is interrupted: the record replaces the node |
//! | the machine of an interrupted join calls | its node is created again |

use std::time::Duration;

use skep_api::{Id, Node, NodeDescription, NodeState, Time};

use crate::state::{Change, Join, JoinState, Key, Object, View};

/// Less than a deploy waits for a node before it gives up. A slower machine loses nothing.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The changes that must precede a call with the certificate of `node`. Usually there are none.
pub fn resume_join(view: &View, node: Id<Node>) -> Vec<Change> {
    if view.node(node).is_some() {
        return Vec::new();
    }
    let join = view.get::<Join>(&node.to_string()).filter(|it| it.state == JoinState::Interrupted);
    join.map_or_else(Vec::new, |join| join.connect(view, node))
}

pub(crate) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let mut changes = Vec::new();
    for (id, join) in
        Join::all(view).filter(|it| it.1.state.is_certified() || it.1.follows_restore())
    {
        match view.node(id) {
            Some(_) if join.follows_restore() => {}
            None if join.state == JoinState::Interrupted => {}
            Some(node) if !has_connected(node) => {
                if deadline(view, id).is_some_and(|at| at <= now) {
                    let mut join = join.clone();
                    join.spec = node.spec.clone();
                    changes.push(join.put(view, id, JoinState::Interrupted));
                    // Unlike the removal, this fails if the node has connected meanwhile.
                    changes.push(Change::Update(Object::Node(node.clone())));
                    changes.push(Change::Remove(Key::Node(id)));
                }
            }
            _ => changes.extend(view.remove_record::<Join>(&id.to_string())),
        }
    }
    changes
}

pub(crate) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let connecting =
        Join::all(view).filter(|(id, join)| view.node(*id).is_some() && !join.follows_restore());
    let next = connecting.filter_map(|(id, _)| deadline(view, id)).min();
    next.map(|at| (at, "a join counts as interrupted"))
}

pub(super) fn has_connected(node: &Node) -> bool {
    node.status.state == NodeState::Ready
        || node.seat.is_some()
        || node.description != NodeDescription::default()
}

fn deadline(view: &View, id: Id<Node>) -> Option<Time> {
    Some(view.record_meta::<Join>(&id.to_string())?.updated_at.after(CONNECT_MAX))
}
