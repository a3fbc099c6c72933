//! Compiles an image in the background when it is loaded or pulled, so that its first task starts sooner.
//! A tenant's images are left to its tasks, whose compilation counts towards its quota.

use skep_api::Digest;
use tokio::sync::Semaphore;

use crate::swarm::Machine;

/// Images that may wait. Further ones are compiled when a task needs them.
const WAITING_MAX: usize = 64;

static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);
/// One component at a time enters the compiler's queue, so a task never waits behind a backlog.
static TURN: Semaphore = Semaphore::const_new(1);

/// Starts to compile the components of `image`. A task that needs one meanwhile joins that
/// compilation, and it is the task that reports a failure.
pub(crate) fn start(machine: &Machine, image: Digest) {
    let (true, Ok(waiting)) = (machine.edition.compiles(), WAITING.try_acquire()) else { return };
    let (images, runtime) = (machine.images.clone(), machine.runtime.clone());
    tokio::spawn(skep_api::boxed(async move {
        for component in images.components(&image) {
            let _turn = TURN.acquire().await;
            if let Some(path) = images.blob(&component).filter(|_| !runtime.has_code(&component))
                && let Err(error) = Box::pin(runtime.prepare(component, &path)).await
            {
                tracing::debug!(%image, %error, "cannot compile a new image ahead of its tasks");
            }
        }
        drop(waiting);
    }));
}
