//! Limits how many tasks are prepared at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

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
