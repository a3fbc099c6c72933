//! Which service answers a request: gRPC by HTTP/2, Docker's API by HTTP/1.1, the page and
//! metrics on sockets of their own.
//!
//! Who asks goes with every request to the services, which decide what they may. Docker's API asks them
//! in its client's name: it has a way of its own to them for each.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::extract;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::IntoResponse;
use http::{HeaderMap, Request, Response, StatusCode, Version, header};
use parking_lot::RwLock;
use skep_api::{Caller, Digest, Error, ErrorKind, Remote};
#[cfg(manager)]
use skep_gateway::router as docker_api;
#[cfg(manager)]
use skep_manager::WebUi;
use tokio::sync::watch;
use tonic::service::Routes as Services;

use crate::catch_panic::call;
use crate::listen::{Guard, refused};
use crate::memory;
#[cfg(not(manager))]
use crate::worker_only::docker_api;

/// The node's part in its swarm, as far as requests go.
pub(crate) enum Part {
    /// It has none.
    None,
    /// It is a manager, once it is unlocked.
    Locked,
    /// It runs tasks, and shows their logs.
    Worker {
        /// The service that reads them.
        logs: Services,
        /// Why it is not a manager although it should be, such as a disk that failed.
        delayed: watch::Receiver<Option<Error>>,
    },
    /// It manages.
    #[cfg(manager)]
    Manager(Arc<skep_manager::Manager>),
}

/// The routes of a node. They change when it joins a swarm; open connections see the new ones.
#[derive(Clone)]
pub(crate) struct Routes(Arc<Inner>);

#[derive(Default)]
struct Inner {
    grpc: RwLock<Router>,
    metrics: OnceLock<Router>,
    page: OnceLock<Router>,
    #[cfg(manager)]
    hosted_page: OnceLock<Arc<dyn WebUi>>,
}

/// Who is at the other end of a connection.
pub(crate) struct Client {
    pub(crate) guard: Guard,
    /// Whom the connection proved them to be. A request may say that it is somebody else's.
    caller: Caller,
    remote: Remote,
    /// Docker's API to them, made when they first ask for it.
    docker: OnceLock<Router>,
}

impl Client {
    pub(crate) fn new(guard: Guard, caller: Caller, from: String) -> Self {
        Self { guard, caller, remote: Remote(from.into()), docker: OnceLock::new() }
    }
}

impl Routes {
    pub(crate) fn new() -> Self {
        Self(Arc::default())
    }

    /// From now on the node's own services answer, and of the swarm's what `part` says. Outside a swarm,
    /// refusals carry `join_warning` as their hint.
    pub(crate) fn set_grpc(
        &self,
        own: Services,
        part: Part,
        conditions: skep_api::NodeConditions,
        join_warning: watch::Receiver<Option<String>>,
    ) {
        // Each set of tonic's services brings an answer for all other calls; there can be one.
        let own = own.into_axum_router().reset_fallback();
        let own = own.layer(from_fn_with_state(conditions, crate::disk_probe::explain_errors));
        let routes = match part {
            Part::None => {
                let refusal = move || {
                    let hint = Option::clone(&join_warning.borrow());
                    refuse(Error { hint, ..no_swarm() })
                };
                own.fallback(refusal).layer(from_fn(local))
            }
            Part::Locked => own.fallback(|| refuse(locked())).layer(from_fn(local)),
            Part::Worker { logs, delayed } => {
                let refusal = move || {
                    let hint = delayed.borrow().as_ref().map(|cause| match &cause.hint {
                        Some(hint) => format!("{}; {hint}", cause.message.trim_end_matches('.')),
                        None => cause.to_string(),
                    });
                    refuse(Error { hint, ..no_manager() })
                };
                let logs = logs.into_axum_router().reset_fallback();
                own.merge(logs).fallback(refusal).layer(from_fn(local))
            }
            #[cfg(manager)]
            Part::Manager(manager) => {
                if let Some(web_ui) = self.0.hosted_page.get() {
                    manager.serve_web_ui(web_ui.clone());
                }
                manager.guard(own).merge(manager.router())
            }
        };
        *self.0.grpc.write() = routes;
    }

    /// What is counted here, for the users of the node's own sockets and of its address for metrics. It
    /// names all services: no one's role is enough for it.
    pub(crate) fn set_metrics(&self, metrics: Router) {
        // Once, at the start.
        let _ = self.0.metrics.set(metrics);
    }

    fn metrics(&self) -> Router {
        self.0.metrics.get().cloned().unwrap_or_default()
    }

    /// Sets the web UI for its own socket, and for the swarm's host name.
    #[cfg(manager)]
    pub(crate) fn set_page(&self, page: Router, hosted: Arc<dyn WebUi>) {
        // Once, at the start.
        let _ = self.0.page.set(page);
        let _ = self.0.hosted_page.set(hosted);
    }

    /// The services as somebody asks them who does it for `caller`, by the routes there are at the time of
    /// each request.
    pub(crate) fn grpc_for(&self, caller: Caller, remote: Remote) -> Router {
        let routes = self.clone();
        Router::new().fallback(move |mut request: Request<Body>| async move {
            request.extensions_mut().insert(caller);
            request.extensions_mut().insert(remote);
            call(routes.current_grpc(), request).await
        })
    }

    /// Docker's API to that caller.
    fn docker_to(&self, caller: Caller, remote: &Remote) -> Router {
        let docker = docker_api(memory::channel(self.grpc_for(caller, remote.clone())));
        if caller == Caller::Local { self.metrics().merge(docker) } else { docker }
    }

    fn current_grpc(&self) -> Router {
        self.0.grpc.read().clone()
    }

    /// Answers a client's request.
    pub(crate) async fn answer(
        &self,
        mut request: Request<hyper::body::Incoming>,
        client: &Client,
    ) -> Response<Body> {
        match client.guard {
            Guard::Metrics => return call(self.metrics(), request.map(Body::new)).await,
            Guard::Page => {
                let page = self.0.page.get().cloned().unwrap_or_default();
                request.extensions_mut().insert(client.remote.clone());
                return call(page, request.map(Body::new)).await;
            }
            Guard::Closed | Guard::OpenLoopback => {}
        }
        let named = named(request.headers());
        let caller = named.unwrap_or(client.caller);
        let is_grpc = request.version() == Version::HTTP_2;
        let refused = refused(client.guard, request.uri(), request.headers());
        let nobody = || (caller == Caller::Stranger).then(|| NOBODY.to_owned());
        if let Some(why) = refused.or_else(nobody) {
            if is_grpc {
                return refuse(Error::new(ErrorKind::PermissionDenied, why)).await;
            }
            let body = serde_json::json!({ "message": why }).to_string();
            let json = [(header::CONTENT_TYPE, "application/json")];
            return (StatusCode::FORBIDDEN, json, body).into_response();
        }
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(client.remote.clone());
        let docker = || self.docker_to(caller, &client.remote);
        let router = match named {
            _ if is_grpc => self.current_grpc(),
            None => client.docker.get_or_init(docker).clone(),
            Some(_) => docker(),
        };
        call(router, request.map(Body::new)).await
    }
}

const NOBODY: &str = "Permission denied: a client certificate or a token (`SKEP_TOKEN`) is required; an administrator \
 creates one with `skep access create`";

/// Whom a request names by its token. Then it is theirs, whoever the connection's is: a token is never
/// shown to have more rights than it gives. One that can't be read is nobody's.
fn named(headers: &HeaderMap) -> Option<Caller> {
    let shown = headers.get(header::AUTHORIZATION)?.as_bytes();
    let token = shown.strip_prefix(b"Bearer ");
    Some(token.map_or(Caller::Stranger, |token| Caller::User(Digest::of(token))))
}

/// Lets nobody but the users of the node's own sockets pass: only managers know others.
async fn local(request: extract::Request, next: Next) -> Response<Body> {
    match request.extensions().get() {
        Some(Caller::Local) => next.run(request).await,
        _ => {
            let message = "Permission denied: only managers accept tokens";
            refuse(Error::new(ErrorKind::PermissionDenied, message).hint("use a manager")).await
        }
    }
}

async fn refuse(error: Error) -> Response<Body> {
    skep_wire::to_status(&error).into_http()
}

/// What every cluster command answers on a node that is in no swarm.
pub(crate) fn no_swarm() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "This node is not a swarm manager. Use \"skep swarm init\" or \"skep swarm join\" to connect \
         this node to swarm and try again.",
    )
}

/// What they answer on a worker.
pub(crate) fn no_manager() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster \
         state. Please run this command on a manager node or promote the current node to a manager.",
    )
}

/// What they answer on a manager that waits for its key.
pub(crate) fn locked() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"skep swarm \
         unlock\" to unlock it.",
    )
}
