//! The targets of a published port.

use std::sync::Arc;

use skep_api::PortRoute;
use tokio::sync::watch;

use super::Entrance;
use crate::ingress::balance::Targets;
use crate::ingress::scale_to_zero::TaskWait;

/// A published port's current targets.
pub(super) struct Route {
    pub(super) port: Arc<PortRoute>,
    pub(super) targets: Targets,
    /// Of the backend of routes: whether a request can start a task while there is none.
    pub(super) scales_to_zero: bool,
}

impl Route {
    pub(super) fn new(port: Arc<PortRoute>, entrance: &Entrance) -> Self {
        let loads = entrance.fabric.loads();
        let tasks = port.tasks.iter().map(|task| loads.target(task.task, task.node, None));
        let meter = entrance.meters.of(port.service, &port.name);
        let mut targets =
            Targets { balance: port.balance, all: tasks.collect(), meter, demand: None };
        targets.may_sleep(loads, port.service, port.sleeps);
        Self { targets, port, scales_to_zero: false }
    }
}

/// A client's wait for a task.
pub(super) struct Waiting {
    route: watch::Receiver<Arc<Route>>,
    task_wait: TaskWait,
}

impl Waiting {
    /// Starts the wait, with the route's timeout.
    pub(super) fn new(route: watch::Receiver<Arc<Route>>) -> Self {
        let now = route.borrow().clone();
        let wait = now.port.wait.max(crate::sockets::resume_left());
        Self { route, task_wait: TaskWait::new(wait, now.targets.demand.clone()) }
    }

    /// Waits until the port may have a target, and returns its route; `None` on timeout or if the
    /// port is closed.
    pub(super) async fn next(&mut self) -> Option<Arc<Route>> {
        self.task_wait.next(self.route.changed()).await?;
        Some(self.route.borrow_and_update().clone())
    }
}
