//! An open target, and what the leader has learned about it.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use skep_api::{Digest, Error, ErrorKind, Id, Node, Result, StoreRecord, Time};
use skep_backup::layout::{Snapshot, Subject};
use skep_backup::{Catalog, Credentials, Location, Manifest, PublicKey, Target};
use skep_manager_core::View;
use skep_manager_core::backup::{BackupSettings, OriginalWatch};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::check::has_remains;
use super::coverage::Coverage;
use super::lineage::Declared;
use super::objects::load_manifest;
use super::uploads::Slots;
use super::volumes::VolumeUploads;
use crate::storage::blocking;

/// The warnings that the status shows. An emptied bucket causes one for each object.
const WARNINGS_MAX: usize = 10;

/// It lasts while this manager leads and the settings name the same target.
pub(super) struct Session {
    pub(super) target: Target,
    pub(super) set: String,
    pub(super) key: PublicKey,
    pub(super) slots: Slots,
    pub(super) known: Mutex<Known>,
    /// The last request for a backup before this session.
    pub(super) inherited: Time,
    pub(super) is_bucket: bool,
    pub(super) began: Instant,
    /// Held during a listing, a deletion or a replacement, so that no change looks like damage.
    pub(super) listing: tokio::sync::Mutex<()>,
    /// Held while the manifest is stored. It has the digest of the last one.
    pub(super) saving: tokio::sync::Mutex<Option<Digest>>,
    /// Notified when the state may need a repair.
    pub(super) state_due: Notify,
    /// Notified when a tenant may have exceeded its budget.
    pub(super) budgets_due: Notify,
}

#[derive(Default)]
pub(super) struct Known {
    pub(super) catalog: Catalog,
    pub(super) manifest: Manifest,
    /// The snapshots whose deletion has begun. No stored manifest names them.
    pub(super) deleting: BTreeSet<String>,
    /// The objects of earlier sets that this session has rewritten.
    pub(super) rewritten: BTreeSet<String>,
    pub(super) last_ordinal: u64,
    /// Whether this session has compared the manifest with the target.
    pub(super) is_listed: bool,
    /// The ordinal up to which a subject's snapshots do not count as its current backup.
    invalid: BTreeMap<Subject, u64>,
    /// The ordinal of a subject's snapshot that is not known to be damaged, but needs a successor.
    pub(super) renewing: BTreeMap<Subject, u64>,
    /// Recent losses of history, oldest first.
    pub(super) warnings: Vec<(Instant, String)>,
    pub(super) coverage: Coverage,
    pub(super) declared: Declared,
    pub(super) volumes: VolumeUploads,
    /// The snapshots that were stored since the last listing began, which it may lack.
    pub(super) added: Vec<Snapshot>,
    pub(super) stores: BTreeMap<Id<StoreRecord>, StoreProgress>,
    /// The names of stores by ID, and the version of the state that they are from.
    pub(super) names: (u64, BTreeMap<Id<StoreRecord>, String>),
    /// Why a node's volumes could not be uploaded.
    pub(super) volume_errors: BTreeMap<Id<Node>, BTreeMap<String, String>>,
    /// The images that the newest state needs and no manager has.
    pub(super) missing_images: Vec<String>,
    /// The earlier sets that keep removed tenants' backups, because the original may be running.
    pub(super) sets_in_use: Vec<String>,
    pub(super) original: OriginalWatch,
    /// The activities whose last attempt failed.
    pub(super) failures: BTreeMap<Activity, Error>,
}

/// What is known about a store's backup beyond its snapshot.
#[derive(Debug, Clone, Default)]
pub(super) struct StoreProgress {
    /// The date of its last log.
    pub(super) uploaded: Option<Time>,
    pub(super) confirmed: Option<Confirmation>,
    pub(super) error: String,
}

/// A node's report that the newest generation has every write up to some moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Confirmation {
    pub(super) node: Id<Node>,
    pub(super) received: Instant,
    /// How long before the report that moment was; `None` if no write is pending.
    pub(super) lag: Option<std::time::Duration>,
    /// The date of that moment.
    pub(super) as_of: Time,
}

/// The uses of the target, in the order in which their failures matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    State,
    Upload,
    ReadBack,
    Check,
    Retention,
    Images,
    Budgets,
    Rewrite,
}

impl Activity {
    /// Whether backups are complete even if it fails, as deletions do under Object Lock.
    pub(super) fn is_maintenance(self) -> bool {
        self >= Self::Retention
    }
}

impl Known {
    /// The newest snapshot of a subject, unless it or a later one is lost or damaged.
    pub(super) fn intact(&self, subject: &Subject) -> Option<&Snapshot> {
        self.catalog
            .newest(subject, None)
            .filter(|it| self.invalid.get(subject) < Some(&it.ordinal))
    }

    /// The same, unless it needs a successor.
    pub(super) fn current(&self, subject: &Subject) -> Option<&Snapshot> {
        self.intact(subject).filter(|it| self.renewing.get(subject) != Some(&it.ordinal))
    }

    pub(super) fn invalidate(&mut self, subject: Subject, ordinal: u64) {
        let invalid = self.invalid.entry(subject).or_default();
        *invalid = ordinal.max(*invalid);
    }

    pub(super) fn warn(&mut self, warning: String) {
        match self.warnings.iter().position(|(_, known)| *known == warning) {
            Some(index) => drop(self.warnings.remove(index)),
            None => tracing::warn!("{warning}"),
        }
        self.warnings.push((Instant::now(), warning));
        if self.warnings.len() > WARNINGS_MAX {
            self.warnings.remove(0);
        }
    }
}

/// The target that `settings` name. This does not contact it.
pub(crate) async fn open_target(view: &View, settings: &BackupSettings) -> Result<Target> {
    let location = Location::parse(&settings.target, &settings.endpoint, &settings.region)?;
    let secret = settings.secret.map(|id| {
        view.secret(id).ok_or_else(|| {
            let message = "the secret with the bucket's credentials was removed";
            Error::new(ErrorKind::FailedPrecondition, message)
                .hint("run `skep backup enable` again")
        })
    });
    let credentials = secret.map(|secret| Credentials::parse(secret?.spec.data.expose()));
    let credentials = credentials.transpose()?;
    blocking(move || Target::open(&location, credentials.as_ref())).await
}

impl Session {
    pub(super) async fn with_target(target: Target, settings: &BackupSettings) -> Result<Self> {
        let set = settings.set.clone();
        let is_bucket = settings.secret.is_some();
        if let Err(missing) = target.check_set(&set).await {
            // A restored swarm starts its set beside the one that it came from, and nowhere else.
            let is_new = missing.kind == ErrorKind::NotFound;
            let mut is_beside = false;
            for earlier in settings.earlier_sets.iter().filter(|_| is_new) {
                is_beside = is_beside || target.check_set(earlier).await.is_ok();
            }
            let was_here =
                (is_bucket && settings.earlier_sets.is_empty()) || has_remains(&target, &set).await;
            if !(is_beside || (is_new && was_here)) {
                return Err(missing);
            }
            target.create_set(&set).await?;
        }
        let manifest = load_manifest(&target, &set).await?;
        let session = Self {
            target,
            set,
            key: PublicKey::parse(&settings.recipient)?,
            slots: Slots::new(),
            known: Mutex::new(Known { manifest, ..Known::default() }),
            inherited: settings.requested,
            is_bucket,
            began: Instant::now(),
            listing: Default::default(),
            saving: Default::default(),
            state_due: Notify::new(),
            budgets_due: Notify::new(),
        };
        Box::pin(session.compare()).await?;
        session.load_marks().await?;
        Ok(session)
    }

    /// Names a snapshot whose upload begins now. The clock is read under the lock, because a
    /// restore takes a later ordinal with an earlier date for a wrong clock.
    pub(super) fn begin(&self, subject: Subject, clock: impl FnOnce() -> Time) -> Snapshot {
        let mut known = self.known.lock();
        known.last_ordinal += 1;
        Snapshot::new(subject, known.last_ordinal, clock())
    }

    /// Records a snapshot that is complete on the target, and that began after `request`.
    pub(super) fn add(&self, snapshot: Snapshot, sum: (u64, Digest), request: Time) {
        let mut known = self.known.lock();
        known.manifest.record(snapshot.name(&self.set), sum, snapshot.time);
        let declared = known.declared.pending.remove(&(snapshot.subject.clone(), snapshot.node));
        if let Some(entry) = known.manifest.objects.get_mut(&snapshot.name(&self.set)) {
            entry.lineage = declared.unwrap_or_default();
        }
        known.complete_volume(&self.set, &snapshot);
        // A check may have listed it before its checksum was known.
        known.renewing.retain(|_, ordinal| *ordinal != snapshot.ordinal);
        known.coverage.confirm(&snapshot, request);
        known.catalog.insert(snapshot.clone());
        known.added.push(snapshot);
    }

    /// Whether `request` was made in this session, and `snapshot` does not cover it.
    pub(super) fn is_outdated(&self, snapshot: &Snapshot, request: Time) -> bool {
        request > self.inherited && self.known.lock().coverage.of(Some(snapshot)) < request
    }

    pub(super) fn newest(&self, subject: &Subject) -> Option<Snapshot> {
        self.known.lock().current(subject).cloned()
    }

    /// Records an outcome for the status, and logs the first of a series of failures.
    pub(super) fn note<T>(&self, activity: Activity, outcome: Result<T>) -> Result<T> {
        let mut known = self.known.lock();
        match &outcome {
            Ok(_) => drop(known.failures.remove(&activity)),
            Err(error) => {
                if known.failures.insert(activity, error.clone()).is_none() {
                    tracing::error!(%error, ?activity, "a backup failed");
                }
            }
        }
        outcome
    }
}
