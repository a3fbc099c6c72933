//! Removes standalone containers, so that the requests that follow them still get the output and the
//! exit code. No loop applies `AutoRemove`: a request that attaches to, stops or awaits the container does.

use std::collections::VecDeque;

use axum::http::StatusCode;
use futures_util::future;
use parking_lot::Mutex;
use skep_api::standalone::current;
use skep_api::{Id, Service};
use skep_wire::pb;
use tokio::sync::watch;

use super::standalone;
use crate::api::Api;
use crate::failure::Failure;

/// The removals that are remembered. Each matters only to requests that were open at the time.
const REMOVED_MAX: usize = 256;

/// The exit codes of the containers that were removed here, the newest first.
static REMOVED: Mutex<VecDeque<(Id<Service>, i32)>> = Mutex::new(VecDeque::new());
/// The container of each [`Reader`].
static READERS: Mutex<Vec<(Id<Service>, ReaderState)>> = Mutex::new(Vec::new());

/// Why a reader's stream has broken. It closes with the reader.
type ReaderState = watch::Receiver<Option<String>>;

/// Marks a client as attached to a container, until it is dropped.
pub(super) struct Reader(watch::Sender<Option<String>>);

impl Reader {
    pub(super) fn new(service: Id<Service>) -> Self {
        let ((sender, receiver), mut all) = (watch::channel(None), READERS.lock());
        all.retain(|it| it.1.has_changed().is_ok());
        all.push((service, receiver));
        Self(sender)
    }

    pub(super) fn fail(&self, message: &str) {
        self.0.send_replace(Some(message.to_owned()));
    }

    pub(super) fn exists(service: Id<Service>) -> bool {
        !Self::all(service).is_empty()
    }

    /// Waits until the clients that are attached now have their output, or fails once one's stream
    /// breaks. Docker's client ignores a broken stream after it has got the exit code.
    pub(super) fn delivered(service: Id<Service>) -> impl Future<Output = Result<(), Failure>> {
        // An async closure here crashes the incremental builds of Rust 1.95.
        async fn end(mut reader: ReaderState) -> Result<(), Failure> {
            let broken = reader.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            broken.map_or(Ok(()), |it| Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, it)))
        }
        let ends = future::try_join_all(Vec::from_iter(Self::all(service).into_iter().map(end)));
        async { ends.await.map(drop) }
    }

    fn all(service: Id<Service>) -> Vec<ReaderState> {
        let all = READERS.lock();
        let open = all.iter().filter(|it| it.0 == service && it.1.has_changed().is_ok());
        open.map(|it| it.1.clone()).collect()
    }
}

/// Removes a container. It also succeeds if another request has just done that.
pub(super) async fn remove(api: &Api, service: Id<Service>) -> Result<(), Failure> {
    let removal = async {
        let tasks = standalone::tasks(api, service).await?;
        if let Some(exit) = current(&tasks).and_then(|task| task.status.exit) {
            note_exit(service, exit.code);
        }
        api.control().remove_service(pb::ByName { name: service.to_string() }).await?;
        Ok(())
    };
    or_removed(service, removal.await, ())
}

/// Removes the anonymous volumes of a stopped container, if the caller has any rights to volumes.
pub(super) async fn remove_volumes(api: &Api, service: Id<Service>) -> Result<(), Failure> {
    let listed = match api.node().list_volumes(pb::ListVolumesRequest::default()).await {
        Err(status) if status.code() == tonic::Code::PermissionDenied => return Ok(()),
        listed => listed?.into_inner().volumes,
    };
    for pb::Volume { name, .. } in
        listed.into_iter().filter(|it| it.kept_for == service.to_string() && it.used_by.is_empty())
    {
        api.node().remove_volume(pb::VolumeByName { name, force: true, with_task: true }).await?;
    }
    Ok(())
}

/// The outcome of a request, or `done` if it failed only because another request removed the container.
pub(super) fn or_removed<T>(
    service: Id<Service>,
    outcome: Result<T, Failure>,
    done: T,
) -> Result<T, Failure> {
    match outcome {
        Err(it) if it.is_not_found() && exit_before_removal(service).is_some() => Ok(done),
        outcome => outcome,
    }
}

/// The exit code of a container that a request has removed.
pub(super) fn exit_before_removal(service: Id<Service>) -> Option<i32> {
    REMOVED.lock().iter().find(|it| it.0 == service).map(|it| it.1)
}

fn note_exit(service: Id<Service>, code: i32) {
    let mut removed = REMOVED.lock();
    removed.truncate(REMOVED_MAX - 1);
    removed.push_front((service, code));
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_exit_code_waits_for_attached_clients_and_gives_way_to_a_broken_stream() {
        let service = Id::from_u128(1);
        for is_broken in [false, true] {
            let reader = Reader::new(service);
            let mut delivered = Box::pin(Reader::delivered(service));
            assert!(Reader::exists(service) && delivered.as_mut().now_or_never().is_none());
            if is_broken {
                reader.fail("cut");
            }
            drop(reader);
            assert_eq!(delivered.now_or_never().map(|it| it.is_err()), Some(is_broken));
            assert!(!Reader::exists(service));
        }
    }
}
