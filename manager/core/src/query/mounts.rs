//! The named volumes that the tasks of a slot mount.

use std::collections::BTreeSet;

use skep_api::{
    Compat, Id, Mode, MountKind, Node, STACK_LABEL, Service, ServiceSpec, Slot, StorageGrant, Task,
    Tenant,
};

use crate::query::expand::{Context, expand};
use crate::state::View;

/// Stands for any slot's number in a name. No volume's name contains it.
const ANY_SLOT: char = '#';

/// The volumes of one numbered slot under one spec. A global service's slots never move.
#[derive(Clone)]
pub(crate) struct Mounts<'a> {
    pub(crate) view: &'a View,
    pub(crate) service: Id<Service>,
    pub(crate) spec: &'a ServiceSpec,
    pub(crate) slot: Slot,
    /// The stack of the service; empty if it has none.
    pub(crate) stack: &'a str,
    /// The owner that the tasks present to their nodes.
    grant: StorageGrant,
}

/// Whether the tasks of `spec` have volumes that outlive them.
pub(crate) fn has_volumes(spec: &ServiceSpec) -> bool {
    sources(spec).next().is_some()
}

/// Whether `spec` may mount one of these volumes. It is cheap, and expands no template.
pub(crate) fn may_mount(spec: &ServiceSpec, is_meant: impl Fn(&str) -> bool) -> bool {
    sources(spec).any(|source| source.contains("{{") || is_meant(source))
}

impl View {
    /// Whether the slots of `spec` wait for their volumes.
    pub(crate) fn requires_volumes(&self, spec: &ServiceSpec) -> bool {
        self.stated_affinity(spec).unwrap_or_else(|| self.compat() == Compat::Skep)
    }

    /// Whether `volume_affinity` is `required`, if the service or the swarm states it.
    pub(crate) fn stated_affinity(&self, spec: &ServiceSpec) -> Option<bool> {
        spec.options().requires_volumes.or_else(|| self.swarm_settings().requires_volumes)
    }
}

impl<'a> Mounts<'a> {
    /// The volumes of a task, unless it has none or its service is gone.
    pub(crate) fn of(view: &'a View, task: &Task) -> Option<Self> {
        let spec = view.spec_of(task).filter(|spec| has_volumes(spec))?;
        let stack = &view.service(task.service)?.meta.stack;
        Some(Self::new(view, (task.service, task.slot), spec, stack))
    }

    pub(crate) fn new(
        view: &'a View,
        (service, slot): (Id<Service>, Slot),
        spec: &'a ServiceSpec,
        stack: &'a str,
    ) -> Self {
        let tenant = view.tenant_of_stack(stack);
        let owner = || tenant.map_or_else(|| stack.to_owned(), |tenant| tenant.volume_stack(stack));
        let grant = StorageGrant {
            stack: (!stack.is_empty()).then(owner),
            tenant: tenant.map(Tenant::storage),
            ..Default::default()
        };
        Self { view, service, spec, slot, stack, grant }
    }

    /// The service's name. It identifies the slot after the service is removed and created again.
    pub(crate) fn service_name(&self) -> String {
        self.spec.name.to_lowercase()
    }

    /// The slot's key in the records of volumes.
    pub(crate) fn key(&self) -> String {
        key(&self.spec.name, self.slot)
    }

    /// The volumes' names on a node, which may have left the swarm.
    pub(crate) fn names_on(&self, node: Id<Node>, hostname: &str) -> BTreeSet<String> {
        let mut context = self.context();
        context.node_id = node.to_string();
        context.node_hostname = hostname;
        if let Some(node) = self.view.node(node) {
            context.node_os = &node.description.os;
            context.node_arch = &node.description.arch;
        }
        sources(self.spec).filter_map(|source| expand(source, &context).ok()).collect()
    }

    /// The names that are the same on every node.
    pub(crate) fn portable_names(&self) -> BTreeSet<String> {
        let context = self.context();
        let portable = sources(self.spec).filter(|source| !refers_to(source, ".Node."));
        portable.filter_map(|source| expand(source, &context).ok()).collect()
    }

    /// Whether all of them are.
    pub(crate) fn is_portable(&self) -> bool {
        !sources(self.spec).any(|source| refers_to(source, ".Node."))
    }

    /// The stack and the tenant's ID that a node records for the volumes which the slot creates.
    pub(crate) fn owner(&self) -> (Option<String>, Option<String>) {
        let stack = (!self.stack.is_empty()).then(|| self.stack.to_owned());
        (stack, self.grant.tenant.as_ref().map(|tenant| tenant.id.clone()))
    }

    /// Whether the slot may open a volume of this stack and tenant. Nodes delete the volumes of a
    /// removed tenant.
    pub(crate) fn may_open(&self, stack: Option<&str>, tenant: Option<&str>) -> bool {
        self.grant.may_open(stack, tenant)
            && tenant.is_none_or(|id| self.view.tenants().any(|tenant| tenant.id == id))
    }

    fn context(&self) -> Context<'a> {
        let service =
            Context::of_service(self.service.to_string(), &self.spec.name, &self.spec.labels);
        Context { task_slot: self.slot.to_string(), ..service }.for_spec(self.spec)
    }
}

/// A slot's key in the records of volumes.
pub(crate) fn key(service: &str, slot: Slot) -> String {
    format!("{}.{slot}", service.to_lowercase())
}

/// The service's name and the slot in such a key.
pub(crate) fn split_key(key: &str) -> Option<(&str, Slot)> {
    let (service, slot) = key.rsplit_once('.')?;
    Some((service, Slot::Number(slot.parse().ok()?)))
}

/// The names before expansion. A volume that is named after its task is new for each task.
fn sources(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let named = spec.task.component.mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Volume { source, .. } => source.as_deref(),
        MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
    });
    named.filter(|source| {
        !source.is_empty() && !refers_to(source, ".Task.ID") && !refers_to(source, ".Task.Name")
    })
}

/// Whether a template in `source` starts with `field`.
fn refers_to(source: &str, field: &str) -> bool {
    source.split("{{").skip(1).any(|action| action.trim_start().starts_with(field))
}

/// The volumes that `spec` can mount on today's nodes, and whether each is declared as its stack's own.
pub(crate) fn mounted_by(
    view: &View,
    (service, stack): (Id<Service>, &str),
    spec: &ServiceSpec,
) -> BTreeSet<(String, bool)> {
    let mut names = BTreeSet::new();
    for mount in &spec.task.component.mounts {
        let MountKind::Volume { source: Some(source), labels, .. } = &mount.kind else { continue };
        let is_declared = labels.get(STACK_LABEL).is_some_and(|it| it == stack);
        if !source.contains("{{") {
            names.insert((source.clone(), is_declared));
            continue;
        }
        let varies_by_node = !is_numbered(spec) || source.contains(".Node.");
        for node in view.nodes().take(if varies_by_node { usize::MAX } else { 1 }) {
            names.extend(pattern((service, spec), source, node).map(|name| (name, is_declared)));
        }
    }
    names
}

/// The name that a mount's `source` has on `node`, in any slot: see [`may_be_equal`].
pub(crate) fn pattern(
    (service, spec): (Id<Service>, &ServiceSpec),
    source: &str,
    node: &Node,
) -> Option<String> {
    if !source.contains("{{") {
        return Some(source.to_owned());
    }
    let context = Context {
        service_id: service.to_string(),
        service_name: &spec.name,
        service_labels: &spec.labels,
        node_id: node.id.to_string(),
        node_hostname: &node.description.hostname,
        node_os: &node.description.os,
        node_arch: &node.description.arch,
        node_labels: None,
        // Like a task's ID, the service's is in no name that another stack chose.
        task_id: service.to_string(),
        task_name: format!("{}.{}", spec.name, service),
        task_slot: if is_numbered(spec) { ANY_SLOT.to_string() } else { node.id.to_string() },
    };
    expand(source, &context.for_spec(spec)).ok()
}

/// The source of the mount through which `spec` can have the volume `name` on one of today's nodes.
pub(crate) fn source_of<'a>(view: &View, spec: &'a ServiceSpec, name: &str) -> Option<&'a str> {
    let service = view.service_named(&spec.name).map_or(Id::from_u128(0), |it| it.id);
    sources(spec).find(|source| match source.contains("{{") {
        false => *source == name,
        true => view.nodes().any(|node| {
            pattern((service, spec), source, node).is_some_and(|it| may_be_equal(&it, name))
        }),
    })
}

/// Whether `spec` could have the volume `name` on a node that is not in the swarm, by the fixed parts
/// of a template.
pub(crate) fn may_name_after_a_node(spec: &ServiceSpec, name: &str) -> bool {
    sources(spec).filter(|source| is_per_node(spec, source)).any(|source| {
        let parts = source.split_once("{{").zip(source.rsplit_once("}}"));
        parts.is_some_and(|((start, _), (_, end))| name.starts_with(start) && name.ends_with(end))
    })
}

/// Whether a mount of `spec` with this source has other data on each node, and never moves.
pub(crate) fn is_per_node(spec: &ServiceSpec, source: &str) -> bool {
    !is_numbered(spec) || refers_to(source, ".Node.")
}

/// Whether [`pattern`] has given a name that stands for several.
pub(crate) fn is_for_any_slot(pattern: &str) -> bool {
    pattern.contains(ANY_SLOT)
}

fn is_numbered(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Mode::Replicated { .. } | Mode::ReplicatedJob { .. })
}

/// Whether two names are equal, if a number that contains [`ANY_SLOT`] equals every number.
pub(crate) fn may_be_equal(a: &str, b: &str) -> bool {
    fn is_numeric(byte: &u8) -> bool {
        byte.is_ascii_digit() || char::from(*byte) == ANY_SLOT
    }
    fn runs(name: &str) -> impl Iterator<Item = &[u8]> {
        name.as_bytes().chunk_by(|a, b| is_numeric(a) == is_numeric(b))
    }
    let covers = |a: &[u8], b: &[u8]| a.contains(&(ANY_SLOT as u8)) && b.iter().all(is_numeric);
    runs(a).zip(runs(b)).all(|(a, b)| a == b || covers(a, b) || covers(b, a))
        && runs(a).count() == runs(b).count()
}
