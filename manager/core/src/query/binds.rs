//! Which nodes accept a task's bind mounts.
//!
//! A node declares the directories of its `--allow-bind`, but only the node itself sees whether a path
//! exists and where its links lead. The scheduler therefore avoids a node that refuses a path as it is
//! written, and still uses that node as a last resort.  A node that has declared nothing counts as
//! accepting.

use skep_api::{Bytes, Error, Mount, MountKind, Node, Result, ServiceSpec, Task, excerpt};

use super::constraint::all_hold;
use crate::state::{ServiceSettings, View};

/// The mounts of [`ServiceSettings`].
pub(crate) type Mounts = [(Mount, Option<Bytes>)];

pub(crate) fn sources(mounts: &Mounts) -> impl Iterator<Item = &str> {
    mounts.iter().filter_map(|(mount, _)| match &mount.kind {
        MountKind::Bind { source } => Some(source.as_str()),
        _ => None,
    })
}

/// The first source among `mounts` that the node does not allow.
pub(crate) fn refused_in<'a>(mounts: &'a Mounts, node: &Node) -> Option<&'a str> {
    sources(mounts).find(|source| node.description.refuses_bind(source))
}

/// The same for the mounts of a task.
pub(crate) fn refused<'a>(view: &'a View, task: &Task, node: &Node) -> Option<&'a str> {
    refused_in(&view.task_settings(task)?.mounts, node)
}

/// Fails if every node within the constraints of `spec` refuses one of its binds. `locate` returns the
/// path that a source leads to on a node, as far as the caller knows, or `None` if it is missing there.
pub fn check_binds(
    view: &View,
    spec: &ServiceSpec,
    locate: &dyn Fn(&Node, &str) -> Option<String>,
) -> Result<()> {
    let mounts = ServiceSettings::parse(spec).mounts;
    let refusal = |node: &Node, source: &str| match locate(node, source) {
        Some(path) if !node.description.refuses_bind(&path) => None,
        None if !node.description.refuses_bind(source) => Some(("does not exist on", "create it")),
        _ => Some(("is not allowed by", "start a node with `--allow-bind DIRECTORY`")),
    };
    let mut first = None;
    for node in view.nodes().filter(|node| all_hold(spec, node)) {
        let found = sources(&mounts).find_map(|it| Some((it, refusal(node, it)?, node)));
        let Some(found) = found else { return Ok(()) };
        first.get_or_insert(found);
    }
    let Some((source, (why, fix), node)) = first else { return Ok(()) };
    let (name, source, node) = (&spec.name, excerpt(source), &node.description.hostname);
    Err(Error::invalid(format!(
        "service {name}: no node accepts its bind mounts; `{source}` {why} node {node}"
    ))
    .hint(format!("{fix}, or use a volume or a config")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Change, Object};
    use crate::tests::{Cluster, cluster};

    /// Only `n2` allows a directory, `/srv`.
    fn swarm() -> Cluster {
        let mut swarm = cluster("node n1\nnode n2\nnode n3\nsvc web replicas=0");
        let nodes = Vec::from_iter(swarm.view().nodes().cloned());
        for mut node in nodes {
            let allowed = (node.description.hostname == "n2").then_some("/srv");
            node.description.advertise(&["wasip2"], &["http", "command"], &[]);
            node.description.allow_binds(allowed);
            swarm.apply(vec![Change::Update(Object::Node(node))]);
        }
        swarm
    }

    fn binding(swarm: &Cluster, source: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::clone(&swarm.view().service_named("web").unwrap().spec);
        let kind = MountKind::Bind { source: source.to_owned() };
        spec.task.component.mounts.push(Mount { kind, target: "/x".to_owned(), read_only: false });
        spec
    }

    #[test]
    fn a_bind_is_refused_only_if_no_eligible_node_accepts_it() {
        let swarm = swarm();
        let locate = |_: &Node, source: &str| match source {
            "/srv/missing" => None,
            "/link" => Some("/srv/a".to_owned()),
            _ => Some(source.to_owned()),
        };
        for (source, constraint, expected) in [
            ("/srv/a", "node.hostname!=n1", ""),
            ("/link", "node.hostname==n2", ""),
            ("/etc", "node.hostname==absent", ""),
            ("/etc", "node.hostname==n2", "`/etc` is not allowed by node n2"),
            ("/srv/a", "node.hostname==n1", "`/srv/a` is not allowed by node n1"),
            ("/srv/missing", "node.hostname==n2", "`/srv/missing` does not exist on node n2"),
        ] {
            let mut spec = binding(&swarm, source);
            spec.task.placement.constraints = vec![constraint.to_owned()];
            let error = check_binds(&swarm.view(), &spec, &locate).err().map(|it| it.message);
            let reason = error.as_ref().and_then(|it| it.split_once("; ")).map_or("", |it| it.1);
            assert_eq!(reason, expected, "{source} {constraint}");
        }
    }

    #[test]
    fn a_node_that_refuses_a_bind_is_the_last_resort() {
        for (source, refusing) in [("/srv/a", 0), ("/link", 3)] {
            let mut swarm = swarm();
            let mut spec = binding(&swarm, source);
            spec.name = "app".to_owned();
            spec.mode = skep_api::Mode::Replicated { replicas: 3 };
            let admitted = crate::admit_create_service(&swarm.view(), spec, &mut swarm.ids);
            swarm.apply(admitted.unwrap().changes);
            swarm.run("run");
            let view = swarm.view();
            let placed = view.tasks().map(|it| (it, view.node(it.node.unwrap()).unwrap()));
            let refusals = Vec::from_iter(placed.map(|(task, node)| refused(&view, task, node)));
            assert_eq!((refusals.len(), refusals.iter().flatten().count()), (3, refusing));
        }
    }
}
