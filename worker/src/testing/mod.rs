//! Fakes for this crate's tests: an engine without WebAssembly, and a manager's dispatcher.

pub(crate) mod clock;
mod managers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use parking_lot::Mutex;
use skep_api::{Assignment, Bytes, Digest, Error, Id, Node, PeerNode, Task, WorkloadKind};
use skep_runtime::{HttpBody, NetworkError, Outcome, Plan};
use skep_storage::DiskReserve;
use skep_worker_core::Usage;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};

use crate::ingress::request::{NoResponse, is_repeatable};
use crate::mesh::{Call, Mesh, Packet, Reach};
use crate::tasks::engine::{Engine, Ready, RequestPermit, Running, Stream};

pub(crate) use managers::Managers;

/// The default reserve is a share of the disk, which the machine that runs the tests may not have free.
pub(crate) const NO_RESERVE: DiskReserve = DiskReserve::Bytes(Bytes(0));

/// A run that ends when the test says so.
pub(crate) struct FakeRun {
    /// Its response on a connection; `None` echoes the input.
    says: Option<&'static str>,
    outcome: watch::Sender<Option<Outcome>>,
    /// Whether it has too many requests already.
    pub(crate) busy: AtomicBool,
    /// The output of its failing health check.
    ails: Mutex<Option<&'static str>>,
    /// Whether its output is full.
    pub(crate) is_full: AtomicBool,
    /// Whether it uses all of its grace period.
    pub(crate) ignores_stop: AtomicBool,
    /// The number of health checks.
    pub(crate) asked: watch::Sender<usize>,
    pub(crate) plan: Option<Plan>,
}

impl FakeRun {
    fn new(says: Option<&'static str>, plan: Option<Plan>) -> Arc<Self> {
        let (outcome, asked) = (watch::Sender::new(None), watch::Sender::new(0));
        let (busy, ails, is_full) = Default::default();
        let ignores_stop = AtomicBool::new(false);
        Arc::new(Self { says, outcome, busy, ails, is_full, ignores_stop, asked, plan })
    }

    /// Echoes its input.
    pub(crate) fn echo() -> Arc<Self> {
        Self::new(None, None)
    }

    /// Answers with that.
    pub(crate) fn says(text: &'static str) -> Arc<Self> {
        Self::new(Some(text), None)
    }

    /// Its health checks fail from now on, or pass.
    pub(crate) fn ail(&self, says: Option<&'static str>) {
        *self.ails.lock() = says;
    }

    /// Ends by itself.
    pub(crate) fn end(&self, outcome: Outcome) {
        self.outcome.send_replace(Some(outcome));
    }
}

#[async_trait]
impl Running for FakeRun {
    async fn wait(&self) -> Outcome {
        let mut outcome = self.outcome.subscribe();
        let outcome = outcome.wait_for(Option::is_some).await.expect("its sender is `self`");
        outcome.clone().expect("just seen")
    }

    async fn stop(&self, grace: Duration) -> Outcome {
        if self.ignores_stop.load(Ordering::SeqCst) {
            tokio::time::sleep(grace).await;
        }
        self.end(Outcome::Exited(0));
        self.wait().await
    }

    async fn check(&self, _args: Vec<String>) -> Result<(), String> {
        self.asked.send_modify(|asked| *asked += 1);
        self.ails.lock().map_or(Ok(()), |says| Err(says.to_owned()))
    }

    fn usage(&self) -> Usage {
        Usage { waits_to_write: self.is_full.load(Ordering::Relaxed), ..Usage::default() }
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        let is_over = self.outcome.borrow().is_some();
        (!is_over).then(|| {
            Box::new(FakePermit { says: self.says, is_busy: self.busy.load(Ordering::SeqCst) }) as _
        })
    }
}

/// A permit served by the fake run.
struct FakePermit {
    says: Option<&'static str>,
    is_busy: bool,
}

#[async_trait]
impl RequestPermit for FakePermit {
    async fn serve(self: Box<Self>, mut io: Box<dyn Stream>, _peer: SocketAddr) {
        let Some(text) = self.says else {
            let mut buffer = [0; 1024];
            while let Ok(len @ 1..) = io.read(&mut buffer).await {
                io.write_all(&buffer[..len]).await.expect("written");
            }
            return drop(io.shutdown().await);
        };
        io.write_all(text.as_bytes()).await.expect("written");
        let mut rest = Vec::new();
        let _ = io.read_to_end(&mut rest).await;
        let _ = io.shutdown().await;
    }

    async fn answer(
        self: Box<Self>,
        request: Box<Request<HttpBody>>,
        _peer: SocketAddr,
    ) -> Result<Response<HttpBody>, Box<Request<HttpBody>>> {
        if self.is_busy {
            return Err(request);
        }
        Ok(answer(self.says.unwrap_or_default(), *request).await)
    }
}

/// `NAME METHOD PATH BODY`. A gRPC call gets the status `OK` in its headers.
async fn answer(name: &str, request: Request<HttpBody>) -> Response<HttpBody> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.expect("a body").to_bytes();
    let text =
        format!("{name} {} {} {}", head.method, head.uri.path(), String::from_utf8_lossy(&body));
    let mut response = Response::builder();
    if head.headers.get("content-type").is_some_and(|value| value == "application/grpc") {
        response = response.header("content-type", "application/grpc").header("grpc-status", "0");
    }
    response.body(Full::from(text).map_err(|never| match never {}).boxed_unsync()).expect("valid")
}

/// What a task on another node does with a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Far {
    /// It serves HTTP, prefixing its name.
    Says(&'static str),
    /// It is lost as soon as it gets a request.
    Breaks,
}

/// Tasks on other nodes; all others refuse.
#[derive(Default)]
pub(crate) struct FakeMesh {
    pub(crate) tasks: Mutex<BTreeMap<Id<Task>, Far>>,
    /// Accepted and refused calls.
    pub(crate) calls: Mutex<Vec<Call>>,
    /// Whether no link is open yet.
    pub(crate) is_connecting: AtomicBool,
}

#[async_trait]
impl Mesh for FakeMesh {
    async fn open(&self, _: Id<Node>, _: Call) -> Result<Box<dyn Stream>, NetworkError> {
        Err(NetworkError::ConnectionRefused)
    }

    async fn ask(
        &self,
        _: Id<Node>,
        call: Call,
        request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, NoResponse> {
        self.calls.lock().push(call);
        let far = self.tasks.lock().get(&call.task).copied();
        match far {
            None => Err(NoResponse::Refused(Box::new(request))),
            Some(Far::Says(name)) => Ok(answer(name, request).await),
            Some(Far::Breaks) => {
                Err(NoResponse::Lost(is_repeatable(&request).then(|| Box::new(request))))
            }
        }
    }

    fn send(&self, _: Id<Node>, _: Packet) -> Result<(), NetworkError> {
        Err(NetworkError::Unreachable)
    }

    fn set_peers(&self, _: Vec<PeerNode>) {}

    fn reach(&self, _: Id<Node>) -> Reach {
        if self.is_connecting.load(Ordering::Relaxed) {
            Reach::Connecting
        } else {
            Reach::Connected
        }
    }
}

/// An engine with scripted images.
pub(crate) struct FakeEngine {
    /// Errors by image; every other image exists.
    pub(crate) missing: Mutex<BTreeMap<String, Error>>,
    /// While it is held, nothing becomes ready.
    pub(crate) hold: Mutex<Option<Arc<Notify>>>,
    /// The runs so far, in the order they started.
    pub(crate) runs: Arc<Mutex<Vec<Arc<FakeRun>>>>,
    /// The images' kind.
    pub(crate) kind: Mutex<WorkloadKind>,
    /// The output of new runs' failing health checks.
    pub(crate) ails: Mutex<Option<&'static str>>,
    /// The images that are compiled.
    pub(crate) compiled: Mutex<BTreeSet<Digest>>,
}

impl Default for FakeEngine {
    fn default() -> Self {
        Self {
            missing: Mutex::default(),
            hold: Mutex::default(),
            runs: Arc::default(),
            kind: Mutex::new(WorkloadKind::Http),
            ails: Mutex::default(),
            compiled: Mutex::default(),
        }
    }
}

/// The worker's handle to a fake engine that the test also holds.
pub(crate) struct Shared(pub(crate) Arc<FakeEngine>);

struct FakeReady {
    runs: Arc<Mutex<Vec<Arc<FakeRun>>>>,
    kind: WorkloadKind,
    ails: Option<&'static str>,
}

#[async_trait]
impl Engine for Shared {
    async fn prepare(&self, task: &Assignment) -> Result<Box<dyn Ready>, Error> {
        let hold = self.0.hold.lock().clone();
        if let Some(hold) = hold {
            hold.notified().await;
        }
        match self.0.missing.lock().get(&task.grant.image) {
            Some(error) => Err(error.clone()),
            None => Ok(Box::new(FakeReady {
                runs: self.0.runs.clone(),
                kind: *self.0.kind.lock(),
                ails: *self.0.ails.lock(),
            })),
        }
    }

    fn compiled(&self) -> BTreeSet<Digest> {
        self.0.compiled.lock().clone()
    }
}

impl Ready for FakeReady {
    fn kind(&self) -> WorkloadKind {
        self.kind
    }

    fn start(&self, plan: Plan) -> Result<Arc<dyn Running>, Error> {
        let run = FakeRun::new(None, Some(plan));
        run.ail(self.ails);
        self.runs.lock().push(run.clone());
        Ok(run)
    }
}

/// An unused port below the ephemeral range, so that the kernel gives it to no other test's socket.
/// An abstract socket reserves it against the tests in other processes.
pub(crate) fn free_port() -> u16 {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    static NEXT: std::sync::atomic::AtomicU16 = std::sync::atomic::AtomicU16::new(18_000);
    let reserve = |port: &u16| {
        let name = SocketAddr::from_abstract_name(format!("skep-test-port-{port}"));
        name.and_then(|name| UnixDatagram::bind_addr(&name)).map(std::mem::forget).is_ok()
    };
    std::iter::repeat_with(|| NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
        .filter(reserve)
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port")
}
