//! A node's side of its session with the managers (semantics part 8), around its worker.
//!
//! During a session it sends heartbeats, receives assignments and sends reports, one request at a
//! time. Any failure ends the session; it reconnects with bounded backoff.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_api::{Id, Node, NodeDescription, Task, TaskReport, Time};
use skep_worker_core::{Contact, Kept};

use crate::clients::Clients;
use crate::machine::Machine;
use crate::network::{Message, Session};
use crate::worker::{Turn, Worker};

/// The response timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MIN_MS: u64 = 100;
const BACKOFF_MAX_MS: u64 = 8_000;
/// The heartbeat interval.
pub(crate) const BEAT: Duration = Duration::from_secs(1);

/// A machine.
pub(crate) struct Agent {
    pub(crate) node: Id<Node>,
    pub(crate) description: NodeDescription,
    pub(crate) skew_ms: u64,
    /// Its process, while there is one.
    pub(crate) worker: Option<Worker>,
    /// The assignments cached on its disk while the process is down.
    pub(crate) cached: Option<Kept>,
    /// Its process has this while there is one.
    machine: Machine,
    /// The clients at this node.
    pub(crate) clients: Clients,
    pub(crate) reports_resuming: bool,
    link: Link,
    tries: u32,
    /// The start of its uninterrupted session.
    pub(crate) linked_since: Option<Time>,
}

enum Link {
    None { retry_at: Time },
    Opening { manager: usize, until: Time },
    Open(Open),
}

struct Open {
    manager: usize,
    session: Session,
    /// Assignment messages received.
    taken: u64,
    beat_at: Time,
    /// The heartbeat response deadline.
    beat_until: Option<Time>,
    reporting: Option<(Time, Vec<TaskReport>)>,
    /// The resuming tasks that it last sent.
    resuming: Option<BTreeSet<Id<Task>>>,
    /// The readiness for updates that it last sent.
    readiness: Option<skep_api::ReadinessReport>,
    /// The deadline for the first assignments.
    first_until: Time,
}

/// Messages that a node sends, with the manager each goes to.
pub(crate) type Sent = Vec<(usize, Message)>;

impl Agent {
    pub(crate) fn new(node: Id<Node>, description: NodeDescription, skew_ms: u64) -> Self {
        Self {
            node,
            description,
            skew_ms,
            worker: Some(Worker::start(Time::ZERO, skew_ms, Default::default(), None)),
            cached: None,
            machine: Machine::default(),
            clients: Clients::default(),
            reports_resuming: false,
            link: Link::None { retry_at: Time::ZERO },
            tries: 0,
            linked_since: None,
        }
    }

    /// Its process ends; the disk keeps compiled code and cached assignments.
    pub(crate) fn crash(&mut self, now: Time) {
        if let Some(worker) = self.worker.take() {
            self.description.compiled = worker.compiled().clone();
            self.cached = Some(worker.cached(now));
            self.machine = worker.machine;
        }
        self.clients = Clients::default();
        self.link = Link::None { retry_at: Time::ZERO };
        self.linked_since = None;
    }

    pub(crate) fn start(&mut self, now: Time) {
        let compiled = self.description.compiled.clone();
        let machine = std::mem::take(self.machine());
        self.worker = Some(Worker::start(now, self.skew_ms, compiled, self.cached.take()));
        *self.machine() = machine;
        self.tries = 0;
    }

    pub(crate) fn machine(&mut self) -> &mut Machine {
        self.worker.as_mut().map_or(&mut self.machine, |worker| &mut worker.machine)
    }

    /// Handles a message.
    pub(crate) fn take(&mut self, message: Message, turn: &mut Turn<'_>) {
        let Some(worker) = &mut self.worker else { return };
        match (message, &mut self.link) {
            (Message::Opened(from, session), Link::Opening { manager, .. }) if from == *manager => {
                self.link = Link::Open(Open {
                    manager: from,
                    session,
                    taken: 0,
                    beat_at: turn.now,
                    beat_until: None,
                    reporting: None,
                    resuming: None,
                    readiness: None,
                    first_until: turn.now.after(RESPONSE_TIMEOUT),
                });
                self.linked_since = Some(turn.now);
                worker.contact(Contact::Managed, turn);
            }
            (Message::Heard(of), Link::Open(open)) if of == open.session => open.beat_until = None,
            (Message::Reported(of), Link::Open(open)) if of == open.session => {
                open.reporting = None
            }
            (Message::Assign(of, place, assignments), Link::Open(open)) if of == open.session => {
                if place != open.taken {
                    return self.lose(turn);
                }
                open.taken += 1;
                self.tries = 0;
                worker.assigned(*assignments, turn);
            }
            (Message::Over(of), Link::Open(open)) if of == open.session => self.lose(turn),
            _ => {}
        }
    }

    /// Registers again, because its description has changed.
    pub(crate) fn reopen(&mut self, turn: &mut Turn<'_>) {
        if !matches!(self.link, Link::None { .. }) {
            self.lose(turn);
        }
    }

    /// The session is over, or none could be opened.
    fn lose(&mut self, turn: &mut Turn<'_>) {
        let pause = (BACKOFF_MIN_MS << self.tries.min(10)).min(BACKOFF_MAX_MS);
        let retry_at = turn.now.after(Duration::from_millis(pause));
        self.tries += 1;
        self.linked_since = None;
        let before = std::mem::replace(&mut self.link, Link::None { retry_at });
        let Some(worker) = &mut self.worker else { return };
        if let Link::Open(Open { reporting: Some((_, reports)), .. }) = before {
            worker.requeue(reports);
        }
        if self.tries > 1 {
            worker.contact(Contact::CutOff, turn);
        }
    }

    /// Does what is due. `leaders` are the managers that would respond.
    pub(crate) fn pass(&mut self, leaders: &[usize], turn: &mut Turn<'_>) -> Sent {
        let mut sent = Sent::new();
        let Some(worker) = &mut self.worker else { return sent };
        worker.pass(self.node, turn);
        match &mut self.link {
            Link::None { retry_at } if *retry_at <= turn.now => match turn.chance.any(leaders) {
                Some(manager) => {
                    self.description.compiled = worker.compiled().clone();
                    let until = turn.now.after(RESPONSE_TIMEOUT);
                    self.link = Link::Opening { manager, until };
                    let description = Box::new(self.description.clone());
                    sent.push((manager, Message::Open(self.node, description)));
                }
                None => self.lose(turn),
            },
            Link::Opening { until, .. } if *until <= turn.now => self.lose(turn),
            Link::Open(open) if open.is_stuck(turn.now) => self.lose(turn),
            Link::Open(open) => {
                if open.beat_at <= turn.now {
                    open.beat_at = turn.now.after(BEAT);
                    open.beat_until.get_or_insert(turn.now.after(RESPONSE_TIMEOUT));
                    sent.push((open.manager, Message::Beat(self.node, open.session)));
                }
                let used = self.clients.report_usage(turn.now);
                if !used.is_empty() {
                    sent.push((open.manager, Message::Use(self.node, open.session, used)));
                }
                let resuming = self.reports_resuming.then(|| worker.resuming());
                let news = resuming.clone().filter(|_| resuming != open.resuming);
                if open.reporting.is_none() && (worker.has_reports() || news.is_some()) {
                    let reports = worker.reports(turn.now);
                    let message = Message::Report(self.node, open.session, reports.clone(), news);
                    open.resuming = resuming;
                    open.reporting = Some((turn.now.after(RESPONSE_TIMEOUT), reports));
                    sent.push((open.manager, message));
                }
                let is_settled = self.linked_since.is_some_and(|at| turn.now.since(at) >= BEAT / 2);
                if is_settled && worker.wanted().update_guards().next().is_some() {
                    sent.extend(open.report_readiness(self.node, worker, turn.now));
                }
            }
            Link::None { .. } | Link::Opening { .. } => {}
        }
        sent
    }

    /// Whether it has its assignments, and managers have stored all that it has to report.
    pub(crate) fn has_reported_all(&self) -> bool {
        let (Some(worker), Link::Open(open)) = (&self.worker, &self.link) else { return false };
        open.taken > 0
            && open.reporting.is_none()
            && !worker.has_reports()
            && open.resuming == Some(worker.resuming())
    }

    /// Skips unobserved time.
    pub(crate) fn sleep(&mut self, by: Duration) {
        if let Some(worker) = &mut self.worker {
            worker.sleep(by);
        }
        self.clients = Clients::default();
        self.linked_since = self.linked_since.map(|at| at.after(by));
        if let Link::Open(open) = &mut self.link {
            open.beat_at = open.beat_at.after(by);
            open.first_until = open.first_until.after(by);
            open.beat_until = open.beat_until.map(|at| at.after(by));
            if let Some((until, _)) = &mut open.reporting {
                *until = until.after(by);
            }
        }
    }
}

impl Open {
    fn report_readiness(
        &mut self,
        node: Id<Node>,
        worker: &Worker,
        now: Time,
    ) -> Option<(usize, Message)> {
        let report = &worker.updates.report;
        if self.reporting.is_some() || self.readiness.as_ref() == Some(report) {
            return None;
        }
        self.readiness = Some(report.clone());
        self.reporting = Some((now.after(RESPONSE_TIMEOUT), Vec::new()));
        Some((self.manager, Message::Readiness(node, self.session, report.clone())))
    }

    fn is_stuck(&self, now: Time) -> bool {
        let late = |until: Option<Time>| until.is_some_and(|until| until <= now);
        let reports = self.reporting.as_ref().map(|(until, _)| *until);
        let first = (self.taken == 0).then_some(self.first_until);
        late(self.beat_until) || late(reports) || late(first)
    }
}
