//! The leader's loop that deletes expired tenants and stacks. It has a timer only while a deletion
//! is scheduled.
//!
//! It uses the write path and is not a reconciler, so that it is serialised with users' writes.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Author, ErrorKind, Result, Time};
use skep_manager_core::View;
use skep_manager_core::hosting::Deletion;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::control::{Control, Inner, pruned};

/// The delay after a write that found no majority or no space.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The delay after a refusal, which lasts until an administrator acts.
const RETRY_MAX: Duration = Duration::from_secs(30);

impl Control {
    /// Deletes what is due, and abandoned commands, whenever this manager is the leader, until `stop`.
    pub(crate) async fn delete_expired(
        self,
        mut term: watch::Receiver<Option<u64>>,
        stop: CancellationToken,
    ) {
        let lead = async {
            loop {
                let is_leader = term.borrow_and_update().is_some();
                tokio::select! {
                    () = self.0.keep_deleting(), if is_leader => {}
                    never = self.0.keep_removing_commands(), if is_leader => match never {},
                    changed = term.changed() => if changed.is_err() {
                        return;
                    },
                }
            }
        };
        stop.run_until_cancelled(Box::pin(lead)).await;
    }
}

impl Inner {
    async fn keep_deleting(&self) {
        let reader = self.group.reader();
        let mut writes = reader.watch();
        let mut retries = BTreeMap::<Deletion, Time>::new();
        loop {
            writes.mark_unchanged();
            let now = reader.clock.now();
            retries.retain(|_, at| at.after(RETRY_MAX) > now);
            let next = Deletion::all(&reader.view())
                .map(|(due, it)| (retries.get(&it).map_or(due, |retry| due.max(*retry)), it))
                .min();
            match next {
                Some((at, deletion)) if at <= now => {
                    let Err(error) = self.delete(&deletion).await else { continue };
                    let delay =
                        if error.kind == ErrorKind::Unavailable { RETRY_MIN } else { RETRY_MAX };
                    if !retries.contains_key(&deletion) {
                        tracing::warn!(%error, "cannot delete the expired {deletion}; retrying");
                    }
                    retries.insert(deletion, reader.clock.now().after(delay));
                }
                Some((at, _)) => {
                    // Either outcome calls for another look.
                    let _ =
                        tokio::time::timeout(reader.clock.until(at), changed(&mut writes)).await;
                }
                None => changed(&mut writes).await,
            }
        }
    }

    async fn delete(&self, deletion: &Deletion) -> Result<()> {
        crate::timekeeper::catch_up(&self.group).await;
        let now = self.group.reader().clock.now();
        let by =
            Author { name: "expiry".into(), from: String::new(), call: "DeleteExpired".into() };
        let writer = Self { stack: deletion.scope().map(str::to_owned), by, ..self.clone() };
        let written = writer.write(|view, _| {
            let mut changes = deletion.admit(view, now)?;
            if let Some(stack) = deletion.scope()
                && !changes.is_empty()
                && view.stack_expiry(stack).is_some()
            {
                changes.extend(pruned::forget(view, stack));
            }
            Ok((changes, ()))
        });
        written.await
    }
}

async fn changed<T>(writes: &mut watch::Receiver<T>) {
    if writes.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Warnings about the selected deletions that are due and refused.
pub(in crate::control) fn blocked_deletions(
    view: &View,
    now: Time,
    select: impl Fn(&Deletion) -> bool,
) -> Vec<String> {
    let due = Deletion::all(view).filter(|(at, deletion)| *at <= now && select(deletion));
    let blocked = due.filter_map(|(_, deletion)| {
        let error = deletion.admit(view, now).err()?;
        let hint = error.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        Some(format!("{deletion} has expired, but cannot be deleted: {}{hint}", error.message))
    });
    blocked.collect()
}
