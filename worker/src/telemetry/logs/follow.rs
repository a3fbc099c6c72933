//! Wakes the readers that wait for new lines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use skep_api::{Id, Service, Task};
use tokio::sync::Notify;

use super::LogSelection;

/// All readers that wait for lines.
#[derive(Debug, Default)]
pub(super) struct Followers {
    /// How many there are, so that a writer takes no lock while there are none.
    count: AtomicUsize,
    inboxes: Mutex<Vec<Arc<Inbox>>>,
}

/// A reader's registration. Dropping it takes the lock that writers hold, so writers must never
/// own one: they see only its inbox.
#[derive(Debug)]
pub(super) struct Follower {
    inbox: Arc<Inbox>,
    all: Arc<Followers>,
}

#[derive(Debug)]
struct Inbox {
    selection: LogSelection,
    /// Tasks with unread lines. At most as many as there are tasks.
    written: Mutex<BTreeMap<Id<Task>, Id<Service>>>,
    notify: Notify,
}

impl Followers {
    /// Registers a reader, which is notified of every later write until it is dropped.
    pub(super) fn add(self: &Arc<Self>, selection: LogSelection) -> Follower {
        let inbox = Arc::new(Inbox { selection, written: Mutex::default(), notify: Notify::new() });
        self.inboxes.lock().push(inbox.clone());
        self.count.fetch_add(1, Ordering::SeqCst);
        Follower { inbox, all: self.clone() }
    }

    /// A task has written.
    pub(super) fn wrote(&self, task: Id<Task>, service: Id<Service>) {
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        for inbox in self.inboxes.lock().iter() {
            if inbox.selection.has(task, service) {
                inbox.written.lock().insert(task, service);
                inbox.notify.notify_one();
            }
        }
    }
}

impl Follower {
    /// Waits until some task has written, and takes those that did.
    pub(super) async fn written(&self) -> BTreeMap<Id<Task>, Id<Service>> {
        loop {
            let written = std::mem::take(&mut *self.inbox.written.lock());
            if !written.is_empty() {
                return written;
            }
            self.inbox.notify.notified().await;
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.all.count.fetch_sub(1, Ordering::SeqCst);
        self.all.inboxes.lock().retain(|inbox| !Arc::ptr_eq(inbox, &self.inbox));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[test]
    fn readers_that_leave_during_a_write_do_not_deadlock_the_writer() {
        let (followers, stop) = (Arc::new(Followers::default()), Arc::new(AtomicBool::new(false)));
        let (task, service) = (Id::from_u128(1), Id::from_u128(2));
        let writer = thread::spawn({
            let (followers, stop) = (followers.clone(), stop.clone());
            move || {
                while !stop.load(Ordering::SeqCst) {
                    followers.wrote(task, service);
                }
            }
        });
        let (done, finished) = mpsc::channel();
        thread::spawn(move || {
            let selection = LogSelection { tasks: [task].into(), ..LogSelection::default() };
            for _ in 0..50_000 {
                drop(followers.add(selection.clone()));
            }
            stop.store(true, Ordering::SeqCst);
            writer.join().expect("the writer stops");
            done.send(followers.inboxes.lock().len()).expect("the test waits");
        });
        assert_eq!(finished.recv_timeout(Duration::from_mins(5)), Ok(0));
    }
}
