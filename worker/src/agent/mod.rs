//! The session with the managers' dispatcher (semantics part 8).
//!
//! During a session the agent sends heartbeats, receives assignments and sends reports, one request at
//! a time. A failure of any of these ends the session, as does a change of the node's description. The
//! agent then reconnects with a capped backoff. Tasks keep running meanwhile, and their status is
//! reported after the reconnect. A node that cannot open a new session is partitioned, and handles task
//! failures itself. While heartbeats get no response, they also take a [`detour`].

pub(crate) mod conditions;
pub(crate) mod detour;
pub(crate) mod membership;
pub(crate) mod node_reports;
pub(crate) mod reports;
mod timing;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::{Assignments, ErrorCode, Id, LoadMetric, Node, NodeCondition, NodeDescription};
use skep_wire::pb::dispatcher_client::DispatcherClient;
use skep_wire::{ANSWER_BYTES_MAX, SecretOpener, Unpacker, WireError, from_status, pb};
use skep_worker_core::Contact;
use tokio::sync::{Notify, mpsc, watch};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tracing::{Instrument, Span, field};

use crate::agent::detour::{DetourDialer, Detours};
use crate::agent::membership::{Membership, Parting, Standing};
use crate::agent::node_reports::NodeReports;
use crate::agent::reports::Reports;
use crate::agent::timing::Timing;
use crate::ingress::scale_to_zero::{DemandTracker, ReportFilter};
use crate::mesh::Links;
use crate::tasks::engine::Engine;
use crate::telemetry::logs::publish::{self, Sources};

/// The response timeout, as in Swarm. A slower manager counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long managers may take to store a thousand task statuses. Heartbeats check liveness meanwhile,
/// and ending the session because of a slow disk would only add to their load.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest interval between two load reports. Each client that finds no task triggers a report at
/// once, and there may be many.
const USE_PAUSE: Duration = Duration::from_millis(50);
/// The shortest interval between two heartbeats, whatever period a manager requests.
const HEARTBEAT_PERIOD_MIN: Duration = Duration::from_millis(10);

/// How long a session waits for the list of compiled images, which is only a scheduling hint.
const LISTING_WAIT_MAX: Duration = Duration::from_secs(2);

/// A node's side of the session.
pub(crate) struct Agent<E> {
    client: DispatcherClient<Channel>,
    node: Id<Node>,
    place: AdvertisedAddress,
    description: watch::Receiver<NodeDescription>,
    engine: Arc<E>,
    ends: Ends,
    session: Line,
    /// The task logs that managers may request, and the channel that publishes them.
    sources: (Sources, Channel),
    /// Attempts since the last successful session.
    tries: AtomicU32,
    /// Tells this daemon from one that runs from a copy of its disk.
    start_id: u64,
    timing: watch::Sender<Timing>,
    detours: Arc<Detours>,
}

/// The address that the node advertises to managers.
pub(crate) struct AdvertisedAddress {
    /// Its IP address.
    pub(crate) addr: watch::Receiver<String>,
    /// The port for connections between tasks; 0 if the node accepts none.
    pub(crate) mesh_port: u16,
}

/// The channels between the agent and the supervisor.
pub(crate) struct Ends {
    /// The task statuses to report.
    pub(crate) reports: Arc<Reports>,
    /// The volumes and the busy tasks to report.
    pub(crate) node_reports: NodeReports,
    /// The use of services that scale to zero.
    pub(crate) demands: Arc<DemandTracker>,
    /// Where assignments go.
    pub(crate) assignments: mpsc::Sender<Assignments>,
    /// Whether managers can be reached.
    pub(crate) contact: watch::Sender<Contact>,
    /// The node's membership, as managers report it.
    pub(crate) standing: watch::Sender<Standing>,
    /// Whether the node should be a manager, and is not in the Raft group.
    pub(crate) awaits_seat: watch::Sender<bool>,
    /// Notified when the connected manager cannot serve requests.
    pub(crate) unserved: Arc<Notify>,
    /// Opens connections to the other managers.
    pub(crate) detours: Option<DetourDialer>,
}

/// A handle to the open session, used to send a goodbye.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    client: DispatcherClient<Channel>,
    session: Arc<Mutex<Option<String>>>,
    pub(crate) is_leaving: Arc<AtomicBool>,
}

impl Line {
    /// Reports why the session ends. Unreachable managers detect the end by missed heartbeats.
    pub(crate) async fn goodbye(&self, parting: Parting) {
        let returns = match parting {
            Parting::Silent => return,
            Parting::Stops => false,
            Parting::Returns => true,
        };
        let Some(session_id) = self.set(None) else { return };
        let leaves = self.is_leaving.load(Ordering::Relaxed);
        let request = pb::GoodbyeRequest { session_id, returns, leaves };
        if let Err(error) = answer(self.client.clone().goodbye(request)).await {
            tracing::warn!(%error, "cannot notify the managers of the shutdown");
        }
    }

    fn set(&self, session: Option<String>) -> Option<String> {
        let mut known = self.session.lock();
        std::mem::replace(&mut known, session)
    }
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("{}", refusal(.0))]
    Refused(Status),
    #[error("the manager closed the session")]
    Closed,
    #[error("the manager did not respond in time")]
    TimedOut,
    #[error("the manager sent an invalid message")]
    Message(#[source] WireError),
    #[error("assignments are missing: expected those after {expected}, got those after {got}")]
    OutOfSequence { expected: u64, got: u64 },
    #[error("the first assignments are not complete")]
    Incomplete,
    #[error("the node is stopping")]
    Stopping,
    #[error("the node's description changed")]
    Changed,
}

impl SessionError {
    /// Whether managers are unreachable. A manager that rejects this node is still reachable.
    fn is_silence(&self) -> bool {
        match self {
            Self::Refused(status) => !matches!(
                status.code(),
                Code::NotFound | Code::PermissionDenied | Code::Unauthenticated
            ),
            Self::Changed => false,
            _ => true,
        }
    }

    /// Whether the connected manager cannot serve any node, although another one might. A manager first
    /// waits for a new leader itself.
    fn is_unserved(&self) -> bool {
        match self {
            Self::Refused(status) => status.code() == Code::Unavailable,
            Self::TimedOut => true,
            _ => false,
        }
    }

    /// Whether managers report that the node was removed.
    fn is_removal(&self) -> bool {
        let Self::Refused(status) = self else { return false };
        matches!(skep_wire::code_of(status), Some(ErrorCode::NodeNotFound | ErrorCode::NodeRemoved))
    }
}

impl<E: Engine> Agent<E> {
    /// Creates an agent that reports `description` and the components that `engine` has compiled.
    pub(crate) fn new(
        channel: Channel,
        (node, place): (Id<Node>, AdvertisedAddress),
        description: watch::Receiver<NodeDescription>,
        engine: Arc<E>,
        sources: Sources,
        ends: Ends,
    ) -> Self {
        let sources = (sources, channel.clone());
        let client = DispatcherClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let session =
            Line { client: client.clone(), session: Arc::default(), is_leaving: Arc::default() };
        let (tries, timing) = (AtomicU32::new(0), watch::Sender::default());
        let detours = Arc::new(Detours::new(ends.detours.clone()));
        Self {
            client,
            node,
            place,
            description,
            engine,
            ends,
            session,
            sources,
            tries,
            start_id: getrandom::u64().unwrap_or_default(),
            timing,
            detours,
        }
    }

    /// Returns the handle for sending a goodbye.
    pub(crate) fn line(&self) -> Line {
        self.session.clone()
    }

    /// Keeps a session open for as long as it is polled.
    pub(crate) async fn run(self) -> Infallible {
        let (detours, reports) = (self.detours.clone(), self.ends.reports.clone());
        tokio::select! {
            never = reports.watch_deadline() => never,
            never = self.open_sessions() => never,
            never = Box::pin(detours.run()) => never,
        }
    }

    async fn open_sessions(mut self) -> Infallible {
        let mut last_refusal = None;
        loop {
            self.description.mark_unchanged();
            self.place.addr.mark_unchanged();
            let span = tracing::error_span!("session", id = field::Empty, node = %self.node);
            let Err(error) = Box::pin(self.session(&span)).instrument(span.clone()).await;
            if let Some(ended) = self.session.set(None) {
                let timing = self.timing();
                let request = self.heartbeat(&ended);
                self.detours.expect(&request, timing.session(), timing.detour_after_end());
            }
            if error.is_removal() {
                self.ends.standing.send_replace(Standing::Removed);
            }
            if error.is_unserved() {
                self.ends.unserved.notify_one();
            }
            let tries = self.tries.fetch_add(1, Ordering::Relaxed);
            let random = match error {
                SessionError::Changed => 0,
                _ => getrandom::u32().unwrap_or(0),
            };
            let pause = self.timing().reconnect_delay(tries, random);
            // One ended session does not indicate a partition: the next may open at once.
            if tries > 0 {
                self.set_contact(match error.is_silence() {
                    true => Contact::CutOff,
                    false => Contact::Managed,
                });
            }
            // Only the first failure is worth a warning, and a manager's new reason for refusing this node.
            let is_answer = matches!(&error, SessionError::Refused(it) if std::error::Error::source(it).is_none());
            let refusal = is_answer.then(|| error.to_string());
            let is_new = refusal.is_some_and(|it| last_refusal.replace(it.clone()) != Some(it));
            if tries == 0 || is_new {
                tracing::warn!(parent: &span, %error, "no session with a manager");
            } else {
                tracing::debug!(parent: &span, %error, ?pause, "no session with a manager");
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn session(&self, span: &Span) -> Result<Infallible, SessionError> {
        // The previous session's last batch may have been lost.
        self.ends.reports.lost();
        Box::pin(self.ends.node_reports.before_session()).await;
        let description = self.describe().await;
        let request = pb::SessionRequest {
            node_id: self.node.to_string(),
            description: Some((&description).into()),
            addr: self.place.addr.borrow().clone(),
            mesh_port: self.place.mesh_port.into(),
            start_id: self.start_id,
        };
        let limit = self.timing().open_timeout(self.tries.load(Ordering::Relaxed));
        let mut messages =
            with_timeout(limit, self.client.clone().session(request)).await?.into_inner();
        let first = with_timeout(limit, messages.message()).await?.ok_or(SessionError::Closed)?;
        let id = first.session_id.clone();
        span.record("id", field::display(&id));
        tracing::debug!("a session opened");
        self.session.set(Some(id.clone()));
        self.hear(first)?;
        let (secrets, secrets_key) = SecretOpener::new();
        let request = pb::AssignRequest { session_id: id.clone(), secrets_key };
        let assignments =
            with_timeout(limit, self.client.clone().assign(request)).await?.into_inner();
        let (never, ..) = tokio::try_join!(
            self.watch(messages),
            self.watch_description(),
            self.beat(&id),
            self.take_assignments(assignments, secrets),
            self.send_reports(&id),
            self.tell_use(&id),
            self.publish_logs(),
            Box::pin(self.report_node()),
        )?;
        Ok(never)
    }

    /// The node's current description.
    async fn describe(&self) -> NodeDescription {
        let engine = self.engine.clone();
        // The list reads the disk, and a stalled disk must still be reported.
        if self.description.borrow().conditions.contains(&NodeCondition::DiskStalled) {
            return self.description.borrow().clone();
        }
        let listing = tokio::task::spawn_blocking(move || engine.compiled());
        let compiled = tokio::time::timeout(LISTING_WAIT_MAX, listing).await;
        let Ok(compiled) = compiled else { return self.description.borrow().clone() };
        let compiled = compiled.unwrap_or_else(|panic| {
            tracing::error!(%panic, "cannot list the compiled components");
            BTreeSet::new()
        });
        NodeDescription { compiled, ..self.description.borrow().clone() }
    }

    /// Applies later session messages, which carry changes to the node's membership.
    async fn watch(
        &self,
        mut messages: Streaming<pb::SessionMessage>,
    ) -> Result<Infallible, SessionError> {
        while let Some(message) = messages.message().await.map_err(SessionError::Refused)? {
            self.hear(message)?;
        }
        Err(SessionError::Closed)
    }

    fn hear(&self, message: pb::SessionMessage) -> Result<(), SessionError> {
        let timing = Timing::from(&message);
        self.timing
            .send_if_modified(|known| std::mem::replace(known, timing).period != timing.period);
        self.ends.awaits_seat.send_replace(membership::awaits_seat(&message));
        let membership = Membership::try_from(message).map_err(SessionError::Message)?;
        let standing = Standing::Member(membership);
        self.ends.standing.send_if_modified(|known| {
            let news = *known != standing;
            *known = standing;
            news
        });
        Ok(())
    }

    async fn report_node(&self) -> Result<Infallible, SessionError> {
        match self.ends.node_reports.run(&self.ends.reports, || self.timing().period).await {}
    }

    /// Publishes logs on request. A failure is retried here and does not end the session.
    async fn publish_logs(&self) -> Result<Infallible, SessionError> {
        let (sources, channel) = &self.sources;
        loop {
            let Err(error) = publish::serve(sources, channel.clone()).await;
            tracing::debug!(error = %from_status(&error), "cannot subscribe to log requests");
            tokio::time::sleep(self.timing().backoff_max()).await;
        }
    }

    async fn watch_description(&self) -> Result<Infallible, SessionError> {
        let (mut description, mut addr) = (self.description.clone(), self.place.addr.clone());
        tokio::select! {
            Ok(()) = description.changed() => {}
            Ok(()) = addr.changed() => {}
            else => std::future::pending().await,
        }
        Err(SessionError::Changed)
    }

    fn set_contact(&self, contact: Contact) {
        self.ends.contact.send_if_modified(|known| std::mem::replace(known, contact) != contact);
    }

    fn timing(&self) -> Timing {
        *self.timing.borrow()
    }

    /// Heartbeats are the only idle traffic, so they also detect a dead connection.
    async fn beat(&self, session: &str) -> Result<Infallible, SessionError> {
        let mut timing = self.timing.subscribe();
        let mut round_trip = Duration::ZERO;
        loop {
            let current = *timing.borrow_and_update();
            let request = self.heartbeat(session);
            self.detours.expect(&request, current.session(), current.detour_after(round_trip));
            let sent_at = tokio::time::Instant::now();
            let mut client = self.client.clone();
            let limit = current.session().response_timeout();
            let beat = tokio::select! {
                biased;
                beat = with_timeout(limit, client.heartbeat(request)) => beat?,
                () = self.detours.rejected(session) => return Err(SessionError::TimedOut),
            };
            self.detours.responded();
            self.ends.reports.set_refuses_writes(beat.get_ref().refuses_writes);
            // One slow response must not delay the next detour much.
            round_trip = sent_at.elapsed().min(round_trip * 2 + current.session().ping_after());
            let period = Duration::from_nanos(beat.get_ref().period_ns).max(HEARTBEAT_PERIOD_MIN);
            if let Some(links) = &self.sources.0.links {
                links.set_heartbeat_period(period);
            }
            tokio::select! {
                () = tokio::time::sleep(period) => {}
                _ = timing.changed() => {}
            }
        }
    }

    fn heartbeat(&self, session: &str) -> pb::HeartbeatRequest {
        let clock = crate::clock::now().as_nanos();
        let around = self.sources.0.links.as_ref().map(Links::around).unwrap_or_default();
        let around = around.iter().map(ToString::to_string).collect();
        pb::HeartbeatRequest { session_id: session.to_owned(), clock, around }
    }

    async fn take_assignments(
        &self,
        mut stream: Streaming<pb::AssignmentsMessage>,
        mut secrets: SecretOpener,
    ) -> Result<Infallible, SessionError> {
        let (mut last, mut unpacker) = (None, Unpacker::default());
        loop {
            let message = stream.message().await.map_err(SessionError::Refused)?;
            let mut message = message.ok_or(SessionError::Closed)?;
            match last {
                _ if message.complete => {}
                None => return Err(SessionError::Incomplete),
                Some(expected) if expected == message.applies_to => {}
                Some(expected) => {
                    let got = message.applies_to;
                    return Err(SessionError::OutOfSequence { expected, got });
                }
            }
            last = Some(message.results_in);
            secrets.open(&mut message).map_err(SessionError::Message)?;
            let assignments = unpacker.read(message).map_err(SessionError::Message)?;
            let taken = self.ends.assignments.send(assignments).await;
            taken.map_err(|_| SessionError::Stopping)?;
            self.tries.store(0, Ordering::Relaxed);
            self.set_contact(Contact::Managed);
        }
    }

    async fn send_reports(&self, session: &str) -> Result<Infallible, SessionError> {
        loop {
            let reports = self.ends.reports.next().await;
            let request = pb::UpdateTaskStatusRequest {
                session_id: session.to_owned(),
                reports: reports.iter().map(Into::into).collect(),
            };
            let mut client = self.client.clone();
            match with_timeout(REPORT_TIMEOUT, client.update_task_status(request)).await {
                Ok(_) => self.ends.reports.arrived(),
                // The leader's disk is full. The session still delivers assignments.
                Err(SessionError::Refused(status)) if status.code() == Code::ResourceExhausted => {
                    self.ends.reports.lost();
                    tokio::time::sleep(self.timing().backoff_max()).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl<E: Engine> Agent<E> {
    /// Reports load. A failure does not end the session: reports repeat while a service is in use.
    async fn tell_use(&self, session: &str) -> Result<Infallible, SessionError> {
        let mut filter = ReportFilter::default();
        loop {
            let used = self.ends.demands.next().await;
            filter.advance(Instant::now(), self.timing().period);
            let used = filter.select(LoadMetric::Requests, used).into_iter();
            let used = used.map(|(id, open)| pb::ServiceUse { service: id.to_string(), open });
            let (session_id, services) = (session.to_owned(), used.collect());
            let cpu = filter.select(LoadMetric::Cpu, self.ends.demands.take_cpu()).into_iter();
            let cpu =
                cpu.map(|(id, nano_cpus)| pb::ServiceCpu { service: id.to_string(), nano_cpus });
            let request = pb::TellUseRequest { session_id, services, cpu: cpu.collect() };
            let is_empty = request.services.is_empty() && request.cpu.is_empty();
            if !is_empty && let Err(error) = answer(self.client.clone().tell_use(request)).await {
                tracing::debug!(%error, "cannot report service activity to the managers");
                filter = ReportFilter::default();
            }
            tokio::time::sleep(USE_PAUSE).await;
        }
    }
}

async fn answer<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, SessionError> {
    Ok(with_timeout(RESPONSE_TIMEOUT, call).await?.into_inner())
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, SessionError> {
    let result = tokio::time::timeout(limit, call).await;
    result.map_err(|_| SessionError::TimedOut)?.map_err(|status| match status.code() {
        Code::DeadlineExceeded => SessionError::TimedOut,
        _ => SessionError::Refused(status),
    })
}

/// The manager's error, or the operating system's error for the connection. The TLS and HTTP/2 errors
/// for a closed connection do not help the user.
fn refusal(status: &Status) -> String {
    let Some(cause) = status.source() else {
        return format!("the manager refused: {}", from_status(status));
    };
    let mut causes = std::iter::successors(Some(cause), |cause| (**cause).source());
    let of_system = causes.find_map(|cause| {
        cause.downcast_ref::<io::Error>().filter(|error| error.raw_os_error().is_some())
    });
    match of_system {
        Some(error) => format!("the connection to the manager failed: {error}"),
        None => "the connection to the manager was lost".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_ended_is_distinguished_from_a_refusal() {
        let closed = io::Error::new(io::ErrorKind::UnexpectedEof, "no close_notify: https://...");
        let refused = io::Error::from_raw_os_error(111);
        for (status, text) in [
            (Status::not_found("node not found"), "the manager refused: node not found"),
            (Status::from_error(closed.into()), "the connection to the manager was lost"),
            (
                Status::from_error(refused.into()),
                "the connection to the manager failed: Connection refused (os error 111)",
            ),
        ] {
            assert_eq!(refusal(&status), text);
        }
    }
}
