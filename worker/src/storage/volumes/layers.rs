//! The directories of tasks' writable layers.
//!
//! They lie among the volumes, under reserved names. The daemon deletes those that are not
//! [kept](super::kept) when it starts, so a crash leaves none behind. A tenant's share one parent,
//! which its disk quota covers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fs, io};

use cap_std::fs::Dir;
use sha2::{Digest, Sha256};
use skep_api::{Bytes, Id, Service, Task, TenantStorage};
use skep_runtime::WritableLayer;
use skep_storage::{KEPT_LAYER_PREFIX, LAYER_PREFIX, Space, TENANT_LAYERS_PREFIX};
use tokio::runtime::Handle;

use super::kept::Keeper;
use super::{Volumes, remove_all};

/// It begins with [`MAKING`](super::MAKING).
const PREFIX: &str = LAYER_PREFIX;

/// The kept layers by their paths, each with the handle that its present tasks share.
pub(super) type KeptLayers = BTreeMap<PathBuf, (Keeper, Weak<WritableLayer>)>;

/// Dropping it deletes a directory in the background.
pub(super) struct Removal {
    path: PathBuf,
    quota: Option<Arc<Space>>,
}

impl Volumes {
    /// The layer of a keeper, or else for one run of a task. Blocks.
    pub(crate) fn layer(
        &self,
        task: Id<Task>,
        keeper: Option<Keeper>,
        size: Bytes,
        tenant: Option<&TenantStorage>,
    ) -> io::Result<Arc<WritableLayer>> {
        let mut state = self.0.state.lock();
        let (mut parent, mut quota) = (self.0.root.clone(), None);
        if let Some(tenant) = tenant {
            if state.tenants.is_removed(&tenant.id) {
                return Err(io::Error::other("its tenant was removed"));
            }
            parent = of_tenant(&parent, &tenant.id);
            fs::create_dir_all(&parent)?;
            let shared = self.refresh_quota(&mut state, &tenant.id).map_err(io::Error::other)?;
            quota.insert(shared).set_limit(Bytes(tenant.disk_bytes));
        }
        let of_parent = match (&state.root_space, tenant) {
            (Some(space), None) => space.clone(),
            _ => {
                let directory = Dir::open_ambient_dir(&parent, cap_std::ambient_authority())?;
                Space::new(&directory, None, self.0.reserve)?
            }
        };
        let name = match &keeper {
            Some(keeper) => format!("{KEPT_LAYER_PREFIX}{}", keeper.0),
            // The layer of the previous run may not be deleted yet.
            None => format!("{PREFIX}-{task}-{}", crate::clock::now().as_nanos()),
        };
        let path = parent.join(&name);
        if let Some(shared) = state.kept_layers.get(&path).and_then(|(_, it)| it.upgrade()) {
            shared.resize(size);
            return Ok(shared);
        }
        let space = of_parent.of_subdirectory(path.clone(), size);
        match &quota {
            Some(quota) => space.share(quota.clone()),
            None => state.root_space = Some(of_parent),
        }
        let Some(keeper) = keeper else {
            return Ok(WritableLayer::new(space, name, size, Box::new(Removal { path, quota })));
        };
        let layer = WritableLayer::new(space.clone(), name, size, Box::new(()));
        state.kept_layers.insert(path, (keeper, Arc::downgrade(&layer)));
        drop(state);
        // This measures what earlier tasks have left.
        space.used();
        Ok(layer)
    }

    /// Deletes the layers of the standalone tasks whose services are not among `services`.
    pub(super) fn retain_layers(&self, services: &BTreeSet<Id<Service>>) {
        let mut state = self.0.state.lock();
        let removed =
            state.kept_layers.extract_if(.., |_, (keeper, _)| keeper.is_removed(services));
        // A tenant's quota is measured again before it refuses a write.
        removed.for_each(|(path, _)| drop(Removal { path, quota: None }));
    }

    pub(super) fn remove_layers_of(&self, tenant: &str) {
        drop(Removal { path: of_tenant(&self.0.root, tenant), quota: None });
    }
}

/// Finds the kept layers in `parent` and its tenants' directories, and deletes what a crash left there.
pub(super) fn find_kept(parent: &Path) -> io::Result<KeptLayers> {
    let mut found = KeptLayers::new();
    for (name, path) in directories(parent)? {
        let is_tenants = name.starts_with(TENANT_LAYERS_PREFIX);
        let inner = if is_tenants { directories(&path)? } else { vec![(name, path)] };
        for (name, path) in inner {
            let mut cleaned = Ok(());
            if let Some(keeper) = name.strip_prefix(KEPT_LAYER_PREFIX) {
                cleaned = remove_open_files(&path);
                found.insert(path.clone(), (Keeper(keeper.to_owned()), Weak::new()));
            } else if is_tenants {
                cleaned = remove_all(&path);
            }
            if let Err(error) = cleaned {
                tracing::warn!(path = %path.display(), %error, "cannot remove a layer's remains");
            }
        }
    }
    Ok(found)
}

fn directories(parent: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
        }
    }
    Ok(found)
}

fn remove_open_files(layer: &Path) -> io::Result<()> {
    for entry in fs::read_dir(layer)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(WritableLayer::OPEN_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// The parent of a tenant's layers.
pub(super) fn of_tenant(root: &Path, id: &str) -> PathBuf {
    let digest = skep_api::Digest(Sha256::digest(id).into());
    root.join(format!("{TENANT_LAYERS_PREFIX}{}", digest.hex()))
}

impl Drop for Removal {
    fn drop(&mut self) {
        let (path, quota) = (std::mem::take(&mut self.path), self.quota.take());
        let remove = move || {
            if !path.exists() {
                return;
            }
            if let Err(error) = remove_all(&path) {
                tracing::warn!(path = %path.display(), %error, "a task's layer stays until a restart");
            }
            quota.iter().for_each(|quota| quota.invalidate());
        };
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}
