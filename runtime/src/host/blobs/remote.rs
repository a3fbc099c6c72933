//! A confined process's calls to its task's bucket: the proxy, and its server in the daemon.
//!
//! Content travels as data frames, which count as the tenant's traffic. A message ends it, so a
//! stream that merely closes neither stores an object nor looks like a complete one.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::try_unfold;
use futures_util::{StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::backend::{BlobChange, BlobInfo, BlobKey, BlobResult, BlobStream, BlobWriter, Blobs};
use crate::host::backends::{BackendCall, Daemon};
use crate::os::channel::{Frame, Stream};

const ENDED: &str = "the task has ended";

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Info(BlobKey),
    List(BlobKey),
    Read(BlobKey, u64, u64),
    Create(Option<BlobKey>),
    Change(BlobChange),
}

pub(crate) struct Proxy(pub(crate) Arc<dyn Daemon>);

struct Writer(Stream);

impl Proxy {
    fn open(&self, call: Call) -> BlobResult<Stream> {
        Ok(self.0.call(BackendCall::Blobs(call)).ok_or("the request is too large")?)
    }
}

async fn receive<T: DeserializeOwned>(stream: &Stream) -> BlobResult<T> {
    stream.receive::<BlobResult<T>>().await.ok_or(ENDED)?
}

#[async_trait]
impl Blobs for Proxy {
    async fn info(&self, key: BlobKey) -> BlobResult<Option<BlobInfo>> {
        receive(&self.open(Call::Info(key))?).await
    }

    async fn list(&self, container: BlobKey) -> BlobResult<BlobStream<Vec<String>>> {
        let next = |stream: Stream| async move {
            let page: Option<Vec<String>> = receive(&stream).await?;
            BlobResult::Ok(page.map(|page| (page, stream)))
        };
        Ok(try_unfold(self.open(Call::List(container))?, next).boxed())
    }

    async fn read(
        &self,
        key: BlobKey,
        first: u64,
        last: u64,
    ) -> BlobResult<(u64, BlobStream<Bytes>)> {
        let stream = self.open(Call::Read(key, first, last))?;
        let size = receive(&stream).await?;
        let next = |stream: Stream| async move {
            let frame = stream.next::<BlobResult<()>>().await;
            match frame.ok_or(ENDED)? {
                Frame::Data(piece) => BlobResult::Ok(Some((piece, stream))),
                Frame::Message(end) => end.map(|()| None),
            }
        };
        Ok((size, try_unfold(stream, next).boxed()))
    }

    async fn create(&self, key: Option<BlobKey>) -> BlobResult<Box<dyn BlobWriter>> {
        Ok(Box::new(Writer(self.open(Call::Create(key))?)))
    }

    async fn change(&self, change: BlobChange) -> BlobResult<()> {
        receive(&self.open(Call::Change(change))?).await
    }
}

#[async_trait]
impl BlobWriter for Writer {
    async fn write(&mut self, piece: Bytes) -> BlobResult<()> {
        match self.0.write(piece).await {
            Some(()) => Ok(()),
            // The server sends its error before it closes the stream.
            None => receive(&self.0).await,
        }
    }

    async fn finish(self: Box<Self>, key: BlobKey) -> BlobResult<()> {
        self.0.send(&key);
        receive(&self.0).await
    }
}

/// Responds on `stream`.
pub(crate) async fn serve(blobs: Option<&dyn Blobs>, call: Call, stream: &Stream) {
    stream.meter();
    let served = respond(blobs, call, stream).await;
    if served.is_err() {
        stream.send(&served);
    }
}

async fn respond(blobs: Option<&dyn Blobs>, call: Call, stream: &Stream) -> BlobResult<()> {
    let blobs = blobs.ok_or("the service names no bucket")?;
    match call {
        Call::Info(key) => stream.send(&blobs.info(key).await),
        Call::Change(change) => stream.send(&blobs.change(change).await),
        Call::List(container) => {
            let mut pages = blobs.list(container).await?;
            while let Some(page) = pages.try_next().await? {
                stream.send(&BlobResult::Ok(Some(page)));
                stream.writable().await.ok_or(ENDED)?;
            }
            stream.send(&BlobResult::Ok(None::<()>));
        }
        Call::Read(key, first, last) => {
            let (size, mut pieces) = blobs.read(key, first, last).await?;
            stream.send(&BlobResult::Ok(size));
            while let Some(piece) = pieces.try_next().await? {
                stream.write(piece).await.ok_or(ENDED)?;
            }
            stream.send(&BlobResult::Ok(()));
        }
        Call::Create(key) => {
            let mut writer = blobs.create(key).await?;
            let key = loop {
                match stream.next::<BlobKey>().await.ok_or(ENDED)? {
                    Frame::Data(piece) => writer.write(piece).await?,
                    Frame::Message(key) => break key,
                }
            };
            stream.send(&writer.finish(key).await);
        }
    }
    Ok(())
}
