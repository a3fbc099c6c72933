//! Keeps the node alive through other managers while its session's connection is in trouble.
//!
//! A session belongs to the leader, so any manager can forward its heartbeats. The leader counts them
//! even after the session has ended, which gives the agent time to open another.
//!
//! | situation | action |
//! |---|---|
//! | a heartbeat has no response in time, or the session has ended and no other is working yet | repeat the heartbeat through another manager, and after a moment through each further one |
//! | the session's own connection responds | close those connections |
//! | the leader no longer knows the session | give up the session's connection at once |
//! | no session has worked for [`DURATION_MAX`] | stop: the node cannot be given work |

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skep_api::SessionTiming;
use skep_wire::pb;
use skep_wire::pb::dispatcher_client::DispatcherClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Code;
use tonic::transport::Channel;

/// How long a node without a working session claims to be alive.
const DURATION_MAX: Duration = Duration::from_secs(120);
/// The detours at once. One gets round a single fault; more of them help on a lossy link.
const DETOURS_MAX: u32 = 4;
/// The longest pause between two heartbeats on a detour. The leader waits two seconds for a node whose
/// stream broke, whatever its period.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Opens further connections to managers, beside the one that carries the session.
#[derive(Clone)]
pub struct DetourDialer(Arc<dyn Fn(usize) -> Option<Channel> + Send + Sync>);

impl DetourDialer {
    /// `dial(n)` returns a new channel to the `n`th best manager, if there are that many.
    pub fn new(dial: impl Fn(usize) -> Option<Channel> + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }
}

impl fmt::Debug for DetourDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DetourDialer")
    }
}

/// Decides when heartbeats take a detour, and sends them.
pub(super) struct Detours {
    dialer: Option<DetourDialer>,
    /// `None` while nothing is overdue or about to be.
    alarm: watch::Sender<Option<Alarm>>,
    /// The last session that the leader did not know.
    rejected: watch::Sender<String>,
}

#[derive(Clone)]
struct Alarm {
    at: Instant,
    request: pb::HeartbeatRequest,
    timing: SessionTiming,
}

impl Detours {
    pub(super) fn new(dialer: Option<DetourDialer>) -> Self {
        Self { dialer, alarm: watch::Sender::new(None), rejected: watch::Sender::default() }
    }

    /// Repeats `request` on detours unless [`Self::responded`] is called within `limit`. Detours that
    /// are already under way continue.
    pub(super) fn expect(
        &self,
        request: &pb::HeartbeatRequest,
        timing: SessionTiming,
        limit: Duration,
    ) {
        // A delayed heartbeat says nothing about the node's clock.
        let request = pb::HeartbeatRequest { clock: 0, ..request.clone() };
        let now = Instant::now();
        self.alarm.send_if_modified(|alarm| match alarm {
            Some(alarm) if alarm.at <= now => {
                alarm.request = request;
                false
            }
            _ => {
                *alarm = Some(Alarm { at: now + limit, request, timing });
                true
            }
        });
    }

    /// The session's own connection has carried a heartbeat.
    pub(super) fn responded(&self) {
        self.alarm.send_replace(None);
    }

    /// Returns when a detour has shown that the leader does not know `session`.
    pub(super) async fn rejected(&self, session: &str) {
        // The sender lives as long as `self`.
        let _ = self.rejected.subscribe().wait_for(|rejected| rejected == session).await;
    }

    /// Runs for as long as it is polled.
    pub(super) async fn run(&self) -> Infallible {
        let mut alarms = self.alarm.subscribe();
        loop {
            let alarm = alarms.borrow_and_update().as_ref().map(|alarm| (alarm.at, alarm.timing));
            let detours = async {
                if let Some((at, timing)) = alarm {
                    sleep_until(at).await;
                    tracing::debug!("sending heartbeats through other managers");
                    let all = join_all((0..DETOURS_MAX).map(|index| self.beat(index, timing)));
                    let _ = timeout(DURATION_MAX, all).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                _ = alarms.changed() => {}
                () = detours => {}
            }
        }
    }

    /// Sends heartbeats through one manager.
    async fn beat(&self, index: u32, timing: SessionTiming) -> Option<Infallible> {
        let dial = || (self.dialer.as_ref()?.0)(index as usize).map(DispatcherClient::new);
        let shortest = timing.period.clamp(timing.detour_after().min(PAUSE_MAX), PAUSE_MAX);
        sleep(timing.ping_after() * index).await;
        let mut client = dial()?;
        let mut pause = shortest;
        loop {
            let request = self.alarm.borrow().as_ref()?.request.clone();
            let session = request.session_id.clone();
            let response = timeout(timing.response_timeout() * 2, client.heartbeat(request)).await;
            pause = match response.map(|response| response.map_err(|status| status.code())) {
                Ok(Ok(_)) => shortest,
                Ok(Err(Code::InvalidArgument)) => {
                    self.rejected.send_replace(session);
                    shortest
                }
                Ok(Err(Code::NotFound | Code::PermissionDenied)) => return None,
                // A new connection starts without TCP's back-off. A metered link gets fewer of them.
                Ok(Err(_)) | Err(_) => {
                    client = dial()?;
                    pause.saturating_mul(2).min(timing.period.max(shortest))
                }
            };
            sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::testing::Managers;

    const TIMING: SessionTiming = SessionTiming::new(Duration::from_secs(1));

    /// Detours through a manager that is silent, and then one that responds.
    fn start() -> (Arc<Detours>, Arc<Managers>) {
        let (silent, first) = Managers::start();
        silent.ignores_heartbeats.store(true, Ordering::SeqCst);
        let (healthy, second) = Managers::start();
        let channels = [first, second];
        let dialer = DetourDialer::new(move |index| channels.get(index).cloned());
        let detours = Arc::new(Detours::new(Some(dialer)));
        let running = detours.clone();
        tokio::spawn(async move { running.run().await });
        (detours, healthy)
    }

    fn expect(detours: &Detours) {
        let request = pb::HeartbeatRequest { session_id: "one".to_owned(), ..Default::default() };
        detours.expect(&request, TIMING, TIMING.detour_after());
    }

    async fn beats_within(managers: &Managers, millis: u64) -> usize {
        sleep(Duration::from_millis(millis)).await;
        managers.heartbeats.swap(0, Ordering::SeqCst)
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_overdue_heartbeat_takes_a_detour() {
        let (detours, healthy) = start();
        expect(&detours);
        assert_eq!(beats_within(&healthy, 490).await, 0);
        detours.responded();
        assert_eq!(beats_within(&healthy, 5000).await, 0);
        expect(&detours);
        assert_eq!(beats_within(&healthy, 800).await, 1, "past the silent manager");
        // The end of the session does not interrupt them.
        expect(&detours);
        assert_eq!(beats_within(&healthy, 3000).await, 3);
        detours.responded();
        assert_eq!(beats_within(&healthy, 5000).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn detours_report_an_unknown_session_and_end_after_two_minutes() {
        let (detours, healthy) = start();
        healthy.rejects_heartbeats.store(true, Ordering::SeqCst);
        expect(&detours);
        timeout(Duration::from_secs(1), detours.rejected("one")).await.expect("rejected");
        timeout(Duration::from_secs(1), detours.rejected("two")).await.expect_err("not that one");
        assert!(beats_within(&healthy, 120_000).await > 100);
        expect(&detours);
        assert_eq!(beats_within(&healthy, 60_000).await, 0);
    }
}
