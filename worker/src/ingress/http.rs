//! Per-request balancing for HTTP services.
//!
//! The node terminates HTTP, so a keep-alive connection outlives any task. A request goes to one
//! task, and to another if refused. It is never resent once it may have had an effect, except that
//! a safe request without a body is retried once if its task is lost before responding.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use hyper::{Method, Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use skep_api::{
    Id, PortRoute, Protocol, RefillRate, Task, TokenBucket, WorkloadKind, excerpt, format_duration,
};
use skep_runtime::{HttpBody, end_with_grpc_status};
use tokio::sync::{Semaphore, watch};

use super::access_log::AccessLog;
use super::attempts::Attempts;
use super::forwarded::Source;
use super::route::{Route, Waiting};
use super::websocket::{self, Handshake};
use super::{Entrance, http2};
use crate::fabric::Fabric;
use crate::ingress::balance::LoadGuard;
use crate::ingress::request::{NoResponse, Repeated};
use crate::ingress::response::{Held, TOO_MANY, plain};
use crate::mesh::Origin;
use crate::telemetry::otlp::Tracer;

/// How many requests of a port wait for a task at once; a connection can bring many. Each holds its
/// head and what it has sent of its body, some 10 KB.
const WAITING_MAX: usize = 4096;
/// How many unanswered requests of a port are logged at once; after that, one a second.
const FAILURES_LOGGED_MAX: u64 = 10;
pub(super) const NO_TASK: &str = "no task of this service is available\n";

/// A response body that holds the responding task's load guard, if any.
pub(super) type ResponseBody = Held<HttpBody, Option<LoadGuard>>;

/// A response, or the unsent request if its port or route was withdrawn before a task accepted it.
pub(super) type Outcome = Result<Response<ResponseBody>, Box<Request<HttpBody>>>;

/// The requests for one published port, or for the routes of one service.
pub(super) struct Requests {
    fabric: Arc<Fabric>,
    tracer: Option<Tracer>,
    access_log: Option<AccessLog>,
    /// Limits the daemon's log lines about requests that no task answered.
    failures: Mutex<TokenBucket<Instant>>,
    pub(super) route: watch::Receiver<Arc<Route>>,
    waiting: Semaphore,
}

/// How a route's request reaches a task. The default is that of a published port.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery {
    /// Overrides the target port.
    pub(super) port: Option<u16>,
    /// Whether a task that listens on a socket gets HTTP/2.
    pub(super) h2c: bool,
    /// Whether the response gets the extension [`ServedBy`].
    pub(super) is_sticky: bool,
    /// The task that has the client's session.
    pub(super) preferred: Option<Id<Task>>,
}

/// The task that sent a response.
#[derive(Clone, Copy)]
pub(super) struct ServedBy(pub(super) Id<Task>);

/// Why a request got no response.
enum Unanswered {
    /// No task accepted it; returned unchanged.
    Refused(Box<Request<HttpBody>>),
    /// Every eligible task is at its limit.
    Busy,
    /// Its task was lost, and it may have had an effect.
    Lost,
}

impl Requests {
    pub(super) fn new(entrance: &Entrance, route: watch::Receiver<Arc<Route>>) -> Self {
        Self {
            fabric: entrance.fabric.clone(),
            tracer: entrance.tracer.clone(),
            access_log: entrance.access_log.clone(),
            failures: Mutex::default(),
            route,
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// The service's current tasks.
    pub(super) fn route(&self) -> Arc<Route> {
        self.route.borrow().clone()
    }

    /// Has a task respond to the client of a published port.
    pub(super) async fn respond(
        &self,
        request: Box<Request<HttpBody>>,
        source: Source,
    ) -> Response<ResponseBody> {
        let log = self.access_log.as_ref();
        let line = log.map(|log| log.begin(&request, source, None, Some(&self.route().port)));
        let outcome = self.answer(request, source.addr, Delivery::default()).await;
        let response =
            outcome.unwrap_or_else(|_| own_response(StatusCode::SERVICE_UNAVAILABLE, NO_TASK));
        if let Some(line) = line {
            line.finish(response.status());
        }
        response
    }

    /// Has a task respond.
    pub(super) async fn answer(
        &self,
        mut request: Box<Request<HttpBody>>,
        peer: SocketAddr,
        mut delivery: Delivery,
    ) -> Outcome {
        let route = self.route();
        let (meter, began) = (&route.targets.meter, Instant::now());
        meter.request();
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let asked = (&method, uri.path());
        let tracer = self.tracer.as_ref();
        let answered = tracer
            .and_then(|tracer| tracer.request(&route.port.name, asked, request.headers_mut()));
        if route.port.kind.is_some_and(WorkloadKind::takes_requests) {
            delivery.h2c = false;
        }
        let answer = match self.ask(&route, request, peer, delivery).await {
            Err(Unanswered::Refused(request)) => Box::pin(self.wait(request, peer, delivery)).await,
            answer => answer,
        };
        let answer = match answer {
            Ok(answer) => {
                meter.success(began.elapsed());
                Ok(answer)
            }
            Err(Unanswered::Refused(request)) if self.route.has_changed().is_err() => Err(request),
            Err(why) => {
                meter.failure();
                let (status, text) = why.describe(&route);
                self.log_failure(&route, &method, &uri, text.trim_end());
                Ok(own_response(status, text))
            }
        };
        if let Some(answered) = answered {
            answered(answer.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, Response::status));
        }
        answer
    }

    /// No task has seen the request fail, so no task's log has it.
    fn log_failure(&self, route: &Route, method: &Method, uri: &Uri, reason: &str) {
        let (rate, now) = (RefillRate::per_second(1), Instant::now());
        let mut failures = self.failures.lock();
        if failures.used(rate, now) >= FAILURES_LOGGED_MAX {
            return;
        }
        failures.take(1, rate, now);
        drop(failures);
        let (method, path) = (excerpt(method.as_str()), excerpt(uri.path()));
        tracing::warn!(service = route.port.name, method, path, "a request failed: {reason}");
    }

    /// Retries for as long as the service lets clients wait for a task.
    async fn wait(
        &self,
        mut request: Box<Request<HttpBody>>,
        peer: SocketAddr,
        delivery: Delivery,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        let Ok(_waiting) = self.waiting.try_acquire() else { return Err(Unanswered::Busy) };
        let mut waiting = Waiting::new(self.route.clone());
        while let Some(route) = waiting.next().await {
            match self.ask(&route, request, peer, delivery).await {
                Err(Unanswered::Refused(back)) => request = back,
                answer => return answer,
            }
        }
        Err(Unanswered::Refused(request))
    }

    /// Sends the request to the first task that accepts it.
    async fn ask(
        &self,
        route: &Route,
        mut request: Box<Request<HttpBody>>,
        addr: SocketAddr,
        delivery: Delivery,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        let PortRoute { published, target, .. } = *route.port;
        let port = delivery.port.unwrap_or(target);
        let origin = Origin::Client { addr, protocol: Protocol::Tcp, published };
        let mut is_busy = false;
        let mut attempts =
            Attempts::new(&self.fabric, &route.targets).preferring(delivery.preferred);
        while let Some(target) = attempts.next().await {
            let sent = match request.extensions().get::<Handshake>().is_some() {
                true => {
                    Box::pin(websocket::send(&self.fabric, target, port, origin, *request)).await
                }
                false if delivery.h2c => {
                    Box::pin(http2::send(&self.fabric, target, port, origin, *request)).await
                }
                false => self.fabric.ask(target, port, origin, request).await,
            };
            request = match sent {
                Ok((answer, turn)) => {
                    let mut answer = end_with_grpc_status(answer).await;
                    if delivery.is_sticky {
                        answer.extensions_mut().insert(ServedBy(target.task));
                    }
                    return Ok(answer.map(|body| Held::new(body, Some(turn))));
                }
                Err(NoResponse::Refused(back)) => back,
                // Another task would not have the session.
                Err(NoResponse::Busy(_)) if delivery.preferred == Some(target.task) => {
                    return Err(Unanswered::Busy);
                }
                Err(NoResponse::Busy(back)) => {
                    is_busy = true;
                    back
                }
                Err(NoResponse::Lost(back)) => {
                    let mut back = back.ok_or(Unanswered::Lost)?;
                    if back.extensions_mut().insert(Repeated).is_some() {
                        return Err(Unanswered::Lost);
                    }
                    back
                }
            };
        }
        match is_busy {
            true => Err(Unanswered::Busy),
            false => Err(Unanswered::Refused(request)),
        }
    }
}

/// A response from the node itself.
pub(super) fn own_response(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    plain(status, text).map(|body| Held::new(body, None))
}

impl Unanswered {
    fn describe(self, route: &Route) -> (StatusCode, String) {
        match self {
            Self::Refused(_) if route.port.wait.is_zero() => {
                (StatusCode::SERVICE_UNAVAILABLE, NO_TASK.to_owned())
            }
            Self::Refused(_) => {
                let wait = format_duration(route.port.wait);
                let text = format!("no task of this service accepted the request within {wait}\n");
                (StatusCode::SERVICE_UNAVAILABLE, text)
            }
            Self::Busy => (StatusCode::SERVICE_UNAVAILABLE, TOO_MANY.to_owned()),
            Self::Lost => {
                (StatusCode::BAD_GATEWAY, "the task was lost before it responded\n".to_owned())
            }
        }
    }
}
