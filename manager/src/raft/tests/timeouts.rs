//! Raft's timeouts, on tokio's paused clock.

use tokio::time::{Instant, sleep};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_partitioned_leader_is_replaced_after_the_election_timeout_and_stops_with_its_lease() {
    let swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let term = swarm.one(leader).group.leadership().own_term;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(
        swarm.one(leader).group.leadership().own_term,
        term,
        "an idle group holds no election"
    );

    swarm.links.cut_off(leader, &[1, 2, 3], true);
    let start = Instant::now();
    let replaced = async {
        wait_for("new leader", || swarm.up().any(|(n, one)| n != leader && one.leads())).await;
        start.elapsed().as_millis()
    };
    let stopped = async {
        wait_for("end of the lease", || !swarm.one(leader).leads()).await;
        start.elapsed().as_millis()
    };
    let (replaced, stopped) = tokio::join!(replaced, stopped);
    // Both count from the last heartbeat, which was up to 150 ms before the partition.
    assert!((150..5000).contains(&replaced), "replaced after {replaced} ms");
    assert!((1850..=2200).contains(&stopped), "stopped after {stopped} ms");
    swarm.stop().await;
}
