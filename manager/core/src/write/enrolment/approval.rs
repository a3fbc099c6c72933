//! An administrator's decisions about joins. Only an approval spends a use of the token, so machines
//! that are not approved cannot exhaust it.

use skep_api::{Error, ErrorKind, Id, Node, Result, Time, excerpt};

use super::TokenState;
use super::unfinished::has_connected;
use crate::state::{Change, Join, JoinState, Key, NamedToken, Object, View, refused};
use crate::write::admit::authority::remember_removed;

/// Makes a restored worker wait like a new one, because it may have been removed after the backup.
pub(crate) fn await_approval(view: &View, node: &Node) -> Change {
    let (hostname, spec) = (node.description.hostname.clone(), node.spec.clone());
    let join = Join { state: JoinState::Waiting, hostname, token: None, spec };
    join.put(view, node.id, JoinState::Waiting)
}

/// Refuses the calls of a worker that waits for approval after a restore. The worker keeps trying,
/// and its tasks keep running.
pub fn expect_approved(view: &View, node: Id<Node>) -> Result<()> {
    if !view.get_by_id::<Join>(node).is_some_and(|it| it.state == JoinState::Waiting) {
        return Ok(());
    }
    let message = format!(
        "node {node} waits for approval, because the swarm was restored from a backup; run `skep \
         node approve {node}` on a manager"
    );
    Err(Error::new(ErrorKind::Unavailable, message))
}

impl Join {
    /// Any other join that waits has a named token.
    pub(super) fn follows_restore(&self) -> bool {
        self.state == JoinState::Waiting && self.token.is_none()
    }
}

/// Approves a join that waits or was rejected. Its token may have expired since the request.
pub fn approve_join(view: &View, name: &str, now: Time) -> Result<Vec<Change>> {
    let (id, join) = find(view, name)?;
    if join.follows_restore() {
        return Ok(Vec::from_iter(view.remove_record::<Join>(&id.to_string())));
    }
    if !matches!(join.state, JoinState::Waiting | JoinState::Rejected) {
        return Ok(Vec::new());
    }
    let (name, token) = token_of(view, join).ok_or_else(|| {
        refused(format!("the join token of node {id} was revoked")).hint("join with another token")
    })?;
    match token.state(view, name, now) {
        TokenState::Active | TokenState::Expired => {
            Ok(vec![join.put(view, id, JoinState::Approved), token.spend(view, name)])
        }
        state => Err(state.refusal(name)),
    }
}

/// Rejects a join. One that has a certificate is removed like a node.
pub fn reject_join(view: &View, name: &str) -> Result<Vec<Change>> {
    let (id, join) = find(view, name)?;
    let mut changes = vec![join.put(view, id, JoinState::Rejected)];
    if let Some((name, token)) = token_of(view, join).filter(|_| !join.state.is_certified()) {
        if join.state == JoinState::Approved {
            let mut token = token.clone();
            token.uses = token.uses.saturating_sub(1);
            changes.push(view.put_record(name, "", &token));
        }
        return Ok(changes);
    }
    // A removal checks no version, so the writes before these fail if the machine has just called.
    if let Some(node) = view.node(id) {
        changes.extend([Change::Update(Object::Node(node.clone())), Change::Remove(Key::Node(id))]);
    }
    changes.extend(view.remove_record::<Join>(&id.to_string()));
    changes.extend(view.remove_volume_pages(id));
    changes.extend(remember_removed(view, id));
    Ok(changes)
}

fn token_of<'a>(view: &'a View, join: &'a Join) -> Option<(&'a str, &'a NamedToken)> {
    let name = join.token.as_deref()?;
    Some((name, view.get::<NamedToken>(name)?))
}

/// A machine chooses its host name, so that never takes precedence over an ID.
fn find<'a>(view: &'a View, name: &str) -> Result<(Id<Node>, &'a Join)> {
    let whole: Option<Id<Node>> = name.parse().ok().filter(|id: &Id<Node>| id.to_string() == name);
    let open = Join::all(view)
        .filter(|(id, join)| join.follows_restore() || !view.node(*id).is_some_and(has_connected));
    let found = Vec::from_iter(open.filter(|(id, join)| match whole {
        Some(whole) => *id == whole,
        None => !name.is_empty() && (join.hostname == name || id.to_string().starts_with(name)),
    }));
    let name = excerpt(name);
    match found[..] {
        [one] => Ok(one),
        [] => Err(Error::not_found(format!("no pending join matches `{name}`"))
            .hint("`skep node pending` lists them")),
        _ => Err(Error::invalid(format!("`{name}` matches {} pending joins", found.len()))
            .hint("use the ID from `skep node pending`; `skep info` on the machine shows its own")),
    }
}
