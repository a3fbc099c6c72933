//! What stops working on [held nodes](crate::query::held), which reach only the tasks that they
//! already know.

use std::collections::BTreeMap;

use skep_api::{Node, Note, PortConfig, PublishMode, Service, Task};

use super::data::ends;
use crate::query::held;
use crate::state::routes::merge::key;
use crate::state::{Key, View, name_some, warnings};

/// The services of a request, and its caller.
pub(super) struct Outcome<'a> {
    pub(super) after: &'a View,
    /// The services that the request writes. A port or route may move to another of them.
    pub(super) written: &'a [&'a Service],
    /// Whether every task ends, whatever its spec.
    pub(super) ends_tasks: bool,
    /// The stack that the caller is limited to. It may list nodes, but not other stacks' tasks.
    pub(super) scope: Option<&'a str>,
}

/// One line for each group of held nodes that lose the same ways to `stored`.
pub(super) fn cut_off(view: &View, stored: &Service, outcome: &Outcome<'_>) -> Vec<Note> {
    let next = outcome.after.service(stored.id).filter(|_| !outcome.ends_tasks);
    let mut groups = BTreeMap::<String, Vec<String>>::new();
    for node in view.nodes().filter(|node| node.is_held()) {
        let serving = view.tasks_of(stored.id).filter(|it| it.is_wanted() || held::has(view, it));
        let known = Vec::from_iter(serving.filter(|it| held::knows(node, it)));
        let stays = |task: &&Task| held::has(view, task) || !ends(view, task, next);
        if known.is_empty() || known.iter().any(stays) {
            continue;
        }
        let mut ways = outcome.entrances(view, stored, node);
        let is_called = outcome.has_caller(view, stored, node, &known);
        ways.extend(is_called.then(|| "calls to it by name".to_owned()));
        let Some(last) = ways.pop() else { continue };
        let ways = if ways.is_empty() { last } else { format!("{} and {last}", ways.join(", ")) };
        groups.entry(ways).or_default().push(node.description.hostname.clone());
    }
    let line = |(ways, hosts): (String, Vec<String>)| {
        let (noun, pronoun) = if hosts.len() == 1 { ("node", "it") } else { ("nodes", "them") };
        let hosts = name_some(hosts.into_iter())?;
        Some(warnings::cut_off_nodes(ways, noun, hosts, pronoun))
    };
    groups.into_iter().filter_map(line).collect()
}

impl Outcome<'_> {
    /// The ingress ports and routes of `stored` that `node` serves, and that the request keeps.
    fn entrances(&self, view: &View, stored: &Service, node: &Node) -> Vec<String> {
        let ports = stored.endpoint.ports.iter();
        let ports = ports.filter(|port| opens(node, port) && self.keeps(stored, port));
        let ports = ports.map(|port| format!("port {}/{}", port.published, port.protocol.name()));
        let own = &node.description;
        let listens = own.route_ports.enabled().any(|(port, _)| port >= own.lowest_port);
        let declared = || self.written.iter().flat_map(|it| self.after.declared_routes(it.id));
        let routes = view.routes_of(stored.id).iter();
        let routes = routes.filter(|old| listens && declared().any(|new| key(new) == key(old)));
        let routes = routes.map(|route| format!("route {route}"));
        name_some(ports).into_iter().chain(name_some(routes)).collect()
    }

    /// Whether a service still publishes `port`, which `stored` may have been given by the swarm.
    fn keeps(&self, stored: &Service, port: &PortConfig) -> bool {
        self.written.iter().any(|service| {
            service.spec.endpoint.ports.iter().any(|it| {
                let is_given = service.id == stored.id && it.published == 0;
                (it.mode, it.protocol) == (port.mode, port.protocol)
                    && (it.published == port.published || (is_given && it.target == port.target))
            })
        })
    }

    /// Whether a task on `node` shares a network with one of `known`, on which the service stays.
    fn has_caller(&self, view: &View, stored: &Service, node: &Node, known: &[&Task]) -> bool {
        let Some(next) = self.after.service_named(&stored.spec.name) else { return false };
        if view.service_settings(stored).options.is_local {
            return false;
        }
        let is_visible = |task: &Task| {
            let stack = view.stack_of(Key::Task(task.id)).unwrap_or_default();
            self.scope.is_none_or(|scope| view.is_in_scope(scope, stack))
        };
        let callers = view.tasks_on(node.id).filter(|it| held::has(view, it) && is_visible(it));
        callers.flat_map(|task| &task.addresses).any(|own| {
            known.iter().flat_map(|task| &task.addresses).any(|it| it.network == own.network)
                && next.spec.task.networks.iter().any(|it| it.target.parse() == Ok(own.network))
        })
    }
}

/// Whether `node` listens on `port` for tasks elsewhere. The managers know only one of its addresses.
fn opens(node: &Node, port: &PortConfig) -> bool {
    port.mode == PublishMode::Ingress
        && port.published >= node.description.lowest_port.max(1)
        && port.host_ip.is_none_or(|ip| {
            ip.is_loopback() || ip.is_unspecified() || ip.to_string() == node.status.addr
        })
}
