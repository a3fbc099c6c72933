//! A node's stream of assignments: all of them first, then the changes since the last message.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use skep_manager_core::{AssignedItem, AssignmentSet};
use skep_wire::{SecretSealer, SharedItem, pb, to_status};
use tokio::sync::watch;
use tonic::{Request, Status};

use super::feed::{Encoding, Latest};
use super::{Inner, SessionHandle, absent, ended};
use crate::response::Messages;

struct Sender {
    inner: Arc<Inner>,
    talk: SessionHandle,
    secrets: SecretSealer,
    latest: watch::Receiver<Latest>,
    sent: Latest,
    sequence: u64,
}

/// The encoded messages for a session, each as fragments to concatenate. A message is built only when
/// the connection has room for it. The stream always ends with an error.
pub(super) fn messages(
    inner: &Arc<Inner>,
    request: &Request<pb::AssignRequest>,
) -> skep_api::Result<Messages<Vec<Bytes>>> {
    let talk = inner.talk(request, &request.get_ref().session_id)?;
    let secrets = SecretSealer::new(&request.get_ref().secrets_key)?;
    let (latest, inner) = (inner.feed.assignments(talk.node), inner.clone());
    let sender = Sender { inner, talk, secrets, latest, sent: None, sequence: 0 };
    let messages = stream::try_unfold(sender, |mut sender| async move {
        let message = sender.next().await?;
        Ok(Some((message, sender)))
    });
    Ok(messages.boxed())
}

impl Sender {
    async fn next(&mut self) -> Result<Vec<Bytes>, Status> {
        loop {
            let changed = tokio::select! {
                biased;
                status = ended(&self.talk, &self.inner.stop) => return Err(status),
                changed = self.latest.changed() => changed,
            };
            if changed.is_err() {
                return Err(match self.inner.group.reader().view().node(self.talk.node) {
                    Some(_) => to_status(&super::SessionError::Invalid.into()),
                    None => to_status(&absent(&self.inner.group, self.talk.node)),
                });
            }
            let Some(latest) = self.latest.borrow_and_update().clone() else { continue };
            let message = self.encode(&latest)?;
            self.sent = Some(latest);
            if let Some(message) = message {
                return Ok(message);
            }
        }
    }

    /// The message that brings the node to `latest`, unless it is there already.
    fn encode(&mut self, latest: &AssignmentSet<Encoding>) -> Result<Option<Vec<Bytes>>, Status> {
        let changes = latest.changes_since(self.sent.as_deref());
        if changes.is_empty() && self.sent.is_some() {
            return Ok(None);
        }
        let mut own = pb::AssignmentsMessage {
            complete: self.sent.is_none(),
            applies_to: self.sequence,
            results_in: self.sequence + 1,
            ..Default::default()
        };
        self.sequence += 1;
        let mut fragments = vec![Bytes::new()];
        for change in changes {
            match (change.new, change.new.and_then(shared)) {
                (None, _) => own.remove.push((&change.key).into()),
                (Some(new), None) => own.set.push((&new.item).into()),
                (_, Some(new)) => fragments.push(new.packed(change.old.and_then(shared))?),
            }
        }
        self.secrets.seal(&mut own)?;
        fragments[0] = own.encode_to_vec().into();
        Ok(Some(fragments))
    }
}

/// The encoding that all streams use for an item. Secrets are encrypted for each stream instead.
fn shared(assigned: &AssignedItem<Encoding>) -> Option<&SharedItem> {
    let cache = assigned.cache.as_ref().filter(|_| !assigned.item.is_secret())?;
    Some(cache.get_or_init(|| SharedItem::new(&assigned.item)))
}
