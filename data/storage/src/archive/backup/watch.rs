//! The names that appear in directories, from inotify.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::{ARRIVALS_MAX, PathBudget};

pub(super) struct Watch {
    /// `None` once a directory could not be watched.
    queue: Option<OwnedFd>,
    paths: BTreeMap<i32, String>,
    budget: PathBudget,
}

impl Watch {
    pub(super) fn new() -> Self {
        let queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        Self { queue, paths: BTreeMap::new(), budget: PathBudget::default() }
    }

    /// Watches a directory, or records its new path.
    pub(super) fn add(&mut self, directory: &File, path: &str) {
        let Some(queue) = &self.queue else { return };
        let link = format!("/proc/self/fd/{}", directory.as_raw_fd());
        // A file can also move by getting a second name, and losing its first.
        match inotify::add_watch(queue, link, WatchFlags::MOVED_TO | WatchFlags::CREATE) {
            Ok(id) if self.budget.charge(path).is_ok() => drop(self.paths.insert(id, path.into())),
            _ => self.queue = None,
        }
    }

    /// The names since the last call, by directory; `None` if some were missed.
    pub(super) fn arrivals(&mut self) -> Option<BTreeMap<String, BTreeSet<OsString>>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(self.queue.as_ref()?, &mut buffer);
        let mut arrivals = BTreeMap::<_, BTreeSet<_>>::new();
        for _ in 0..ARRIVALS_MAX {
            let event = match events.next() {
                Err(Errno::AGAIN) => return Some(arrivals),
                event => {
                    event.ok().filter(|it| !it.events().contains(ReadFlags::QUEUE_OVERFLOW))?
                }
            };
            if let Some(name) = event.file_name() {
                let names = arrivals.entry(self.paths.get(&event.wd())?.clone()).or_default();
                names.insert(OsStr::from_bytes(name.to_bytes()).to_owned());
            }
        }
        None
    }
}
