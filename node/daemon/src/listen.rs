//! The node's API sockets and their access control.
//!
//! A Unix socket is restricted to its owner or group. A TCP socket requires a client certificate or
//! token even on loopback, because any local program or web page can connect there. With
//! `--insecure-loopback` it serves plaintext, but not to browsers: a request with an `Origin`, or
//! with a `Host` that is not a loopback name, is rejected.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http::{HeaderMap, Uri, header};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use skep_api::{Caller, Error, ErrorKind, Result};
use skep_http::{ServerBuilder, Service, response_body, serve_with_upgrades};
use skep_worker::sockets::{self, Listener};
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::capacity::{Capacity, Place};
use crate::config::{Listen, NodeConfig};
use crate::connection::Connection;
use crate::routes::{Client, Routes, refuse_connection};
use crate::tcp_client::TcpClient;
use crate::tls::Tls;

/// How long a client may be silent after connecting.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The head of a request to the web UI. Any site on the same host can fill a browser's cookie jar,
/// which holds about 180 cookies of 4 KiB, and that must not lock the user out.
const PAGE_HEAD_BYTES_MAX: usize = 1 << 20;
/// The delay before accepting again when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a restart waits for API calls. Published ports accept nothing meanwhile.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Counts the requests without a response, and the connections without a first request.
static UNANSWERED: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);

/// Waits for the responses to the clients that were accepted before a handover.
pub(crate) async fn finish_requests() {
    UNANSWERED.close();
    // Longer calls are cut off.
    let _ = tokio::time::timeout(DRAIN_MAX, UNANSWERED.wait()).await;
}

/// The daemon's bound listeners.
#[derive(Clone, Default)]
pub(crate) struct Listening {
    pub(crate) descriptions: Vec<String>,
    /// The first that requires credentials.
    pub(crate) tls: Option<SocketAddr>,
}

/// A socket's access control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// The socket's mode or TLS authenticates clients.
    Closed,
    /// Plaintext on loopback, which rejects browsers.
    OpenLoopback,
    /// Serves only metrics, without authentication.
    Metrics,
    /// Serves only the web UI, which authenticates its users itself.
    Page,
}

/// Opens all sockets and serves them until `stop`. Returns a description of each.
pub(crate) async fn open(
    config: &NodeConfig,
    routes: &Routes,
    stop: &CancellationToken,
) -> Result<Listening> {
    let (mut descriptions, mut tls) = (Vec::new(), None);
    for listen in &config.listen {
        match listen {
            Listen::Unix(path) => {
                let listener = bind_unix(path, config.group.as_deref())?;
                descriptions.push(format!("unix://{}", path.display()));
                tokio::spawn(skep_api::essential_task(serve_unix(
                    listener,
                    routes.clone(),
                    stop.clone(),
                )));
            }
            Listen::Tcp(address) => {
                let bound = open_tcp(address, config, routes, stop).await?;
                let how = if config.tls.is_some() { "certificates or tokens" } else { "plaintext" };
                descriptions.push(format!("tcp://{bound} ({how})"));
                tls = tls.or(config.tls.as_ref().map(|_| bound));
            }
        }
    }
    Ok(Listening { descriptions, tls })
}

async fn open_tcp(
    address: &str,
    config: &NodeConfig,
    routes: &Routes,
    stop: &CancellationToken,
) -> Result<SocketAddr> {
    let failed = |error: io::Error| {
        Error::new(ErrorKind::Unavailable, format!("can't listen on tcp://{address}: {error}"))
            .hint("set -H to an address of this machine and a free port")
    };
    let listener = Listener::bind_host(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    let acceptor = api_tls(config, bound)?;
    let guard = if acceptor.is_some() { Guard::Closed } else { Guard::OpenLoopback };
    tokio::spawn(skep_api::essential_task(serve_tcp(
        listener,
        acceptor,
        guard,
        routes.clone(),
        stop.clone(),
    )));
    Ok(bound)
}

/// The TLS of the API at `address`, or `None` where the settings allow plaintext.
pub(crate) fn api_tls(config: &NodeConfig, address: SocketAddr) -> Result<Option<Tls>> {
    match &config.tls {
        Some(files) => Tls::for_clients(files).map(Some),
        None if config.insecure_loopback && address.ip().is_loopback() => Ok(None),
        None => Err(Error::invalid(format!("tcp://{address} needs certificates"))
            .hint("pass --tlscacert, --tlscert and --tlskey, or --insecure-loopback for loopback")),
    }
}

/// Opens a listener that serves only metrics.
pub(crate) async fn open_metrics(
    address: SocketAddr,
    routes: &Routes,
    stop: &CancellationToken,
) -> Result<String> {
    let listener = Listener::bind(address).map_err(|error| {
        Error::new(ErrorKind::Unavailable, format!("can't listen on {address}: {error}"))
            .hint("set --metrics-addr to an address of this machine and a free port")
    })?;
    tokio::spawn(skep_api::essential_task(serve_tcp(
        listener,
        None,
        Guard::Metrics,
        routes.clone(),
        stop.clone(),
    )));
    Ok(format!("http://{address}/metrics"))
}

/// Binds the socket for its owner, and optionally a group. A stale socket is replaced, but one with
/// a listener is not.
fn bind_unix(path: &Path, group: Option<&str>) -> Result<Arc<UnixListener>> {
    let failed = |error: io::Error| {
        Error::new(
            ErrorKind::Unavailable,
            format!("can't listen on unix://{}: {error}", path.display()),
        )
        .hint("set -H to a path in a writable directory")
    };
    let listener = sockets::bind_unix(path, || create_unix(path)).map_err(failed)?;
    // The socket unit sets the permissions of systemd's sockets.
    if !sockets::is_activated(path) {
        let gid = group.map(group_id).transpose()?;
        let mode = if gid.is_some() { 0o660 } else { 0o600 };
        std::os::unix::fs::chown(path, None, gid).map_err(failed)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).map_err(failed)?;
    }
    Ok(listener)
}

fn create_unix(path: &Path) -> io::Result<std::os::unix::net::UnixListener> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    if path.exists() {
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::Error::new(io::ErrorKind::AddrInUse, "another daemon listens there"));
        }
        std::fs::remove_file(path)?;
    }
    // The umask prevents connections between creating the socket and setting its mode.
    let mask = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o177));
    let bound = std::os::unix::net::UnixListener::bind(path);
    rustix::process::umask(mask);
    bound
}

pub(crate) fn group_id(group: &str) -> Result<u32> {
    if let Ok(number) = group.parse() {
        return Ok(number);
    }
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    groups
        .lines()
        .map(|line| line.split(':').collect::<Vec<_>>())
        .find_map(|fields| (fields.first() == Some(&group)).then(|| fields.get(2)?.parse().ok())?)
        .ok_or_else(|| {
            Error::invalid(format!("group `{group}` does not exist on this machine"))
                .hint(format!("create it with `groupadd {group}`, or omit --group"))
        })
}

async fn serve_unix(listener: Arc<UnixListener>, routes: Routes, stop: CancellationToken) {
    let capacity = Capacity::new();
    loop {
        let permit = capacity.permit().await;
        let accept = std::future::poll_fn(|context| match sockets::is_draining() {
            true => std::task::Poll::Pending,
            false => listener.poll_accept(context),
        });
        let Some(accepted) = stop.run_until_cancelled(accept).await else { return };
        match accepted {
            Ok((stream, _)) => {
                // The socket's mode has admitted the client, even if its credentials are
                // unavailable.
                let from = stream
                    .peer_cred()
                    .map_or_else(|_| "a user".to_owned(), |user| format!("uid {}", user.uid()));
                let client = Client::new(Guard::Closed, Caller::Local, from);
                capacity.spawn(permit, |place| {
                    serve(Box::new(stream), client, Some(place), routes.clone(), stop.clone())
                });
            }
            Err(error) => pause(&error).await,
        }
    }
}

/// Serves a TCP socket until `stop`.
pub async fn serve_tcp(
    listener: Listener,
    acceptor: Option<Tls>,
    guard: Guard,
    routes: Routes,
    stop: CancellationToken,
) {
    let capacity = Capacity::new();
    loop {
        let permit = capacity.permit().await;
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                pause(&error).await;
                continue;
            }
        };
        let (acceptor, routes, stop) = (acceptor.clone(), routes.clone(), stop.clone());
        capacity.spawn(permit, move |place| async move {
            match acceptor {
                None => {
                    let client = Client::new(guard, Caller::Local, from.ip().to_string());
                    let stream = TcpClient::new(stream, |it| it);
                    serve(Box::new(stream), client, Some(place), routes, stop).await;
                }
                Some(acceptor) => {
                    let handshake = UNANSWERED.track_future(acceptor.accept(stream));
                    let accepted = tokio::time::timeout(HEADER_TIMEOUT, handshake).await;
                    match accepted {
                        Ok(Ok((stream, caller, name))) => {
                            let from = format!("{name}{}", from.ip());
                            let client = Client::new(guard, caller, from);
                            let stream = TcpClient::new(stream, |it| it.get_ref().0);
                            serve(Box::new(stream), client, Some(place), routes, stop).await;
                        }
                        Ok(Err(error)) => tracing::debug!(%error, "rejected a client"),
                        Err(_) => tracing::debug!("a client did not finish its TLS handshake"),
                    }
                }
            }
        });
    }
}

/// Serves the connections of tasks that are granted the Docker API. Each closes with its task.
pub(crate) fn for_tasks(routes: Routes) -> skep_worker::DockerApiServer {
    // Tasks connect from the threads of the sandboxes.
    let daemon = tokio::runtime::Handle::current();
    skep_worker::DockerApiServer::new(move |task, pipe| {
        let caller = skep_api::DockerApi::caller(task);
        let client = Client::new(Guard::Closed, caller, "docker.sock".to_owned());
        let serving = serve(Box::new(pipe), client, None, routes.clone(), CancellationToken::new());
        daemon.spawn(skep_api::boxed(serving));
    })
}

async fn pause(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a connection");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn serve(
    stream: Connection,
    client: Client,
    place: Option<Arc<Place>>,
    routes: Routes,
    stop: CancellationToken,
) {
    let is_page = client.guard == Guard::Page;
    let client = Arc::new(client);
    let silent = Arc::new(Mutex::new(Some(UNANSWERED.token())));
    let service: Service = Box::new(move |request| {
        let (routes, client) = (routes.clone(), client.clone());
        let active = place.as_ref().map(|place| place.begin_request()).transpose();
        let response = UNANSWERED.track_future(async move {
            let version = request.version();
            let active = match active {
                Ok(active) => active,
                Err(error) => return refuse_connection(&request, &error).map(response_body),
            };
            let mut response = routes.answer(request, &client).await;
            sockets::close_if_draining(version, &mut response);
            // A stream keeps its connection busy. Unlike `map_frame`, this keeps the body's length.
            let hold = move |error| {
                let _held = &active;
                error
            };
            response.map(|body| response_body(body.map_err(hold)))
        });
        drop(silent.lock().take());
        Box::pin(response)
    });
    let mut builder = ServerBuilder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    if is_page {
        builder.http1().max_buf_size(PAGE_HEAD_BYTES_MAX);
    }
    let mut connection = serve_with_upgrades(&builder, stream, service);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            if !sockets::is_draining() {
                return;
            }
            tokio::time::timeout(DRAIN_MAX, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "a client connection closed");
    }
}

/// The reason to reject a request on plaintext loopback, if it may come from a web page.
pub(crate) fn refused(guard: Guard, uri: &Uri, headers: &HeaderMap) -> Option<String> {
    if guard != Guard::OpenLoopback {
        return None;
    }
    if let Some(origin) = headers.get(header::ORIGIN) {
        let origin = String::from_utf8_lossy(origin.as_bytes()).into_owned();
        return Some(format!("requests from web pages are refused; this one came from {origin:?}"));
    }
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host =
        host.or_else(|| uri.authority().map(http::uri::Authority::as_str)).unwrap_or_default();
    if skep_api::is_loopback_host(host) {
        return None;
    }
    Some(format!("the Host of a request must be a loopback name, got {host:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_are_kept_from_open_loopback() {
        let uri = Uri::from_static("/info");
        let with = |pairs: &[(header::HeaderName, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.insert(name, value.parse().expect("a value"));
            }
            refused(Guard::OpenLoopback, &uri, &headers).is_none()
        };
        assert!(with(&[(header::HOST, "127.0.0.1:2375")]));
        assert!(with(&[(header::HOST, "localhost:2375")]));
        assert!(with(&[(header::HOST, "[::1]:2375")]));
        assert!(!with(&[(header::HOST, "evil.example:2375")]), "DNS rebinding");
        assert!(!with(&[(header::HOST, "192.0.2.1")]));
        assert!(!with(&[]));
        assert!(!with(&[(header::HOST, "localhost"), (header::ORIGIN, "http://localhost:3000")]));
        let headers = HeaderMap::new();
        assert_eq!(refused(Guard::Closed, &uri, &headers), None);
    }
}
