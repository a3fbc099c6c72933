//! The agent's timeouts and retries, on tokio's paused clock.

use super::*;

/// The milliseconds between the next `N` requests for a session.
async fn retry_delays<const N: usize>(managers: &Managers) -> [u128; N] {
    let mut delays = [0; N];
    for delay in &mut delays {
        let start = Instant::now();
        managers.asked(1).await;
        *delay = start.elapsed().as_millis();
    }
    delays
}

#[tokio::test(start_paused = true)]
async fn the_agent_backs_off_and_starts_over_after_a_working_session() {
    let swarm = Swarm::start();
    swarm.assign(vec![wanted(1)]);
    swarm.reaches(1, TaskState::Running).await;
    for sessions in [2, 3] {
        // The clock advances only once the agent is idle, so by then it has its assignments.
        tokio::time::sleep(Duration::from_millis(1)).await;
        swarm.managers.away.store(true, Ordering::SeqCst);
        swarm.managers.hang_up();
        assert_eq!(retry_delays(&swarm.managers).await, [100, 200, 400, 800, 1600, 2000, 2000]);
        swarm.managers.away.store(false, Ordering::SeqCst);
        swarm.managers.opened(sessions).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_agent_gives_up_a_manager_that_ignores_a_heartbeat_for_four_seconds() {
    let swarm = Swarm::start();
    swarm.assign(vec![wanted(1)]);
    swarm.reaches(1, TaskState::Running).await;
    swarm.managers.ignores_heartbeats.store(true, Ordering::SeqCst);
    // The next heartbeat is due within 50 ms, and the first retry follows after 100 ms.
    let [delay] = retry_delays(&swarm.managers).await;
    assert!((4100..=4150).contains(&delay), "{delay} ms");
    assert_eq!(swarm.worker.running(), 1);
}
