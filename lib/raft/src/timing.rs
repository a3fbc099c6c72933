//! Raft's intervals and timeouts, as functions of the latency between members.
//!
//! openraft derives its heartbeat interval, append timeout, election timeout and leader lease from
//! one number that is fixed at start-up. Skep separates them. Appends and votes have their own
//! generous timeouts, and the heartbeat interval follows the slowest link between two voters.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use openraft::network::Backoff;
use tokio::time::Instant;

/// The heartbeat interval on a LAN, which is also the minimum.
pub const HEARTBEAT: Duration = Duration::from_millis(150);
/// How often the interval can double: up to 4.8 s, for round trips of 1.2 s.
const STEPS_MAX: u32 = 5;
/// The minimum heartbeat interval, in round trips of the slowest link.
const RTTS_PER_INTERVAL_MIN: u32 = 4;
/// The round-trip samples that are kept per link.
const SAMPLES_MAX: usize = 16;
/// This many consecutive slow samples are more than a machine's hiccup, and raise the estimate at
/// once.
const SAMPLES_MIN: usize = 3;
/// How often the election timeout doubles after failed elections.
const DOUBLINGS_MAX: u32 = 3;
/// How long a link must stay faster before the interval shrinks, so that a fluctuating link does
/// not keep changing the members' timeouts.
const SPEED_UP_DELAY: Duration = Duration::from_secs(30);
/// The delays between attempts to replicate to a member. The last one repeats.
const BACKOFF_MS: [u64; 5] = [20, 50, 100, 200, 500];

/// Estimates the round trip to a peer, or to the disk.
#[derive(Debug, Default)]
pub(crate) struct RttEstimator {
    samples: VecDeque<Duration>,
    /// The last [`SAMPLES_MIN`] samples, including late ones.
    latest: VecDeque<Duration>,
    /// When the last sample ended.
    measured: Option<Instant>,
}

impl RttEstimator {
    /// Records a round trip. Overlapping pings count once: a connection that stalls for a second
    /// delays all of them, but is not a slow link.
    pub(crate) fn record(&mut self, sent_at: Instant, now: Instant) {
        if self.record_latest(sent_at, now) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(now.saturating_duration_since(sent_at));
        }
    }

    /// Records the first response after failed pings. It may have waited for a partition to heal,
    /// so it counts only if the neighbouring samples are slow too.
    pub(crate) fn record_late(&mut self, sent_at: Instant, now: Instant) {
        self.record_latest(sent_at, now);
    }

    /// Returns false if the round trip overlaps the previous one.
    fn record_latest(&mut self, sent_at: Instant, now: Instant) -> bool {
        if self.measured.is_some_and(|measured| sent_at < measured) {
            return false;
        }
        if self.latest.len() == SAMPLES_MIN {
            self.latest.pop_front();
        }
        self.latest.push_back(now.saturating_duration_since(sent_at));
        self.measured = Some(now);
        true
    }

    /// The 75th percentile, or the minimum of the last few samples if that is higher.
    pub(crate) fn typical(&self) -> Option<Duration> {
        if self.latest.len() < SAMPLES_MIN {
            return None;
        }
        let mut sorted: Vec<Duration> = self.samples.iter().copied().collect();
        sorted.sort_unstable();
        let percentile = (sorted.len() >= SAMPLES_MIN).then(|| sorted[(sorted.len() - 1) * 3 / 4]);
        self.latest.iter().min().copied().max(percentile)
    }
}

/// The heartbeat interval for the highest typical round trip `rtt`, in coarse steps.
pub(crate) fn heartbeat_interval(rtt: Duration) -> Duration {
    let wanted = rtt.saturating_mul(RTTS_PER_INTERVAL_MIN);
    let steps = (0..STEPS_MAX).map(|step| HEARTBEAT * 2_u32.pow(step));
    steps.filter(|step| *step >= wanted).min().unwrap_or(HEARTBEAT * 2_u32.pow(STEPS_MAX))
}

/// The heartbeat interval, which grows at once and shrinks only after a delay.
#[derive(Debug)]
pub(crate) struct HeartbeatPacer {
    interval: Duration,
    /// Since when a shorter interval would have sufficed.
    faster_since: Option<Instant>,
}

impl Default for HeartbeatPacer {
    fn default() -> Self {
        Self { interval: HEARTBEAT, faster_since: None }
    }
}

impl HeartbeatPacer {
    /// Updates and returns the interval for the highest typical round trip `rtt`.
    pub(crate) fn update(&mut self, rtt: Duration, now: Instant) -> Duration {
        let wanted = heartbeat_interval(rtt);
        if wanted >= self.interval {
            *self = Self { interval: wanted, faster_since: None };
        } else {
            let since = *self.faster_since.get_or_insert(now);
            if now.saturating_duration_since(since) >= SPEED_UP_DELAY {
                *self = Self { interval: wanted, faster_since: None };
            }
        }
        self.interval
    }

    /// The current interval.
    pub(crate) fn interval(&self) -> Duration {
        self.interval
    }
}

/// How long a member waits for a leader before it holds a pre-vote: two to four intervals, chosen
/// by `random` so that members do not campaign together. Each of the `tries` failed elections
/// doubles the interval, up to that of the slowest links, because votes may outlast heartbeats on a
/// link that has just become slow.
pub(crate) fn election_timeout(interval: Duration, random: u32, tries: u32) -> Duration {
    let slower =
        (interval * 2_u32.pow(tries.min(DOUBLINGS_MAX))).min(HEARTBEAT * 2_u32.pow(STEPS_MAX));
    let least = slower * 2;
    least + least.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// How long a leader acts after a majority last responded. It then stops its heartbeats, so that
/// the others elect a new leader, and stops the leader's duties.
pub(crate) fn lease(interval: Duration) -> Duration {
    (interval * 4).max(Duration::from_secs(2))
}

/// The timeout of a small request. It allows for several lost packets, and for a busy machine.
///
/// It follows the group's interval and not the round trip to one peer. That peer's estimate could
/// otherwise stay below what a new connection needs, and no request would last long enough to raise
/// it.
pub(crate) fn request_timeout(interval: Duration) -> Duration {
    (interval * 4).max(Duration::from_secs(1))
}

/// The delays between attempts to replicate to a member.
pub fn backoff() -> Backoff {
    let last = BACKOFF_MS.last().copied().unwrap_or_default();
    let waits = BACKOFF_MS.into_iter().chain(std::iter::repeat(last));
    Backoff::new(waits.map(Duration::from_millis))
}

/// Whether the members that satisfy `is` are a majority of every config.
pub fn majority(configs: &[BTreeSet<u64>], is: impl Fn(u64) -> bool) -> bool {
    let is_majority =
        |ids: &BTreeSet<u64>| ids.iter().filter(|id| is(**id)).count() * 2 > ids.len();
    !configs.is_empty() && configs.iter().all(is_majority)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn heartbeats_last_four_round_trips_in_coarse_steps() {
        for (rtt, interval) in [
            (0, 150),
            (37, 150),
            (38, 300),
            (75, 300),
            (76, 600),
            (200, 1200),
            (400, 2400),
            (1200, 4800),
            (60_000, 4800),
        ] {
            assert_eq!(heartbeat_interval(ms(rtt)), ms(interval), "a round trip of {rtt} ms");
        }
    }

    #[test]
    fn one_slow_response_does_not_change_the_estimate() {
        let (mut link, mut now) = (RttEstimator::default(), Instant::now());
        let mut took = |link: &mut RttEstimator, rtt| {
            let sent_at = now;
            now += ms(rtt);
            link.record(sent_at, now);
        };
        assert_eq!(link.typical(), None);
        for rtt in [900, 1, 1, 2, 1, 1, 700, 1] {
            took(&mut link, rtt);
        }
        assert!(link.typical().is_some_and(|typical| typical <= ms(2)), "{:?}", link.typical());
        for _ in 0..3 {
            took(&mut link, 300);
        }
        assert_eq!(link.typical(), Some(ms(300)), "three in a row are another link");
        for _ in 0..SAMPLES_MAX {
            took(&mut link, 400);
        }
        assert_eq!(link.typical(), Some(ms(400)));
    }

    #[test]
    fn overlapping_pings_count_as_one_sample() {
        let (mut link, start) = (RttEstimator::default(), Instant::now());
        for at in [0, 10, 20] {
            link.record(start + ms(at), start + ms(at + 1));
        }
        for asked in [150, 300, 450, 600, 750] {
            link.record(start + ms(asked), start + ms(1100));
        }
        link.record(start + ms(1100), start + ms(1101));
        assert_eq!(link.typical(), Some(ms(1)));
        // Repeated partitions do not raise the estimate.
        for cut in (2000..20_000).step_by(2000) {
            link.record_late(start + ms(cut), start + ms(cut + 900));
            link.record(start + ms(cut + 100), start + ms(cut + 900));
            link.record(start + ms(cut + 1000), start + ms(cut + 1001));
        }
        assert_eq!(link.typical(), Some(ms(1)));
    }

    #[test]
    fn a_link_on_which_every_ping_times_out_raises_the_timeout() {
        let (mut link, start) = (RttEstimator::default(), Instant::now());
        for at in 0..20 {
            link.record(start + ms(at), start + ms(at + 1));
        }
        for at in [2000, 4000, 6000] {
            link.record_late(start + ms(at), start + ms(at + 1200));
        }
        assert_eq!(link.typical(), Some(ms(1200)));
        assert!(request_timeout(heartbeat_interval(ms(1200))) > ms(1200) * 3);
    }

    #[test]
    fn late_responses_that_each_overlap_the_previous_one_are_measured() {
        let mut link = RttEstimator::default();
        let start = Instant::now();
        for at in (0..6000).step_by(1000) {
            link.record_late(start + ms(at), start + ms(at + 1100));
        }
        assert_eq!(link.typical(), Some(ms(1100)));
    }

    #[test]
    fn the_interval_grows_at_once_and_shrinks_after_a_delay() {
        let (mut pacer, start) = (HeartbeatPacer::default(), Instant::now());
        assert_eq!(pacer.update(ms(1), start), HEARTBEAT);
        assert_eq!(pacer.update(ms(200), start), ms(1200));
        assert_eq!(pacer.update(ms(1), start), ms(1200));
        assert_eq!(
            pacer.update(ms(200), start + SPEED_UP_DELAY / 2),
            ms(1200),
            "not calm any more"
        );
        assert_eq!(pacer.update(ms(1), start + SPEED_UP_DELAY), ms(1200));
        assert_eq!(pacer.update(ms(1), start + SPEED_UP_DELAY * 2), HEARTBEAT);
    }

    #[test]
    fn the_election_timeout_is_two_to_four_heartbeats() {
        assert_eq!(election_timeout(HEARTBEAT, 0, 0), ms(300));
        assert_eq!(election_timeout(HEARTBEAT, u32::MAX, 0), ms(600));
        assert_eq!(election_timeout(HEARTBEAT, 0, 2), ms(1200), "twice elected in vain");
        assert_eq!(election_timeout(HEARTBEAT, 0, 3), election_timeout(HEARTBEAT, 0, u32::MAX));
        assert_eq!(election_timeout(ms(4800), 0, 3), ms(9600), "no link is slower");
        assert!(lease(HEARTBEAT) >= election_timeout(HEARTBEAT, u32::MAX, 0));
    }

    #[test]
    fn a_quorum_needs_a_majority_of_each_config() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        let of = |configs: &[BTreeSet<u64>], ids: &[u64]| majority(configs, |id| ids.contains(&id));
        assert!(of(&[set(&[1])], &[1]));
        assert!(!of(&[set(&[1, 2])], &[1]));
        assert!(of(&[set(&[1, 2, 3])], &[1, 3]));
        assert!(!of(&[set(&[1, 2, 3]), set(&[3, 4, 5])], &[1, 2]));
        assert!(of(&[set(&[1, 2, 3]), set(&[3, 4, 5])], &[1, 3, 4]));
        assert!(!of(&[], &[1]), "nobody decides for an empty group");
    }
}
