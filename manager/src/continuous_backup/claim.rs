//! Keeps a copy of the swarm from writing to its set. `skep_data_core::writer` has the rules.
//!
//! The claim is the object `SET/writer`. A target that refuses to store it still gets backups: a
//! full one needs its retention, and some forbid replacing an object.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::TryStreamExt;
use skep_api::{Digest, Error, ErrorKind, Id, Node, Result};
use skep_backup::Target;
use skep_backup::layout::Snapshot;
use skep_data_core::writer::{Claim, Step, Writer};
use tokio::time::Instant;

use super::Backups;
use super::session::Session;
use crate::storage::blocking;

/// The time between two readings of the claim, each of which a bucket charges for.
const WATCH_PAUSE: Duration = Duration::from_secs(3);
/// How long a rival may take to notice a changed claim: two readings. Callers wait longer for a
/// session, so a reboot fails no command.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(7);
/// A claim has about 300 bytes.
const CLAIM_BYTES_MAX: usize = 4096;
/// In the manager's directory: a set, and the serial number of the last claim or [`REFUSED`].
const NOTE_FILE: &str = "backup-claim";
const REFUSED: &str = "refused";

/// This leader's claim on a set.
pub(super) struct Claimant {
    target: Target,
    set: String,
    own: Writer,
    note: PathBuf,
    /// The serial number of this node's last claim.
    last: u64,
    /// A predecessor's claim that the target has not let this leader replace.
    superseded: Option<Claim>,
    /// Whether another disk with this node's identity has written to the set.
    has_missed: bool,
}

impl Backups {
    /// Whether this manager has found another swarm writing to `set`.
    pub(crate) async fn is_refused(&self, set: &str) -> bool {
        self.noted(set).await == REFUSED
    }

    /// Precedes any other write to the set.
    pub(super) async fn claim(&self, target: &Target, set: &str, term: u64) -> Result<Claimant> {
        let noted = self.noted(set).await;
        if noted == REFUSED {
            return Err(refusal(set));
        }
        let directory = self.group.dir().to_owned();
        let note = directory.join(NOTE_FILE);
        let place = blocking(move || {
            let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
            let file = directory.metadata().ok().map(|it| (it.dev(), it.ino()));
            Digest::of(format!("{boot}{file:?}").as_bytes()).hex()
        });
        let mut claimant = Claimant {
            target: target.clone(),
            set: set.to_owned(),
            own: Writer { node: self.group.member.node, term, place: place.await },
            note,
            last: noted.parse().unwrap_or(0),
            superseded: None,
            has_missed: false,
        };
        let mut asked = None;
        loop {
            let found = claimant.read().await?;
            // A deposed leader must not disturb its successor.
            self.group.read().await?;
            match (claimant.own.begin(&self.managers(), found.as_ref(), asked), found) {
                (Step::Yield, _) => return Err(claimant.give_up().await),
                (Step::Ask, Some(claim)) => {
                    asked = Some(claim.serial);
                    let asked_by = Some(claimant.own.place.clone());
                    if claimant.write(&Claim { asked_by, ..claim }).await.is_ok() {
                        tokio::time::sleep(ANSWER_TIME_MAX).await;
                    }
                }
                (step, found) => {
                    claimant.has_missed =
                        found.as_ref().is_some_and(|it| claimant.own.has_missed(it, claimant.last));
                    claimant.store(step, found).await;
                    return Ok(claimant);
                }
            }
        }
    }

    /// Answers rivals. Returns only if this leader must leave the set to one.
    pub(super) async fn watch_claim(&self, session: &Session, mut claimant: Claimant) -> Error {
        let warn = |warning: &str| session.known.lock().warn(warning.to_owned());
        if claimant.has_missed {
            warn(
                "a copy of this manager has written to these backups, or its disk was reverted, so \
                 recent ones may have other data; check `skep backup ls` before you restore",
            );
        }
        let mut unasked_at = Instant::now();
        loop {
            tokio::time::sleep(WATCH_PAUSE).await;
            let read_at = Instant::now();
            // Uploads and sweeps report a failing target.
            let Ok(found) = claimant.read().await else { continue };
            let step = match claimant.own.watch(&self.managers(), found.as_ref()) {
                Step::Keep => {
                    unasked_at = read_at;
                    continue;
                }
                _ if found == claimant.superseded => Step::Take,
                step => step,
            };
            // Only a leader that is confirmed after the reading knows that it has no successor.
            if self.group.read().await.is_err() {
                continue;
            }
            if step == Step::Yield {
                return claimant.give_up().await;
            }
            claimant.store(step, found).await;
            // A rival that got no answer in time has begun to write.
            let is_late = unasked_at.elapsed() >= ANSWER_TIME_MAX;
            if step == Step::Answer && !is_late {
                warn(
                    "a copy of this swarm was refused as a second writer of these backups; it may \
                     run the same services, so stop it, and rehearse with `skep backup drill`",
                );
            } else if matches!(step, Step::Answer | Step::Reclaim) {
                warn(
                    "a copy of this swarm may have written its data to the most recent \
                     backups; stop it, and run `skep backup now`",
                );
                // The rival may write until it has noticed.
                tokio::time::sleep(ANSWER_TIME_MAX).await;
                while Box::pin(session.renew_all()).await.is_err() {
                    tokio::time::sleep(WATCH_PAUSE).await;
                }
            }
        }
    }

    async fn noted(&self, set: &str) -> String {
        let path = self.group.dir().join(NOTE_FILE);
        let text = blocking(move || fs::read_to_string(path).unwrap_or_default()).await;
        text.split_once(' ').filter(|it| it.0 == set).map_or("", |it| it.1).to_owned()
    }

    fn managers(&self) -> Vec<Id<Node>> {
        self.view().nodes().filter(|node| node.seat.is_some()).map(|node| node.id).collect()
    }
}

impl Session {
    /// Makes a new snapshot of everything due, because a rival may have added to any of them.
    async fn renew_all(&self) -> Result<()> {
        let catalog = Box::pin(self.compare()).await?;
        self.load_marks().await?;
        let newest = catalog.all().filter_map(<[Snapshot]>::last);
        self.known.lock().renewing.extend(newest.map(|it| (it.subject.clone(), it.ordinal)));
        self.state_due.notify_one();
        Ok(())
    }
}

impl Claimant {
    fn name(&self) -> String {
        format!("{}/writer", self.set)
    }

    /// A damaged claim counts as missing.
    async fn read(&self) -> Result<Option<Claim>> {
        let mut pieces = match self.target.read(&self.name()).await {
            Err(error) if error.kind == ErrorKind::NotFound => return Ok(None),
            pieces => pieces?,
        };
        let mut json = Vec::new();
        while json.len() <= CLAIM_BYTES_MAX
            && let Some(piece) = pieces.try_next().await?
        {
            json.extend_from_slice(&piece);
        }
        Ok(serde_json::from_slice(&json).ok())
    }

    async fn write(&self, claim: &Claim) -> Result<()> {
        let json = serde_json::to_vec(claim).map_err(|it| Error::internal(it.to_string()))?;
        let mut object = self.target.replace(&self.name())?;
        object.write(&json).await?;
        Box::pin(object.finish()).await
    }

    async fn store(&mut self, step: Step, found: Option<Claim>) {
        let claim = self.own.claim(step, found.as_ref(), self.last);
        match self.write(&claim).await {
            Ok(()) => {
                (self.last, self.superseded) = (claim.serial, None);
                self.note(&claim.serial.to_string()).await;
            }
            Err(error) => {
                tracing::debug!(%error, "the claim on the backup set is stored later");
                self.superseded = found.filter(|_| step == Step::Take);
            }
        }
    }

    /// The refusal outlasts a restart, or a copy would take the set while the original is down.
    async fn give_up(&self) -> Error {
        self.note(REFUSED).await;
        refusal(&self.set)
    }

    async fn note(&self, word: &str) {
        let (path, text) = (self.note.clone(), format!("{} {word}", self.set));
        let write = move || skep_durable::replace(&path, text.as_bytes(), skep_durable::PRIVATE);
        if let Err(error) = blocking(write).await {
            tracing::warn!(%error, "cannot note the claim on the backup set");
        }
    }
}

fn refusal(set: &str) -> Error {
    let message = format!("another copy of this swarm writes to backup set {set}");
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint("run `skep backup enable` to continue in a new set, or `skep backup disable`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_claim_is_pinned() {
        let json = concat!(
            r#"{"writer":{"node":"0000000000000000000000001","term":2,"place":"a"},"#,
            r#""serial":3,"asked_by":"c","refuses":"b"}"#,
        );
        let claim: Claim = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&claim).unwrap(), json);
    }
}
