//! The notice that a task is to end: `skep:task/lifecycle` of `wit/task.wit`, and standard input.
//!
//! A task need not listen to any of it. Its listeners close too, which is all that an ordinary server
//! has to see.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::cli::{IsTerminal, StdinStream};
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

use crate::host::state::State;

/// The interface, as components import it.
const LIFECYCLE: &str = "skep:task/lifecycle@0.1.0";

/// How a task is asked to end, and then made to.
#[derive(Clone, Default)]
pub(crate) struct Stops {
    /// It is to end by itself.
    pub(crate) asked: CancellationToken,
    /// It is over.
    pub(crate) cut: CancellationToken,
    /// When its grace period is over, once it was asked.
    deadline: Arc<Mutex<Option<Instant>>>,
}

impl Stops {
    /// Asks it to end by itself, within `grace`. Asked again, the earlier end counts.
    pub(crate) fn ask(&self, grace: Duration) {
        // So long a grace period has no end that matters.
        if let Some(end) = Instant::now().checked_add(grace) {
            let mut deadline = self.deadline.lock();
            *deadline = Some(deadline.map_or(end, |before| before.min(end)));
        }
        self.asked.cancel();
    }

    fn time_left(&self) -> Option<Duration> {
        if !self.asked.is_cancelled() {
            return None;
        }
        let end = (*self.deadline.lock())?;
        Some(end.saturating_duration_since(Instant::now()))
    }
}

/// Lets guests import the interface.
pub(crate) fn add_to_linker(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    let mut lifecycle = linker.instance(LIFECYCLE)?;
    lifecycle.func_wrap("is-stopping", |store: StoreContextMut<'_, State>, (): ()| {
        Ok((store.data().stops().asked.is_cancelled(),))
    })?;
    lifecycle.func_wrap("subscribe-stop", |mut store: StoreContextMut<'_, State>, (): ()| {
        let state = store.data_mut();
        let notice = Notice(state.stops().asked.clone());
        let notice = state.table().push(notice)?;
        let pollable: Resource<DynPollable> = subscribe(state.table(), notice)?;
        Ok((pollable,))
    })?;
    lifecycle.func_wrap("time-left", |store: StoreContextMut<'_, State>, (): ()| {
        let left = store.data().stops().time_left();
        let nanos = left.map(|left| u64::try_from(left.as_nanos()).unwrap_or(u64::MAX));
        Ok((nanos,))
    })?;
    Ok(())
}

struct Notice(CancellationToken);

#[async_trait::async_trait]
impl Pollable for Notice {
    async fn ready(&mut self) {
        self.0.cancelled().await;
    }
}

/// A standard input that says nothing and ends when the task is asked to.
pub(crate) struct OpenStdin(pub(crate) CancellationToken);

impl IsTerminal for OpenStdin {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdinStream for OpenStdin {
    fn async_stream(&self) -> Box<dyn AsyncRead + Send + Sync> {
        Box::new(Silence(Box::pin(self.0.clone().cancelled_owned())))
    }
}

struct Silence(Pin<Box<WaitForCancellationFutureOwned>>);

impl AsyncRead for Silence {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        ready!(self.0.as_mut().poll(cx));
        Poll::Ready(Ok(()))
    }
}
