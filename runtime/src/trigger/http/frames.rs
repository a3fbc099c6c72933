//! Follows the frames that a server sends on a WebSocket (RFC 6455, section 5.2), so that the host
//! can put a close frame between two of them.

use std::time::Duration;

use http_body_util::BodyExt;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::WasiBody;

use super::delivery::STALL_MAX;

/// How long one side has to finish after the other has closed.
pub(super) const CLOSING_MAX: Duration = Duration::from_secs(2);
/// The status codes of a close frame.
const INTERNAL_ERROR: u16 = 1011;
const SERVICE_RESTART: u16 = 1012;
const OPCODE_CLOSE: u8 = 8;

/// Passes a server's output to its client until it ends. At a stop, the client gets a close frame, and
/// its reply tells the server.
pub async fn send_websocket_frames(
    mut server: WasiBody,
    client: &mut (impl AsyncWrite + Unpin),
    stop: &CancellationToken,
) -> Option<()> {
    let mut position = Frames::default();
    let code = loop {
        let frame = tokio::select! {
            biased;
            () = stop.cancelled(), if position.is_between_frames() => break SERVICE_RESTART,
            frame = server.frame() => frame?,
        };
        let Ok(frame) = frame else { break INTERNAL_ERROR };
        let mut data = frame.into_data().ok()?;
        match stop.is_cancelled() {
            true => data.truncate(position.pass_one(&data)),
            false => position.pass(&data),
        }
        write(client, &data).await?;
    };
    if position.is_between_frames() && !position.has_closed() {
        write(client, &close(code)).await?;
    }
    let discard = async { while let Some(Ok(_)) = server.frame().await {} };
    timeout(CLOSING_MAX, discard).await.ok()
}

async fn write(client: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> Option<()> {
    let write = async { client.write_all(data).await.and(client.flush().await) };
    timeout(STALL_MAX, write).await.ok()?.ok()
}

/// A position in a stream of frames.
#[derive(Default)]
struct Frames {
    /// The part of the current frame's header that has passed, until it is complete.
    header: Vec<u8>,
    payload_left: u64,
    has_closed: bool,
}

impl Frames {
    fn is_between_frames(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0
    }

    /// Whether a close frame has begun.
    fn has_closed(&self) -> bool {
        self.has_closed
    }

    fn pass(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            data = &data[self.pass_one(data)..];
        }
    }

    /// Passes bytes up to the end of the current or next frame, and returns how many.
    fn pass_one(&mut self, data: &[u8]) -> usize {
        let mut passed = 0;
        while self.payload_left == 0 && passed < data.len() {
            self.header.push(data[passed]);
            passed += 1;
            if let Some(length) = payload_length(&self.header) {
                self.has_closed |= self.header[0] & 0x0f == OPCODE_CLOSE;
                self.header.clear();
                self.payload_left = length;
                break;
            }
        }
        let payload = self.payload_left.min((data.len() - passed) as u64);
        self.payload_left -= payload;
        passed + payload as usize
    }
}

/// `None` unless the header is complete.
fn payload_length(header: &[u8]) -> Option<u64> {
    let (&second, rest) = header.get(1..)?.split_first()?;
    let length_bytes = match second & 0x7f {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
    (rest.len() == length_bytes + mask_bytes).then(|| match length_bytes {
        0 => (second & 0x7f).into(),
        _ => rest[..length_bytes].iter().fold(0, |length, &byte| length << 8 | u64::from(byte)),
    })
}

/// A close frame with a status code.
fn close(code: u16) -> [u8; 4] {
    let [high, low] = code.to_be_bytes();
    [0x80 | OPCODE_CLOSE, 2, high, low]
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{StreamExt, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use wasmtime_wasi_http::Error;

    use super::*;

    #[test]
    fn the_ends_of_frames_are_found_however_the_bytes_are_split() {
        let frame = |header: &[u8], length| [header, &vec![0x88; length]].concat();
        let frames = [
            frame(&[0x81, 0], 0),
            frame(&[0x01, 125], 125),
            frame(&[0x80, 126, 1, 0], 256),
            frame(&[0x82, 127, 0, 0, 0, 0, 0, 1, 0, 1], 65_537),
            frame(&[0x82, 0x83, 1, 2, 3, 4], 3),
            close(1000).to_vec(),
        ];
        let sizes = Vec::from_iter(frames.iter().map(Vec::len));
        for piece in [1, 2, 3, 7, 1000, 1 << 20] {
            let (mut position, mut found, mut size) = (Frames::default(), Vec::new(), 0);
            for mut data in frames.concat().chunks(piece) {
                while !data.is_empty() {
                    assert!(!position.has_closed() || found.len() == 5);
                    let passed = position.pass_one(data);
                    (data, size) = (&data[passed..], size + passed);
                    if position.is_between_frames() {
                        found.push(std::mem::take(&mut size));
                    }
                }
            }
            assert_eq!((found, position.has_closed()), (sizes.clone(), true), "{piece}");
        }
    }

    /// What the client receives if the task is stopped once the guest has written `before`.
    async fn sent(before: &'static [u8], after: Result<&'static [u8], Error>) -> Vec<u8> {
        let stop = CancellationToken::new();
        let stopper = stop.clone();
        let first = stream::iter([Ok(before)]);
        let second = stream::once(async move {
            if after.is_ok() {
                stopper.cancel();
                tokio::task::yield_now().await;
            }
            after
        });
        let frames = first.chain(second).map(|data| data.map(Bytes::from_static).map(Frame::data));
        let mut client = Vec::new();
        send_websocket_frames(StreamBody::new(frames).boxed_unsync(), &mut client, &stop).await;
        client
    }

    #[tokio::test]
    async fn the_client_gets_one_close_frame_and_never_inside_another_frame() {
        let failed = || Err(Error::HttpResponseIncomplete);
        assert_eq!(sent(b"\x81\x01a", Ok(b"\x81\x01b")).await, b"\x81\x01a\x88\x02\x03\xf4");
        assert_eq!(sent(b"\x81\x02a", Ok(b"b\x81\x01c")).await, b"\x81\x02ab\x88\x02\x03\xf4");
        assert_eq!(sent(b"\x88\x00", Ok(b"")).await, b"\x88\x00");
        assert_eq!(sent(b"\x81\x01a", failed()).await, b"\x81\x01a\x88\x02\x03\xf3");
        assert_eq!(sent(b"\x81\x02a", failed()).await, b"\x81\x02a");
    }
}
