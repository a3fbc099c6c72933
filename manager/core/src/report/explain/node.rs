//! Why nodes cannot run a pending task.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use skep_api::{
    Availability, Bytes, Generic, Id, NanoCpus, Node, NodeState, OrderBy, ServiceSpec, SpecVersion,
    Task,
};

use crate::query::constraint::Constraint;
use crate::query::devices;
use crate::query::mounts::Mounts;
use crate::query::node_labels::LabelReads;
use crate::state::{View, host_ports};
use crate::write::admit::open_port;
use crate::write::backup::awaits_restore;
use crate::write::decide::{Filter, is_forgotten, verdicts};
use crate::write::volumes::warning::waits_for_volume;

/// The most nodes listed, closest match first.
const NODES_MAX: usize = 10;

/// What to do about a task that waits for a node that is lost.
const WAIT_HINT: &str = "`skep problems` lists your choices";

/// A node and its first failed filter.
type Verdict<'a> = (&'a Node, Option<Filter>);

/// Cached verdicts, shared by all tasks of one service and spec version.
#[derive(Default)]
pub(super) struct VerdictCache<'a> {
    verdicts: BTreeMap<SpecVersion, Vec<Verdict<'a>>>,
    lines: BTreeMap<SpecVersion, Vec<String>>,
}

impl<'a> VerdictCache<'a> {
    /// Each node's first failure: `n2: insufficient memory (needs 2GiB, 1.2GiB free)`. Only the
    /// slot's own node for a task of a global service.
    pub(super) fn lines(&mut self, view: &'a View, task: &Task) -> Vec<String> {
        if is_forgotten(view, task) {
            let line = "is not retried because its service was updated (--compat=swarm)";
            return vec![line.to_owned()];
        }
        let version = task.spec_version;
        let verdicts = self.verdicts.entry(version).or_insert_with(|| verdicts(view, task));
        let line_of = |id: Id<Node>| {
            let at = verdicts.binary_search_by_key(&id, |(node, _)| node.id).ok()?;
            Some(line(view, task, verdicts.get(at)?))
        };
        match task.slot.node() {
            Some(own) => Vec::from_iter(line_of(own)),
            None if waits_for_volume(task) => {
                let mounts = Mounts::of(view, task);
                let home = mounts.as_ref().and_then(Mounts::home);
                let way_out = match mounts.as_ref().is_some_and(awaits_restore) {
                    true => Some("run `skep backup restore` again, or add `--abandon`".to_owned()),
                    false => Some(WAIT_HINT.to_owned()),
                };
                home.and_then(|home| line_of(home.node)).into_iter().chain(way_out).collect()
            }
            None => {
                let lines = self.lines.entry(version);
                lines.or_insert_with(|| nearest(view, task, verdicts)).clone()
            }
        }
    }
}

/// The closest matches, and the number of other nodes.
fn nearest(view: &View, task: &Task, verdicts: &[Verdict<'_>]) -> Vec<String> {
    if verdicts.is_empty() {
        return vec!["no node is available".to_owned()];
    }
    let mut nodes: Vec<_> = verdicts.iter().collect();
    // Filters run in order, so a node that fails a later one is a closer match.
    nodes.order_by_key(|(node, filter)| {
        (Reverse(filter.unwrap_or(LAST)), &node.description.hostname, node.id)
    });
    let listed = nodes.iter().take(NODES_MAX);
    let mut lines: Vec<_> = listed.map(|verdict| line(view, task, verdict)).collect();
    if nodes.len() > NODES_MAX {
        lines.push(format!("and {} more nodes that are no better suited", nodes.len() - NODES_MAX));
    }
    lines
}

fn line(view: &View, task: &Task, (node, filter): &Verdict<'_>) -> String {
    let reason = match (filter, view.spec_of(task)) {
        (Some(filter), Some(spec)) => reason(view, task, spec, node, *filter),
        _ => "has capacity and will be chosen next".to_owned(),
    };
    format!("{}: {reason}", node.description.hostname)
}

/// The last filter to run.
const LAST: Filter = Filter::MaxReplicas;

fn reason(view: &View, task: &Task, spec: &ServiceSpec, node: &Node, filter: Filter) -> String {
    match filter {
        Filter::Ready => not_ready(node),
        Filter::Compiler => format!(
            "has no compiler, and no manager compiles for its wasmtime {}; upgrade it to the \
             managers' version of Skep, and run the default build on a manager",
            node.description.engine.wasmtime_version().escape_debug()
        ),
        Filter::Resources => lacking(view, spec, node).join(", "),
        Filter::Constraints => {
            let texts = crate::query::constraint::of(spec);
            let mut failing =
                texts.filter(|text| Constraint::parse(text).is_ok_and(|one| !one.holds(node)));
            match failing.next() {
                Some(text) => format!("does not meet {text}"),
                None => "is not in an open stage of the roll-out".to_owned(),
            }
        }
        Filter::Restore => {
            "lacks the service's data until `skep backup restore` is complete".into()
        }
        Filter::HeldStore => "cannot use a store until the store's home is upgraded".to_owned(),
        Filter::Files => "lacks the files that the task has on another node".to_owned(),
        Filter::Blobs => "lacks the blobs of the other replicas; a bucket shares them".to_owned(),
        Filter::Tenant => "is not allowed by the tenant's policy".to_owned(),
        Filter::Capabilities => {
            let mut missing = Filter::needs(view, task);
            missing.retain(|name| !node.description.has(name));
            format!("lacks {}", missing.join(", "))
        }
        Filter::Labels => LabelReads::of_task(view, task, spec).obstacle(node).unwrap_or_default(),
        Filter::Devices => {
            let missing = devices::missing(node, devices::of(view, task));
            let path = missing.map_or("", |device| device.source.as_str());
            format!("does not offer {path}; start its daemon with `--allow-device {path}`")
        }
        Filter::DevicesInUse => port_in_use(view, task, node),
        Filter::LowPorts => {
            let lowest = node.description.lowest_port;
            let low = host_ports(&task.ports).map(|(_, port)| port).min().unwrap_or_default();
            format!(
                "cannot open ports below {lowest}; run `{}` there and restart its daemon",
                open_port(low)
            )
        }
        Filter::HostPorts => {
            let mut taken = host_ports(&task.ports)
                .filter(|(protocol, port)| view.host_port_holders(node.id, *protocol, *port) > 0)
                .map(|(protocol, port)| format!("port {port}/{} is in use", protocol.name()));
            taken.next().unwrap_or_else(|| "a port is in use".to_owned())
        }
        Filter::MaxReplicas => format!(
            "has {} tasks of the service; the limit is {}",
            view.spread(task.service, node.id),
            spec.task.placement.max_replicas
        ),
    }
}

/// Names the serial port that is taken, and its holder if that has the same owner.
fn port_in_use(view: &View, task: &Task, node: &Node) -> String {
    let taken = devices::of(view, task).iter().find_map(|device| {
        Some((&device.source, devices::holder(view, node, std::slice::from_ref(device), None)?))
    });
    let Some((path, holder)) = taken else { return "a device is in use".to_owned() };
    let owner = view.service(task.service).map(|service| &service.meta.stack);
    match view.service(holder.service).filter(|other| Some(&other.meta.stack) == owner) {
        Some(other) => format!("{path} is in use by {}", holder.short_name(&other.spec.name)),
        None => format!("{path} is in use"),
    }
}

/// Why a global service has no new task there.
pub(super) fn closed(node: &Node) -> String {
    let takes = crate::query::nodes::is_ready(node);
    if takes { "does not meet the constraints".to_owned() } else { not_ready(node) }
}

fn not_ready(node: &Node) -> String {
    let state = match (node.status.state, node.spec.availability) {
        _ if node.is_held() => return "needs an upgrade".to_owned(),
        (NodeState::Ready, Availability::Pause) => return "is paused".to_owned(),
        (NodeState::Ready, _) => return "is drained".to_owned(),
        (state, _) => state.name().to_lowercase(),
    };
    match node.status.message.as_str() {
        "" => format!("is {state}"),
        message => format!("is {state} ({message})"),
    }
}

/// The resources that a node lacks.
fn lacking(view: &View, spec: &ServiceSpec, node: &Node) -> Vec<String> {
    let (has, load) = (&node.description, view.load(node.id));
    let wants = &spec.task.reservations;
    let mut lacking = Vec::new();
    if let Some(max) = has.tasks_max.filter(|max| load.tasks >= *max) {
        lacking.push(format!("has reached its task limit ({max})"));
    }
    let cpus = NanoCpus(has.cpus.0.saturating_sub(load.cpus.0));
    if wants.cpus > cpus {
        lacking.push(insufficient("CPU", wants.cpus, cpus));
    }
    let memory = Bytes(has.memory.0.saturating_sub(load.memory.0));
    if wants.memory > memory {
        lacking.push(insufficient("memory", wants.memory, memory));
    }
    for (kind, wanted) in &wants.generic {
        let given = view.tasks_on(node.id).filter(|task| task.is_active());
        let used: u64 = given.filter_map(|task| task.generic.get(kind)).map(Generic::amount).sum();
        let free = has.generic.get(kind).map_or(0, Generic::amount).saturating_sub(used);
        if *wanted > free {
            lacking.push(insufficient(kind, wanted, free));
        }
    }
    lacking
}

fn insufficient(
    what: &str,
    wanted: impl std::fmt::Display,
    free: impl std::fmt::Display,
) -> String {
    format!("insufficient {what} (needs {wanted}, {free} free)")
}
