//! The session stream, which sends a node its own object, the managers' addresses and the roots.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use skep_api::{Authority, Id, Node, NodeRole, NodeSpec, Time};
use skep_manager_core::{View, renew_at};
use skep_wire::{pb, to_status};
use tokio::sync::watch;
use tonic::Status;
use tracing::Span;

use super::sessions::Session;
use super::timing::jitter;
use super::{Inner, SessionHandle, absent, ended};

/// The values whose change a node must act on. Its status and description are not among them.
#[derive(Debug, Clone, PartialEq)]
struct SessionContent {
    spec: NodeSpec,
    role: NodeRole,
    managers: Vec<String>,
    roots: Vec<Vec<u8>>,
    renew: bool,
    heartbeat: Duration,
    jitter: Duration,
}

/// A session's stream. It is dropped when the connection breaks.
struct SessionStream {
    inner: Arc<Inner>,
    talk: SessionHandle,
    moved: watch::Receiver<()>,
    sent: Option<SessionContent>,
}

impl Drop for SessionStream {
    fn drop(&mut self) {
        tracing::debug!(parent: &span(self.talk.id, self.talk.node), "a session closed");
        let now = self.inner.now();
        let view = self.inner.group.reader().view();
        // A node with its own period may be on a link where connections break and are slow to open.
        let extra = jitter(&view) + view.own_heartbeat_period(self.talk.node).unwrap_or_default();
        self.inner.sessions.lock().closed(self.talk.id, now, extra);
        self.inner.reschedule();
    }
}

/// Names a session in log lines. It is created where one is written, so idle sessions cost nothing.
pub(super) fn span(id: Id<Session>, node: Id<Node>) -> Span {
    tracing::error_span!("session", %id, %node)
}

/// The messages of a session: one at once, and one for each change.
pub(super) fn messages(
    inner: Arc<Inner>,
    talk: SessionHandle,
) -> impl Stream<Item = Result<pb::SessionMessage, Status>> + Send {
    tracing::debug!(parent: &span(talk.id, talk.node), "a session opened");
    let moved = inner.feed.session(talk.node);
    let session = SessionStream { inner, talk, moved, sent: None };
    stream::try_unfold(session, |mut session| async move {
        let message = session.next().await?;
        Ok(Some((message, session)))
    })
}

impl SessionStream {
    async fn next(&mut self) -> Result<pb::SessionMessage, Status> {
        loop {
            self.moved.mark_unchanged();
            let view = self.inner.group.reader().view();
            let now = self.inner.now();
            let Some(settings) = settings(&view, &self.talk, now) else {
                return Err(to_status(&absent(&self.inner.group, self.talk.node)));
            };
            if self.sent.as_ref() != Some(&settings) {
                let message = message(&view, &self.talk, &settings);
                self.sent = Some(settings);
                return Ok(message);
            }
            // A root rotation gives each batch of nodes its own time to renew.
            let turn = renew_at(&view, self.talk.node).filter(|at| *at > now);
            drop(view);
            tokio::select! {
                status = ended(&self.talk, &self.inner.stop) => return Err(status),
                () = self.inner.sleep_until(turn) => {}
                _ = self.moved.changed() => {}
            }
        }
    }
}

fn settings(view: &View, talk: &SessionHandle, now: Time) -> Option<SessionContent> {
    let node = view.node(talk.node)?;
    let roots = view.authority().map(Authority::roots).unwrap_or_default();
    Some(SessionContent {
        spec: node.spec.clone(),
        role: node.role,
        managers: super::reachability::manager_addresses(view),
        roots,
        heartbeat: view.heartbeat_period(talk.node),
        jitter: jitter(view),
        renew: renew_at(view, talk.node).is_some_and(|at| at <= now),
    })
}

fn message(view: &View, talk: &SessionHandle, settings: &SessionContent) -> pb::SessionMessage {
    let session_id: Id<Session> = talk.id;
    pb::SessionMessage {
        session_id: session_id.to_string(),
        node: view.node(talk.node).map(Into::into),
        managers: settings.managers.clone(),
        roots: settings.roots.clone(),
        renew: settings.renew,
        heartbeat_ns: skep_wire::nanos(settings.heartbeat),
        reconnect_jitter_ns: skep_wire::nanos(settings.jitter),
    }
}
