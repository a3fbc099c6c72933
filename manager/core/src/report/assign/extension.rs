//! The extension of a task's grant.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_api::{GrantExtension, Item, LoadMetric, Mode, StandardStreams, Task, WorkloadKind};

use crate::query::outdated::is_up_to_date;
use crate::state::View;
use crate::write::admit::denies_wasi_0_3;

/// The extension for `task`, unless it is the default or the task's spec is gone.
pub(super) fn item(view: &View, task: &Task) -> Option<Item> {
    let spec = view.spec_of(task)?;
    let settings = view.task_settings(task)?;
    let mut extension = GrantExtension {
        reserved_memory_bytes: spec.task.reservations.memory.0,
        volume_labels: super::grant::volume_labels(view, task, spec),
        labels: settings.task_labels(spec, view.compat()),
        stores: settings.stores.clone(),
        any_listener: settings.any_listener,
        ..Default::default()
    };
    extension.static_files.clone_from(&settings.static_files);
    extension.hosts = settings.extra_hosts.clone();
    extension.hostname = super::grant::hostname(view, task, spec);
    extension.connections = settings.connections.clone();
    extension.devices = settings.devices.clone();
    extension.docker_api = settings.docker_api.is_some();
    extension.exposed_files = settings.exposed_files.clone();
    extension.external = settings.external.clone().map(Box::new);
    extension.blobs = settings.blobs.clone().map(Box::new);
    extension.upstreams = crate::write::admit::upstreams::grants(view, task);
    extension.llm = settings.llm.clone().map(Box::new);
    if let Some(check) = &settings.healthcheck {
        *extension.health_request = check.request();
        let command = check.shell_command(crate::query::rollout::workload(view, task));
        let can_run =
            || settings.external.is_none() && crate::query::in_shell::has_shell_for(view, task);
        extension.health_command = command.filter(|_| can_run()).unwrap_or_default();
    }
    extension.pids = Some(spec.task.limits.pids).filter(|pids| *pids > 0);
    extension.templates = super::templates::templates(view, task, spec).map(Box::new);
    extension.tenant = view.tenant_of_service(task.service).map(|of| Box::new(of.grant()));
    *extension.storage = super::storage::grant(view, task, spec);
    extension.idle_stop_grace = super::finish::idle_stop_grace(view, task);
    extension.triggers = crate::write::triggers::grant(view, task).map(Box::new);
    extension.event_timeout = settings.event_timeout;
    extension.stall_timeout = settings.stall_timeout;
    extension.update_lock = settings.update_lock;
    extension.workers = settings.workers;
    extension.layer_mib = if spec.task.component.read_only { Some(0) } else { settings.layer_mib };
    extension.nocopy = super::grant::nocopy(view, task, spec);
    extension.reports_requests = crate::query::rollout::failed_requests::is_reported(view, task);
    if settings.external.is_none() {
        extension.start_conditions = crate::query::rollout::start_conditions(view, task);
        extension.route_ports = route_ports(view, task);
    }
    extension.slot = crate::query::owned_slot::grant(view, task).map(Box::new);
    extension.is_edited = view
        .service(task.service)
        .is_some_and(|service| crate::write::editing::is_save(service, &spec.task.component.image));
    extension.schedule = crate::query::standing::grant(view, task).map(Box::new);
    extension.is_attached = settings.command_of.is_some();
    // The user of `skep run` attaches only to the job's first run.
    extension.streams = StandardStreams::of(spec)
        .filter(|it| !extension.is_attached && (!it.awaits_user || task.job_iteration == 0));
    extension.invoke.clone_from(&settings.invoke);
    let swarm = view.swarm_settings();
    extension.strict_imports = swarm.strict_imports;
    let workload = crate::query::rollout::workload(view, task);
    extension.is_only_publisher = workload.is_some_and(crate::query::capabilities::can_publish)
        && is_only_replica(view, task);
    extension.deny_wasi_0_3 = view
        .service(task.service)
        .is_some_and(|service| denies_wasi_0_3(view, swarm.wasi_0_3, service, workload));
    let policy =
        view.service(task.service).and_then(|service| view.service_settings(service).autoscale);
    let on_cpu = policy.filter(|policy| policy.metric == LoadMetric::Cpu);
    extension.autoscale_nano_cpus = on_cpu.map(|policy| policy.target);
    (extension != GrantExtension::default()).then(|| Item::Grant(task.id, Arc::new(extension)))
}

/// The ports on which a server must listen. Those of an earlier version's routes are not stored.
fn route_ports(view: &View, task: &Task) -> BTreeSet<u16> {
    let is_served = |service: &skep_api::Service| {
        service.workload.as_ref().is_none_or(|it| it.kind == WorkloadKind::Command)
            && !service.spec.mode.is_job()
            && is_up_to_date(view, service, task)
    };
    let routes = view.declared_routes(task.service).iter();
    let routes = routes.filter(|it| it.redirect_to.is_none() && it.maintenance.is_none());
    let ports = BTreeSet::from_iter(routes.map(|route| route.port.unwrap_or_default()));
    let is_due = !ports.is_empty() && view.service(task.service).is_some_and(is_served);
    if is_due { ports } else { BTreeSet::new() }
}

fn is_only_replica(view: &View, task: &Task) -> bool {
    view.service(task.service).is_some_and(|service| match service.spec.mode {
        // It runs beside the tasks of its service.
        _ if view.service_settings(service).command_of.is_some() => false,
        Mode::ReplicatedJob { max_concurrent, .. } => max_concurrent == 1,
        _ => view.replicas(service).is_some_and(|replicas| replicas <= 1),
    })
}
