//! What `skep up` says about a service.
//!
//! situation | statement
//! --- | ---
//! a task runs | `is running`, with the problem that its node reports
//! a task has ended | `failed` with the cause, or `is complete`
//! a task runs, and its node reports no problem with the service's ports | `is published on`
//! the same for a route's listener; HTTPS also needs a certificate | `has the route`
//! a task has not started | `is waiting`, with the reason
//! the service needs no task now | why not
//! an update was paused or rolled back | the manager's message

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use skep_api::{Mode, RoutePorts, Service, Task, TaskCause, TaskState, UpdateState};
use skep_wire::pb;

/// How long a state must last to be reported, so that a program that fails as it starts is not
/// called running.
pub(super) const SETTLE: Duration = Duration::from_millis(300);
/// The same for the ports of a program that opens its own: a node takes half a second to notice that
/// it listens on another.
const SERVER_SETTLE: Duration = Duration::from_secs(1);

/// Where the node listens.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listeners {
    pub(super) ingress: IpAddr,
    pub(super) routes: RoutePorts,
}

/// A service as the manager describes it.
pub(super) struct Observed {
    /// Its name in the compose file.
    pub(super) name: String,
    pub(super) service: Service,
    pub(super) tasks: Vec<Task>,
    pub(super) routes: Vec<pb::RouteStatus>,
    /// What its tasks wait for.
    pub(super) reason: Option<String>,
    /// When a scheduled job runs next.
    pub(super) next_run: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Statement {
    /// Tells apart tasks with the same name.
    subject: String,
    pub(super) text: String,
    /// How long it must hold to be reported.
    delay: Duration,
}

impl Statement {
    /// Whether it describes the present, and not the end of a task.
    pub(super) const fn is_state(&self) -> bool {
        !self.delay.is_zero()
    }
}

/// Reports each statement once for as long as it holds.
#[derive(Default)]
pub(super) struct Reporter {
    /// When each statement is due, or `None` once it was reported.
    due: BTreeMap<Statement, Option<Instant>>,
}

impl Reporter {
    /// Takes all statements that hold `now`, and returns those to print.
    pub(super) fn update(&mut self, statements: Vec<Statement>, now: Instant) -> Vec<String> {
        let before = std::mem::take(&mut self.due);
        let mut lines = Vec::new();
        for statement in statements {
            let first = Some(now + statement.delay);
            let mut due = before.get(&statement).copied().unwrap_or(first);
            if due.take_if(|due| *due <= now).is_some() {
                lines.push(statement.text.clone());
            }
            self.due.insert(statement, due);
        }
        lines
    }

    /// Whether a statement waits for its time.
    pub(super) fn has_pending(&self) -> bool {
        self.due.values().any(Option::is_some)
    }
}

impl Observed {
    pub(super) fn statements(&self, listeners: Listeners) -> Vec<Statement> {
        let tasks = self.tasks.iter().filter_map(|task| self.of_task(task));
        let state = |text: String, delay| Statement {
            subject: String::new(),
            text: format!("{} {text}", self.name),
            delay,
        };
        let is_handler = self.service.workload.as_ref().is_some_and(|it| it.kind.takes_requests());
        let port_delay = if is_handler { SETTLE } else { SERVER_SETTLE };
        let ports = self.ports(listeners).into_iter().map(|text| state(text, port_delay));
        let others = self.of_routes(listeners).into_iter().chain(self.of_service());
        let states = ports.chain(others.map(|text| state(text, SETTLE)));
        tasks.chain(states).collect()
    }

    /// The node's report that a published port is not open, or that the task listens on another.
    pub(super) fn port_problem(&self) -> Option<&str> {
        let ports = &self.service.endpoint.ports;
        let found = self.running().map(|task| &task.status).find(|status| {
            status.cause == Some(TaskCause::WrongTarget)
                || ports.iter().any(|port| status.closed_ports.contains(&port.published))
        });
        found.map(|status| status.err.as_str())
    }

    fn running(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(|task| task.status.state == TaskState::Running && task.is_wanted())
    }

    fn of_task(&self, task: &Task) -> Option<Statement> {
        let problem = &task.status.err;
        let (text, delay) = match task.status.state {
            TaskState::Running if !task.is_wanted() => return None,
            TaskState::Running if problem.is_empty() => ("is running".to_owned(), SETTLE),
            TaskState::Running => (format!("is running with a problem: {problem}"), SETTLE),
            TaskState::Complete => ("is complete".to_owned(), Duration::ZERO),
            TaskState::Failed | TaskState::Rejected => {
                (format!("failed: {problem}"), Duration::ZERO)
            }
            _ => return None,
        };
        let text = format!("{} {text}", task.short_name(&self.name));
        Some(Statement { subject: task.id.to_string(), text, delay })
    }

    fn of_service(&self) -> Vec<String> {
        let service = &self.service;
        let mut states = Vec::new();
        states.extend(self.reason.iter().map(|reason| format!("is waiting: {reason}")));
        states.extend(self.next_run.iter().map(|next| format!("is scheduled to run at {next}")));
        if service.is_asleep() {
            states.push("is asleep until its next request".to_owned());
        } else if service.replicas() == Some(0) {
            states.push("is scaled to 0 replicas".to_owned());
        } else if service.spec.mode == Mode::Global && self.tasks.is_empty() {
            states.push("has no task: this node does not meet its constraints".to_owned());
        }
        let update = service.update_status.as_ref().filter(|update| {
            !matches!(update.state, UpdateState::Updating | UpdateState::Completed)
        });
        states.extend(update.map(|update| format!("was not updated: {}", update.message)));
        states
    }

    /// A problem with one port withholds all, because the node names only the first few.
    fn ports(&self, listeners: Listeners) -> Vec<String> {
        if self.port_problem().is_some() {
            return Vec::new();
        }
        let ports = self.service.endpoint.ports.iter();
        let served = ports.filter(|port| self.running().any(|task| task.ports.contains(port)));
        let published = served.filter(|port| port.published != 0).map(|port| {
            let at = SocketAddr::new(port.host_ip.unwrap_or(listeners.ingress), port.published);
            format!("is published on {at} ({})", port.protocol.name())
        });
        published.collect()
    }

    fn of_routes(&self, listeners: Listeners) -> Vec<String> {
        let Some(task) = self.running().next() else { return Vec::new() };
        let RoutePorts { http, https } = listeners.routes;
        let mut states = Vec::new();
        for pb::RouteStatus { host, path, certificate, errors, closed_ports, .. } in &self.routes {
            let https = if certificate.is_empty() { 0 } else { https };
            for (scheme, port) in [("http", http), ("https", https)] {
                let is_closed =
                    closed_ports.contains(&port.into()) || task.status.closed_ports.contains(&port);
                if port != 0 && !is_closed {
                    states.push(format!("has the route {scheme}://{host}:{port}{path}"));
                }
            }
            let failure = |error| format!("has a problem with the route {host}{path}: {error}");
            states.extend(errors.iter().map(failure));
        }
        states
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Id, PortConfig, ServiceSpec, Slot};

    use super::*;

    const TAKEN: &str = "port 8080 is in use";
    const ROUTE_TAKEN: &str = "port 80 is in use";
    const WRONG: &str = "the published port leads to port 81, but the task listens on port 3000";

    fn web(state: TaskState, problem: &str) -> Observed {
        let spec = ServiceSpec { mode: Mode::Replicated { replicas: 1 }, ..Default::default() };
        let mut service = Service::new(Id::from_u128(1), spec);
        service.endpoint.ports =
            vec![PortConfig { published: 8080, target: 80, ..Default::default() }];
        let mut task = Task::new(Id::from_u128(2), &service, Slot::Number(1));
        task.ports.clone_from(&service.endpoint.ports);
        task.status.state = state;
        task.status.err = problem.to_owned();
        match problem {
            TAKEN => task.status.closed_ports.push(8080),
            ROUTE_TAKEN => task.status.closed_ports.push(80),
            WRONG => task.status.cause = Some(TaskCause::WrongTarget),
            _ => {}
        }
        let route = pb::RouteStatus { host: "a.localhost".to_owned(), ..Default::default() };
        Observed {
            name: "web".to_owned(),
            service,
            tasks: vec![task],
            routes: vec![route],
            reason: None,
            next_run: None,
        }
    }

    fn statements(service: &Observed) -> Vec<Statement> {
        service.statements(Listeners { ingress: [127, 0, 0, 1].into(), routes: Default::default() })
    }

    #[test]
    fn only_open_ports_of_running_tasks_are_announced() {
        let texts = |state, problem| {
            Vec::from_iter(statements(&web(state, problem)).into_iter().map(|it| it.text))
        };
        let published = "web is published on 127.0.0.1:8080 (tcp)";
        let route = "web has the route http://a.localhost:80";
        assert_eq!(texts(TaskState::Running, ""), ["web.1 is running", published, route]);
        assert!(texts(TaskState::Starting, "").is_empty());
        assert_eq!(texts(TaskState::Rejected, "no image"), ["web.1 failed: no image"]);
        assert_eq!(
            texts(TaskState::Running, TAKEN),
            ["web.1 is running with a problem: port 8080 is in use", route]
        );
        assert_eq!(
            texts(TaskState::Running, ROUTE_TAKEN),
            ["web.1 is running with a problem: port 80 is in use", published]
        );
        assert!(!texts(TaskState::Running, WRONG).iter().any(|text| text == published));
    }

    #[test]
    fn a_state_is_reported_once_and_only_if_it_lasts() {
        let start = Instant::now();
        let mut reporter = Reporter::default();
        let mut look = |state, settles: u32| {
            reporter.update(statements(&web(state, "")), start + SETTLE * settles).len()
        };
        assert_eq!(look(TaskState::Running, 0), 0);
        assert_eq!(look(TaskState::Failed, 0), 1);
        assert_eq!(look(TaskState::Failed, 1), 0);
        assert_eq!(look(TaskState::Running, 1), 0);
        assert_eq!(look(TaskState::Running, 2), 2);
        assert_eq!(look(TaskState::Running, 5), 1);
        assert_eq!(look(TaskState::Running, 9), 0);
    }
}
