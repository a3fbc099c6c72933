//! What a backup covers besides the stores: the state and images. [`super::volumes`] chooses the volumes.

use std::collections::BTreeMap;

use skep_api::{
    Digest, Meta, Node, Record, RouteCertificate, Service, ServiceSpec, StoreRecord, SwarmSettings,
    TaskState, Tenant, TenantDefaults,
};

use crate::query::constraint::Constraint;
use crate::query::live::live_versions;
use crate::query::tenancy::allowed::allows_node;
use crate::state::{
    BackupSettings, Invitation, LostNode, NodeVolumes, Rollout, SharedImages, StackExpiry,
    TenantTemplate, View, Volume, VolumeHome,
};
use crate::write::tenant_data::{image_history, live_digests};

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

/// Whether the constraints of a live version and the tenant's policy allow `node`.
pub(super) fn may_run_on(view: &View, service: &Service, node: &Node) -> bool {
    let holds = |text: &String| Constraint::parse(text).is_ok_and(|one| one.holds(node));
    let allows = |spec: &ServiceSpec| spec.task.placement.constraints.iter().all(holds);
    (allows(&service.spec) || live_versions(view, service).iter().any(|it| allows(it.spec)))
        && view.tenant_of_service(service.id).is_none_or(|tenant| allows_node(tenant, node))
}
