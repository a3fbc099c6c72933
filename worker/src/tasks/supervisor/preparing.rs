//! Prepares tasks, a limited number at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skep_api::{Assignment, Error, GrantExtension};
use tokio::sync::Semaphore;

use super::Prepared;
use crate::storage::binds::Binds;
use crate::storage::volumes::Volumes;
use crate::tasks::engine::Engine;
use crate::tasks::plan;

/// Each may have a file of code in memory. Image downloads do not count.
const TASKS_MAX: usize = 16;
/// The replicas of an image that is slow to compile must not hold up all other tasks.
const TASKS_PER_IMAGE_MAX: usize = 4;

pub(super) struct Preparing {
    all: Semaphore,
    images: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl Preparing {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(TASKS_MAX), images: Mutex::default() }
    }

    /// Waits for a turn, which lasts until the result is dropped.
    pub(super) async fn turn(&self, image: &str) -> impl Send + use<'_> {
        (self.of_image(image).acquire_owned().await, self.all.acquire().await)
    }

    fn of_image(&self, image: &str) -> Arc<Semaphore> {
        let mut images = self.images.lock();
        images.get(image).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turns = Arc::new(Semaphore::new(TASKS_PER_IMAGE_MAX));
            images.retain(|_, turns| turns.strong_count() > 0);
            images.insert(image.to_owned(), Arc::downgrade(&turns));
            turns
        })
    }
}

pub(super) async fn prepare<E: Engine>(
    engine: Arc<E>,
    (volumes, binds): (Volumes, Binds),
    preparing: Arc<Preparing>,
    task: Assignment,
    files: plan::Files,
    granted: GrantExtension,
) -> Result<Prepared, Error> {
    let GrantExtension { tenant, storage, is_attached, .. } = &granted;
    engine.fetch(&task, storage).await?;
    let mut is_repaired = false;
    let (_turn, ready) = loop {
        let (turn, ready) = match tenant {
            // Its quota bounds a tenant's tasks. With turns, its slow compilations would stall the node.
            Some(tenant) => (None, engine.prepare_confined(&task, tenant, storage).await),
            None => (Some(preparing.turn(&task.grant.image).await), engine.prepare(&task).await),
        };
        if ready.is_ok() || is_repaired || !engine.repair(&task, storage).await? {
            break (turn, ready?);
        }
        is_repaired = true;
    };
    let attachment = if *is_attached { Some(engine.attach(&task).await?) } else { None };
    let binds = if tenant.is_some() { binds.for_tenant() } else { binds };
    let image = ready.image();
    let open = move || plan::disk(&task, granted, image.as_deref(), &volumes, &binds);
    let disk = tokio::task::spawn_blocking(open).await;
    let disk = disk.unwrap_or_else(|panic| Err(Error::internal(panic.to_string())))?;
    Ok(Prepared { ready, files, disk, attachment })
}
