//! Keeps each tenant's stores and volumes within its backup budget.
//!
//! A node may upload false backups, so it must not be able to push good ones out. Like the disk
//! quota, the budget therefore applies to each node, and half of it is *reserved* for the backups
//! that came first. The table applies only to the others.
//!
//! | while a tenant exceeds its budget | action |
//! |---|---|
//! | it has snapshots with an intact successor | delete the oldest, with its logs |
//! | otherwise, the logs of a store outweigh its snapshot | replace them with a new snapshot |
//! | even without those logs | delete the last backups of removed data, oldest first |
//! | even without those | delete the snapshots that their lineage holds, oldest first |
//! | otherwise | none: the newest backup of existing data is always kept |
//!
//! A volume's snapshot is deleted only after those that build on it.

use std::collections::BTreeMap;

use skep_api::OrderBy;

use crate::layout::{Snapshot, Subject};
use crate::retention::Policy;
use crate::volume::Deletions;
use crate::{Catalog, Manifest, ManifestEntry};

/// What brings the tenants back within their budgets.
#[derive(Debug, Default)]
pub struct Thinning {
    /// The snapshots to delete.
    pub delete: Vec<Snapshot>,
    /// The generations to end.
    pub renew: Vec<Snapshot>,
}

struct Backup<'a> {
    snapshot: &'a Snapshot,
    entry: ManifestEntry,
    /// Whether it has an intact successor.
    is_replaced: bool,
    /// Whether it is the last backup of removed data.
    is_removed: bool,
}

impl Thinning {
    /// Applies the module's table. `budgets` has bytes by tenant ID; other owners have no limit.
    /// It records each snapshot's successor in `manifest`, because that may be deleted.
    pub fn plan(
        catalog: &Catalog,
        manifest: &mut Manifest,
        policy: &Policy,
        budgets: &BTreeMap<String, u64>,
        is_removed: impl Fn(&Snapshot) -> bool,
    ) -> Self {
        let mut owned = BTreeMap::<_, Vec<_>>::new();
        for series in catalog.all() {
            let mut successor = None;
            for snapshot in series.iter().rev() {
                let Some(owner) = &snapshot.owner else { continue };
                let is_restorable = manifest.is_restorable(catalog, snapshot);
                let Some(entry) = manifest.entry_mut(snapshot) else { continue };
                entry.replaced_by = entry.replaced_by.or(successor);
                let is_replaced = successor.is_some();
                let is_removed = !is_replaced && is_removed(snapshot);
                let backup = Backup { snapshot, entry: entry.clone(), is_replaced, is_removed };
                owned.entry((owner, snapshot.node)).or_default().push(backup);
                if is_restorable {
                    successor = Some(snapshot.ordinal);
                }
            }
        }
        let horizon = policy.horizon(catalog.series(&Subject::State));
        let (mut plan, mut deletions) = (Self::default(), Deletions::new(catalog));
        for ((owner, _), mut all) in owned {
            let Some(&budget) = budgets.get(owner) else { continue };
            let mut used: u64 = all.iter().map(|it| it.entry.bytes + it.entry.log_bytes).sum();
            drop_reserved(&mut all, budget / 2, horizon);
            let is_held = |it: &Snapshot| policy.held_of(&it.subject).contains(&it.ordinal);
            all.order_by_key(|it| {
                (
                    it.is_replaced && is_held(it.snapshot),
                    !it.is_replaced,
                    it.is_removed,
                    it.snapshot.ordinal,
                )
            });
            for Backup { snapshot, entry, is_replaced, is_removed } in all {
                if used > budget && (is_replaced || is_removed) {
                    for (snapshot, bytes) in deletions.add(snapshot, entry.bytes + entry.log_bytes)
                    {
                        used -= bytes;
                        plan.delete.push(snapshot.clone());
                    }
                } else if used > budget && entry.log_bytes > entry.bytes {
                    used -= entry.log_bytes;
                    plan.renew.push(snapshot.clone());
                }
            }
        }
        plan
    }
}

/// Takes out the backups that fit into `reserve` in the order of their uploads, except those that
/// were replaced by the `horizon` of retention.
fn drop_reserved(all: &mut Vec<Backup<'_>>, reserve: u64, horizon: u64) {
    all.order_by_key(|it| it.snapshot.ordinal);
    // Logs count only once they cannot grow, or false ones would displace earlier uploads.
    let mut growing = BTreeMap::new();
    let mut used = 0_u64;
    all.retain(|it| {
        let Backup { snapshot, entry, .. } = it;
        used += growing.remove(&snapshot.subject).unwrap_or(0);
        if used + entry.bytes > reserve || entry.replaced_by.is_some_and(|next| next <= horizon) {
            return true;
        }
        used += entry.bytes;
        if it.is_removed {
            used += entry.log_bytes;
        } else {
            growing.insert(snapshot.subject.clone(), entry.log_bytes);
        }
        false
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_api::{Id, Time};

    use super::*;

    /// Uploads in order, from ordinal 1, a second apart: `state`, or `STORE:NODE:BYTES:LOG_BYTES`.
    fn uploads(script: &str) -> (Catalog, Manifest) {
        let (mut catalog, mut manifest) = (Catalog::default(), Manifest::new("s"));
        for (ordinal, word) in (1..).zip(script.split_whitespace()) {
            let mut snapshot = Snapshot::new(Subject::State, ordinal, Time::from_secs(ordinal));
            if let [store, node, bytes, logs] = Vec::from_iter(word.split(':'))[..] {
                snapshot.subject = Subject::Store(store.into());
                snapshot.owner = Some(if store == "free" { "bob" } else { "ann" }.into());
                snapshot.node = Some(Id::from_u128(node.parse().unwrap()));
                let (bytes, log_bytes) = (bytes.parse().unwrap(), logs.parse().unwrap());
                let entry = ManifestEntry { bytes, log_bytes, ..Default::default() };
                manifest.objects.insert(snapshot.name("s"), entry);
            }
            catalog.insert(snapshot);
        }
        (catalog, manifest)
    }

    /// With a budget of 20. Stores whose names begin with `gone` are removed.
    fn plan(catalog: &Catalog, manifest: &mut Manifest, policy: &Policy) -> Thinning {
        let is_removed =
            |it: &Snapshot| matches!(&it.subject, Subject::Store(name) if name.starts_with("gone"));
        Thinning::plan(catalog, manifest, policy, &[("ann".to_owned(), 20)].into(), is_removed)
    }

    fn ordinals(all: &[Snapshot]) -> Vec<u64> {
        all.iter().map(|it| it.ordinal).collect()
    }

    fn check(script: &str, delete: &[u64], renew: &[u64]) {
        let (catalog, mut manifest) = uploads(script);
        let plan = plan(&catalog, &mut manifest, &Policy::default());
        assert_eq!([ordinals(&plan.delete), ordinals(&plan.renew)], [delete, renew], "{script}");
    }

    #[test]
    fn only_the_tenant_over_its_budget_is_thinned_and_keeps_its_newest_backup() {
        check("free:1:50:0 free:1:50:0 a:1:2:8 a:1:2:8", &[], &[]);
        check("a:1:2:8 a:1:2:3 a:1:2:3 a:1:2:3", &[2], &[]);
        check("a:1:2:8 a:1:2:8 a:1:2:8 a:1:2:9", &[2, 3], &[4]);
    }

    #[test]
    fn the_last_backups_of_removed_stores_go_last_and_oldest_first() {
        for (newest, delete) in [(2, &[4][..]), (3, &[4, 2]), (50, &[4, 2, 3])] {
            let script = format!("gone0:1:2:8 gone1:1:2:2 gone2:1:2:2 a:1:2:2 a:1:{newest}:0");
            check(&script, delete, &[]);
        }
    }

    #[test]
    fn a_held_backup_outlasts_later_ones() {
        let (catalog, mut manifest) = uploads("a:1:9:0 a:1:5:0 a:1:5:0 a:1:5:0");
        let held = [(Subject::Store("a".into()), vec![2])].into();
        let policy = Policy { held, ..Policy::default() };
        assert_eq!(ordinals(&plan(&catalog, &mut manifest, &policy).delete), [3]);
    }

    #[test]
    fn a_base_goes_only_after_the_snapshots_that_build_on_it() {
        // The base and the size of each snapshot, from ordinal 1.
        for (series, delete) in [
            (&[(None, 11), (Some(1), 11), (Some(2), 11)][..], &[][..]),
            (&[(None, 11), (Some(1), 11), (Some(1), 11)], &[2]),
            (&[(None, 11), (Some(1), 11), (Some(2), 11), (None, 11), (Some(4), 11)], &[3, 2, 1]),
        ] {
            let (mut catalog, mut manifest) = uploads("");
            for (ordinal, &(base, bytes)) in (1..).zip(series) {
                let volume = Subject::Volume("v".into(), Id::from_u128(1));
                let mut snapshot = Snapshot::new(volume, ordinal, Time::ZERO);
                (snapshot.owner, snapshot.base) = (Some("ann".into()), base);
                let entry = ManifestEntry { bytes, ..Default::default() };
                manifest.objects.insert(snapshot.name("s"), entry);
                catalog.insert(snapshot);
            }
            let budgets = [("ann".to_owned(), 20)].into();
            let plan =
                Thinning::plan(&catalog, &mut manifest, &Policy::default(), &budgets, |_| false);
            assert_eq!(ordinals(&plan.delete), delete, "{series:?}");
        }
    }

    #[test]
    fn false_uploads_evict_neither_the_reserved_backups_nor_those_of_other_nodes() {
        check("a:1:9:0 a:1:9:0 a:1:2:0 b:2:99:0 b:2:99:0", &[4], &[]);
        check("a:1:4:0 a:1:4:0 a:1:9:0 a:1:9:0 a:1:99:0", &[3, 4], &[]);
        // The false logs follow a good snapshot.
        check("a:1:2:99 b:1:4:0 b:1:4:0 a:1:1:0 a:1:1:0", &[4], &[]);
    }

    #[test]
    fn a_reserved_backup_expires_even_if_its_successors_are_deleted() {
        let (mut catalog, mut manifest) = uploads("a:1:9:0 a:1:9:0 state a:1:9:0 a:1:9:0 state");
        let delete = plan(&catalog, &mut manifest, &Policy::default()).delete;
        assert_eq!(ordinals(&delete), [2, 4]);
        catalog.remove(&delete[0]);
        let (retention, cutoff) = (Duration::from_secs(3), Some(Time::from_secs(3)));
        let policy = Policy { retention, interval: retention, cutoff, ..Policy::default() };
        assert_eq!(ordinals(&plan(&catalog, &mut manifest, &policy).delete), [1]);
    }
}
