//! Applies changes to the tables. Each change is checked before it writes, so a failed one has no
//! effect.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{
    Config, Id, JobStatus, Meta, Node, Service, ServiceSpec, Slot, SpecVersion, Task, TaskState,
    TaskStatus, Time,
};

use super::eligibility::Fields;
use super::records::Decoded;
use super::table::{Row, Table};
use super::{SharedSpec, Tables, automation};
use crate::state::{Change, Key, Object};

/// Why an entry was refused. None of its changes was applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// An object with that ID exists.
    #[error("cannot create {key}: the id is already in use")]
    IdTaken {
        /// The object.
        key: Key,
    },
    /// Another object of its kind has the name.
    #[error("cannot write {key}: the name `{name}` is already in use")]
    NameTaken {
        /// The object.
        key: Key,
        /// The name.
        name: String,
    },
    /// The object changed after the writer read it. Read it again and retry.
    #[error("cannot write {key}: version {given} was read, but {stored} is stored")]
    Stale {
        /// The object.
        key: Key,
        /// The version that the writer read.
        given: u64,
        /// The version that is stored.
        stored: u64,
    },
    /// The object to be written is gone, or is a record whose content is damaged.
    #[error("cannot write {key}: it no longer exists")]
    Missing {
        /// The object.
        key: Key,
    },
    /// A new task's spec is no longer stored, because its service was updated or removed.
    #[error("cannot create task {task}: spec version {} of service {service} no longer exists", version.0)]
    SpecGone {
        /// The task.
        task: Id<Task>,
        /// The service it names.
        service: Id<Service>,
        /// The version of the service's spec it names.
        version: SpecVersion,
    },
    /// A service's spec was changed but its spec version was not.
    #[error("cannot write service {service}: a changed spec needs a new spec version")]
    SpecVersionReused {
        /// The service.
        service: Id<Service>,
    },
}

/// Something that happened in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// To any object but a task.
    Object {
        /// The object.
        key: Key,
        /// What happened.
        happened: Happened,
    },
    /// To a task.
    Task(TaskEvent),
}

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Happened {
    /// It was created.
    Created,
    /// It was written.
    Updated,
    /// Managers wrote a service without changing its spec.
    Noted,
    /// Managers recorded the task count that a service's load needs.
    Used,
    /// It is gone.
    Removed,
}

/// Something that happened to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskEvent {
    /// The task.
    pub task: Id<Task>,
    /// Its service.
    pub service: Id<Service>,
    /// Its slot.
    pub slot: Slot,
    /// Its node, if it has one (before, if it was removed).
    pub node: Option<Id<Node>>,
    /// What happened.
    pub happened: TaskHappened,
}

/// What happened to a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskHappened {
    /// It was created.
    Created,
    /// Its status was written.
    Status,
    /// Its desired state was raised.
    Desired,
    /// It was given addresses or a node.
    Assigned,
    /// It was replaced as a whole.
    Updated,
    /// It was removed. `wanted` says whether it was still meant to run.
    Removed {
        /// See [`Task::is_wanted`].
        wanted: bool,
    },
}

impl Tables {
    /// Advances to the next entry. Entries get distinct, increasing times even if the leaders'
    /// clocks disagree, so that tasks can be ordered by age.
    pub(super) fn advance(&mut self, version: u64, time: Time) {
        self.version = version;
        self.time = time.max(self.time.after(Duration::from_nanos(1)));
    }

    /// Applies one change; no event if it has no effect.
    pub(super) fn change(&mut self, change: &Change) -> Result<Option<Event>, ApplyError> {
        match change {
            Change::Create(object) => self.create(object).map(Some),
            Change::Update(object) => self.update(object).map(Some),
            Change::Remove(key) => Ok(self.remove(*key)),
            Change::TaskStatus { task, status } => Ok(self.task_status(*task, status)),
            Change::TaskDesired { task, desired } => Ok(self.task_desired(*task, *desired)),
            Change::TaskKill { task, grace } => Ok(self.task_kill(*task, *grace)),
            Change::ServiceDemand { service, tasks } => Ok(self.service_demand(*service, *tasks)),
            Change::Level(level) => {
                self.level = self.level.max(*level);
                Ok(None)
            }
            Change::TaskAssign { task, node, ports, addresses, generic, node_labels, status } => {
                Ok(self.write_task(*task, TaskHappened::Assigned, |next, time| {
                    if next.node.is_some() {
                        return;
                    }
                    next.node = *node;
                    next.ports.clone_from(ports);
                    next.addresses.clone_from(addresses);
                    next.generic.clone_from(generic);
                    next.node_labels.clone_from(node_labels);
                    advance_status(&mut next.status, status, time);
                }))
            }
        }
    }

    fn create(&mut self, object: &Object) -> Result<Event, ApplyError> {
        let stack = object.meta().stack.clone();
        let (version, time) = (self.version, self.time);
        let meta = Meta { version, created_at: time, updated_at: time, stack };
        match object {
            Object::Cluster(o) => create(&mut self.clusters, o, meta)?,
            Object::Authority(o) => create(&mut self.authorities, o, meta)?,
            Object::Node(o) => {
                self.nodes.check_create(o)?;
                let mut node = Node { meta, ..o.clone() };
                node.status.since = self.time;
                self.put_node(node);
            }
            Object::Network(o) => create(&mut self.networks, o, meta)?,
            Object::Secret(o) => create(&mut self.secrets, o, meta)?,
            Object::Config(o) => {
                self.config_table(o).check_create(o)?;
                self.write_config(o, meta)?;
            }
            Object::Image(o) => create(&mut self.images, o, meta)?,
            Object::Access(o) => create(&mut self.accesses, o, meta)?,
            Object::Deed(o) => create(&mut self.deeds, o, meta)?,
            Object::Service(o) => {
                self.services.check_create(o)?;
                self.check_spec(o)?;
                let job = o.job.map(|job| JobStatus { last_execution: self.time, ..job });
                self.put_service(Service { meta, job, ..o.clone() });
            }
            Object::Task(o) => {
                let mut task = Task { meta, ..o.clone() };
                task.status.at = self.time;
                let runs = (task.status.state == TaskState::Running).then_some(self.time);
                task.status.started_at = task.status.started_at.or(runs);
                let event = task_event(&task, TaskHappened::Created);
                self.add_task(task)?;
                return Ok(event);
            }
        }
        Ok(Event::Object { key: object.key(), happened: Happened::Created })
    }

    fn update(&mut self, object: &Object) -> Result<Event, ApplyError> {
        let (version, updated_at) = (self.version, self.time);
        let stack = || object.meta().stack.clone();
        let meta =
            |old: &Meta| Meta { version, created_at: old.created_at, updated_at, stack: stack() };
        match object {
            Object::Cluster(o) => update(&mut self.clusters, o, meta)?,
            Object::Authority(o) => update(&mut self.authorities, o, meta)?,
            Object::Node(o) => {
                let stored = self.nodes.check_update(o)?;
                let same = stored.status.state == o.status.state;
                let since = if same { stored.status.since } else { self.time };
                let spec_version = if stored.spec == o.spec {
                    stored.status.spec_version
                } else {
                    SpecVersion(stored.meta.version)
                };
                let mut node = Node { meta: meta(&stored.meta), ..o.clone() };
                (node.status.since, node.status.spec_version) = (since, spec_version);
                self.put_node(node);
            }
            Object::Network(o) => update(&mut self.networks, o, meta)?,
            Object::Secret(o) => update(&mut self.secrets, o, meta)?,
            Object::Config(o) => {
                let meta = meta(&self.config_table(o).check_update(o)?.meta);
                self.write_config(o, meta)?;
            }
            Object::Image(o) => update(&mut self.images, o, meta)?,
            Object::Access(o) => update(&mut self.accesses, o, meta)?,
            Object::Deed(o) => update(&mut self.deeds, o, meta)?,
            Object::Service(o) => {
                let stored = self.services.check_update(o)?;
                // Any write wakes a sleeping service, which then needs tasks.
                let same = stored.spec_version == o.spec_version
                    && !stored.is_asleep()
                    && stored.job.map(|job| job.iteration) == o.job.map(|job| job.iteration);
                let (meta, before) = (meta(&stored.meta), stored.job);
                let demand = automation::kept_demand(stored, o);
                let job = o.job.map(|job| match before {
                    Some(before) if before.iteration == job.iteration => before,
                    _ => JobStatus { last_execution: self.time, ..job },
                });
                self.check_spec(o)?;
                let mut service = Service { meta, job, demand, ..o.clone() };
                self.stamp(&mut service);
                self.put_service(service);
                let happened = if same { Happened::Noted } else { Happened::Updated };
                return Ok(Event::Object { key: object.key(), happened });
            }
            Object::Task(o) => {
                let stored = Arc::clone(self.tasks.check_update(o)?);
                if (stored.service, stored.spec_version) != (o.service, o.spec_version) {
                    let (service, version) = (o.service, o.spec_version);
                    return Err(ApplyError::SpecGone { task: o.id, service, version });
                }
                let task = Task { meta: meta(&stored.meta), slot: stored.slot, ..o.clone() };
                let event = task_event(&task, TaskHappened::Updated);
                self.put_task(&stored, task);
                return Ok(event);
            }
        }
        Ok(Event::Object { key: object.key(), happened: Happened::Updated })
    }

    fn remove(&mut self, key: Key) -> Option<Event> {
        match key {
            Key::Cluster(id) => drop(self.clusters.remove(id)?),
            Key::Authority(id) => drop(self.authorities.remove(id)?),
            Key::Node(id) => {
                let removed = self.nodes.remove(id)?;
                self.index.move_node(Some(&removed), None);
                self.fields = Fields::default();
            }
            Key::Network(id) => drop(self.networks.remove(id)?),
            Key::Secret(id) => drop(self.secrets.remove(id)?),
            Key::Config(id) => drop(self.remove_config(id)?),
            Key::Image(id) => drop(self.images.remove(id)?),
            Key::Access(id) => drop(self.accesses.remove(id)?),
            Key::Deed(id) => drop(self.deeds.remove(id)?),
            Key::Service(id) => {
                let removed = self.services.remove(id)?;
                self.index.remove_service(&removed);
                self.release_spec(id, removed.spec_version);
            }
            Key::Task(id) => {
                let removed = self.tasks.remove(id)?;
                if let Some(shared) = self.specs.get(&(removed.service, removed.spec_version)) {
                    self.index.move_task(Some(&removed), None, &shared.spec);
                }
                self.release_spec(removed.service, removed.spec_version);
                let wanted = removed.is_wanted();
                return Some(task_event(&removed, TaskHappened::Removed { wanted }));
            }
        }
        Some(Event::Object { key, happened: Happened::Removed })
    }

    fn write_config(&mut self, config: &Config, meta: Meta) -> Result<(), ApplyError> {
        let key = Key::Config(config.id);
        let decoded = Decoded::new(config).map_err(|_| ApplyError::Missing { key })?;
        if let Some(Decoded::Rotation(rotation)) = &decoded {
            self.rotate_specs(config, rotation);
        }
        self.put_config(Arc::new(Config { meta, ..config.clone() }), decoded);
        self.add_pinned_spec(config);
        Ok(())
    }

    fn task_status(&mut self, task: Id<Task>, status: &TaskStatus) -> Option<Event> {
        self.write_task(task, TaskHappened::Status, |next, time| {
            advance_status(&mut next.status, status, time);
        })
    }

    fn task_desired(&mut self, task: Id<Task>, desired: TaskState) -> Option<Event> {
        self.write_task(task, TaskHappened::Desired, |next, _| {
            next.desired = next.desired.max(desired);
        })
    }

    fn task_kill(&mut self, task: Id<Task>, grace: Duration) -> Option<Event> {
        self.write_task(task, TaskHappened::Desired, |next, _| {
            if next.is_active() {
                next.kill = Some(next.kill.map_or(grace, |before| before.min(grace)));
            }
        })
    }

    fn service_demand(&mut self, id: Id<Service>, tasks: u64) -> Option<Event> {
        let mut service = Service::clone(self.services.get(id)?);
        let demand = automation::demand(&service, tasks, self.time);
        service.demand = Some(demand);
        self.put_service(service);
        Some(Event::Object { key: Key::Service(id), happened: Happened::Used })
    }

    /// Modifies a task. There is no event if it does not exist or stays the same.
    fn write_task(
        &mut self,
        id: Id<Task>,
        happened: TaskHappened,
        write: impl FnOnce(&mut Task, Time),
    ) -> Option<Event> {
        let before = Arc::clone(self.tasks.get(id)?);
        let mut task = Task::clone(&before);
        write(&mut task, self.time);
        if task == *before {
            return None;
        }
        task.meta.version = self.version;
        task.meta.updated_at = self.time;
        let event = task_event(&task, happened);
        self.put_task(&before, task);
        Some(event)
    }

    /// Fills in the times that the writer left at zero, because only the store knows the entry's
    /// time.
    fn stamp(&self, service: &mut Service) {
        let revisions = service.history.iter_mut().map(|revision| &mut revision.until);
        let update = service.update_status.as_mut().map(|status| &mut status.started_at);
        for time in revisions.chain(update).filter(|time| **time == Time::ZERO) {
            *time = self.time;
        }
    }

    /// Refuses a spec that differs from the stored spec of the same version.
    fn check_spec(&self, service: &Service) -> Result<(), ApplyError> {
        match self.specs.get(&(service.id, service.spec_version)) {
            Some(kept) if kept.spec != service.spec => {
                Err(ApplyError::SpecVersionReused { service: service.id })
            }
            _ => Ok(()),
        }
    }

    /// Stores a service, shares its spec, and releases its previous spec.
    pub(super) fn put_service(&mut self, mut service: Service) {
        let shared = self.share_spec(service.id, service.spec_version, &service.spec);
        service.spec = shared.spec;
        if let Some(before) = self.services.get(service.id).cloned() {
            self.index.remove_service(&before);
            self.release_spec(before.id, before.spec_version);
        }
        self.index.add_service(&service, &shared.settings);
        let id = service.id;
        self.services.put(Arc::new(service));
        self.index_routes(id);
    }

    /// Stores and indexes a node.
    pub(super) fn put_node(&mut self, node: Node) {
        self.index.move_node(self.nodes.get(node.id).map(Arc::as_ref), Some(&node));
        self.fields = Fields::default();
        self.nodes.put(Arc::new(node));
    }

    /// Stores and indexes a new task.
    pub(super) fn add_task(&mut self, task: Task) -> Result<(), ApplyError> {
        let (id, service, version) = (task.id, task.service, task.spec_version);
        let missing = ApplyError::SpecGone { task: id, service, version };
        let spec = Arc::clone(&self.specs.get(&(service, version)).ok_or(missing)?.spec);
        let task = Arc::new(task);
        self.tasks.add(Arc::clone(&task))?;
        self.index.move_task(None, Some(&task), &spec);
        if let Some(shared) = self.specs.get_mut(&(service, version)) {
            shared.users += 1;
        }
        Ok(())
    }

    /// Replaces a task and updates the indexes.
    fn put_task(&mut self, before: &Task, task: Task) {
        let Some(shared) = self.specs.get(&(task.service, task.spec_version)) else { return };
        self.index.move_task(Some(before), Some(&task), &shared.spec);
        self.tasks.put(Arc::new(task));
    }

    /// Adds a reference to a spec. Returns the stored copy, so that each version is stored and
    /// parsed once.
    fn share_spec(
        &mut self,
        service: Id<Service>,
        version: SpecVersion,
        spec: &Arc<ServiceSpec>,
    ) -> SharedSpec {
        let key = (service, version);
        let kept = self.specs.get(&key).cloned();
        let mut shared = kept.unwrap_or_else(|| SharedSpec::new(Arc::clone(spec)));
        shared.users += 1;
        self.specs.insert(key, shared.clone());
        shared
    }

    /// Drops a reference to a spec, and removes the spec with the last one.
    pub(super) fn release_spec(&mut self, service: Id<Service>, version: SpecVersion) {
        let key = (service, version);
        if let Some(shared) = self.specs.get_mut(&key) {
            shared.users = shared.users.saturating_sub(1);
        }
        self.drop_if_unused(Some(key));
    }
}

fn create<T: Row>(table: &mut Table<T>, object: &T, meta: Meta) -> Result<(), ApplyError> {
    table.check_create(object)?;
    let mut object = object.clone();
    *object.meta_mut() = meta;
    table.put(Arc::new(object));
    Ok(())
}

fn update<T: Row>(
    table: &mut Table<T>,
    object: &T,
    meta: impl Fn(&Meta) -> Meta,
) -> Result<(), ApplyError> {
    let meta = meta(table.check_update(object)?.meta());
    let mut object = object.clone();
    *object.meta_mut() = meta;
    table.put(Arc::new(object));
    Ok(())
}

/// Adopts a new status, unless it goes backwards or would change a terminal state. A new state gets
/// the entry's time.
fn advance_status(status: &mut TaskStatus, new: &TaskStatus, time: Time) {
    if new.state < status.state || (new.state > status.state && status.state.is_terminal()) {
        return;
    }
    let at = if new.state > status.state { time } else { status.at };
    let runs = (new.state == TaskState::Running).then_some(time);
    let started_at = status.started_at.or(runs);
    // A manager that ends a task may not have read its node's last report.
    let restarts = status.restarts.max(new.restarts);
    let failures = status.failures.max(new.failures);
    *status = TaskStatus { at, started_at, restarts, failures, ..new.clone() };
}

fn task_event(task: &Task, happened: TaskHappened) -> Event {
    let Task { id, service, slot, node, .. } = *task;
    Event::Task(TaskEvent { task: id, service, slot, node, happened })
}
