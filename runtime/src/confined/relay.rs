//! Carries a connection over a stream, with its half-closes, resets and backpressure.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Buf;
use serde::{Deserialize, Serialize};
use skep_runtime_base::{PIPE_BUFFER_MAX, Pipe, PipeReader, PipeWriter};

use crate::os::channel::{Frame, Stream};

/// Ends one direction. A stream that closes without it resets the connection.
#[derive(Serialize, Deserialize)]
struct End;

/// The local end of the connection on `stream`. `guard` lives as long as the connection.
pub(crate) fn pipe(stream: Stream, guard: impl Send + 'static) -> Pipe {
    let (near, far) = Pipe::pair();
    tokio::spawn(skep_api::boxed(async move {
        join(far, &stream, std::future::pending()).await;
        drop(guard);
    }));
    near
}

/// Relays until both directions have ended. Resets the connection at `deadline`.
pub(super) async fn join(mut pipe: Pipe, stream: &Stream, deadline: impl Future<Output = ()>) {
    pipe.reset_unless_shut_down();
    let (reader, writer) = pipe.halves();
    let send = async {
        let sent = stream.while_open(send(reader, stream)).await;
        reader.close();
        sent.unwrap_or(Ok(()))
    };
    let is_complete = tokio::select! {
        ended = async { tokio::try_join!(send, receive(stream, writer)) } => ended.is_ok(),
        () = deadline => false,
    };
    if !is_complete {
        pipe.reset();
    }
}

async fn send(reader: &mut PipeReader, stream: &Stream) -> Result<(), ()> {
    loop {
        let data = poll_fn(|cx| reader.poll_bytes(cx, PIPE_BUFFER_MAX)).await.map_err(drop)?;
        if data.is_empty() || stream.write(data).await.is_none() {
            stream.send(&End);
            return Ok(());
        }
    }
}

async fn receive(stream: &Stream, writer: &mut PipeWriter) -> Result<(), ()> {
    loop {
        let next = poll_fn(|cx| match writer.poll_unread(cx) {
            Poll::Ready(()) => Poll::Ready(Some(Frame::Message(End))),
            Poll::Pending => stream.poll_next(cx),
        });
        let Frame::Data(mut data) = next.await.ok_or(())? else {
            writer.close();
            return Ok(());
        };
        while !data.is_empty() && poll_fn(|cx| writer.poll_room(cx)).await.is_ok() {
            data.advance(writer.try_give(data.clone()).unwrap_or(0));
        }
    }
}
