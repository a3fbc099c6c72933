//! A thread for the log's blocking I/O. The shared blocking pool would let a stalled or busy store
//! log delay other users of that pool, and the reverse.

use std::io;
use std::sync::mpsc;

use tokio::sync::oneshot;

use super::stopped;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs in order. The thread ends when this is dropped.
pub(super) struct IoThread(mpsc::Sender<Job>);

impl IoThread {
    pub(super) fn spawn(name: &str) -> io::Result<Self> {
        let (sender, jobs) = mpsc::channel::<Job>();
        let run = move || jobs.into_iter().for_each(|job| job());
        std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
        Ok(Self(sender))
    }

    /// The job runs even if the caller is cancelled.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        self.0.send(Box::new(move || drop(done.send(job())))).map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?
    }
}
