//! File descriptors that the node opens on behalf of guests, outside their sandboxes.

use std::sync::{Arc, LazyLock};

use rustix::process::{Resource, getrlimit};
use skep_api::DescriptorShares;

use crate::{Slot, SlotPool, SlotShare};

/// One slot for each file descriptor that guests hold in volumes, images and stores. Eight let a
/// task open a database and its journals.
pub static FILE_SLOTS: LazyLock<Arc<SlotPool>> = LazyLock::new(|| {
    SlotPool::new(DescriptorShares::of(getrlimit(Resource::Nofile).current).files, 8)
});

/// A fair share of the descriptors for guests' files, as large as that of a task.
#[derive(Debug)]
pub struct FileShare(Arc<SlotShare>);

/// The right to one file descriptor, released on drop.
#[derive(Debug)]
pub struct FileSlot {
    _slot: Slot,
}

impl Default for FileShare {
    fn default() -> Self {
        Self(FILE_SLOTS.share())
    }
}

impl FileShare {
    /// One more descriptor, unless the share is used up.
    pub fn try_acquire(&self) -> Option<FileSlot> {
        self.0.try_acquire().map(|slot| FileSlot { _slot: slot })
    }
}
