//! A command in the context of a service: a job with one task, made from the version that the service
//! has on the job's node. That version suits the node's data.
//!
//! | the service has | the job runs on |
//! |---|---|
//! | named volumes, bind mounts or per-node stores | the node of its first task; without one, where its data last was |
//! | none of these, and no reservations | the node of a running task, which has the compiled code |
//! | neither tasks nor data | any node that its constraints allow |
//!
//! A *temporary* task only waits, so that `exec` can inspect a version whose own tasks fail. It can have
//! the version of any task that is still listed, and then runs on that task's node if it can.
//!
//! The job exists only while its user is connected to the leader that created it. [`RunOf`] marks it,
//! so that the next leader can remove it.

#[cfg(test)]
mod tests;

use skep_api::variables::SKEP_ENTRY_SCRIPT;
use skep_api::{
    Availability, EndpointSpec, EntryScript, Error, Healthcheck, Id, IdGen, Mode, MountKind, Node,
    NodeState, Note, OrderBy, RestartCondition, Result, Service, ServiceOptions, ServiceSpec, Slot,
    StoreScope, Task, TaskState, Workload, WorkloadKind,
};

use super::{name, service};
use crate::query::constraint::all_hold;
use crate::query::mounts::{Mounts, has_volumes};
use crate::query::rollout;
use crate::query::tenancy::allowed::allows_node;
use crate::state::labels::{INVOKE_LABEL, RunOf};
use crate::state::{Change, Connectivity, Object, ServiceTriggers, View, refused, warnings};
use crate::write::volumes::adopt;
use crate::{is_up_to_date, target};

/// The options that say what a task can reach. The others concern traffic, scaling and updates, or
/// are for one task at a time, as serial ports are.
const KEPT_OPTIONS: [&str; 9] = [
    "blobs",
    "connections",
    "docker_api",
    "egress",
    "expose_files",
    "extra_hosts",
    "llm",
    "stores",
    "upstreams",
];
/// What a temporary task runs in the shell, instead of its service's program.
const WAITING_COMMAND: [&str; 2] = ["sleep", "86400"];
/// The longest function call. It is stored with the job.
const CALL_BYTES_MAX: usize = 64 << 10;

/// What a user wants to run.
#[derive(Debug, Clone, Default)]
pub struct CommandRequest {
    pub service: String,
    pub args: Vec<String>,
    /// `KEY=value` lines, which override the service's.
    pub env: Vec<String>,
    pub node: Option<String>,
    /// A function call, instead of `args`.
    pub invoke: Option<String>,
    /// Whether the task only waits, instead of running `args`. `service` may then name a task.
    pub is_temporary: bool,
}

/// The job of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandJob {
    pub id: Id<Service>,
    pub warnings: Vec<Note>,
}

/// Whether this is the job of a command, which ends with its user's connection.
pub fn is_command_job(spec: &ServiceSpec) -> bool {
    RunOf::of(spec).is_some()
}

/// Refuses to treat a command's job as a service of its own.
pub(super) fn expect_no_command(spec: &ServiceSpec) -> Result<()> {
    let Some(RunOf { name, .. }) = RunOf::of(spec) else { return Ok(()) };
    Err(refused(format!("{} is a running command of the service {name}", spec.name))
        .hint(format!("use {name} instead, or stop the command with `skep service rm`")))
}

/// Admits the job of a command. `view` is the caller's, and `swarm` has the tasks' nodes and data.
pub fn admit_command(
    (view, swarm): (&View, &View),
    request: &CommandRequest,
    id: Id<Service>,
    ids: &mut IdGen,
) -> Result<(Vec<Change>, CommandJob)> {
    let (origin, model) = match request.is_temporary {
        true => super::task_stream::find(view, &request.service)?,
        false => (view.find_service(&request.service)?, None),
    };
    expect_no_command(&origin.spec)?;
    if request.args.is_empty() && request.invoke.is_none() && !request.is_temporary {
        return Err(Error::invalid("the command is empty").hint("name it after the service"));
    }
    let volumes = crate::write::volumes::claims::mounted(swarm, origin);
    volumes.iter().try_for_each(|(name, _)| swarm.check_volume_at_rest(name))?;
    let wanted = request.node.as_deref().map(|name| view.find_node(name)).transpose()?;
    let model = model.and_then(|id| swarm.task(id));
    let version = model.and_then(|task| version_of(swarm, origin, task));
    let origin = version.as_ref().unwrap_or(origin);
    let place = Places::new(swarm, origin, model).choose(wanted)?;
    let earlier =
        place.node.filter(|_| model.is_none()).and_then(|it| earlier_version(swarm, origin, it));
    let lag = earlier.as_ref().zip(place.node).map(|(earlier, node)| {
        let (host, image) = (&node.description.hostname, &earlier.spec.task.component.image);
        let shown = swarm.revision_of(origin, &earlier.spec);
        let shown = shown.map_or_else(|| format!("image {image}"), |id| format!("revision {id}"));
        warnings::command_of_earlier_version(host, shown)
    });
    let origin = earlier.as_ref().unwrap_or(origin);
    if let Some(call) = &request.invoke {
        check_call(origin, call)?;
    }
    let workload = workload(swarm, origin, request.is_temporary)?;
    let mut spec = job_spec(&origin.spec, request, id);
    spec.task.placement.constraints.extend(place.node.map(|node| format!("node.id=={}", node.id)));
    let mut changes = service::draft_create(view, spec, ids)?.changes;
    if let [Change::Create(Object::Service(job))] = changes.as_mut_slice() {
        let mut spec = ServiceSpec::clone(&job.spec);
        let slot = &place.slot.to_string();
        RunOf { service: origin.id, name: &origin.spec.name, slot }.mark(&mut spec);
        spec.labels.extend(request.invoke.clone().map(|call| (INVOKE_LABEL.to_owned(), call)));
        *job = Service { workload, ..Service::new(id, spec) };
        job.meta.stack.clone_from(&origin.meta.stack);
    }
    let warnings =
        place.warning.into_iter().chain(lag).chain(unshared_volumes(swarm, origin)).collect();
    Ok((changes, CommandJob { id, warnings }))
}

/// Refuses tasks for a service whose image only exports functions.
pub(crate) fn admit_library(spec: &ServiceSpec) -> Result<()> {
    if matches!(spec.mode, Mode::Replicated { replicas: 0 }) && spec.autoscale().is_none() {
        return Ok(());
    }
    let name = &spec.name;
    Err(Error::invalid(format!(
        "the image of service {name} exports neither a command nor a handler, so it cannot have tasks"
    ))
    .hint(format!(
        "give it 0 replicas, and call its functions with `skep service run --invoke 'NAME()' {name}`"
    )))
}

/// Only the node knows the function's type, so it checks the call's text.
fn check_call(service: &Service, call: &str) -> Result<()> {
    if call.len() > CALL_BYTES_MAX {
        let size = call.len();
        return Err(Error::invalid(format!(
            "the call has {size} bytes; the limit is {CALL_BYTES_MAX}"
        ))
        .hint("pass large values through standard input or a volume"));
    }
    let is_app = |it: &Workload| it.is_handler() || it.is_interpreted();
    if service.workload.as_ref().is_some_and(is_app) {
        let name = &service.spec.name;
        return Err(refused(format!(
            "the image of service {name} is a handler or an interpreted app"
        ))
        .hint("use --invoke with a command, or with a component that only exports functions"));
    }
    Ok(())
}

/// `service` with the version that `node` runs or is held at, unless that is up to date.
fn earlier_version(view: &View, service: &Service, node: &Node) -> Option<Service> {
    let here = view.tasks_on(node.id).filter(|it| it.service == service.id && it.is_wanted());
    let task = match here.min_by_key(|it| (!runs(it), it.slot, it.meta.created_at)) {
        Some(task) => task.clone(),
        None if service.spec.mode == Mode::Global => {
            let slot = Slot::Node(node.id);
            let spec_version = target(view, service, slot).version;
            Task { spec_version, ..Task::new(Id::from_u128(0), service, slot) }
        }
        None => return None,
    };
    let is_earlier = service.job.is_none() && !is_up_to_date(view, service, &task);
    version_of(view, service, &task).filter(|_| is_earlier)
}

/// `service` with the version of `task`.
fn version_of(view: &View, service: &Service, task: &Task) -> Option<Service> {
    let mut spec = ServiceSpec::clone(view.spec_of(task)?);
    // An edit of the list applies to running tasks, so their spec does not have it.
    let egress = match Connectivity::of(view, task) {
        Some(own) => own.egress_label(),
        None => service.spec.labels.get(ServiceOptions::EGRESS).cloned(),
    };
    spec.labels.remove(ServiceOptions::EGRESS);
    spec.labels.extend(egress.map(|list| (ServiceOptions::EGRESS.to_owned(), list)));
    let (spec_version, workload) = (task.spec_version, rollout::likely_workload(view, task));
    Some(Service { spec: spec.into(), spec_version, workload, ..service.clone() })
}

/// What the service's image is when it gets a command.
fn workload(view: &View, service: &Service, is_temporary: bool) -> Result<Option<Workload>> {
    if let Some(server) = &view.service_settings(service).external {
        let name = &service.spec.name;
        return Err(refused(format!("service {name} is external, so it cannot run a command"))
            .hint(format!("connect to {server} with the server's own client")));
    }
    let Some(workload) = &service.workload else { return Ok(None) };
    let image = &service.spec.task.component.image;
    let triggers = view.get::<ServiceTriggers>(&service.id.to_string());
    let is_handler = workload.kind.takes_requests()
        || workload.handles_messages()
        || triggers.is_some_and(|triggers| triggers.images.contains_key(image));
    if is_handler && !workload.is_interpreted() && !is_temporary {
        let name = &service.spec.name;
        return Err(refused(format!("the image of service {name} is a handler, not a command"))
            .hint("use a Python or JavaScript app, or a component that exports `wasi:cli/run`"));
    }
    Ok(Some(Workload { kind: WorkloadKind::Command, ..workload.clone() }))
}

fn job_spec(origin: &ServiceSpec, request: &CommandRequest, id: Id<Service>) -> ServiceSpec {
    let suffix = format!("-run-{}", &id.short()[..6]);
    let prefix = &origin.name[..origin.name.len().min(name::DNS_NAME_MAX - suffix.len())];
    let mut spec = ServiceSpec {
        name: format!("{prefix}{suffix}"),
        labels: origin.labels.clone(),
        task: origin.task.clone(),
        mode: Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        update: None,
        rollback: None,
        endpoint: EndpointSpec::default(),
    };
    spec.labels.retain(|label, _| {
        label.strip_prefix(ServiceOptions::PREFIX).is_none_or(|it| KEPT_OPTIONS.contains(&it))
    });
    let task = &mut spec.task;
    task.restart.condition = RestartCondition::None;
    // An alias would bring it some of the service's traffic.
    task.networks.iter_mut().for_each(|network| network.aliases.clear());
    task.component.args.clone_from(&request.args);
    task.component.env.extend(request.env.iter().cloned());
    if request.is_temporary {
        let command = Vec::from(WAITING_COMMAND.map(str::to_owned));
        task.component.args.clone_from(&command);
        let script = EntryScript { task_command: command.clone(), command, ..Default::default() };
        task.component.env.push(format!("{SKEP_ENTRY_SCRIPT}={}", script.encode()));
    }
    task.component.healthcheck =
        Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });
    spec
}

/// The warnings about volumes that belong to one task.
fn unshared_volumes(view: &View, service: &Service) -> Vec<Note> {
    view.service_settings(service)
        .anonymous_volumes()
        .map(warnings::command_without_volume)
        .collect()
}

/// Where a command runs, and as which slot.
struct Place<'a> {
    /// `None` leaves it to the scheduler.
    node: Option<&'a Node>,
    slot: Slot,
    warning: Option<Note>,
}

/// The nodes on which a service runs or ran.
struct Places<'a> {
    view: &'a View,
    service: &'a Service,
    /// Running tasks first, by slot; then the others that have started, the newest first.
    tasks: Vec<(&'a Task, &'a Node)>,
    has_local_data: bool,
    /// The task whose version `service` has, if the user has named one.
    model: Option<&'a Task>,
}

impl<'a> Places<'a> {
    fn new(view: &'a View, service: &'a Service, model: Option<&'a Task>) -> Self {
        let started = view.tasks_of(service.id).filter(|task| {
            task.status.started_at.is_some() || task.status.state == TaskState::Complete
        });
        let mut tasks = Vec::from_iter(started.filter_map(|it| Some((it, view.node(it.node?)?))));
        tasks.order_by_key(|(task, node)| {
            let is_down = node.status.state != NodeState::Ready;
            (!runs(task), is_down && runs(task), task.slot, std::cmp::Reverse(task.meta.created_at))
        });
        let settings = view.service_settings(service);
        let has_local_data = has_volumes(&service.spec)
            || settings.mounts.iter().any(|(it, _)| matches!(it.kind, MountKind::Bind { .. }))
            || settings.options.stores.values().any(|store| store.scope == Some(StoreScope::Node));
        Self { view, service, tasks, has_local_data, model }
    }

    fn choose(&self, wanted: Option<&'a Node>) -> Result<Place<'a>> {
        // The data of a slot may have moved since its task ended.
        if let Some(task) = self.model
            && let Some(node) = wanted.or_else(|| self.home_of(task))
            && (self.has_local_data || wanted.is_some() || self.check(node).is_ok())
        {
            self.check(node)?;
            let slot = if task.slot.node().is_some() { Slot::Node(node.id) } else { task.slot };
            return Ok(Place { node: Some(node), slot, warning: None });
        }
        let node = match wanted {
            Some(node) => Some(node),
            None if self.has_local_data => self.data_node()?,
            None => self.warm_node(),
        };
        node.map_or(Ok(()), |node| self.check(node))?;
        let here = self.tasks.iter().find(|(_, at)| node.is_some_and(|node| node.id == at.id));
        let slot = here.map_or_else(|| self.first_slot(node), |(task, _)| task.slot);
        let is_elsewhere = |(task, _): &(&Task, &Node)| runs(task) && task.slot != slot;
        let name = &self.service.spec.name;
        let warning = node.filter(|_| self.has_local_data).and_then(|node| {
            let host = &node.description.hostname;
            match (wanted, here) {
                (Some(_), None) => Some(warnings::command_on_other_node(host, name)),
                (None, _) if self.tasks.iter().any(is_elsewhere) => {
                    Some(warnings::command_of_one_task(name, slot, host))
                }
                _ => None,
            }
        });
        Ok(Place { node, slot, warning })
    }

    /// The node with the volumes of the slot of `task`, or else the task's own.
    fn home_of(&self, task: &Task) -> Option<&'a Node> {
        let (view, service) = (self.view, self.service);
        let mounts = Mounts::new(view, (service.id, task.slot), &service.spec, &service.meta.stack);
        view.node(mounts.home().map(|home| home.node).or(task.node)?)
    }

    fn first_slot(&self, node: Option<&Node>) -> Slot {
        match (self.service.spec.mode, node) {
            (Mode::Global | Mode::GlobalJob, Some(node)) => Slot::Node(node.id),
            (Mode::ReplicatedJob { .. }, _) => Slot::Number(0),
            _ => Slot::Number(1),
        }
    }

    /// The node with the service's local data, unless there is none yet.
    fn data_node(&self) -> Result<Option<&'a Node>> {
        let (view, service) = (self.view, self.service);
        let first = self.tasks.first();
        let slot = (service.id, self.first_slot(None));
        let mounts = Mounts::new(view, slot, &service.spec, &service.meta.stack);
        let adopted = || adopt::sources(&mounts).pop().map(|it| (it.node, it.hostname));
        let home = mounts.home().map(|it| (it.node, it.hostname)).or_else(adopted);
        match home.filter(|_| !first.is_some_and(|(task, _)| runs(task))) {
            None => Ok(first.map(|(_, node)| *node)),
            Some((node, host)) => view.node(node).map(Some).ok_or_else(|| {
                let name = &service.spec.name;
                refused(format!("the volumes of {name} are on node {host}, which was removed"))
                    .hint("choose another node with `--node`")
            }),
        }
    }

    /// A node that runs the service, preferably its current version. The scheduler places a command
    /// with reservations, unless the version depends on the node.
    fn warm_node(&self) -> Option<&'a Node> {
        let running = self.tasks.iter().filter(|(task, _)| runs(task));
        let (current, earlier): (Vec<_>, Vec<_>) =
            running.copied().partition(|(task, _)| is_up_to_date(self.view, self.service, task));
        let reserves = self.service.spec.task.reservations != Default::default();
        let mut nodes = current.iter().chain(&earlier).map(|(_, node)| *node);
        nodes.find(|node| self.check(node).is_ok()).filter(|_| !reserves || !earlier.is_empty())
    }

    fn suits(&self, node: &Node) -> bool {
        let tenant = self.view.tenant_of_service(self.service.id);
        let earlier =
            earlier_version(self.view, self.service, node).filter(|_| self.model.is_none());
        all_hold(&earlier.as_ref().unwrap_or(self.service).spec, node)
            && tenant.is_none_or(|tenant| allows_node(tenant, node))
    }

    fn check(&self, node: &Node) -> Result<()> {
        crate::query::held::check_not_held(node)?;
        let (name, host) = (&self.service.spec.name, &node.description.hostname);
        let (fault, fix) = if node.status.state != NodeState::Ready {
            ("it is not ready", "start that node")
        } else if node.spec.availability != Availability::Active {
            ("it accepts no new tasks", "make that node active")
        } else if !self.suits(node) {
            ("the service may not be placed there", "change the constraints")
        } else {
            return Ok(());
        };
        Err(refused(format!("a command of {name} cannot run on node {host}: {fault}"))
            .hint(format!("{fix}, or choose another with `--node`")))
    }
}

fn runs(task: &Task) -> bool {
    task.is_wanted() && task.status.state == TaskState::Running
}
