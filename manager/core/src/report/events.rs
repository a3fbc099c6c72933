//! Object events in Docker's format (semantics part 13.2, `GET /events`).
//!
//! | in the store                    | event                                           |
//! |---------------------------------|-------------------------------------------------|
//! | object created, removed         | `create`, `remove` with its name                |
//! | service, node written           | `update`, with what changed as `.old` and `.new`|
//! | service noted                   | `update` if its update advanced                 |
//! | service scaled by its load      | `update`, with the counts and a `reason`        |
//! | scheduled run begun or ended    | `run` of the service, with `due` and `state`    |
//! | task placed away from its volume| `warning` of the service, with a `message`      |
//! | network, other objects written  | nothing, or `update` of a secret or config      |
//! | route certificate obtained, not | `issue`, `renew`, `fail` of a `certificate`     |
//! | task given a node               | `create` of a container                         |
//! | task RUNNING                    | `start`                                         |
//! | task to be killed               | `kill`                                          |
//! | task ended                      | `die` with its exit code                        |
//! | task gone                       | `destroy`                                       |
//!
//! In Docker, only a task's node emits its events, as a container's. Here managers emit them all.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Node, NodeRole, NodeRuns, ScheduleStatus, Service, Task, TaskState, Time, map_of};

use crate::state::cron::zoned_time;
use crate::state::{Event, Happened, Key, TaskEvent, TaskHappened, View, VolumeWarning};
use crate::write::decide::autoscale;

/// An event of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// What kind of object it is: `service`, `node`, `network`, `secret`, `config`, or `container`
    /// for a task.
    pub kind: &'static str,
    /// What happened.
    pub action: &'static str,
    /// The object's id.
    pub id: String,
    /// Its name, and what changed.
    pub attributes: BTreeMap<String, String>,
    /// The object's stack; empty if none.
    pub stack: String,
    /// When, in cluster time.
    pub at: Time,
}

impl Told {
    /// Its scope: the swarm or one node.
    pub fn scope(&self) -> &'static str {
        if self.kind == TASK { "local" } else { "swarm" }
    }
}

const TASK: &str = "container";

/// The user-visible events of one entry, in order. `before` and `after` are the views around it.
pub fn tell(before: &View, after: &View, events: &[Event]) -> Vec<Told> {
    // An object written twice in one entry yields one event.
    let mut seen = BTreeSet::new();
    let emitted = events.iter().filter_map(|event| {
        let (kind, action, id, attributes) = match *event {
            Event::Object { key, happened } => object(before, after, key, happened)?,
            Event::Task(event) => task(before, after, event)?,
        };
        let key = match *event {
            Event::Object { key, .. } => key,
            Event::Task(event) => Key::Service(event.service),
        };
        let stack = after.stack_of(key).or_else(|| before.stack_of(key));
        let stack = stack.unwrap_or_default().to_owned();
        let emitted = Told { kind, action, id, attributes, stack, at: after.time() };
        seen.insert((emitted.kind, emitted.id.clone(), action)).then_some(emitted)
    });
    let runs = events.iter().filter_map(|event| runs(before, after, event)).flatten();
    let warnings = events.iter().filter_map(|event| volume_warning(after, event));
    emitted.chain(runs).chain(warnings).collect()
}

/// The runs whose state changed, if `event` wrote the record of a scheduled job.
fn runs(before: &View, after: &View, event: &Event) -> Option<Vec<Told>> {
    let Event::Object { key: Key::Config(record), .. } = *event else { return None };
    let (job, node, [old, new]) = match after.record_key::<NodeRuns>(record) {
        Some(key) => {
            let (job, node) = crate::query::standing::of_key(after, key)?;
            let status = |view: &View| view.get::<NodeRuns>(key).map(|it| it.status.clone());
            (job, Some(node), [before, after].map(status))
        }
        None => {
            let job = after.job_of_record(record)?;
            let status = |view: &View| view.get::<ScheduleStatus>(&job.id.to_string()).cloned();
            (job, None, [before, after].map(status))
        }
    };
    let (id, old, new) = (job.id.to_string(), old.unwrap_or_default(), new?);
    let changed = new.runs.iter().filter(|run| !old.runs.contains(run)).map(|run| {
        let mut attributes = map_of([
            ("name".to_owned(), job.spec.name.clone()),
            ("due".to_owned(), zoned_time(run.due, &new.timezone)),
            ("state".to_owned(), run.state.name().to_owned()),
        ]);
        attributes.extend(node.map(|node| ("node".to_owned(), node.id.to_string())));
        let (id, stack) = (id.clone(), job.meta.stack.clone());
        Told { kind: "service", action: "run", id, attributes, stack, at: after.time() }
    });
    Some(changed.collect())
}

/// The event of a service whose load changed its task count.
fn scaled(old: &Service, new: &Service) -> Option<Parts> {
    let (from, to) = (old.replicas()?, new.replicas()?);
    let mut changes = of_service(old, new);
    changes.push(changed("replicas", [from, to].map(|count| count.to_string())));
    let mut attributes = attributes(new.spec.name.clone(), changes);
    attributes.insert("reason".to_owned(), autoscale::reason(new, from)?);
    Some(("service", "update", new.id.to_string(), attributes))
}

type Parts = (&'static str, &'static str, String, BTreeMap<String, String>);

fn object(before: &View, after: &View, key: Key, happened: Happened) -> Option<Parts> {
    let (action, view) = match happened {
        Happened::Created => ("create", after),
        Happened::Removed => ("remove", before),
        Happened::Updated | Happened::Noted | Happened::Used => ("update", after),
    };
    let is_update = action == "update";
    let (kind, id, name, changed) = match key {
        // Docker's image events are local to a node, not swarm-wide.
        Key::Cluster(_) | Key::Authority(_) | Key::Task(_) | Key::Image(_) => return None,
        Key::Access(_) | Key::Deed(_) => return None,
        Key::Node(id) => {
            let node = view.node(id)?;
            let changed = before.node(id).filter(|_| is_update).map(|old| of_node(old, node));
            ("node", id.to_string(), node.description.hostname.clone(), changed)
        }
        Key::Service(id) if happened == Happened::Used => {
            return scaled(before.service(id)?, after.service(id)?);
        }
        Key::Service(id) => {
            let service = view.service(id)?;
            let old = before.service(id).filter(|_| is_update);
            let changed = old.map(|old| of_service(old, service));
            let is_noted = old.is_some_and(|old| old.spec_version == service.spec_version);
            if is_noted && changed.as_ref().is_none_or(|all| all.iter().all(|(.., same)| *same)) {
                return None;
            }
            ("service", id.to_string(), service.spec.name.clone(), changed)
        }
        // A network is only updated to allocate its subnet, which is internal.
        Key::Network(_) if is_update => return None,
        Key::Network(id) => ("network", id.to_string(), view.network(id)?.spec.name.clone(), None),
        Key::Secret(id) => ("secret", id.to_string(), view.secret(id)?.spec.name.clone(), None),
        Key::Config(id) if view.config(id).is_none() => {
            return crate::write::certificates::event(before, after, id);
        }
        Key::Config(id) => ("config", id.to_string(), view.config(id)?.spec.name.clone(), None),
    };
    Some((kind, action, id, attributes(name, changed.unwrap_or_default())))
}

fn attributes(name: String, changes: Vec<Changed>) -> BTreeMap<String, String> {
    let mut attributes = map_of([("name".to_owned(), name)]);
    for (what, old, new, same) in changes {
        if !same {
            attributes.insert(format!("{what}.old"), old);
            attributes.insert(format!("{what}.new"), new);
        }
    }
    attributes
}

/// An attribute, its old and new values, and whether they are equal.
type Changed = (&'static str, String, String, bool);

fn changed(what: &'static str, [old, new]: [String; 2]) -> Changed {
    let same = old == new;
    (what, old, new, same)
}

fn of_node(old: &Node, new: &Node) -> Vec<Changed> {
    let role = |node: &Node| match node.spec.role {
        NodeRole::Manager => "manager".to_owned(),
        NodeRole::Worker => "worker".to_owned(),
    };
    let state = |node: &Node| node.status.state.name().to_lowercase();
    let availability = |node: &Node| node.spec.availability.name().to_lowercase();
    let conditions = |node: &Node| {
        let names: Vec<_> = node.conditions().iter().map(|condition| condition.name()).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(",") }
    };
    vec![
        changed("conditions", [old, new].map(conditions)),
        changed("availability", [old, new].map(availability)),
        changed("role", [old, new].map(role)),
        changed("state", [old, new].map(state)),
    ]
}

fn of_service(old: &Service, new: &Service) -> Vec<Changed> {
    let replicas = |service: &Service| match service.spec.mode {
        skep_api::Mode::Replicated { replicas } => replicas.to_string(),
        _ => String::new(),
    };
    let update = |service: &Service| {
        service.update_status.as_ref().map_or("", |status| status.state.name()).to_owned()
    };
    let image = |service: &Service| service.spec.task.component.image.clone();
    vec![
        changed("image", [old, new].map(image)),
        changed("replicas", [old, new].map(replicas)),
        changed("updatestate", [old, new].map(update)),
        changed("asleep", [old, new].map(|service| service.is_asleep().to_string())),
    ]
}

fn task(before: &View, after: &View, event: TaskEvent) -> Option<Parts> {
    let (old, new) = (before.task(event.task), after.task(event.task));
    let state = |task: Option<&Task>| task.map_or(TaskState::New, |task| task.status.state);
    let (was, is) = (state(old), state(new));
    let action = match event.happened {
        TaskHappened::Removed { .. } => "destroy",
        TaskHappened::Desired if old?.kill != new?.kill => "kill",
        _ if is.is_terminal() && !was.is_terminal() => "die",
        _ if is == TaskState::Running && was < is => "start",
        _ if old.is_none_or(|task| task.node.is_none()) && new?.node.is_some() => "create",
        _ => return None,
    };
    let (task, view) = match new {
        Some(task) => (task, after),
        None => (old?, before),
    };
    let spec = view.spec_of(task)?;
    let label = |key: &str, value: String| (format!("com.docker.swarm.{key}"), value);
    let mut attributes: BTreeMap<String, String> = spec.task.component.labels.clone();
    attributes.extend([
        ("name".to_owned(), task.name(&spec.name)),
        ("image".to_owned(), spec.task.component.image.clone()),
        label("node.id", task.node.map(|node| node.to_string()).unwrap_or_default()),
        label("service.id", task.service.to_string()),
        label("service.name", spec.name.clone()),
        label("task", String::new()),
        label("task.id", task.id.to_string()),
        label("task.name", task.name(&spec.name)),
    ]);
    if action == "die" {
        let code = task.status.exit.map(|exit| exit.code.to_string());
        attributes.extend(code.map(|code| ("exitCode".to_owned(), code)));
        let why = Some(&task.status.err).filter(|err| !err.is_empty());
        attributes.extend(why.map(|why| ("error".to_owned(), why.clone())));
    }
    Some((TASK, action, task.id.to_string(), attributes))
}

/// The service's `warning` event, if `event` stored a warning.
fn volume_warning(view: &View, event: &Event) -> Option<Told> {
    let Event::Object { key: Key::Config(record), happened: Happened::Created } = *event else {
        return None;
    };
    let task = view.task(view.record_key::<VolumeWarning>(record)?.parse().ok()?)?;
    let service = view.service(task.service)?;
    let attributes = map_of([
        ("name".to_owned(), service.spec.name.clone()),
        ("task".to_owned(), task.name(&service.spec.name)),
        ("message".to_owned(), view.volume_warning(task.id)?.to_owned()),
    ]);
    let id = service.id.to_string();
    let stack = service.meta.stack.clone();
    Some(Told { kind: "service", action: "warning", id, attributes, stack, at: view.time() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skep_api::{ExitInfo, Mode, TaskStatus};

    use super::*;
    use crate::tests::cluster;
    use crate::{Change, Entry, Object, Store};

    /// The events of an entry applied to a small swarm, one per line.
    fn emitted(make: impl FnOnce(&View) -> Vec<Change>) -> Vec<String> {
        let text = "node n1\nsvc web replicas=1\ntask web.1 starting n1\ntask web.2 failed n1";
        let view = cluster(text).view();
        let mut store = Store::restore(view.snapshot()).expect("what was stored");
        let entry = Entry { time: view.time(), changes: make(&view) };
        let before = store.view();
        let events = store.apply(view.version() + 1, &entry).expect("applies");
        let line = |emitted: Told| {
            let shown = ["name", "replicas.old", "replicas.new", "exitCode", "error", "state.new"];
            let shown = shown.iter().filter_map(|key| emitted.attributes.get_key_value(*key));
            let shown: Vec<_> = shown.map(|(key, value)| format!("{key}={value}")).collect();
            format!("{} {} {} {}", emitted.scope(), emitted.kind, emitted.action, shown.join(" "))
        };
        tell(&before, &store.view(), &events).into_iter().map(line).collect()
    }

    fn web(view: &View) -> Service {
        view.service_named("web").expect("web").clone()
    }

    #[test]
    fn objects_that_change_are_reported_with_what_changed() {
        let scaled = emitted(|view| {
            let mut service = web(view);
            service.spec_version = skep_api::SpecVersion(service.meta.version);
            Arc::make_mut(&mut service.spec).mode = Mode::Replicated { replicas: 4 };
            vec![Change::Update(Object::Service(service))]
        });
        assert_eq!(scaled, ["swarm service update name=web replicas.old=1 replicas.new=4"]);
        let noted = emitted(|view| vec![Change::Update(Object::Service(web(view)))]);
        assert_eq!(noted, [""; 0], "nothing of it is a user's affair");
        let gone = emitted(|view| vec![Change::Remove(Key::Service(web(view).id))]);
        assert_eq!(gone, ["swarm service remove name=web"]);
        let down = emitted(|view| {
            let mut node = view.nodes().next().expect("n1").clone();
            node.status.state = skep_api::NodeState::Down;
            vec![Change::Update(Object::Node(node))]
        });
        assert_eq!(down, ["swarm node update name=n1 state.new=down"]);
    }

    #[test]
    fn tasks_are_reported_as_containers() {
        let find = |view: &View, slot: u64| {
            let tasks = view.tasks().find(|task| task.slot.number() == slot);
            tasks.expect("a task").clone()
        };
        let status = |state, code: Option<i32>, err: &str| TaskStatus {
            state,
            err: err.to_owned(),
            exit: code.map(|code| ExitInfo { code }),
            ..TaskStatus::default()
        };
        let mut name = String::new();
        let lines = emitted(|view| {
            let task = find(view, 1);
            name = task.name("web");
            let report = |status| Change::TaskStatus { task: task.id, status };
            vec![
                report(status(TaskState::Running, None, "")),
                Change::TaskKill { task: task.id, grace: std::time::Duration::ZERO },
            ]
        });
        assert_eq!(lines[1], format!("local container kill name={name}"));
        let failed = emitted(|view| {
            let status = status(TaskState::Failed, Some(137), "task: non-zero exit (137)");
            vec![Change::TaskStatus { task: find(view, 1).id, status }]
        });
        let expected = "local container die name={} exitCode=137 error=task: non-zero exit (137)";
        assert_eq!(failed, [expected.replace("{}", &name)]);
        let gone = emitted(|view| vec![Change::Remove(Key::Task(find(view, 2).id))]);
        assert_eq!(gone.len(), 1);
        assert!(gone[0].starts_with("local container destroy name=web.2."), "{gone:?}");
    }
}
