//! Coalesces concurrent writes of a link's connections into one packet.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

/// Like [`TokioRuntime`], but a woken task first yields to those already runnable.
///
/// tokio runs a just-woken task next, so a link would send each request immediately in its own
/// packet, while others are about to be written.
#[derive(Debug)]
pub(super) struct CoalescingRuntime;

impl Runtime for CoalescingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioRuntime.spawn(Box::pin(YieldOnWake { future, did: false }));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

struct YieldOnWake {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Since its last wake-up.
    did: bool,
}

impl Future for YieldOnWake {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.did = !self.did;
        if self.did {
            // A task that wakes itself goes to the back of the queue.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.future.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::{Notify, oneshot};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn concurrent_writes_are_sent_together() {
        const WRITERS: usize = 8;
        let (written, word) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
        let (sent, sending) = oneshot::channel();
        // On the worker's own thread, so that none starts before all are ready.
        let all = async move {
            let (count, woken) = (written.clone(), word.clone());
            CoalescingRuntime.spawn(Box::pin(async move {
                woken.notified().await;
                sent.send(count.load(Ordering::Relaxed)).expect("the test waits");
            }));
            for _ in 0..WRITERS {
                let (written, word) = (written.clone(), word.clone());
                tokio::spawn(async move {
                    written.fetch_add(1, Ordering::Relaxed);
                    word.notify_one();
                });
            }
        };
        tokio::spawn(all).await.expect("it ends");
        assert_eq!(sending.await.expect("it is sent"), WRITERS);
    }
}
