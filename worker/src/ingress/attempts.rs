//! The tasks that one connection or request tries, in turn.
//!
//! | the best task that is left | result |
//! |---|---|
//! | is on this node, or on one with a working path | it is tried |
//! | is on a node that has not been called lately | the client waits briefly for a link |
//! | is on a node that does not respond | any task that is known to be reachable comes first |
//! | ... and there is none | the client waits for the first path that is found, unless all are known to be unreachable |
//!
//! A task whose path failed during its attempt gets another, because a different path may work.

use std::time::Duration;

use skep_api::{Id, Task};
use tokio::time::{Instant, timeout_at};

use super::balance::{Locality, Target, Targets};
use crate::fabric::Fabric;
use crate::mesh::Reach;

/// How long a client waits for paths in total: one round of the search.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The tasks whose nodes one client has the mesh look for. Each costs a handshake.
const SEARCHES_MAX: usize = 32;
/// The extra attempts of one client.
const REPEATS_MAX: u32 = 2;

/// One client's progress through the tasks of a service.
pub(crate) struct Attempts<'a> {
    fabric: &'a Fabric,
    targets: &'a Targets,
    /// The task to try first, whatever its load.
    preferred: Option<&'a Target>,
    /// The task that is being tried, and how many doubts had been raised when that began.
    current: Option<(&'a Target, u64)>,
    /// The tasks that are left, best first. Most clients never need the list.
    rest: Option<Vec<&'a Target>>,
    repeats: u32,
    deadline: Option<Instant>,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(fabric: &'a Fabric, targets: &'a Targets) -> Self {
        Self {
            fabric,
            targets,
            preferred: None,
            current: None,
            rest: None,
            repeats: 0,
            deadline: None,
        }
    }

    /// Starts with `task`, if it is one of the targets.
    pub(super) fn preferring(self, task: Option<Id<Task>>) -> Self {
        let targets = self.targets;
        let preferred = task.and_then(|task| targets.all.iter().find(|it| it.task == task));
        Self { preferred, ..self }
    }

    /// The next task to try. Calling it again means that the last one failed.
    pub(crate) async fn next(&mut self) -> Option<&'a Target> {
        let is_first = self.current.is_none() && self.rest.is_none();
        let best = match (is_first, self.preferred) {
            (true, None) => Some(self.fabric.loads().order(self.targets).next()?),
            (true, preferred) => preferred,
            (false, _) => None,
        };
        let target = match best {
            Some(best) if self.reach(best) == Reach::Connected => best,
            _ => Box::pin(self.find(best)).await?,
        };
        self.current = Some((target, self.fabric.loads().doubts().raised()));
        Some(target)
    }

    async fn find(&mut self, best: Option<&'a Target>) -> Option<&'a Target> {
        let fabric = self.fabric;
        let doubts = fabric.loads().doubts();
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + WAIT_MAX);
        let is_new =
            |best: &&Target| matches!(self.reach(best), Reach::Unknown | Reach::Connecting);
        if let Some(best) = best.filter(is_new) {
            // Without this load, every client that arrives meanwhile would choose the same task.
            let _waiting = fabric.loads().begin(best.load());
            fabric.mesh().seek(best.node);
            loop {
                let changed = doubts.changed();
                match self.reach(best) {
                    Reach::Connected => return Some(best),
                    Reach::Connecting => timeout_at(deadline, changed).await.ok()?,
                    _ => break,
                }
            }
            // Other nodes may be just as silent. The next clients should not each find out.
            let unknown =
                self.targets.all.iter().filter(|other| self.reach(other) == Reach::Unknown);
            unknown.take(SEARCHES_MAX).for_each(|other| fabric.mesh().seek(other.node));
        }
        let mut rest = self.take_rest();
        let mut has_sought = false;
        loop {
            let changed = doubts.changed();
            if let Some(at) = rest.iter().position(|target| self.reach(target) == Reach::Connected)
            {
                let target = rest.remove(at);
                self.rest = Some(rest);
                return Some(target);
            }
            if !std::mem::replace(&mut has_sought, true) {
                rest.iter().take(SEARCHES_MAX).for_each(|target| fabric.mesh().seek(target.node));
                continue;
            }
            let has_hope = |target: &&Target| {
                let reach = self.reach(target);
                reach.is_pending() || reach == Reach::Connected
            };
            if !rest.iter().any(has_hope) {
                return None;
            }
            timeout_at(deadline, changed).await.ok()?;
        }
    }

    /// The tasks that are left after the current one has failed.
    fn take_rest(&mut self) -> Vec<&'a Target> {
        let loads = self.fabric.loads();
        let failed = self.current.take();
        let is_untried =
            |target: &&Target| failed.is_none_or(|(tried, _)| tried.task != target.task);
        let targets = self.targets;
        let all = || loads.order(targets).filter(is_untried).collect();
        let mut rest: Vec<&'a Target> = self.rest.take().unwrap_or_else(all);
        if let Some((target, raised)) = failed
            && target.place == Locality::Elsewhere
            && self.repeats < REPEATS_MAX
            && (raised != loads.doubts().raised() || self.reach(target) != Reach::Connected)
        {
            self.repeats += 1;
            rest.push(target);
        }
        rest
    }

    fn reach(&self, target: &Target) -> Reach {
        match target.place {
            Locality::Here => Reach::Connected,
            Locality::Elsewhere => self.fabric.mesh().reach(target.node),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use futures_util::future::join_all;

    use super::*;
    use crate::testing::FakeMesh;

    #[tokio::test]
    async fn clients_that_wait_for_links_are_spread_over_the_tasks() {
        let mesh = Arc::new(FakeMesh::default());
        mesh.is_connecting.store(true, Ordering::Relaxed);
        let fabric = Fabric::new(Id::from_u128(9), mesh.clone());
        let remote = |id| fabric.loads().target(Id::from_u128(id), Id::from_u128(id), None);
        let targets = Targets { all: [1, 2, 3].map(remote).into(), ..Targets::default() };
        let client = async |_| Some(Attempts::new(&fabric, &targets).next().await?.task.as_u128());
        let mut clients = Box::pin(join_all((0..6).map(client)));
        assert!(futures_util::FutureExt::now_or_never(&mut clients).is_none());

        mesh.is_connecting.store(false, Ordering::Relaxed);
        fabric.loads().doubts().set(Id::from_u128(1), Reach::Connected);
        assert_eq!(clients.await, [1, 2, 3, 1, 2, 3].map(Some));
    }
}
