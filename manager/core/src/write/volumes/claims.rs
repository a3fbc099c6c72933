//! Which stack a volume belongs to. The name does not tell: `shop_eu_data` is `data` of the stack
//! `shop_eu`, and also `eu_data` of `shop`.
//!
//! A stack *claims* the volumes that nodes recorded for it, which outlive it, and those that its
//! services mount, which may not exist yet.
//!
//! | Another stack claims the volume, which is named after | That stack is the owner |
//! |---|---|
//! | it, and its name is the longer one | always |
//! | it, and its name is the shorter one | unless this stack's claim is as strong |
//! | this stack only | unless this stack has a claim |
//!
//! Managers may not know every volume, so [`ScopedVolumes`] has the node check the owner again.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, ErrorKind, Id, MountKind, Result, STACK_LABEL, Service, ServiceSpec, excerpt,
};

use crate::query::mounts::{may_be_equal, mounted_by};
use crate::state::{Change, Key, Object, ScopedVolumes, View};

struct Claim {
    volume: String,
    /// Empty for a volume that has no owner.
    stack: String,
    /// A node's record is stronger than a mount.
    is_recorded: bool,
}

/// The claims of all stacks on the volumes that are named after one stack.
pub(crate) struct Claims<'a> {
    stack: &'a str,
    all: Vec<Claim>,
}

/// Refuses a service another stack's volume, unless a swarm-wide caller shares it on purpose. `scope`
/// is the stack that the caller is limited to. Call it after [`crate::admit_owner`].
pub(crate) fn admit_volumes(
    view: &View,
    scope: Option<&str>,
    changes: &mut Vec<Change>,
) -> Result<()> {
    let mut records = Vec::new();
    for change in &*changes {
        if let Change::Create(Object::Service(service)) = change {
            super::adopt::admit_run(view, service)?;
        }
        match change {
            Change::Create(Object::Service(service)) | Change::Update(Object::Service(service)) => {
                records.extend(admit_service(view, scope, service)?);
            }
            Change::Remove(Key::Service(id)) => {
                records.extend(view.remove_record::<ScopedVolumes>(&id.to_string()));
            }
            _ => {}
        }
    }
    // At the front, so that no task starts without its record if the changes span several entries.
    for record in records {
        if !changes.contains(&record) {
            changes.insert(0, record);
        }
    }
    Ok(())
}

fn admit_service(view: &View, scope: Option<&str>, service: &Service) -> Result<Option<Change>> {
    let stack = &service.meta.stack;
    // Nodes keep a tenant from all other volumes, and a refusal here would reveal them.
    if stack.is_empty() || view.tenant_of_stack(stack).is_some() {
        return Ok(None);
    }
    let mut wanted = mounted(view, service);
    if let (None, Some(before)) = (scope, view.service(service.id)) {
        wanted = &wanted - &mounted(view, before);
    }
    if wanted.is_empty() {
        return Ok(None);
    }
    let claims = Claims::on(view, stack);
    for (name, is_declared) in &wanted {
        let Some(owner) = claims.other_owner(name) else { continue };
        let shown = excerpt(name);
        if scope.is_some() {
            let message =
                format!("Permission denied: volume `{shown}` is not part of the stack {stack}");
            return Err(Error::new(ErrorKind::PermissionDenied, message)
                .hint("another stack has a volume of that name; use another name"));
        }
        // A credential for `shop` may have created the volume that `shop_eu` takes for its own.
        let has_credential = || view.accesses().any(|it| it.spec.stack.as_deref() == Some(owner));
        if is_named_after(name, owner)
            && (*is_declared || (owner.len() < stack.len() && has_credential()))
        {
            let message = format!("volume `{shown}` belongs to the stack {owner}, not to {stack}");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("use another name, or remove that volume and the services that mount it"));
        }
    }
    let key = service.id.to_string();
    if scope.is_some() {
        let is_new = view.get::<ScopedVolumes>(&key).is_none();
        return Ok(is_new.then(|| view.put_record(&key, "", &ScopedVolumes {})));
    }
    let may_share =
        wanted.iter().any(|(name, is_declared)| !(*is_declared && is_named_after(name, stack)));
    Ok(view.remove_record::<ScopedVolumes>(&key).filter(|_| may_share))
}

/// The volumes among those that `specs` mount which keep their data when `stack` is restored, each
/// with the stack or the service that it is kept for.
pub fn foreign_volumes(
    view: &View,
    stack: &str,
    specs: &[ServiceSpec],
) -> BTreeMap<String, String> {
    let writes = |spec: &ServiceSpec, name: &str| {
        let mut mounts = spec.task.component.mounts.iter().filter(|it| !it.read_only);
        mounts.any(
            |it| matches!(&it.kind, MountKind::Volume { source: Some(own), .. } if own == name),
        )
    };
    let is_outside = |it: &&Service| it.spec.labels.get(STACK_LABEL).is_none_or(|it| it != stack);
    let (claims, mut foreign) = (Claims::on(view, stack), BTreeMap::new());
    let own = specs.iter().flat_map(|it| mounted_by(view, (Id::from_u128(0), stack), it));
    for (name, is_declared) in BTreeSet::from_iter(own) {
        let recorded = view.volumes_named(&name).iter().find_map(|it| it.stack.clone());
        // A task of another stack may have been the first to mount the stack's own volume.
        let owner = match is_declared && is_named_after(&name, stack) {
            true => Some(claims.other_owner(&name).unwrap_or(stack).to_owned()),
            false => recorded,
        };
        let is_written = specs.iter().any(|it| writes(it, &name));
        let mut others = view.services().filter(is_outside).filter(|it| {
            mounted(view, it).iter().any(|other| other.0 == name)
                && (!is_written
                    || writes(&it.spec, &name)
                    || owner.as_ref() == Some(&it.meta.stack))
        });
        let rival = match (&owner, others.next()) {
            (Some(owner), _) if owner == stack && is_written => None,
            (_, Some(service)) => Some(format!("service {}", service.spec.name)),
            (Some(owner), None) if owner != stack && !is_written => Some(format!("stack {owner}")),
            _ => None,
        };
        foreign.extend(rival.map(|rival| (name, rival)));
    }
    foreign
}

impl<'a> Claims<'a> {
    pub(crate) fn on(view: &View, stack: &'a str) -> Self {
        let mut all = Vec::new();
        let mut add = |volume: &str, of: &str, is_recorded| {
            if is_named_after(volume, stack) {
                all.push(Claim { volume: volume.to_owned(), stack: of.to_owned(), is_recorded });
            }
        };
        // Nodes delete the volumes of a removed tenant.
        let exists = |tenant: &String| view.tenants().any(|it| it.id == *tenant);
        for (name, held) in view.nodes().flat_map(|node| view.volumes_on(node.id)) {
            if held.tenant.as_ref().is_none_or(exists) {
                add(&name, held.stack.as_deref().unwrap_or_default(), true);
            }
        }
        // A record outlives its node, which may join again.
        for volume in view.volumes().iter().filter(|it| !it.is_removed) {
            if let Some(of) = volume.stack.as_ref().filter(|of| is_named_after(&volume.name, of))
                && volume.tenant.as_ref().is_none_or(exists)
            {
                add(&volume.name, of, false);
            }
        }
        for service in view.services().filter(|service| !service.meta.stack.is_empty()) {
            for (name, is_declared) in mounted(view, service) {
                if is_declared || is_named_after(&name, &service.meta.stack) {
                    add(&name, &service.meta.stack, false);
                }
            }
        }
        Self { stack, all }
    }

    /// Whether the volume has claims, and all are this stack's.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.of(name).next().is_some() && self.of(name).all(|claim| claim.stack == self.stack)
    }

    /// The stacks with a claim, including removed ones.
    pub(crate) fn stacks(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|claim| claim.stack.as_str())
    }

    /// See the module's table.
    fn other_owner(&self, name: &str) -> Option<&str> {
        let own = self.of(name).filter(|it| it.stack == self.stack).map(|it| it.is_recorded).max();
        let mut others = self.of(name).filter(|it| !it.stack.is_empty() && it.stack != self.stack);
        let owner = others.find(|other| match is_named_after(&other.volume, &other.stack) {
            true => other.stack.len() > self.stack.len() || Some(other.is_recorded) > own,
            false => own.is_none(),
        });
        owner.map(|claim| claim.stack.as_str())
    }

    fn of(&self, name: &str) -> impl Iterator<Item = &Claim> {
        self.all.iter().filter(move |claim| may_be_equal(&claim.volume, name))
    }
}

/// The volumes that the service's tasks can mount on today's nodes, and whether its compose file
/// declares each as the stack's own instead of `external`.
pub(crate) fn mounted(view: &View, service: &Service) -> BTreeSet<(String, bool)> {
    mounted_by(view, (service.id, &service.meta.stack), &service.spec)
}

fn is_named_after(volume: &str, stack: &str) -> bool {
    volume.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}
