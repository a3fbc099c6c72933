//! The console of an attached command, which is in the daemon.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::client::Client;
use crate::confined::protocol::{Call, Event};
use crate::os::channel::{Blob, Stream};
use crate::{Console, OutputStream};

/// A stream wakes only one sender, so the other output of the task looks again after this time.
const RECHECK_PERIOD: Duration = Duration::from_millis(100);

pub(super) struct Proxy {
    pub(super) client: Client,
    /// Output shares the stream of the task's events, so that it arrives before the task's end.
    pub(super) control: Arc<Stream>,
    pub(super) terminals: [bool; 3],
}

#[async_trait]
impl Console for Proxy {
    fn terminals(&self) -> [bool; 3] {
        self.terminals
    }

    async fn read(&self) -> Vec<u8> {
        match self.client.open(Call::ReadInput).receive().await {
            Some(Blob(bytes)) => bytes,
            // The task is being killed, and must not take its input for complete.
            None => std::future::pending().await,
        }
    }

    fn write(&self, stream: OutputStream, bytes: &[u8]) {
        self.control.send(&Event::Output(stream, Blob(bytes.to_vec())));
    }

    async fn writable(&self) {
        writable(&self.control).await;
    }
}

pub(super) async fn writable(stream: &Stream) {
    while tokio::time::timeout(RECHECK_PERIOD, stream.writable()).await.is_err() {}
}
