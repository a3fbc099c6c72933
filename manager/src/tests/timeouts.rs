//! The dispatcher's deadlines, on tokio's paused clock.

use tokio::time::{Instant, advance, sleep};

use super::*;

const PERIOD: Duration = Duration::from_secs(5);

impl World {
    async fn heartbeat(&self, session: &str) {
        let request = pb::HeartbeatRequest { session_id: session.to_owned(), ..Default::default() };
        self.dispatcher().heartbeat(request).await.expect("the session is open");
    }

    /// Returns after how many whole seconds the node is marked down, and why.
    async fn time_until_down(self) -> (u64, String) {
        let start = Instant::now();
        let status = |view: &View| view.node(node()).expect("the node exists").status.clone();
        self.wait_for("down node", |view| status(view).state == NodeState::Down).await;
        let outcome = (start.elapsed().as_secs(), status(&self.manager.view()).message);
        self.manager.shutdown().await;
        outcome
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_down_three_periods_after_its_last_heartbeat() {
    let world = World::with(with_heartbeat(PERIOD)).await;
    let (session, _messages) = world.session().await.unwrap();
    for _ in 0..10 {
        sleep(PERIOD / 2).await;
        world.heartbeat(&session).await;
    }
    assert_eq!(world.time_until_down().await, (15, "heartbeat failure".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_heartbeats_are_late_stays_up_and_gets_thirty_seconds_more() {
    let world = World::with(with_heartbeat(PERIOD)).await;
    let (session, _messages) = world.session().await.unwrap();
    for _ in 0..10 {
        sleep(3 * PERIOD - Duration::from_millis(100)).await;
        world.heartbeat(&session).await;
    }
    assert_eq!(world.time_until_down().await, (45, "heartbeat failure".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_node_is_down_two_seconds_after_its_connection_breaks() {
    let world = World::with(with_heartbeat(PERIOD)).await;
    drop(world.session().await.unwrap());
    let reason = "the connection to the node was lost".to_owned();
    assert_eq!(world.time_until_down().await, (2, reason));
}

#[tokio::test(start_paused = true)]
async fn a_restarting_node_has_thirty_seconds_and_a_stopping_node_none() {
    for (returns, seconds) in [(true, 30), (false, 0)] {
        let world = World::with(with_heartbeat(PERIOD)).await;
        let (session_id, _messages) = world.session().await.unwrap();
        let request = pb::GoodbyeRequest { session_id, returns, leaves: false };
        world.dispatcher().goodbye(request).await.unwrap();
        assert_eq!(world.time_until_down().await.0, seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_was_suspended_gives_nodes_two_more_periods() {
    let world = World::with(with_heartbeat(PERIOD)).await;
    let _session = world.session().await.unwrap();
    sleep(PERIOD).await;
    advance(100 * PERIOD).await;
    assert_eq!(world.time_until_down().await, (10, "heartbeat failure".to_owned()));
}
