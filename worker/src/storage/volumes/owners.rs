//! The owners of volumes, and tenants' disk quotas.
//!
//! A volume records the stack and the tenant of the task that created it. An older volume belongs to
//! the stack in its label, or else to the administrator until a stack that it is named after mounts it.
//! A stack that was not handed over to its tenant
//! has another name here ([`Tenant::volume_stack`]), so it matches no volume of an earlier stack.
//!
//! | volume | task | result |
//! |---|---|---|
//! | of a tenant | of another tenant, even with the same name or stack | refused |
//! | of the task's stack | any | opened, and owned by the stack's current tenant |
//! | of a tenant | of that tenant, or outside any stack | opened |
//! | of another stack, and named after it | with volumes that a stack-scoped credential chose | refused |
//! | of no tenant | of no tenant | opened |
//! | any other | | refused |

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skep_api::{
    Bytes, CollectMap, DirGrant, DirSource, Error, ErrorKind, Id, STACK_LABEL, StorageGrant, Task,
    Tenant, TenantStorage, Tombstone,
};
use skep_storage::Space;

use super::{
    Metadata, State, VolumeError, VolumeInfo, Volumes, anonymous_name, io_error, is_name,
    write_metadata,
};

/// What a node knows about the tenants that have data on it, by id.
#[derive(Debug, Default)]
pub(super) struct Tenants {
    /// Each one's quota, and the directories of its stores.
    quotas: BTreeMap<String, (Arc<Space>, Vec<PathBuf>)>,
    /// The directories of its copies of replicated stores.
    copies: BTreeMap<String, Vec<PathBuf>>,
    removed: BTreeSet<String>,
}

impl Volumes {
    /// The volumes of a tenant.
    pub fn list_of(&self, tenant: &Tenant) -> Vec<VolumeInfo> {
        let state = self.0.state.lock();
        let own = state.volumes.iter().filter(|(_, volume)| volume.is_of(&tenant.id));
        own.map(|(name, volume)| self.info(name, volume)).collect()
    }

    /// The disk space that each tenant's volumes and stores take, by tenant id. Blocks.
    pub fn tenant_bytes(&self) -> BTreeMap<String, u64> {
        let mut state = self.0.state.lock();
        let owners = state.volumes.values().filter_map(|volume| volume.tenant.clone());
        let ids: BTreeSet<_> = owners.chain(state.tenants.quotas.keys().cloned()).collect();
        let quota = |id: String| Some((self.refresh_quota(&mut state, &id).ok()?, id));
        let quotas: Vec<_> = ids.into_iter().filter_map(quota).collect();
        drop(state);
        quotas.into_iter().map(|(quota, id)| (id, quota.used().0)).collect_map()
    }

    /// Creates a task's missing volumes, and refuses those that belong to someone else. Blocks.
    pub(crate) fn claim(
        &self,
        task: Id<Task>,
        dirs: &[DirGrant],
        grant: &StorageGrant,
    ) -> Result<(), Error> {
        self.check_recorded(grant)?;
        for dir in dirs {
            match &dir.source {
                DirSource::Volume(name) if is_name(name) => {
                    self.claim_one(name, None, grant)?;
                    self.mark_in_use(name);
                }
                DirSource::Anonymous => {
                    self.claim_one(&anonymous_name(task, &dir.path), Some(task), grant)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Follows a change of a tenant's quota.
    pub(crate) fn set_quota(&self, tenant: &TenantStorage) {
        if let Some((quota, _)) = self.0.state.lock().tenants.quotas.get(&tenant.id) {
            quota.set_limit(Bytes(tenant.disk_bytes));
        }
    }

    /// Deletes the volumes of a removed tenant, even if its last tasks are still stopping.
    pub(crate) fn purge(&self, tombstone: &Tombstone) {
        let mut state = self.0.state.lock();
        state.tenants.removed.insert(tombstone.tenant.clone());
        state.tenants.quotas.remove(&tombstone.tenant);
        state.tenants.copies.remove(&tombstone.tenant);
        drop(state);
        self.remove_layers_of(&tombstone.tenant);
        self.remove_where(|volume| volume.is_of(&tombstone.tenant));
    }

    /// Like [`Self::claim`], for one volume.
    pub(crate) fn claim_one(
        &self,
        name: &str,
        task: Option<Id<Task>>,
        grant: &StorageGrant,
    ) -> Result<(), Error> {
        let mut state = self.0.state.lock();
        let tenant = grant.tenant.as_ref().map(|tenant| tenant.id.clone());
        let stored = state.volumes.get(name).cloned();
        if tenant.as_ref().is_some_and(|id| state.tenants.removed.contains(id))
            || stored.as_ref().is_some_and(|volume| !volume.admits(name, grant))
        {
            let message = format!("volume {name} belongs to another owner; use another name");
            return Err(Error::new(ErrorKind::PermissionDenied, message));
        }
        let stack = grant.stack.clone();
        match stored {
            None => {
                if let (Some(tenant), None) = (&grant.tenant, task) {
                    state.check_count(tenant)?;
                }
                let volume = Metadata { stack, tenant, ..Metadata::new(BTreeMap::new(), task) };
                self.add(&mut state, name, volume)?;
            }
            Some(old) if old.passes_to(name, stack.as_deref(), tenant.as_deref()) => {
                let volume = Metadata { stack, tenant, ..old };
                write_metadata(&self.0.root.join(name), &volume)
                    .map_err(io_error("claim", name))?;
                self.note_change(&volume);
                state.volumes.insert(name.to_owned(), volume);
                state.spaces.remove(name);
            }
            Some(_) => {}
        }
        if let Some(tenant) = &grant.tenant {
            self.refresh_quota(&mut state, &tenant.id)?.set_limit(Bytes(tenant.disk_bytes));
        }
        Ok(())
    }

    /// A tenant's quota, covering the volumes that it has now.
    pub(super) fn refresh_quota(
        &self,
        state: &mut State,
        id: &str,
    ) -> Result<Arc<Space>, VolumeError> {
        let root = &self.0.root;
        if !state.tenants.quotas.contains_key(id) {
            let quota = Space::shared(root, self.0.reserve);
            let quota = quota.map_err(|error| VolumeError::Root(root.clone(), error))?;
            state.tenants.quotas.insert(id.to_owned(), (quota, Vec::new()));
        }
        let (quota, _) = &state.tenants.quotas[id];
        quota.cover(state.directories_of(root, id));
        Ok(quota.clone())
    }
}

impl Tenants {
    pub(super) fn is_removed(&self, id: &str) -> bool {
        self.removed.contains(id)
    }

    pub(super) fn quota(&self, id: &str) -> Option<Arc<Space>> {
        self.quotas.get(id).map(|(quota, _)| quota.clone())
    }
}

impl skep_store::Volumes for Volumes {
    fn quota(&self, tenant: &TenantStorage, stores: Vec<PathBuf>) -> Result<Arc<Space>, Error> {
        let mut state = self.0.state.lock();
        self.refresh_quota(&mut state, &tenant.id)?.set_limit(Bytes(tenant.disk_bytes));
        state.tenants.quotas.entry(tenant.id.clone()).and_modify(|(_, known)| *known = stores);
        Ok(self.refresh_quota(&mut state, &tenant.id)?)
    }

    fn quota_with_copies(
        &self,
        tenant: &TenantStorage,
        copies: Vec<PathBuf>,
    ) -> Result<Arc<Space>, Error> {
        let mut state = self.0.state.lock();
        state.tenants.copies.insert(tenant.id.clone(), copies);
        let quota = self.refresh_quota(&mut state, &tenant.id)?;
        quota.set_limit(Bytes(tenant.disk_bytes));
        Ok(quota)
    }

    fn named(&self) -> Vec<String> {
        let named = self.list().into_iter().filter(|it| it.anonymous_of.is_none());
        named.map(|volume| volume.name).collect()
    }

    fn data_space(&self, name: &str) -> Result<Arc<Space>, Error> {
        let space = self.files(name)?.space();
        space.map_err(|error| skep_storage::archive::failed("back up", "/", &error))
    }

    fn restore(
        &self,
        name: &str,
        grant: &StorageGrant,
        archive: &mut dyn Read,
    ) -> Result<(), Error> {
        self.restore_files(name, grant, archive, &mut || Ok(()))
    }

    fn restore_after(
        &self,
        name: &str,
        grant: &StorageGrant,
        archive: &mut dyn Read,
        save: &mut dyn FnMut() -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.restore_files(name, grant, archive, save)
    }

    fn send(&self, name: &str, stream: &mut dyn Write) -> Result<(), Error> {
        self.send_volume(name, stream)
    }

    fn receive(&self, job: &skep_wire::pb::VolumeJob, stream: &mut dyn Read) -> Result<(), Error> {
        self.receive_volume(job, stream)
    }

    fn check(&self, job: &skep_wire::pb::VolumeCheckJob) -> Result<(), Error> {
        self.confirm(job)
    }

    fn size(&self, name: &str) -> [u64; 2] {
        self.inspect(name).map_or([0; 2], |volume| super::checks::size_of(volume.mountpoint))
    }

    fn directory(&self, name: &str) -> Option<PathBuf> {
        is_name(name).then(|| self.0.root.join(name))
    }

    fn labels(&self, name: &str) -> BTreeMap<String, String> {
        self.inspect(name).map(|volume| volume.labels).unwrap_or_default()
    }

    fn restore_labels(&self, name: &str, labels: BTreeMap<String, String>) -> Result<(), Error> {
        self.add_missing_labels(name, labels)
    }
}

impl State {
    /// Refuses one more named volume for a tenant that keeps as many as it may.
    fn check_count(&self, tenant: &TenantStorage) -> Result<(), Error> {
        let named = |volume: &&Metadata| volume.is_of(&tenant.id) && volume.anonymous_of.is_none();
        let kept = self.volumes.values().filter(named).count() as u64;
        let Some(max) = tenant.volumes_kept_max.filter(|max| kept >= *max) else { return Ok(()) };
        let message = format!(
            "tenant {} keeps {kept} volumes on this node, and its quota `volumes` allows {max}; \
             remove unused ones with `skep volume rm` (an operator can run it on a manager, with \
             `--node NODE`)",
            tenant.name
        );
        Err(Error::new(ErrorKind::FailedPrecondition, message))
    }

    /// The directories of a tenant's volumes and stores.
    pub(super) fn directories_of(&self, root: &Path, id: &str) -> Vec<PathBuf> {
        let stores = self.tenants.quotas.get(id).into_iter().flat_map(|(_, stores)| stores);
        let stores = stores.chain(self.tenants.copies.get(id).into_iter().flatten());
        let own = self.volumes.iter().filter(|(_, volume)| volume.is_of(id));
        let layers = super::layers::of_tenant(root, id);
        own.map(|(name, _)| root.join(name)).chain(stores.cloned()).chain([layers]).collect()
    }

    /// The quota that writes to a volume are charged to.
    pub(super) fn quota_of(&self, name: &str) -> Option<Arc<Space>> {
        self.tenants.quota(self.volumes.get(name)?.tenant.as_ref()?)
    }
}

impl Metadata {
    /// Its stack, without the tenant's ID, so that the volume returns with a stack that is taken back.
    pub(super) fn stack(&self) -> Option<&str> {
        let stack = self.stack.as_ref().or(self.labels.get(STACK_LABEL))?;
        let qualified = stack.rsplit_once('@').filter(|(_, tenant)| self.is_of(tenant));
        Some(qualified.map_or(stack.as_str(), |(stack, _)| stack))
    }

    fn is_of(&self, tenant: &str) -> bool {
        self.tenant.as_deref() == Some(tenant)
    }

    /// See the module's table.
    fn admits(&self, name: &str, grant: &StorageGrant) -> bool {
        let is_other = |of: &str| grant.stack.as_deref() != Some(of) && is_named_after(name, of);
        grant.may_open(self.stack(), self.tenant.as_deref())
            && !(grant.has_scoped_volumes && self.stack().is_some_and(is_other))
    }

    /// Whether the volume records a new owner when it admits a task of this stack and tenant.
    fn passes_to(&self, name: &str, stack: Option<&str>, tenant: Option<&str>) -> bool {
        (self.tenant.as_deref() != tenant && self.stack() == stack)
            || (self.stack().is_none() && stack.is_some_and(|stack| is_named_after(name, stack)))
    }
}

fn is_named_after(volume: &str, stack: &str) -> bool {
    volume.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::NO_RESERVE;

    /// Mounts a volume as a task of `stack`, whose tenant is `NAME:GENERATION` or empty.
    fn mounts(volumes: &Volumes, name: &str, stack: &str, tenant: &str) -> bool {
        let grant = StorageGrant {
            stack: (!stack.is_empty()).then(|| stack.to_owned()),
            tenant: tenant
                .split_once(':')
                .map(|(name, _)| Tenant::new(tenant.into(), name).storage()),
            ..Default::default()
        };
        volumes.claim_one(name, None, &grant).is_ok()
    }

    #[tokio::test]
    async fn a_volume_keeps_its_recorded_owner_and_is_deleted_with_it() {
        let root = tempfile::tempdir().unwrap();
        let open = || Volumes::open(root.path(), NO_RESERVE).unwrap();
        open().create("shop_ambiguous", BTreeMap::new()).unwrap();
        open().create("shop_labelled", [(STACK_LABEL.into(), "shop".into())].into()).unwrap();
        for (volume, stack, tenant, allowed) in [
            ("shop_ambiguous", "shop", "shop:1", false),
            ("shop_labelled", "shop", "shop:1", true),
            ("shop_eu_data", "shop_eu", "", true),
            ("shop_eu_data", "shop", "shop:1", false),
            ("shop_data", "shop", "shop:1", true),
            ("shop_data", "", "", true),
            ("shop_data", "lab", "shop:1", true),
            ("shop_data", "blog", "", false),
            ("shop_data", "blog", "blog:1", false),
            ("shop_data", "shop", "shop:2", false),
            ("lab_data", "lab", "shop:1", true),
            ("lab_data", "lab", "blog:1", false),
            ("shop_eu_data", "shop_eu@eu:1", "eu:1", false),
            ("new_data", "new@shop:1", "shop:1", true),
            ("new_data", "new@shop:1", "shop:1", true),
            ("new_data", "new@blog:1", "blog:1", false),
            ("new_data", "new", "", true),
            ("new_data", "new@shop:1", "shop:1", false),
        ] {
            assert_eq!(
                mounts(&open(), volume, stack, tenant),
                allowed,
                "{volume} {stack} {tenant}"
            );
        }
        let (volumes, mut tombstone) = (open(), Tombstone::default());
        tombstone.tenant = "shop:1".into();
        volumes.purge(&tombstone);
        let left: Vec<_> = volumes.list().into_iter().map(|volume| volume.name).collect();
        assert_eq!(left, ["new_data", "shop_ambiguous", "shop_eu_data"]);
        assert!(!mounts(&volumes, "shop_late", "shop", "shop:1"));
        assert!(mounts(&volumes, "lab_data", "lab", "blog:1"));
    }

    #[tokio::test]
    async fn a_scoped_task_opens_no_volume_of_a_stack_with_an_overlapping_name() {
        let root = tempfile::tempdir().unwrap();
        let open = || Volumes::open(root.path(), NO_RESERVE).unwrap();
        open().create("shop_eu_imported", BTreeMap::new()).unwrap();
        for (volume, owner, other) in [
            ("shop_eu_data", "shop_eu", "shop"),
            ("shop_eu_imported", "shop_eu", "shop"),
            ("shop_eu_orders", "shop", "shop_eu"),
        ] {
            for stack in [owner, other, owner] {
                let mut grant = StorageGrant::default();
                (grant.stack, grant.has_scoped_volumes) = (Some(stack.to_owned()), true);
                let claimed = open().claim_one(volume, None, &grant);
                assert_eq!(claimed.is_ok(), stack == owner, "{volume} {stack}");
                assert!(mounts(&open(), volume, other, ""), "an administrator may share it");
            }
        }
    }

    #[tokio::test]
    async fn a_tenant_keeps_a_bounded_number_of_volumes() {
        let root = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(root.path(), NO_RESERVE).unwrap();
        let created = (0..200).take_while(|n| mounts(&volumes, &format!("v{n}"), "ann", "ann:1"));
        assert_eq!(created.count(), 100);
        assert!(mounts(&volumes, "v0", "ann", "ann:1") && mounts(&volumes, "b", "bob", "bob:1"));
    }
}
