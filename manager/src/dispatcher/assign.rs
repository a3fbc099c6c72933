//! What a node is to run: all of it first, then the difference to what it was sent last.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{self, Stream};
use skep_api::{AssignmentItem, AssignmentKey, Assignments, AssignmentsKind};
use skep_manager_core::{View, assignments, diff};
use skep_wire::{SecretSealer, pb, to_status};
use tokio::sync::watch;
use tonic::Status;

use super::{Inner, Talk, ended, removed};
use crate::storage::Shown;

/// Looks at what nodes are to run take one part in so many of a core, all nodes together: every write of
/// the store makes each node's stream look, and others want to work, too.
const SHARE: u32 = 8;
/// Shorter rests than that are none, and no node waits longer for its tasks.
const REST: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(1);

/// A stream of assignments.
struct Told {
    inner: Arc<Inner>,
    talk: Talk,
    /// Older nodes take secrets as they are.
    secrets: Option<SecretSealer>,
    moved: watch::Receiver<Shown>,
    /// What the node has, once it was told anything.
    known: Option<BTreeMap<AssignmentKey, AssignmentItem>>,
    /// How many messages it was sent.
    sent: u64,
    /// How long to wait before the next look.
    rest: Option<Duration>,
}

/// The messages for the node of a session. Each is made when the connection has room for it, from
/// the store as it is then: nothing waits in a queue.
pub(super) fn messages(
    inner: Arc<Inner>,
    talk: Talk,
    secrets: Option<SecretSealer>,
) -> impl Stream<Item = Result<pb::AssignmentsMessage, Status>> + Send {
    let moved = inner.group.board().watch();
    let told = Told { inner, talk, secrets, moved, known: None, sent: 0, rest: None };
    stream::try_unfold(told, |mut told| async move {
        let message = told.next().await?;
        Ok(Some((message, told)))
    })
}

impl Told {
    async fn next(&mut self) -> Result<pb::AssignmentsMessage, Status> {
        loop {
            if let Some(rest) = self.rest.take() {
                tokio::select! {
                    status = ended(&self.talk, &self.inner.stop) => return Err(status),
                    () = tokio::time::sleep(rest) => {}
                }
            }
            if self.talk.ended.is_cancelled() || self.inner.stop.is_cancelled() {
                return Err(ended(&self.talk, &self.inner.stop).await);
            }
            let view = self.moved.borrow_and_update().view.clone();
            if view.node(self.talk.node).is_none() {
                return Err(to_status(&removed()));
            }
            let began = Instant::now();
            let news = self.news(&view);
            self.rest = rest(began.elapsed(), self.inner.sessions().count());
            if let Some(news) = news {
                let mut message = pb::AssignmentsMessage::from(&news);
                message.applies_to = self.sent;
                self.sent += 1;
                message.results_in = self.sent;
                if let Some(secrets) = &mut self.secrets {
                    secrets.seal(&mut message)?;
                }
                return Ok(message);
            }
            tokio::select! {
                status = ended(&self.talk, &self.inner.stop) => return Err(status),
                _ = self.moved.changed() => {}
            }
        }
    }

    /// What the node does not know yet.
    fn news(&mut self, view: &View) -> Option<Assignments> {
        let now = assignments(view, self.talk.node);
        let news = match &self.known {
            None => Assignments {
                kind: AssignmentsKind::Complete,
                set: now.values().cloned().collect(),
                remove: Vec::new(),
            },
            Some(known) => diff(known, &now),
        };
        self.known = Some(now);
        let some = news.kind == AssignmentsKind::Complete
            || !news.set.is_empty()
            || !news.remove.is_empty();
        some.then_some(news)
    }
}

/// How long the stream of one of so many nodes rests after a look that took so long.
fn rest(took: Duration, nodes: usize) -> Option<Duration> {
    let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
    let rest = took.saturating_mul(SHARE.saturating_mul(nodes)).min(*REST.end());
    REST.contains(&rest).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_nodes_there_are_the_longer_each_rests() {
        let [short, long] = [50, 5000].map(Duration::from_micros);
        assert_eq!(rest(short, 1), None);
        assert_eq!(rest(short, 50), Some(Duration::from_millis(20)));
        assert_eq!(rest(long, 1), Some(Duration::from_millis(40)));
        assert_eq!(rest(long, 10_000), Some(Duration::from_secs(1)));
    }
}
