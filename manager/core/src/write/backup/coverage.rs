//! What a backup covers besides the stores: the state, images and chosen volumes.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Digest, Id, Meta, Mode, Node, Record, RouteCertificate, Service, ServiceSpec, StoreRecord,
    SwarmSettings, TaskState, Tenant, TenantDefaults, Time,
};

use crate::query::constraint::Constraint;
use crate::query::live::live_versions;
use crate::query::tenancy::allowed::policy_allows;
use crate::query::updates::replaces_tasks;
use crate::state::labels::{named_volumes, volumes_of};
use crate::state::{
    BackupSettings, HeldVolume, Invitation, LostNode, NodeVolumes, Rollout, SharedImages,
    StackExpiry, TenantTemplate, View, Volume, VolumeHome,
};
use crate::write::tenant_data::{image_history, live_digests};

/// A volume on one node that is backed up.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChosenVolume {
    /// Its name.
    pub name: String,
    /// The ID of the tenant that owns it.
    pub tenant: Option<String>,
    /// When a service that chooses it was last written, in the swarm's time.
    pub since: Time,
}

/// The volumes that `node` backs up. A node says itself which volumes it holds, so only those
/// count whose service runs there or could be placed there.
pub fn chosen_volumes(view: &View, node: &Node) -> Vec<ChosenVolume> {
    chosen_by(view, node, view.services())
}

/// Those of [`chosen_volumes`] that one of `services` chooses.
pub(super) fn chosen_by<'a>(
    view: &View,
    node: &Node,
    services: impl Iterator<Item = &'a Service>,
) -> Vec<ChosenVolume> {
    if view.volumes_on(node.id).is_empty() && view.all::<Volume>().next().is_none() {
        return Vec::new();
    }
    let running = BTreeSet::from_iter(view.tasks_on(node.id).map(|task| task.service));
    let mut chosen = BTreeMap::new();
    for service in services {
        let is_global = matches!(service.spec.mode, Mode::Global | Mode::GlobalJob);
        for name in live_choice(view, service) {
            let Some(volume) = held_volume(view, &name, node.id) else { continue };
            let exists = |id: &String| view.tenants().any(|tenant| tenant.id == *id);
            if volume.tenant.as_ref().is_none_or(exists)
                && (is_global || view.volume_moved_to(&name, node.id).is_none())
                && (running.contains(&service.id) || may_run_on(view, service, node))
            {
                let (tenant, since) = (volume.tenant.clone(), service.meta.updated_at);
                chosen.insert(name.clone(), ChosenVolume { name, tenant, since });
            }
        }
    }
    chosen.into_values().collect()
}

/// A volume on `node`, even if a move has brought it since the node's last report.
pub(super) fn held_volume(view: &View, name: &str, node: Id<Node>) -> Option<HeldVolume> {
    let reported = match view.get_by_id::<NodeVolumes>(node) {
        Some(reported) => reported.volumes.get(name).cloned(),
        None => view.volumes_on(node).remove(name),
    };
    let moved = || view.volume(name, node).filter(|it| it.predecessors().next().is_some());
    reported.or_else(|| moved().map(|it| it.held()))
}

/// The volumes that any live version of a service chooses.
fn live_choice(view: &View, service: &Service) -> BTreeSet<String> {
    let current = view.service_settings(service);
    let is_current = |name: String| current.backup_volumes.contains(&name);
    // Finding the live versions reads every task, and this runs for every node.
    let known = view.specs_of(service.id).chain(&service.previous);
    if known.flat_map(|spec| volumes_of(spec)).all(is_current) {
        return current.backup_volumes.iter().cloned().collect();
    }
    // An edit of the option alone replaces no task, and applies at once.
    let live = live_versions(view, service).into_iter().map(|version| version.spec);
    let earlier = live.filter(|spec| replaces_tasks(spec, &service.spec));
    earlier.chain([&service.spec]).flat_map(|spec| volumes_of(spec)).collect()
}

/// The images that are loaded, that tasks run, or that a service could roll back to. Each has the
/// ID of the tenant that alone needs it, if any.
pub fn images(view: &View) -> BTreeMap<Digest, Option<String>> {
    let listed = view.images().map(|image| (image.info.digest, &image.meta.stack));
    let of_services = view.services().flat_map(|service| {
        let all = [image_history(service), live_digests(view, service)].concat();
        all.into_iter().map(move |digest| (digest, &service.meta.stack))
    });
    let mut images = BTreeMap::new();
    for (digest, stack) in listed.chain(of_services).chain(view.revision_images()) {
        let tenant = view.tenant_of_stack(stack).map(|tenant| tenant.id.clone());
        let owner = images.entry(digest).or_insert_with(|| tenant.clone());
        if *owner != tenant {
            *owner = None;
        }
    }
    images
}

/// A value that changes when users change the swarm, when its data moves, or when a task of a job
/// without a schedule ends. It ignores what the managers derive again after a restore.
pub fn state_inputs(view: &View) -> Vec<u64> {
    fn records<T: Record>(view: &View) -> impl Iterator<Item = u64> {
        view.encoded_records::<T>().map(|(_, stored)| stored.meta.version)
    }
    let created = |meta: &Meta| meta.created_at.as_nanos();
    let mut inputs = Vec::from_iter(view.cluster().map(|cluster| cluster.meta.version));
    inputs.extend(view.authority().map(|authority| authority.meta.version));
    inputs.extend(view.services().flat_map(|of| [created(&of.meta), of.spec_version.0]));
    inputs.extend(job_endings(view, false));
    inputs.extend(view.secrets().map(|secret| secret.meta.version));
    inputs.extend(view.configs().map(|config| config.meta.version));
    inputs.extend(view.networks().map(|network| network.meta.version));
    inputs.extend(view.images().map(|image| image.meta.version));
    inputs.extend(view.accesses().map(|access| access.meta.version));
    inputs.extend(view.nodes().flat_map(|of| [created(&of.meta), of.status.spec_version.0]));
    inputs.extend(records::<StoreRecord>(view).chain(records::<Tenant>(view)));
    inputs.extend(records::<SwarmSettings>(view).chain(records::<TenantDefaults>(view)));
    inputs.extend(records::<BackupSettings>(view).chain(records::<LostNode>(view)));
    inputs.extend(records::<RouteCertificate>(view).chain(records::<NodeVolumes>(view)));
    inputs.extend(records::<crate::state::NamedToken>(view));
    inputs.extend(records::<crate::state::BuiltImage>(view));
    let webhooks = view.encoded_records::<crate::state::Webhook>();
    inputs.extend(webhooks.map(|(_, stored)| created(&stored.meta)));
    inputs.extend(records::<crate::state::Visitor>(view));
    inputs.extend(records::<crate::state::Loan>(view));
    inputs.extend(records::<Invitation>(view).chain(records::<TenantTemplate>(view)));
    inputs.extend(records::<SharedImages>(view).chain(records::<StackExpiry>(view)));
    inputs.extend(records::<crate::state::StackRestore>(view));
    inputs.extend(records::<crate::state::Pin>(view));
    inputs.extend(records::<Rollout>(view).chain(records::<VolumeHome>(view)));
    inputs.extend(records::<Volume>(view));
    inputs
}

/// When the tasks of the jobs with a schedule, or of the other jobs and one-shots, ended.
pub(super) fn job_endings(view: &View, is_scheduled: bool) -> Vec<u64> {
    let restarts = |of: &Service| of.spec.task.restart.condition == skep_api::RestartCondition::Any;
    let jobs = view.services().filter(|of| of.spec.mode.is_job() || !restarts(of));
    let mut endings = Vec::new();
    for job in jobs.filter(|of| view.service_settings(of).is_scheduled == is_scheduled) {
        // A failure counts only once it is final, so that retries do not upload the state.
        let is_over = view.tasks_of(job.id).all(|task| task.status.state >= TaskState::Complete);
        let ended = view
            .tasks_of(job.id)
            .filter(|task| is_over || task.status.state == TaskState::Complete);
        endings.extend(ended.map(|task| task.status.at.as_nanos()));
    }
    endings
}

/// The volumes that any live version of a service mounts.
pub(super) fn live_volumes<'a>(view: &'a View, service: &'a Service) -> BTreeSet<&'a str> {
    live_versions(view, service).into_iter().flat_map(|it| named_volumes(it.spec)).collect()
}

/// Whether the constraints of a live version and the tenant's policy allow `node`.
pub(super) fn may_run_on(view: &View, service: &Service, node: &Node) -> bool {
    let holds = |text: &String| Constraint::parse(text).is_ok_and(|one| one.holds(node));
    let allows = |spec: &ServiceSpec| spec.task.placement.constraints.iter().all(holds);
    (allows(&service.spec) || live_versions(view, service).iter().any(|it| allows(it.spec)))
        && view.tenant_of_service(service.id).is_none_or(|tenant| policy_allows(tenant, node))
}
