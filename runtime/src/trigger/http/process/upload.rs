//! Request bodies for a synchronous app, whose worker can do nothing else while it waits for one.
//!
//! The start of a body is received before the app is called, so a slow client of an ordinary form holds
//! no worker. The rest is received only as the app reads it, and nothing goes to disk.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use skep_runtime_base::{Charge, MemoryBudget};
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::{Error, WasiBody};

/// How much is received ahead: enough for forms and JSON.
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// Returns the whole body. If part of it is still to come, also a token that fails it when cancelled.
pub(super) async fn receive_ahead(
    headers: &mut HeaderMap,
    mut body: WasiBody,
    memory: &Arc<MemoryBudget>,
) -> Result<(WasiBody, Option<CancellationToken>), Error> {
    let (mut start, mut charge) = (Vec::new(), memory.charge(0).ok());
    // The app needs room to grow.
    while start.len() < AHEAD_BYTES_MAX && memory.free().0 > memory.used().0 / 4 {
        let Some(Ok(data)) = body.frame().await.transpose()?.map(Frame::into_data) else {
            // Django ignores a body without a length.
            headers.insert(CONTENT_LENGTH, start.len().into());
            return Ok((StreamBody::new(once(start, charge)).boxed_unsync(), None));
        };
        start.extend_from_slice(&data);
        if charge.as_mut().is_none_or(|charge| charge.resize(start.capacity() as u64).is_err()) {
            break;
        }
    }
    let token = CancellationToken::new();
    let state = Some((body, token.clone(), token.clone().drop_guard()));
    let rest = stream::unfold(state, async |state| {
        let (mut body, token, guard) = state?;
        match token.run_until_cancelled(body.frame()).await {
            Some(frame) => Some((frame?, Some((body, token, guard)))),
            None => Some((Err(Error::ConnectionReadTimeout), None)),
        }
    });
    Ok((StreamBody::new(once(start, charge).chain(rest.fuse())).boxed_unsync(), Some(token)))
}

/// The charge lasts until the bytes are dropped.
fn once(
    bytes: Vec<u8>,
    charge: Option<Charge>,
) -> impl futures_util::Stream<Item = Result<Frame<Bytes>, Error>> {
    struct Charged {
        bytes: Vec<u8>,
        _charge: Option<Charge>,
    }

    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    let has_data = !bytes.is_empty();
    let frame = Frame::data(Bytes::from_owner(Charged { bytes, _charge: charge }));
    stream::iter(has_data.then_some(Ok(frame)))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const CHUNK: usize = 1 << 16;

    /// A body of that many chunks, and the count of those that were read.
    fn body(chunks: usize) -> (WasiBody, Arc<AtomicUsize>) {
        let read = Arc::<AtomicUsize>::default();
        let count = read.clone();
        let frames = stream::iter(0..chunks).map(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Ok(Frame::data(Bytes::from(vec![7; CHUNK])))
        });
        (StreamBody::new(frames).boxed_unsync(), read)
    }

    #[tokio::test]
    async fn only_the_start_is_received_ahead_and_the_whole_body_arrives() {
        for (chunks, ahead, length) in [(0, 0, Some("0")), (2, 2, Some("131072")), (100, 16, None)]
        {
            let memory = MemoryBudget::standalone(skep_api::Bytes::mib(64));
            let (mut headers, (body, read)) = (HeaderMap::new(), body(chunks));
            let (body, token) = receive_ahead(&mut headers, body, &memory).await.unwrap();
            assert_eq!(read.load(Ordering::Relaxed), ahead);
            assert!(memory.used().0 >= (ahead * CHUNK) as u64);
            assert_eq!(headers.get(CONTENT_LENGTH).map(|it| it.to_str().unwrap()), length);
            assert_eq!(body.collect().await.unwrap().to_bytes().len(), chunks * CHUNK);
            assert!(token.is_none_or(|token| token.is_cancelled()));
            assert_eq!(memory.used().0, 0);
        }
    }

    #[tokio::test]
    async fn a_cancelled_upload_does_not_look_complete() {
        let memory = MemoryBudget::standalone(skep_api::Bytes::mib(64));
        let received = receive_ahead(&mut HeaderMap::new(), body(100).0, &memory).await;
        let (body, token) = received.unwrap();
        token.unwrap().cancel();
        assert!(body.collect().await.is_err());
    }
}
