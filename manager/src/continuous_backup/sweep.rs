//! Deletes what retention has expired: at each interval, on request, and when a tenant is removed.

use std::collections::BTreeSet;
use std::convert::Infallible;

use skep_api::{Result, StoreRecord, Time};
use skep_backup::layout::{self, Blob, Owner, Snapshot, Subject};
use skep_backup::retention::Policy;
use skep_backup::{Catalog, Target};
use skep_manager_core::View;
use skep_manager_core::backup::BackupSettings;

use super::session::{Activity, Session};
use super::{Backups, RETRY_AFTER, disabled, last_request};

/// What starts a sweep before its interval is over: the tenants, whether backups are active, the
/// last request, and whether the original is retired.
type Triggers = (Vec<String>, Option<(Time, bool)>);

impl Backups {
    pub(super) async fn sweep_regularly(&self, session: &Session) -> Infallible {
        let mut moved = self.group.reader().watch();
        loop {
            let seen = triggers(&self.view());
            let interval = BackupSettings::active(&self.view()).map(BackupSettings::interval);
            let wait = match interval {
                None => RETRY_AFTER,
                Some(interval) => {
                    let outcome = Box::pin(self.sweep(session)).await;
                    session.note(Activity::Retention, outcome).map_or(RETRY_AFTER, |()| interval)
                }
            };
            let triggered = async {
                while triggers(&self.view()) == seen && moved.changed().await.is_ok() {
                    tokio::time::sleep(RETRY_AFTER / 10).await;
                }
            };
            // Either outcome means that it is time.
            let _ = tokio::time::timeout(wait, triggered).await;
        }
    }

    async fn sweep(&self, session: &Session) -> Result<()> {
        let (set, target) = (&session.set, &session.target);
        target.check_set(set).await?;
        // In this order, every generation with logs has its snapshot in the catalog, and every
        // tenant in the catalog is known to the state, even if this leader was just deposed.
        let generations = target.children(&layout::generations(set)).await?;
        let request = last_request(&self.view());
        let mut catalog = session.reload().await?;
        session.known.lock().coverage.listed = request;
        self.group.read().await?;
        let policy = self.policy(&catalog)?;
        let expired = Vec::from_iter(policy.expired(&catalog).iter().map(|it| it.name(set)));
        if !expired.is_empty() {
            target.delete_all(expired).await?;
            catalog = session.reload().await?;
        }
        let outcome = delete_orphaned_logs(target, set, generations, &catalog).await;
        self.forget_removed(session);
        let earlier = Box::pin(self.sweep_earlier_sets(session, &catalog)).await;
        outcome.and(target.delete_incomplete(set).await).and(earlier)
    }

    /// Deletes removed tenants' backups from the sets that this swarm was restored from, if an
    /// administrator has retired the original. Otherwise it only notes which sets have some.
    async fn sweep_earlier_sets(&self, session: &Session, own: &Catalog) -> Result<()> {
        let view = self.view();
        let settings = BackupSettings::active(&view).ok_or_else(disabled)?;
        let removed = settings.removed_restored_tenants(&view);
        // Once it has a state, the own set shows which blobs other owners need too.
        if removed.is_empty() || own.newest(&Subject::State, None).is_none() {
            return Ok(());
        }
        let target = &session.target;
        let is_removed = |owner: &Owner| owner.as_ref().is_some_and(|id| removed.contains(id));
        let needed = list_blobs(target, &session.set).await?;
        let needed = BTreeSet::from_iter(needed.into_iter().map(|blob| blob.digest));
        let mut in_use = Vec::new();
        for set in &settings.earlier_sets {
            let generations = target.children(&layout::generations(set)).await?;
            let mut names = target.list(&layout::snapshots(set)).await?;
            let catalog = Catalog::parse(set, &names);
            let snapshots = catalog.all().flatten().filter(|it| is_removed(&it.owner));
            let mut doomed = BTreeSet::from_iter(snapshots.map(|it| it.name(set)));
            let mut blobs = list_blobs(target, set).await?;
            blobs.retain(|blob| is_removed(&blob.owner) && !needed.contains(&blob.digest));
            doomed.extend(blobs.iter().map(|blob| blob.name(set)));
            if !settings.original_retired {
                in_use.extend((!doomed.is_empty()).then(|| set.clone()));
                continue;
            }
            names.retain(|name| !doomed.contains(name));
            if !doomed.is_empty() {
                target.delete_all(Vec::from_iter(doomed)).await?;
            }
            delete_orphaned_logs(target, set, generations, &Catalog::parse(set, &names)).await?;
        }
        session.known.lock().sets_in_use = in_use;
        Ok(())
    }

    pub(super) fn policy(&self, catalog: &Catalog) -> Result<Policy> {
        let view = self.view();
        let settings = BackupSettings::active(&view).ok_or_else(disabled)?;
        let mut policy = Policy::default();
        policy.retention = settings.retention();
        policy.cutoff = self.group.reader().deletion_cutoff(settings.retention());
        policy.interval = settings.interval();
        policy.tenants = view.tenants().map(|tenant| tenant.id.clone()).collect();
        let newest = catalog.all().filter_map(<[Snapshot]>::last);
        let orphans = newest.filter(|it| it.node.is_some_and(|node| view.node(node).is_none()));
        policy.distrusted = orphans.map(|it| it.subject.clone()).collect::<BTreeSet<Subject>>();
        Ok(policy)
    }

    fn forget_removed(&self, session: &Session) {
        let view = self.view();
        let stores = BTreeSet::from_iter(view.all::<StoreRecord>().map(|(_, record)| record.id));
        let known = &mut *session.known.lock();
        known.coverage.prune(&view, &known.catalog);
        known.stores.retain(|id, _| stores.contains(id));
        known.volume_errors.retain(|node, _| view.node(*node).is_some());
    }
}

/// Deletes the logs whose snapshot is gone. A snapshot goes first, so that no restore finds part of a
/// generation. `generations` must have been listed before `catalog`.
async fn delete_orphaned_logs(
    target: &Target,
    set: &str,
    generations: Vec<String>,
    catalog: &Catalog,
) -> Result<()> {
    let live = BTreeSet::from_iter(catalog.all().flatten().map(Snapshot::generation));
    // Retention always leaves a state, so a listing without one proves nothing.
    let is_plausible = catalog.newest(&Subject::State, None).is_some();
    let mut outcome = Ok(());
    for generation in generations {
        if is_plausible && !live.contains(&generation) && layout::is_generation(&generation) {
            let deleted = match target.list(&layout::logs(set, &generation)).await {
                Ok(logs) => target.delete_all(logs).await,
                Err(error) => Err(error),
            };
            // One generation that cannot be deleted must not keep all later ones.
            outcome = outcome.and(deleted);
        }
    }
    outcome
}

async fn list_blobs(target: &Target, set: &str) -> Result<Vec<Blob>> {
    let names = target.list(&layout::blobs(set)).await?;
    Ok(names.iter().filter_map(|name| Blob::parse(set, name)).collect())
}

fn triggers(view: &View) -> Triggers {
    let tenants = view.tenants().map(|tenant| tenant.id.clone()).collect();
    (tenants, BackupSettings::active(view).map(|it| (it.requested, it.original_retired)))
}
