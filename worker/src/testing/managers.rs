//! A manager's dispatcher in this process, over an in-memory transport.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::Stream;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use skep_api::{Assignments, NodeDescription, TaskReport};
use skep_wire::pb;
use skep_wire::pb::dispatcher_server::{Dispatcher, DispatcherServer};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status};

/// The timeout for expected events.
const LIMIT: Duration = Duration::from_secs(20);

/// Scripted managers that record what they receive.
#[derive(Default)]
pub(crate) struct Managers {
    /// Refuses sessions and everything else.
    pub(crate) away: AtomicBool,
    /// Keeps its sessions, but stores no report.
    pub(crate) refuses_reports: AtomicBool,
    /// Never responds to heartbeats.
    pub(crate) ignores_heartbeats: AtomicBool,
    /// Responds to heartbeats like a leader that does not know their session.
    pub(crate) rejects_heartbeats: AtomicBool,
    /// How many heartbeats arrived.
    pub(crate) heartbeats: AtomicUsize,
    sessions: watch::Sender<usize>,
    /// The number of session requests.
    asked: watch::Sender<usize>,
    /// The node's last description.
    pub(crate) description: Mutex<Option<NodeDescription>>,
    /// The full assignments, for a new session.
    complete: Mutex<Option<Assignments>>,
    assign: Mutex<Option<Sender<pb::AssignmentsMessage>>>,
    session: Mutex<Option<Sender<pb::SessionMessage>>>,
    /// Whether the node said that it returns, at each goodbye.
    pub(crate) goodbyes: Mutex<Vec<bool>>,
    /// The node's last report of service use.
    pub(crate) used: watch::Sender<Vec<pb::ServiceUse>>,
    /// The batches of reports.
    batches: watch::Sender<Vec<Vec<TaskReport>>>,
}

type Sender<T> = mpsc::UnboundedSender<Result<T, Status>>;
type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Managers {
    /// Managers and a channel to them.
    pub(crate) fn start() -> (Arc<Self>, Channel) {
        let managers = Arc::new(Self::default());
        let (connections, incoming) = mpsc::channel::<std::io::Result<DuplexStream>>(1);
        let server = DispatcherServer::new(Served(managers.clone()));
        tokio::spawn(
            Server::builder()
                .add_service(server)
                .serve_with_incoming(ReceiverStream::new(incoming)),
        );
        let connector = tower::service_fn(move |_| {
            let connections = connections.clone();
            async move {
                let (near, far) = tokio::io::duplex(64 * 1024);
                connections.send(Ok(far)).await.map_err(std::io::Error::other)?;
                Ok::<_, std::io::Error>(TokioIo::new(near))
            }
        });
        let endpoint = Endpoint::from_static("http://managers");
        (managers, endpoint.connect_with_connector_lazy(connector))
    }

    /// Sets the node's assignments, for this session or the next.
    pub(crate) fn assign(&self, assignments: Assignments) {
        if let Some(sender) = &*self.assign.lock() {
            // A session that ended gets it when it is back.
            let _ = sender.send(Ok((&assignments).into()));
        }
        *self.complete.lock() = Some(assignments);
    }

    /// Sends exactly this message.
    pub(crate) fn say(&self, message: pb::AssignmentsMessage) {
        let sender = self.assign.lock();
        sender.as_ref().expect("a session").send(Ok(message)).expect("open");
    }

    /// Sends a session message.
    pub(crate) fn send_message(&self, message: pb::SessionMessage) {
        let sender = self.session.lock();
        sender.as_ref().expect("a session").send(Ok(message)).expect("open");
    }

    /// Ends the session.
    pub(crate) fn hang_up(&self) {
        *self.assign.lock() = None;
        *self.session.lock() = None;
    }

    /// All batches so far.
    pub(crate) fn batches(&self) -> Vec<Vec<TaskReport>> {
        self.batches.borrow().clone()
    }

    /// Waits for this many opened sessions.
    pub(crate) async fn opened(&self, sessions: usize) {
        let mut opened = self.sessions.subscribe();
        let opened = opened.wait_for(|opened| *opened >= sessions);
        let opened = tokio::time::timeout(LIMIT, opened).await.map(|seen| seen.is_ok());
        assert_eq!(opened, Ok(true), "no session number {sessions}");
    }

    /// Waits for `more` further session requests.
    pub(crate) async fn asked(&self, more: usize) {
        let mut asked = self.asked.subscribe();
        let enough = *asked.borrow() + more;
        let asked = asked.wait_for(|asked| *asked >= enough);
        let asked = tokio::time::timeout(LIMIT, asked).await.map(|seen| seen.is_ok());
        assert_eq!(asked, Ok(true), "nobody asked for a session {more} times");
    }

    /// Waits until the reports so far fulfil a condition.
    pub(crate) async fn reported(&self, what: &str, condition: impl Fn(&[TaskReport]) -> bool) {
        let mut batches = self.batches.subscribe();
        let reported = batches.wait_for(|batches| condition(&batches.concat()));
        let reported = tokio::time::timeout(LIMIT, reported).await.map(|seen| seen.map(|_| ()));
        assert!(matches!(reported, Ok(Ok(()))), "not told: {what}; {:?}", self.batches());
    }
}

struct Served(Arc<Managers>);

impl Served {
    fn here(&self) -> Result<(), Status> {
        match self.0.away.load(Ordering::SeqCst) {
            true => Err(Status::unavailable("no leader")),
            false => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl Dispatcher for Served {
    type SessionStream = Messages<pb::SessionMessage>;
    type AssignStream = Messages<pb::AssignmentsMessage>;

    async fn session(
        &self,
        request: Request<pb::SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.0.asked.send_modify(|asked| *asked += 1);
        self.here()?;
        let description = request.into_inner().description.map(NodeDescription::try_from);
        *self.0.description.lock() = description.transpose()?;
        let (sender, messages) = mpsc::unbounded_channel();
        let first = pb::SessionMessage { session_id: "a session".to_owned(), ..Default::default() };
        sender.send(Ok(first)).expect("open");
        *self.0.session.lock() = Some(sender);
        Ok(Response::new(Box::pin(UnboundedReceiverStream::new(messages))))
    }

    async fn heartbeat(
        &self,
        _: Request<pb::HeartbeatRequest>,
    ) -> Result<Response<pb::HeartbeatResponse>, Status> {
        self.here()?;
        self.0.heartbeats.fetch_add(1, Ordering::SeqCst);
        if self.0.rejects_heartbeats.load(Ordering::SeqCst) {
            return Err(Status::invalid_argument("session invalid"));
        }
        if self.0.ignores_heartbeats.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(pb::HeartbeatResponse { period_ns: 50_000_000, refuses_writes: false }))
    }

    async fn assign(
        &self,
        _: Request<pb::AssignRequest>,
    ) -> Result<Response<Self::AssignStream>, Status> {
        let (sender, messages) = mpsc::unbounded_channel();
        if let Some(complete) = &*self.0.complete.lock() {
            sender.send(Ok(complete.into())).expect("open");
        }
        *self.0.assign.lock() = Some(sender);
        self.0.sessions.send_modify(|sessions| *sessions += 1);
        Ok(Response::new(Box::pin(UnboundedReceiverStream::new(messages))))
    }

    async fn goodbye(
        &self,
        request: Request<pb::GoodbyeRequest>,
    ) -> Result<Response<pb::GoodbyeResponse>, Status> {
        self.0.goodbyes.lock().push(request.into_inner().returns);
        Ok(Response::new(pb::GoodbyeResponse {}))
    }

    async fn tell_use(
        &self,
        request: Request<pb::TellUseRequest>,
    ) -> Result<Response<pb::TellUseResponse>, Status> {
        self.here()?;
        self.0.used.send_replace(request.into_inner().services);
        Ok(Response::new(pb::TellUseResponse {}))
    }

    async fn update_task_status(
        &self,
        request: Request<pb::UpdateTaskStatusRequest>,
    ) -> Result<Response<pb::UpdateTaskStatusResponse>, Status> {
        self.here()?;
        if self.0.refuses_reports.load(Ordering::SeqCst) {
            return Err(Status::resource_exhausted("the disk is full"));
        }
        let reports = request.into_inner().reports.into_iter();
        let reports: Result<Vec<TaskReport>, _> = reports.map(TryInto::try_into).collect();
        let reports = reports.map_err(Status::from)?;
        self.0.batches.send_modify(|batches| batches.push(reports));
        Ok(Response::new(pb::UpdateTaskStatusResponse {}))
    }
}
