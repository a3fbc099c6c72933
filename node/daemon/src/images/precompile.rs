//! Compiles an image in the background when it is loaded or pulled, so that its first task starts sooner.
//! A tenant's images are left to its tasks, whose compilation counts towards its quota.
//!
//! A build may send its interpreter even before the image exists.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Digest, Error, Result};
use skep_wire::pb::UpcomingInterpreter;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::plugin::Upload;
use crate::swarm::Machine;

/// Images that may wait. Further ones are compiled when a task needs them.
const WAITING_MAX: usize = 64;
/// Interpreters without an image, each of which takes about 100 MB.
const UPCOMING_MAX: usize = 4;
/// How long their code is kept for a build to finish.
const BUILD_MAX: Duration = Duration::from_secs(15 * 60);

static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);
/// One component at a time enters the compiler's queue, so a task never waits behind a backlog.
static TURN: Semaphore = Semaphore::const_new(1);
/// When each interpreter was received.
static UPCOMING: Mutex<BTreeMap<Digest, Instant>> = Mutex::new(BTreeMap::new());

/// Starts to compile the components of `image`. A task that needs one meanwhile joins that
/// compilation, and it is the task that reports a failure.
pub(crate) fn start(machine: &Machine, image: Digest) {
    let (true, Ok(waiting)) = (machine.edition.compiles(), WAITING.try_acquire()) else { return };
    let (images, runtime) = (machine.images.clone(), machine.runtime.clone());
    tokio::spawn(skep_api::boxed(async move {
        for component in images.components(&image) {
            UPCOMING.lock().remove(&component);
            let _turn = TURN.acquire().await;
            let missing = images.blob(&component).filter(|_| !runtime.has_code(&component));
            let Some(path) = missing else { continue };
            let defaults = images.defaults(&image.to_string()).await;
            let compiled = match defaults.is_some_and(|it| it.is_interpreter()) {
                true => Box::pin(runtime.precompile_interpreter(component, &path)).await,
                false => Box::pin(runtime.prepare(component, &path)).await.map(drop),
            };
            if let Err(error) = compiled {
                tracing::debug!(%image, %error, "cannot compile a new image ahead of its tasks");
            }
        }
        drop(waiting);
    }));
}

/// Receives an interpreter and starts to compile it, if that is of use. A guess is worth only the
/// seconds that baseline code takes.
pub(crate) async fn start_upcoming(
    machine: &Machine,
    UpcomingInterpreter { component, is_guess }: UpcomingInterpreter,
    source: Upload,
) -> Result<()> {
    let component: Digest =
        component.parse().map_err(|_| Error::invalid("invalid digest of an interpreter"))?;
    let (runtime, others) = (machine.runtime.clone(), upcoming());
    if !machine.edition.compiles()
        || (is_guess && !runtime.prefers_baseline())
        || runtime.has_code(&component)
        || machine.images.blob(&component).is_some()
        || others.contains(&component)
        || others.len() >= UPCOMING_MAX
    {
        return Ok(());
    }
    let file = machine.images.receive_interpreter(component, source).await?;
    UPCOMING.lock().insert(component, Instant::now());
    tokio::spawn(skep_api::boxed(async move {
        let _turn = TURN.acquire().await;
        if let Err(error) = Box::pin(runtime.precompile_interpreter(component, file.as_ref())).await
        {
            tracing::debug!(%component, %error, "cannot compile an interpreter ahead of its image");
        }
    }));
    Ok(())
}

/// The interpreters whose images are still expected.
pub(crate) fn upcoming() -> Vec<Digest> {
    let mut all = UPCOMING.lock();
    all.retain(|_, received| received.elapsed() < BUILD_MAX);
    all.keys().copied().collect()
}
