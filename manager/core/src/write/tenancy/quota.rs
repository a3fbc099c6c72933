//! The quotas that can be counted from the replicated state.
//!
//! A service is charged for the most tasks that its spec allows, so scaling needs no further check.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    CollectMap, Mode, MountKind, Node, Quota, Result, Service, ServiceSpec, Subnet, Tenant,
};

use crate::query::constraint::all_hold;
use crate::query::tenancy::allowed::allows_node;
use crate::state::View;
use crate::write::stores::StoreName;

/// How much of each quota one tenant uses. Quotas that nodes measure are absent.
pub type QuotaUse = BTreeMap<Quota, u64>;

/// The quotas that are measured at run time instead.
const MEASURED: [Quota; 7] = [
    Quota::Memory,
    Quota::Cpus,
    Quota::Disk,
    Quota::LogRate,
    Quota::CompileTime,
    Quota::ApiRate,
    Quota::ApiStreams,
];

/// The use of each selected tenant, by name.
pub fn quota_use(view: &View, select: impl Fn(&Tenant) -> bool) -> Vec<(&Tenant, QuotaUse)> {
    count_use(view, &select)
}

/// Not generic, so that it is compiled once.
fn count_use<'a>(view: &'a View, select: &dyn Fn(&Tenant) -> bool) -> Vec<(&'a Tenant, QuotaUse)> {
    let counted = Quota::ALL.iter().filter(|quota| !MEASURED.contains(quota));
    let zero: QuotaUse = counted.map(|quota| (*quota, 0)).collect_map();
    let selected = view.tenants().filter(|tenant| select(tenant));
    let mut all = selected.map(|of| (&of.name, (of, zero.clone()))).collect_map();
    let mut charge = |stack: &str, cost: &mut dyn FnMut(&Tenant) -> Vec<(Quota, u64)>| {
        let owner = view.tenant_of_stack(stack);
        if let Some((tenant, used)) = owner.and_then(|owner| all.get_mut(&owner.name)) {
            add(used, cost(tenant));
        }
    };
    let mut volumes = BTreeSet::new();
    for o in view.services() {
        charge(&o.meta.stack, &mut |tenant| service_cost(view, tenant, o, &mut volumes));
    }
    let default_bits = view.cluster().map_or(24, |cluster| cluster.spec.subnet_size);
    for o in view.networks() {
        charge(&o.meta.stack, &mut |_| {
            let bits = Subnet::parse(&o.spec.ipam.subnet).map_or(default_bits, Subnet::bits);
            vec![(Quota::Networks, 1), (Quota::Addresses, (1 << 32) >> bits), size(&o.spec, 0)]
        });
    }
    for o in view.secrets() {
        let bytes = o.spec.data.expose().len();
        charge(&o.meta.stack, &mut |_| vec![(Quota::Secrets, 1), size(&o.spec.labels, bytes)]);
    }
    for o in view.configs() {
        let bytes = o.spec.data.len();
        charge(&o.meta.stack, &mut |_| vec![(Quota::Configs, 1), size(&o.spec.labels, bytes)]);
    }
    for o in view.images() {
        charge(&o.meta.stack, &mut |_| vec![(Quota::Images, 1), size(&o.info, 0)]);
    }
    for name in StoreName::counted(view) {
        charge(name.stack(), &mut |_| vec![(Quota::Stores, 1)]);
    }
    all.into_values().collect()
}

/// Refuses growth beyond a limit. A tenant that is over a lowered limit may still shrink.
pub(super) fn check(before: &View, after: &View, select: impl Fn(&Tenant) -> bool) -> Result<()> {
    let mut both = quota_use(before, &select).into_iter().zip(quota_use(after, &select));
    both.try_for_each(|((tenant, used), (_, wanted))| check_growth(tenant, &used, &wanted))
}

pub(super) fn check_growth(tenant: &Tenant, used: &QuotaUse, wanted: &QuotaUse) -> Result<()> {
    for (&quota, &wanted) in wanted {
        let used = used.get(&quota).copied().unwrap_or(0);
        if let Some(limit) = tenant.quotas.limit(quota).filter(|limit| wanted > used.max(*limit)) {
            return Err(quota.exceeded(&tenant.name, used, wanted, limit));
        }
    }
    Ok(())
}

pub(super) fn add(used: &mut QuotaUse, cost: impl IntoIterator<Item = (Quota, u64)>) {
    for (quota, amount) in cost {
        let sum = used.entry(quota).or_default();
        *sum = sum.saturating_add(amount);
    }
}

/// What one task of `spec` is charged.
pub(super) fn task_cost(spec: &ServiceSpec) -> [(Quota, u64); 4] {
    let reserved = &spec.task.reservations;
    [
        (Quota::Tasks, 1),
        (Quota::ReservedMemory, reserved.memory.0),
        (Quota::ReservedCpus, reserved.cpus.0),
        (Quota::GenericResources, reserved.generic.values().copied().fold(0, u64::saturating_add)),
    ]
}

/// `volumes` holds the named volumes that are already charged.
fn service_cost<'a>(
    view: &View,
    tenant: &Tenant,
    service: &'a Service,
    volumes: &mut BTreeSet<&'a str>,
) -> Vec<(Quota, u64)> {
    let spec = &*service.spec;
    let is_eligible = |node: &&Node| allows_node(tenant, node) && all_hold(spec, node);
    let tasks =
        spec.replicas_max().unwrap_or_else(|| view.nodes().filter(is_eligible).count() as u64);
    let login = spec.task.component.registry_auth.as_ref();
    let mut cost = vec![
        (Quota::Services, 1),
        (Quota::Ports, spec.endpoint.ports.len() as u64),
        (Quota::Routes, spec.options().routes.len() as u64),
        size(spec, login.map_or(0, |login| login.expose().len())),
    ];
    cost.extend(task_cost(spec).map(|(quota, each)| (quota, each.saturating_mul(tasks))));
    if let Mode::ReplicatedJob { total_completions, .. } = spec.mode {
        cost.push((Quota::JobCompletions, total_completions));
    }
    let component = &spec.task.component;
    let of_image = component.mounts.len()..crate::ImageDefaults::applied(component).mounts.len();
    cost.extend(of_image.map(|_| (Quota::Volumes, tasks)));
    for mount in &component.mounts {
        if let MountKind::Volume { source, .. } = &mount.kind {
            let shared = source.as_deref().filter(|name| !name.is_empty() && !name.contains("{{"));
            cost.push((Quota::Volumes, shared.map_or(tasks, |name| volumes.insert(name).into())));
        }
    }
    cost
}

/// The size of `fields` as text, which covers fields that are added later, plus `content_bytes`.
fn size(fields: &impl std::fmt::Debug, content_bytes: usize) -> (Quota, u64) {
    (Quota::ObjectSize, (format!("{fields:?}").len() + content_bytes) as u64)
}
