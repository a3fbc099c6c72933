//! The resources that a guest reads: an object's content, and a container's names.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use skep_runtime_base::Charge;
use wasmtime_wasi::p2::{InputStream, Pollable, StreamError, StreamResult};

use super::backend::{BlobResult, BlobStream};
use super::{Container, PIECE_BYTES, charge, over_limit};
use crate::host::task::Task;

/// An `incoming-value`, and then its stream.
pub(super) struct Download {
    pub(super) size: u64,
    /// `None` after its end.
    pieces: Option<BlobStream<Bytes>>,
    piece: Bytes,
    failure: Option<String>,
    _buffer: Charge,
}

/// A `stream-object-names`.
#[derive(Clone)]
pub(super) struct Listing(Arc<Task>, Arc<tokio::sync::Mutex<Pages>>);

struct Pages {
    /// `None` after its end. An error stays, so that a broken listing never looks complete.
    rest: BlobResult<Option<BlobStream<Vec<String>>>>,
    page: std::vec::IntoIter<String>,
    _page: Option<Charge>,
}

impl Download {
    pub(super) async fn open(
        of: &Container,
        name: &str,
        first: u64,
        last: u64,
    ) -> BlobResult<Self> {
        let key = of.key.join(name)?;
        let (size, pieces) = match first <= last {
            true => of.blobs.read(key, first, last).await?,
            false => of.find(&key).await.map(|_| (0, stream::empty().boxed()))?,
        };
        let _buffer = charge(&of.task, size.min(PIECE_BYTES as u64))?;
        Ok(Self { size, pieces: Some(pieces), piece: Bytes::new(), failure: None, _buffer })
    }

    pub(super) async fn read_all(self, task: Arc<Task>) -> BlobResult<Vec<u8>> {
        let _content = charge(&task, self.size)
            .map_err(|why| format!("{why}; use `incoming-value-consume-async`"))?;
        let mut content = Vec::with_capacity(self.size as usize);
        let Some(mut pieces) = self.pieces else { return Ok(content) };
        while let Some(piece) = pieces.try_next().await? {
            content.extend_from_slice(&piece);
        }
        Ok(content)
    }
}

#[async_trait::async_trait]
impl Pollable for Download {
    async fn ready(&mut self) {
        while self.piece.is_empty() {
            let Some(pieces) = &mut self.pieces else { return };
            match pieces.try_next().await {
                Ok(Some(piece)) => self.piece = piece,
                end => (self.pieces, self.failure) = (None, end.err()),
            }
        }
    }
}

impl InputStream for Download {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.ready().now_or_never();
        match self.failure.take() {
            Some(why) => Err(StreamError::LastOperationFailed(wasmtime::format_err!("{why}"))),
            None if self.pieces.is_none() => Err(StreamError::Closed),
            None => Ok(self.piece.split_to(size.min(self.piece.len()))),
        }
    }
}

impl Listing {
    /// Reads the first page, because guests commonly take a later error for the end.
    pub(super) async fn open(of: Container) -> BlobResult<Self> {
        let rest = Ok(Some(of.blobs.list(of.key).await?));
        let mut pages = Pages { rest, page: Vec::new().into_iter(), _page: None };
        pages.has_more(&of.task).await?;
        Ok(Self(of.task, Arc::new(pages.into())))
    }

    pub(super) async fn read(self, count: u64) -> BlobResult<(Vec<String>, bool)> {
        let (mut pages, mut names) = (self.1.lock().await, Vec::new());
        let mut held = charge(&self.0, 0)?;
        while pages.has_more(&self.0).await? && (names.len() as u64) < count {
            let name = pages.page.next().unwrap_or_default();
            if held.grow(name_bytes(&name)).is_err() {
                let why = over_limit(&self.0, name_bytes(&name));
                pages.rest = Err(format!("{why}; read fewer names at once"));
            }
            names.push(name);
        }
        Ok((names, pages.page.len() == 0))
    }

    pub(super) async fn skip(self, count: u64) -> BlobResult<(u64, bool)> {
        let (mut pages, mut skipped) = (self.1.lock().await, 0);
        while pages.has_more(&self.0).await? && skipped < count {
            pages.page.next();
            skipped += 1;
        }
        Ok((skipped, pages.page.len() == 0))
    }
}

impl Pages {
    async fn has_more(&mut self, task: &Task) -> BlobResult<bool> {
        loop {
            let rest = self.rest.as_mut().map_err(|why| why.clone())?;
            let Some(rest) = rest.as_mut().filter(|_| self.page.len() == 0) else {
                return Ok(self.page.len() > 0);
            };
            match rest.try_next().await {
                Ok(Some(page)) => match charge(task, page.iter().map(|it| name_bytes(it)).sum()) {
                    Ok(held) => (self.page, self._page) = (page.into_iter(), Some(held)),
                    Err(why) => self.rest = Err(why),
                },
                end => self.rest = end.map(|_| None),
            }
        }
    }
}

pub(super) fn name_bytes(name: &str) -> u64 {
    (name.len() + size_of::<String>()) as u64
}
