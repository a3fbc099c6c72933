//! An open target, and what the leader has learned about it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Id, Node, Result, StoreRecord, Time};
use skep_backup::layout::{self, Snapshot, Subject};
use skep_backup::{Catalog, Credentials, Location, PublicKey, Target};
use skep_manager_core::View;
use skep_manager_core::backup::BackupSettings;
use tokio::time::Instant;

use super::coverage::Coverage;
use super::uploads::Slots;
use crate::storage::blocking;

/// It lasts while this manager leads and the settings name the same target.
pub(super) struct Session {
    pub(super) target: Target,
    pub(super) set: String,
    pub(super) key: PublicKey,
    pub(super) slots: Slots,
    pub(super) known: Mutex<Known>,
    /// The last request for a backup before this session.
    pub(super) inherited: Time,
    last_ordinal: AtomicU64,
}

#[derive(Default)]
pub(super) struct Known {
    pub(super) catalog: Catalog,
    pub(super) coverage: Coverage,
    /// The snapshots that were stored since the last listing began, which it may lack.
    added: Vec<Snapshot>,
    pub(super) stores: BTreeMap<Id<StoreRecord>, StoreProgress>,
    /// The names of stores by ID, and the version of the state that they are from.
    pub(super) names: (u64, BTreeMap<Id<StoreRecord>, String>),
    /// Why a node's volumes could not be uploaded.
    pub(super) volume_errors: BTreeMap<Id<Node>, BTreeMap<String, String>>,
    /// The images that the newest state needs and no manager has.
    pub(super) missing_images: Vec<String>,
    /// The earlier sets that keep removed tenants' backups, because the original is not retired.
    pub(super) sets_in_use: Vec<String>,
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
    Retention,
    Images,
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
    pub(super) async fn open(view: &View, settings: &BackupSettings) -> Result<Self> {
        let target = open_target(view, settings).await?;
        let set = settings.set.clone();
        if let Err(missing) = target.check_set(&set).await {
            // A restored swarm starts its set beside the one that it came from, and nowhere else.
            let is_new = missing.kind == ErrorKind::NotFound;
            let mut is_beside = false;
            for earlier in settings.earlier_sets.iter().filter(|_| is_new) {
                is_beside = is_beside || target.check_set(earlier).await.is_ok();
            }
            if !is_beside {
                return Err(missing);
            }
            target.create_set(&set).await?;
        }
        let session = Self {
            target,
            set,
            key: PublicKey::parse(&settings.recipient)?,
            slots: Slots::new(),
            known: Mutex::default(),
            inherited: settings.requested,
            last_ordinal: AtomicU64::new(0),
        };
        session.reload().await?;
        Ok(session)
    }

    /// Lists the snapshots again. Calls must not overlap.
    pub(super) async fn reload(&self) -> Result<Catalog> {
        self.known.lock().added.clear();
        let names = self.target.list(&layout::snapshots(&self.set)).await?;
        // A directory that was unmounted meanwhile would have seemed empty.
        self.target.check_set(&self.set).await?;
        let mut catalog = Catalog::parse(&self.set, &names);
        let mut known = self.known.lock();
        known.added.drain(..).for_each(|snapshot| catalog.insert(snapshot));
        self.last_ordinal.fetch_max(catalog.last_ordinal(), Ordering::Relaxed);
        known.catalog = catalog.clone();
        Ok(catalog)
    }

    /// Names a snapshot whose upload begins now.
    pub(super) fn begin(&self, subject: Subject, date: Time) -> Snapshot {
        Snapshot::new(subject, self.last_ordinal.fetch_add(1, Ordering::Relaxed) + 1, date)
    }

    /// Records a snapshot that is complete on the target, and that began after `request`.
    pub(super) fn add(&self, snapshot: Snapshot, request: Time) {
        let mut known = self.known.lock();
        known.coverage.confirm(&snapshot, request);
        known.catalog.insert(snapshot.clone());
        known.added.push(snapshot);
    }

    /// Whether `request` was made in this session, and `snapshot` does not cover it.
    pub(super) fn is_outdated(&self, snapshot: &Snapshot, request: Time) -> bool {
        request > self.inherited && self.known.lock().coverage.of(Some(snapshot)) < request
    }

    pub(super) fn newest(&self, subject: &Subject) -> Option<Snapshot> {
        self.known.lock().catalog.newest(subject, None).cloned()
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
