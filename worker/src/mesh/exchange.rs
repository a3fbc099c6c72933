//! One HTTP request to a remote task, and its response.
//!
//! Each request has its own stream, without HTTP framing: the remote node passes it to the task
//! like a local one. A request that is safe to retry is sent with the call, and its response comes
//! with the acceptance, so each usually takes one packet. Any other request waits for acceptance,
//! and goes unchanged to another task if refused.

mod body;
#[cfg(test)]
mod fuzz_tests;
mod head;

use std::io;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use hyper::{Method, Request, Response, StatusCode};
use skep_runtime::HttpBody;
use tokio::io::{AsyncWriteExt, split};
use tokio_util::task::AbortOnDropHandle;

use self::body::{MessageReader, send};
use super::link::PathWatch;
use super::message::{BUSY, Purpose, TAKEN};
use super::tcp_fallback::TcpConnection;
use crate::fabric::Taken;
use crate::ingress::request::{NoResponse, empty, is_repeatable, request_over};
use crate::ingress::response::{TOO_MANY, plain};
use crate::tasks::engine::Stream;

/// The timeout for a request's head, which the caller already has.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that another node opened.
pub(super) trait IncomingStream: Stream + Sized + 'static {
    /// Waits until the caller cancels.
    fn given_up(&self) -> impl Future<Output = ()> + Send + use<Self>;

    /// The health of its path.
    fn path(&self) -> PathWatch {
        PathWatch::default()
    }

    /// The TCP connection, if it is one.
    fn into_tcp(self) -> Option<TcpConnection> {
        None
    }
}

/// The purpose of a request's connection.
pub(super) fn purpose(request: &Request<HttpBody>) -> Purpose {
    if is_repeatable(request) { Purpose::RequestAtOnce } else { Purpose::Request }
}

/// Sends a request on a connection that was opened for its [`purpose`], and reads the response. A
/// request that is safe to repeat is returned if `give_up` completes first.
pub(super) async fn ask(
    stream: Box<dyn Stream>,
    request: Request<HttpBody>,
    give_up: impl Future<Output = ()>,
) -> Result<Response<HttpBody>, NoResponse> {
    let ((from, mut to), mut out) = (split(stream), BytesMut::new());
    let mut heard = MessageReader::new(from);
    head::put_request(&request, &mut out);
    if purpose(&request) == Purpose::Request {
        // The body is sent concurrently, for as long as the response is wanted.
        let sending = tokio::spawn(send(to, out, request.into_body()));
        heard.keep(AbortOnDropHandle::new(sending));
        return hear(heard).await.map_err(|error| lost(&error, None));
    }
    let answered = async {
        // A node that refuses stops reading, perhaps before the request is written.
        let sent = match to.write_all_buf(&mut out).await {
            Ok(()) => to.shutdown().await,
            failed => failed,
        };
        match heard.byte().await? {
            TAKEN => {
                sent?;
                hear(heard).await.map(Ok)
            }
            word => Ok(Err(word)),
        }
    };
    let answered = tokio::select! {
        biased;
        answered = answered => answered,
        () = give_up => Err(io::Error::from(io::ErrorKind::TimedOut)),
    };
    match answered {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(BUSY)) => Err(NoResponse::Busy(Box::new(request))),
        Ok(Err(_)) => Err(NoResponse::Refused(Box::new(request))),
        Err(error) => Err(lost(&error, Some(Box::new(request)))),
    }
}

async fn hear(mut heard: MessageReader) -> io::Result<Response<HttpBody>> {
    let head = heard.head().await?;
    head::response(head, heard.into_body())
}

fn lost(error: &io::Error, request: Option<Box<Request<HttpBody>>>) -> NoResponse {
    tracing::debug!(%error, "a task on another node did not respond");
    NoResponse::Lost(request)
}

/// Passes the request on an accepted connection to its task. If the task is lost, the caller sees
/// the connection close.
pub(super) async fn answer(
    taken: Taken,
    purpose: Purpose,
    mut stream: impl IncomingStream,
) -> io::Result<()> {
    let mut out = BytesMut::new();
    match purpose {
        // The acceptance is sent with the response.
        Purpose::RequestAtOnce => out.put_u8(TAKEN),
        Purpose::Request | Purpose::Connection => {
            stream.write_u8(TAKEN).await?;
            stream.flush().await?;
        }
    }
    let given_up = stream.given_up();
    let (from, mut to) = split(stream);
    let mut heard = MessageReader::new(from);
    let head = tokio::time::timeout(HEAD_TIMEOUT, heard.head()).await??;
    let request = head::request(head, heard.into_body())?;
    let is_head = request.method() == Method::HEAD;
    let asking = async move {
        match taken {
            Taken::Http { visit, peer, turn } => {
                let answered = visit.answer(Box::new(request), peer).await;
                (answered.map_err(NoResponse::Busy), turn)
            }
            Taken::Listener { pipe, turn } => (request_over(Box::new(pipe), request).await, turn),
        }
    };
    // It counts as load until the response is sent.
    let (answered, _turn) = tokio::select! {
        answered = asking => answered,
        () = given_up => return Ok(()),
    };
    let answer = match answered {
        Ok(answer) => answer,
        Err(NoResponse::Busy(_)) if purpose == Purpose::RequestAtOnce => {
            to.write_u8(BUSY).await?;
            return to.shutdown().await;
        }
        Err(NoResponse::Busy(_)) => plain(StatusCode::SERVICE_UNAVAILABLE, TOO_MANY),
        Err(NoResponse::Refused(_) | NoResponse::Lost(_)) => {
            return Err(io::Error::other("the task sent no response"));
        }
    };
    head::put_response(&answer, &mut out);
    // HEAD has no body, whatever the task writes.
    let body = if is_head { empty() } else { answer.into_body() };
    send(to, out, body).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::message::REFUSED;

    #[tokio::test]
    async fn a_refusal_that_overtakes_its_request_is_no_loss() {
        for (reply, is_refused) in [(&[REFUSED][..], true), (&[TAKEN], false), (&[], false)] {
            let (near, mut far) = tokio::io::duplex(64);
            far.write_all(reply).await.expect("it has room");
            drop(far);
            match ask(Box::new(near), Request::new(empty()), std::future::pending()).await {
                Err(NoResponse::Refused(_)) => assert!(is_refused),
                Err(NoResponse::Lost(Some(_))) => assert!(!is_refused),
                _ => panic!("the request was not returned after {reply:?}"),
            }
        }
    }
}
