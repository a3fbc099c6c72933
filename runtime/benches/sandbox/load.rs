//! Clients: HTTP/1.1 over pipes in memory or over loopback, a connection each.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use skep_runtime::Sandbox;
use skep_runtime_base::Pipe;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// The target of the requests.
#[derive(Clone)]
pub(crate) enum Target {
    Guest(Arc<Sandbox>),
    /// A service without a guest, behind the same server.
    Hyper,
    /// The server at this address.
    At(SocketAddr),
}

impl Target {
    /// Listens on a local port, like the servers that it is compared with.
    pub(crate) async fn listen(self) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let at = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                socket.set_nodelay(true).unwrap();
                tokio::spawn(self.clone().serve(socket));
            }
        });
        Self::At(at)
    }

    async fn serve(self, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        match self {
            Self::Guest(sandbox) => {
                let peer = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 1);
                drop(sandbox.serve(io, peer).await);
            }
            Self::Hyper => {
                let hello = service_fn(|_| async {
                    Ok::<_, Infallible>(Response::new(Full::new(Bytes::from_static(b"hello\n"))))
                });
                let builder = Builder::new(TokioExecutor::new());
                drop(builder.serve_connection(TokioIo::new(io), hello).await);
            }
            Self::At(_) => unreachable!("it is served elsewhere"),
        }
    }
}

/// The offered load, whether or not it keeps up.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) per_second: f64,
    pub(crate) span: Duration,
}

/// The clients' measurements.
pub(crate) struct Seen {
    pub(crate) p99: Duration,
    pub(crate) lost: usize,
}

type Client = SendRequest<Empty<Bytes>>;

async fn connect(target: &Target) -> Client {
    if let Target::At(at) = target {
        let socket = TcpStream::connect(at).await.unwrap();
        socket.set_nodelay(true).unwrap();
        return shake_hands(socket).await;
    }
    let (near, far) = Pipe::pair();
    tokio::spawn(target.clone().serve(far));
    shake_hands(near).await
}

async fn shake_hands(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Client {
    let (client, connection) = handshake(TokioIo::new(io)).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn ask(client: &mut Client) -> bool {
    let request = Request::get("/").header("host", "hello").body(Empty::new()).unwrap();
    if client.ready().await.is_err() {
        return false;
    }
    let Ok(answer) = client.send_request(request).await else { return false };
    answer.status().is_success() && answer.into_body().collect().await.is_ok()
}

/// Responses per second with `clients` closed-loop clients.
pub(crate) async fn rate(target: &Target, clients: usize, span: Duration) -> f64 {
    let begin = Instant::now();
    let mut asking = Vec::with_capacity(clients);
    for _ in 0..clients {
        let mut client = connect(target).await;
        asking.push(tokio::spawn(async move {
            let mut answers = 0_u64;
            while begin.elapsed() < span {
                answers += u64::from(ask(&mut client).await);
            }
            answers
        }));
    }
    let mut answers = 0;
    for asking in asking {
        answers += asking.await.unwrap();
    }
    answers as f64 / begin.elapsed().as_secs_f64()
}

/// Latencies at a fixed request rate, measured from when each request was due, to avoid coordinated
/// omission.
pub(crate) async fn latencies(target: &Target, load: Load) -> Seen {
    const CLIENTS: usize = 64;
    let pause = Duration::from_secs_f64(CLIENTS as f64 / load.per_second);
    let begin = Instant::now();
    let mut asking = Vec::with_capacity(CLIENTS);
    for number in 0..CLIENTS {
        let mut client = connect(target).await;
        asking.push(tokio::spawn(async move {
            let (mut times, mut lost) = (Vec::new(), 0);
            let mut due = begin + pause.mul_f64(number as f64 / CLIENTS as f64);
            while due < begin + load.span {
                tokio::time::sleep_until(due.into()).await;
                match ask(&mut client).await {
                    true => times.push(due.elapsed()),
                    false => lost += 1,
                }
                due += pause;
            }
            (times, lost)
        }));
    }
    let (mut times, mut lost) = (Vec::new(), 0);
    for asking in asking {
        let (seen, missed) = asking.await.unwrap();
        times.extend(seen);
        lost += missed;
    }
    times.sort();
    let p99 = times.get(times.len() * 99 / 100).copied().unwrap_or_default();
    Seen { p99, lost }
}
