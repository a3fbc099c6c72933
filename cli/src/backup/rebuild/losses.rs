//! Why a rebuild cannot restore an item.
//!
//! | the item | cause | the rebuild continues, and |
//! |---|---|---|
//! | has no backup, and the set's newest state lacks it | removal | warns |
//! | has none, and a swarm restored from the set lacks it and a tenant | `retire-original` | warns |
//! | is a tenant's and has only later backups, and the target has lost none | budget | warns |
//! | is missing otherwise, or fails to decrypt | damage | fails at its end |

use std::collections::BTreeMap;
use std::io;

use skep_api::{Digest, StoreIdentity, Time};
use skep_backup::layout::{self, Subject};
use skep_backup::{Catalog, StateHeader, StateImage, Target};
use skep_wire::pb;

use super::Chosen;
use crate::error::CliResult;
use crate::transfer::blocking;

impl Chosen {
    /// Finds the swarms that may have deleted a tenant's data from this set.
    pub(super) async fn find_descendants(&mut self, target: &Target) -> CliResult<()> {
        if self.header.tenants.is_empty() {
            return Ok(());
        }
        let own = self.source.own().0.to_owned();
        for set in target.sets().await?.into_iter().filter(|set| *set != own) {
            // A set that cannot be read explains no loss.
            let Ok(names) = target.list(&layout::snapshots(&set)).await else { continue };
            let catalog = Catalog::parse(&set, &names);
            if let Some(state) = catalog.series(&Subject::State).last()
                && let Ok(header) = self.source.header(state.name(&set)).await
                && header.earlier_sets.contains(&own)
                && !self.header.tenants.is_subset(&header.tenants)
            {
                self.descendants.push(header);
            }
        }
        Ok(())
    }

    fn later_states(&self) -> impl Iterator<Item = &StateHeader> {
        self.later.iter().chain(&self.descendants)
    }

    pub(super) fn is_image_removed(&self, image: &StateImage) -> bool {
        self.later_states().any(|later| later.images.iter().all(|it| it.digest != image.digest))
    }

    /// Whether an item has no backup because it was removed later, as with its tenant.
    pub(super) fn is_deleted(&self, item: &pb::PendingRestore) -> bool {
        if self.subject(item).is_none_or(|subject| self.source.find(&subject, None).is_some()) {
            return false;
        }
        if item.is_volume {
            return self
                .later_states()
                .any(|it| it.volumes.iter().all(|(name, _)| *name != item.name));
        }
        // A rebuild renames per-node stores.
        let shared = StoreIdentity::split_name(&item.name).0;
        let is_same = |name: &String| StoreIdentity::split_name(name).0 == shared;
        self.later.as_ref().is_some_and(|later| !later.stores.contains(&item.name))
            || self.descendants.iter().any(|later| !later.stores.iter().any(is_same))
    }

    /// The time of the oldest backup of a tenant's item, if all that are kept are too new.
    pub(super) fn thinned_until(&self, item: &pb::PendingRestore) -> Option<Time> {
        let (subject, (set, catalog)) = (self.subject(item)?, self.source.own());
        let (_, oldest) = self.source.snapshots().filter(|(_, it)| it.subject == subject).last()?;
        let is_thinned = oldest.owner.is_some()
            && self.source.find(&subject, self.at).is_none()
            && self.source.lost(set, catalog).iter().all(|it| it.subject != subject);
        is_thinned.then_some(oldest.time)
    }

    /// Whether a blob is damaged. After a cut download or a full disk, another attempt can succeed.
    pub(super) async fn is_image_damaged(
        &self,
        image: &StateImage,
        stored: &BTreeMap<Digest, String>,
    ) -> bool {
        self.source.interruption.clear();
        for name in image.blobs.keys().filter_map(|digest| stored.get(digest)) {
            let object = self.source.object(name.clone());
            if blocking(move || io::copy(&mut object.open()?, &mut io::sink())).await.is_err() {
                return !self.source.interruption.has_occurred();
            }
        }
        false
    }

    fn subject(&self, item: &pb::PendingRestore) -> Option<Subject> {
        Some(match item.is_volume {
            true => Subject::Volume(item.name.clone(), self.backup_node(item).parse().ok()?),
            false => Subject::Store(item.name.clone()),
        })
    }
}
