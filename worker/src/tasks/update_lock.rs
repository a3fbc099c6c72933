//! Serves `http://update-lock.internal/` on a task's network, so that every language can use it.
//!
//! The supervisor's loop decides each request. Unlike a lock file, that needs no disk, and tells
//! the task whether a renewal has succeeded.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioExecutor;
use skep_api::{Id, Task};
use skep_http::{ResponseBody, ServerBuilder, Service, response_body};
use skep_runtime::{Connection, Inbox, Listener, Network, NetworkError, Server};
use skep_runtime_base::Pipe;
use tokio::sync::{Semaphore, mpsc, oneshot};

const HOST: &str = "update-lock.internal";
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 1, 3)), 80);
/// These bound the daemon's memory that one task can use.
const CONNECTIONS_MAX: usize = 16;
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A request of one run of a task.
pub(super) struct LockRequest {
    pub(super) task: Id<Task>,
    pub(super) run: u64,
    pub(super) is_release: bool,
    /// Gets the lifetime of a granted lock.
    pub(super) reply: oneshot::Sender<Option<Duration>>,
}

/// The way from one run to the supervisor.
#[derive(Clone)]
pub(super) struct LockServer {
    pub(super) task: Id<Task>,
    pub(super) run: u64,
    pub(super) requests: mpsc::Sender<LockRequest>,
}

struct WithLock {
    network: Arc<dyn Network>,
    server: LockServer,
    connections: Arc<Semaphore>,
}

impl LockServer {
    pub(super) fn add_to(self, network: Arc<dyn Network>) -> Arc<dyn Network> {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Arc::new(WithLock { network, server: self, connections })
    }

    async fn serve(self, pipe: Pipe) {
        let service: Service = Box::new(move |request| Box::pin(self.clone().respond(request)));
        let mut http = ServerBuilder::new(TokioExecutor::new()).http1_only();
        http.http1().keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
        // The task sees the error on its own end.
        let _ = skep_http::serve(&http, Box::new(pipe), service).await;
    }

    async fn respond(self, request: Request<Incoming>) -> Response<ResponseBody> {
        let usage = || format!("use PUT or DELETE on http://{HOST}/\n");
        let is_release = request.method() == Method::DELETE;
        let (status, body, header) = if request.uri().path() != "/"
            || request.uri().query().is_some()
        {
            (StatusCode::NOT_FOUND, usage(), None)
        } else if !is_release && request.method() != Method::PUT {
            (StatusCode::METHOD_NOT_ALLOWED, usage(), Some((ALLOW, "PUT, DELETE")))
        } else {
            let (reply, granted) = oneshot::channel();
            let request = LockRequest { task: self.task, run: self.run, is_release, reply };
            // A node that stops drops the request, which refuses it.
            let _ = self.requests.send(request).await;
            match granted.await.ok().flatten() {
                Some(lifetime) => (StatusCode::OK, format!("{}\n", lifetime.as_secs_f64()), None),
                None if is_release => (StatusCode::NO_CONTENT, String::new(), None),
                None => {
                    let body = "this task is about to be stopped or updated\n".to_owned();
                    (StatusCode::CONFLICT, body, Some((RETRY_AFTER, "1")))
                }
            }
        };
        let mut response = Response::new(response_body(body));
        *response.status_mut() = status;
        if let Some((name, value)) = header {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}

#[skep_async_impl::async_impl]
impl Network for WithLock {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        if name.strip_suffix('.').unwrap_or(name).eq_ignore_ascii_case(HOST) {
            return Ok(vec![ADDRESS.ip()]);
        }
        self.network.resolve(name).await
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        if to != ADDRESS {
            return self.network.connect(to).await;
        }
        let permit = self.connections.clone().try_acquire_owned();
        let permit = permit.map_err(|_| NetworkError::ConnectionRefused)?;
        let ((pipe, far), server) = (Pipe::pair(), self.server.clone());
        tokio::spawn(skep_api::boxed(async move {
            server.serve(far).await;
            drop(permit);
        }));
        Ok(Connection { pipe, local: (Ipv4Addr::LOCALHOST, to.port()).into(), peer: to })
    }

    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        if to == ADDRESS {
            return self.connect(to).await.map(Server::Connection);
        }
        self.network.request_to(to).await
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        self.network.listen(at)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        self.network.receive_at(at)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError> {
        self.network.send(from, to, data)
    }
}
