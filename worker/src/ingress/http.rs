//! Requests to http services, each led to a task by itself.
//!
//! The node speaks HTTP with the client, so that a connection that is kept alive outlives any task. One
//! request goes to one task, and to another one when it is refused. Once it may have done something it is
//! never sent again, but for those that ask for something, have no body and change nothing: they are
//! repeated once when their task is lost before it answered.

use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use skep_api::{PortRoute, Protocol, format_duration};
use skep_runtime::{HttpBody, HttpError, http_server};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::Entrance;
use super::clients::Clients;
use super::route::{Route, Waiting};
use crate::fabric::Fabric;
use crate::ingress::balance::Turn;
use crate::ingress::request::Silence;
use crate::ingress::response::{Held, TOO_MANY, plain};
use crate::mesh::Origin;
use crate::telemetry::otlp::Tracer;

/// How many requests of a port wait for a task at once; a connection can bring many. Each holds its
/// head and what it has sent of its body, some 10 KB.
const WAITING_MAX: usize = 4096;

/// An answer's body, which ends the turn of the task that gives it, if one does.
type AnswerBody = Held<HttpBody, Option<Turn>>;

/// The requests that come in at a port.
pub(super) struct Requests {
    pub(super) clients: Arc<Clients>,
    fabric: Arc<Fabric>,
    tracer: Option<Tracer>,
    route: watch::Receiver<Arc<Route>>,
    waiting: Semaphore,
}

/// Why a request was not answered.
enum Unanswered {
    /// No task took it: here it is, untouched.
    Refused(Box<Request<HttpBody>>),
    /// Every task that could take it has too many already.
    Busy,
    /// Its task was lost, and it may have done something.
    Lost,
}

/// Marks a request whose task was lost once: the next one that it is given to is its last.
#[derive(Debug, Clone, Copy)]
struct Repeated;

impl Requests {
    pub(super) fn new(entrance: &Entrance, route: watch::Receiver<Arc<Route>>) -> Self {
        Self {
            clients: Arc::default(),
            fabric: entrance.fabric.clone(),
            tracer: entrance.tracer.clone(),
            route,
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Serves a client's connection until it ends, or the port is closed and what it asked is answered.
    pub(super) async fn serve(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: SocketAddr,
        closed: CancellationToken,
    ) {
        self.route.borrow().targets.meter.connection();
        let client = self.clients.add();
        let service = service_fn(|request| {
            let (requests, asking) = (self.clone(), client.ask());
            // In a box: hyper keeps room for it as long as the client is there, who asks nothing as a rule.
            Box::pin(async move {
                let answer = requests.answer(request, peer).await;
                Ok::<_, Infallible>(answer.map(|body| Held::new(body, asking)))
            })
        });
        let server = http_server();
        let mut connection = pin!(server.serve_connection(TokioIo::new(socket), service));
        let must_end = tokio::select! {
            ended = connection.as_mut() => return tell(peer, ended),
            // Unless it asked something in that very moment.
            () = client.dismissed() => !client.asks(),
            () = closed.cancelled() => false,
        };
        if !must_end {
            connection.as_mut().graceful_shutdown();
            tell(peer, connection.await);
        }
    }

    async fn answer(&self, request: Request<Incoming>, peer: SocketAddr) -> Response<AnswerBody> {
        let route = self.route.borrow().clone();
        let (meter, began) = (&route.targets.meter, Instant::now());
        meter.request();
        let (mut head, body) = request.into_parts();
        let asked = (&head.method, head.uri.path());
        let tracer = self.tracer.as_ref();
        let answered =
            tracer.and_then(|tracer| tracer.request(&route.port.name, asked, &mut head.headers));
        let request = Request::from_parts(head, body.map_err(HttpError::from).boxed_unsync());
        let answer = match self.ask(&route, request, peer).await {
            Err(Unanswered::Refused(request)) => self.wait(*request, peer).await,
            answer => answer,
        };
        let answer = match answer {
            Ok(answer) => {
                meter.success(began.elapsed());
                answer
            }
            Err(why) => {
                meter.failure();
                why.into_answer(&route)
            }
        };
        if let Some(answered) = answered {
            answered(answer.status());
        }
        answer
    }

    /// Asks again and again, as long as the service has its clients wait for a task.
    async fn wait(
        &self,
        mut request: Request<HttpBody>,
        peer: SocketAddr,
    ) -> Result<Response<AnswerBody>, Unanswered> {
        let Ok(_waiting) = self.waiting.try_acquire() else { return Err(Unanswered::Busy) };
        let mut waiting = Waiting::new(self.route.clone());
        while let Some(route) = waiting.next().await {
            match self.ask(&route, request, peer).await {
                Err(Unanswered::Refused(back)) => request = *back,
                answer => return answer,
            }
        }
        Err(Unanswered::Refused(Box::new(request)))
    }

    /// Has the first task that takes the request answer it.
    async fn ask(
        &self,
        route: &Route,
        mut request: Request<HttpBody>,
        addr: SocketAddr,
    ) -> Result<Response<AnswerBody>, Unanswered> {
        let PortRoute { published, target: port, .. } = *route.port;
        let origin = Origin::Client { addr, protocol: Protocol::Tcp, published };
        let mut is_busy = false;
        for target in self.fabric.loads().order(&route.targets) {
            request = match self.fabric.ask(target, port, origin, request).await {
                Ok((answer, turn)) => return Ok(answer.map(|body| Held::new(body, Some(turn)))),
                Err(Silence::Refused(back)) => *back,
                Err(Silence::Busy(back)) => {
                    is_busy = true;
                    *back
                }
                Err(Silence::Lost(back)) => {
                    let mut back = *back.ok_or(Unanswered::Lost)?;
                    if back.extensions_mut().insert(Repeated).is_some() {
                        return Err(Unanswered::Lost);
                    }
                    back
                }
            };
        }
        match is_busy {
            true => Err(Unanswered::Busy),
            false => Err(Unanswered::Refused(Box::new(request))),
        }
    }
}

/// How a client's connection ended.
fn tell(peer: SocketAddr, ended: Result<(), Box<dyn Error + Send + Sync>>) {
    if let Err(error) = ended {
        // A client's fault as a rule.
        tracing::debug!(%peer, %error, "connection ended");
    }
}

impl Unanswered {
    fn into_answer(self, route: &Route) -> Response<AnswerBody> {
        let (status, text) = match self {
            Self::Refused(_) if route.port.wait.is_zero() => {
                let text = "no task of this service takes requests now\n".to_owned();
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Self::Refused(_) => {
                let wait = format_duration(route.port.wait);
                let text = format!("no task of this service took the request within {wait}\n");
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Self::Busy => (StatusCode::SERVICE_UNAVAILABLE, TOO_MANY.to_owned()),
            Self::Lost => {
                (StatusCode::BAD_GATEWAY, "the task was lost before it answered\n".to_owned())
            }
        };
        plain(status, text).map(|body| Held::new(body, None))
    }
}
