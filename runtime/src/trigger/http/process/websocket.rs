//! WebSockets for a process, although `wasi:http` cannot upgrade a connection.
//!
//! The guest gets the handshake as a request with the header [`MARK`]. If it responds with 101, the two
//! bodies carry the connection's bytes, and the guest does the framing.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::WasiBody;

use crate::trigger::http::call::Admission;
use crate::trigger::http::frames::{CLOSING_MAX, send_websocket_frames};
use crate::trigger::http::handler::{Handler, HttpResponse, Lane, plain};
use crate::trigger::http::headers::{is_websocket_handshake, set_websocket_headers};

/// `wasi:http` hides `Upgrade` from a guest.
const MARK: HeaderName = HeaderName::from_static("skep-upgrade");
/// Each idle connection holds a buffer of this size.
const READ_BYTES_MAX: usize = 4096;

/// A request extension: the connection can be upgraded.
#[derive(Clone, Copy)]
struct Upgradable;

/// Sets or removes [`MARK`], and returns whether the request opens a WebSocket.
pub(super) fn mark(request: &mut Request<WasiBody>) -> bool {
    let is_upgradable = request.extensions().get::<Upgradable>().is_some();
    match is_upgradable {
        true => request.headers_mut().insert(MARK, HeaderValue::from_static("websocket")),
        false => request.headers_mut().remove(MARK),
    };
    is_upgradable
}

impl Handler {
    /// Any other task sees a handshake as an ordinary request.
    pub(in crate::trigger::http) fn takes_websocket(&self, request: &Request<WasiBody>) -> bool {
        self.process.settings().is_some_and(|settings| !settings.is_synchronous)
            && is_websocket_handshake(request)
    }

    /// Exchanges a WebSocket's slot for a socket; `None` if the task has no more.
    pub(in crate::trigger::http) fn admit_websocket(
        &self,
        request: &Request<WasiBody>,
        mut admission: Admission,
    ) -> Option<Admission> {
        if self.process.settings().is_some() && request.extensions().get::<Upgradable>().is_some() {
            admission = Admission::new(admission.lane, None, None);
            admission.socket = Some(self.task.sockets.acquire().ok()?);
        }
        Some(admission)
    }

    pub(in crate::trigger::http) async fn open_websocket(
        self: Arc<Self>,
        mut request: Request<WasiBody>,
        peer: SocketAddr,
    ) -> HttpResponse {
        let client = hyper::upgrade::on(&mut request);
        let (to_guest, mut received) = mpsc::channel(1);
        // A read that completes at once would not let the guest do other work, so a client that sends
        // without pause could stall it.
        let frames = stream::poll_fn(move |cx| received.poll_recv(cx)).then(async |data| {
            tokio::task::yield_now().await;
            data
        });
        *request.body_mut() = StreamBody::new(frames.map(Frame::data).map(Ok)).boxed_unsync();
        request.headers_mut().remove(CONTENT_LENGTH);
        request.extensions_mut().insert(Upgradable);
        let Ok(response) = self.clone().handle_in(Lane::Traffic, Box::new(request), peer).await
        else {
            return plain(StatusCode::SERVICE_UNAVAILABLE, "too many connections\n");
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return response;
        }
        let (mut head, from_guest) = response.into_parts();
        set_websocket_headers(&mut head.headers);
        let stops = self.stops.clone();
        tokio::spawn(skep_api::boxed(async move {
            let relay = relay(client, to_guest, from_guest, &stops.requested);
            stops.killed.run_until_cancelled(relay).await;
        }));
        Response::from_parts(head, WasiBody::default())
    }
}

async fn relay(
    client: OnUpgrade,
    to_guest: mpsc::Sender<Bytes>,
    from_guest: WasiBody,
    stop: &CancellationToken,
) {
    let Ok(client) = client.await else { return };
    let (from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
    let inbound = async {
        receive(from_client, to_guest).await;
        tokio::time::sleep(CLOSING_MAX).await;
    };
    let outbound = send_websocket_frames(from_guest, &mut to_client, stop);
    tokio::select! { () = inbound => {}, _ = outbound => {} }
    let _ = timeout(CLOSING_MAX, to_client.shutdown()).await;
}

/// Ends with the client's input.
async fn receive(mut client: impl AsyncRead + Unpin, guest: mpsc::Sender<Bytes>) {
    let mut buffer = vec![0; READ_BYTES_MAX];
    while let Ok(count @ 1..) = client.read(&mut buffer).await {
        // A guest that no longer reads may still write.
        let _ = guest.send(Bytes::copy_from_slice(&buffer[..count])).await;
    }
}
