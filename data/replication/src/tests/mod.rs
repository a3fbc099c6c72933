//! Groups in one process, with real logs, over in-memory streams that can be cut.

mod faults;
mod members;
mod world;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::world::{Cluster, Network, wait_for};
use crate::entry::index_of;
use crate::{ENTRY_BYTES_MAX, GroupConfig, GroupError};

/// Faults of the disk under a log.
#[derive(Default)]
pub(crate) struct InjectedFaults {
    is_stalled: AtomicBool,
    delay: Mutex<Option<Duration>>,
    error: Mutex<Option<io::ErrorKind>>,
    free: Mutex<Option<u64>>,
}

impl InjectedFaults {
    /// What the log learns about a write that has reached the page cache.
    pub(crate) async fn outcome(&self, stop: &CancellationToken) -> io::Result<()> {
        let delay = *self.delay.lock();
        if let Some(delay) = delay {
            stop.run_until_cancelled(tokio::time::sleep(delay)).await;
        }
        while self.is_stalled.load(Ordering::Relaxed) {
            let pause = tokio::time::sleep(Duration::from_millis(10));
            stop.run_until_cancelled(pause).await.ok_or_else(crate::log::stopped)?;
        }
        let error = *self.error.lock();
        error.map_or(Ok(()), |kind| Err(kind.into()))
    }

    pub(crate) fn free(&self, real: u64) -> u64 {
        self.free.lock().unwrap_or(real)
    }
}

/// A member of group 1 that reaches no other.
pub(crate) fn lone_config(dir: &Path) -> GroupConfig {
    let machine = Arc::new(world::Ledger::default());
    GroupConfig::new(dir.to_owned(), 1, "a".to_owned(), Network::default().dialer("a"), machine)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_proposals_share_syncs_and_are_applied_in_order_everywhere() {
    let cluster = Cluster::of(&["a", "b", "c"]).await;
    let (leader, term) = cluster.leader().await;
    let group = cluster.group(leader);
    let mut proposals = Vec::new();
    for number in 0..320_u32 {
        let data = Bytes::from(number.to_be_bytes().repeat(256));
        proposals.push((data.clone(), group.propose(term, data).await.expect("queued")));
    }
    let largest = Bytes::from(vec![7; ENTRY_BYTES_MAX]);
    proposals.push((largest.clone(), group.propose(term, largest).await.expect("queued")));
    let mut written = Vec::new();
    for (data, proposal) in proposals {
        written.push((proposal.await.expect("applied"), data));
    }
    assert!(written.is_sorted_by(|a, b| a.0 < b.0));
    let batches = index_of(written[320].0) - index_of(written[0].0);
    assert!(batches < 160, "{batches} batches for 320 proposals");
    cluster.wait_to_have(&["a", "b", "c"], &written).await;
    group.read_barrier(term).await.expect("still the leader");

    let too_large = group.propose(term, vec![0; ENTRY_BYTES_MAX + 1].into()).await;
    assert_eq!(too_large.err(), Some(GroupError::TooLarge(ENTRY_BYTES_MAX + 1)));
    let follower = cluster.group(cluster.others(leader)[0]);
    assert_eq!(follower.propose(term, Bytes::new()).await.err(), Some(GroupError::NotLeader));
    assert_eq!(follower.read_barrier(term).await, Err(GroupError::NotLeader));
    wait_for("the leader's address", || {
        follower.leadership().borrow().leader.as_deref() == Some(leader)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_commit_notice_confirms_no_read_and_the_last_one_is_sent() {
    let cluster = Cluster::of(&["a", "b", "c"]).await;
    let mut written = Vec::new();
    for number in 0..50_u8 {
        written.push(cluster.write(vec![number]).await);
    }
    cluster.wait_to_have(&["a", "b", "c"], &written).await;
    let (leader, term) = cluster.leader().await;
    cluster.write("its commit is not announced yet").await;
    for follower in cluster.others(leader) {
        cluster.network.cut(leader, follower);
    }
    let group = cluster.group(leader);
    let _next = group.propose(term, "would announce it".into()).await;
    assert_eq!(group.read_barrier(term).await, Err(GroupError::NotLeader));
}
