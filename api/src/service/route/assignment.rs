//! How routes reach nodes: two items per service, the same for every node.
//!
//! [`ServiceRoutes`] changes with the service's label and [`RouteBackend`] with its tasks, so a task
//! change neither resends nor rebuilds any route.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RouteSpec;
use crate::{
    Balance, Id, Node, PortRoute, Protocol, RoutedTask, Secret, Service, Sleeps, Task, WorkloadKind,
};

/// The routes of one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRoutes {
    /// The service.
    pub service: Id<Service>,
    /// Its routes.
    pub routes: Vec<RouteSpec>,
    /// The secret item for each name in a `basic_auth`. A route whose name is missing admits no one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub password_files: BTreeMap<String, Id<Secret>>,
    /// The ID of the tenant that is charged for hashing and compression, if the routes have options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// The tasks behind a service's routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBackend {
    /// Whether a request can start a task while there is none.
    pub scales_to_zero: bool,
    service: Id<Service>,
    name: String,
    is_handler: bool,
    round_robin: bool,
    wait: Duration,
    idle: Option<Duration>,
    tasks: Vec<(Id<Task>, Id<Node>)>,
}

impl ServiceRoutes {
    /// The `routes` of `service`.
    pub fn new(service: Id<Service>, routes: Vec<RouteSpec>) -> Self {
        Self { service, routes, password_files: BTreeMap::new(), tenant: None }
    }
}

impl RouteBackend {
    /// The service.
    pub fn service(&self) -> Id<Service> {
        self.service
    }

    /// The node of each task.
    pub fn nodes(&self) -> impl Iterator<Item = Id<Node>> {
        self.tasks.iter().map(|(_, node)| *node)
    }
}

impl From<PortRoute> for RouteBackend {
    fn from(port: PortRoute) -> Self {
        Self {
            scales_to_zero: false,
            service: port.service,
            name: port.name,
            is_handler: port.kind.is_some_and(WorkloadKind::takes_requests),
            round_robin: port.balance == Balance::RoundRobin,
            wait: port.wait,
            idle: port.sleeps.map(|sleeps| sleeps.idle),
            tasks: port.tasks.iter().map(|task| (task.task, task.node)).collect(),
        }
    }
}

/// Nodes balance a backend like a published port with the number 0.
impl From<RouteBackend> for PortRoute {
    fn from(backend: RouteBackend) -> Self {
        let RouteBackend { service, name, is_handler, round_robin, wait, idle, tasks, .. } =
            backend;
        Self {
            published: 0,
            protocol: Protocol::Tcp,
            target: 0,
            service,
            name,
            kind: is_handler.then_some(WorkloadKind::Http),
            balance: if round_robin { Balance::RoundRobin } else { Balance::LeastLoaded },
            wait,
            proxy_protocol: false,
            sleeps: idle.map(|idle| Sleeps { idle, wait }),
            tasks: tasks.into_iter().map(|(task, node)| RoutedTask { task, node }).collect(),
        }
    }
}
