//! Decides whether a link's path still works. The caller counts the time in ticks and steps, so a pause
//! of this process is not the peer's silence.
//!
//! A [`Monitor`] watches QUIC's counters while the link sends. When packets are lost or go
//! unacknowledged, a [`Check`] sends a small keep-alive and a full-size ping at every step.
//!
//! | during a check | outcome |
//! |---|---|
//! | an acknowledgement and a response to a ping arrive | the path works, however slow or lossy |
//! | nothing is acknowledged for 8 steps | the link is stalled: new calls avoid it |
//! | ... for 24 steps | it is lost: requests that are safe to repeat go elsewhere |
//! | the peer responds to small packets or over TCP, but to none of many pings | the path is broken, and the link is closed |
//! | the peer responds to nothing | the link stays open, until [`keep_alive`](super::keep_alive) gives up |

use std::time::Duration;

const TICK_MIN: Duration = Duration::from_millis(100);
/// The ticks without an acknowledgement that start a check.
const UNACKNOWLEDGED_TICKS: u32 = 2;
/// The ticks without traffic after which the monitor rests. QUIC's own probes show up within them.
const QUIET_TICKS: u32 = 3;
/// The fewest ticks between two checks for loss, which a lossy link would otherwise run constantly.
const LOSS_TICKS: u32 = 5;

const STALLED_STEPS: u32 = 8;
const LOST_STEPS: u32 = 24;
/// The steps with an acknowledgement that show that small packets pass. They are sparse while lost
/// packets fill the congestion window.
const ACKNOWLEDGED_STEPS: u32 = 2;
/// The unanswered pings that show a broken path. With 20% loss in each direction, that many are lost
/// once in five billion checks.
const PINGS_MIN: u32 = 22;
/// A link that has needed many pings for a response gets this many times more, up to the maximum.
const PINGS_MARGIN: u32 = 5;
const PINGS_MAX: u32 = 200;
/// The pings that must follow the peer's response, because a partition may have healed just before it.
const CONFIRMING_PINGS: u32 = 12;

/// The time between two looks at the counters of a link with this round trip.
pub(super) fn tick(round_trip: Duration) -> Duration {
    TICK_MIN.max(round_trip * 3 / 2)
}

/// The time between two steps of a check.
pub(super) fn step(round_trip: Duration) -> Duration {
    TICK_MIN.max(round_trip) / 2
}

/// How well a link responds. The greater is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Good,
    Stalled,
    Lost,
}

/// A link's totals.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) frames_sent: u64,
    pub(super) acks_received: u64,
    pub(super) packets_lost: u64,
}

/// What to do after a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Tick,
    Check,
    /// Wait until the link sends again.
    Rest,
}

/// Watches the counters of one link.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    last: Counters,
    has_loss: bool,
    unacknowledged: u32,
    quiet: u32,
    /// The ticks until loss may start another check.
    cooldown: u32,
    /// The most pings that a check has needed for a response.
    pings_needed: u32,
}

impl Monitor {
    pub(super) fn tick(&mut self, now: Counters) -> Next {
        let before = std::mem::replace(&mut self.last, now);
        let has_sent = now.frames_sent != before.frames_sent;
        if now.acks_received != before.acks_received {
            self.unacknowledged = 0;
        } else if has_sent || self.unacknowledged > 0 {
            self.unacknowledged += 1;
        }
        self.has_loss |= now.packets_lost != before.packets_lost;
        self.cooldown = self.cooldown.saturating_sub(1);
        let is_quiet = !has_sent && !self.has_loss && self.unacknowledged == 0;
        self.quiet = if is_quiet { self.quiet + 1 } else { 0 };
        if self.unacknowledged >= UNACKNOWLEDGED_TICKS || (self.has_loss && self.cooldown == 0) {
            Next::Check
        } else if self.quiet >= QUIET_TICKS {
            self.quiet = 0;
            Next::Rest
        } else {
            Next::Tick
        }
    }

    /// Starts a check. A peer behind NAT never responds to pings, so their absence says nothing.
    pub(super) fn check(&self, responds_to_pings: bool) -> Check {
        let pings = self.pings_needed.saturating_mul(PINGS_MARGIN).clamp(PINGS_MIN, PINGS_MAX);
        Check { pings_limit: pings, awaits_ping: responds_to_pings, ..Check::default() }
    }

    /// Records a check that the path has passed.
    pub(super) fn passed(&mut self, check: &Check, now: Counters) {
        // The pings of an outage do not describe the path.
        let needed = if check.has_stalled { 0 } else { check.pings };
        let pings_needed = self.pings_needed.max(needed);
        *self = Self { last: now, cooldown: LOSS_TICKS, pings_needed, ..Self::default() };
    }
}

/// What arrived during one step of a check.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Seen {
    pub(super) ack: bool,
    pub(super) ping_response: bool,
    /// The peer has accepted a TCP connection since the link stalled.
    pub(super) tcp_works: bool,
}

/// The outcome of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Works,
    Broken,
    Open(Health),
}

/// One check of a path.
#[derive(Debug, Default)]
pub(super) struct Check {
    awaits_ping: bool,
    pings_limit: u32,
    pings: u32,
    confirming_pings: u32,
    acknowledged_steps: u32,
    silent_steps: u32,
    has_stalled: bool,
    is_peer_alive: bool,
}

impl Check {
    /// Whether to send a ping in this step. A dead peer gets only a limited number.
    pub(super) fn takes_ping(&mut self) -> bool {
        let is_due = self.awaits_ping && (self.pings < self.pings_limit || self.is_peer_alive);
        self.pings += u32::from(is_due);
        self.confirming_pings += u32::from(is_due && self.is_peer_alive);
        is_due
    }

    pub(super) fn step(&mut self, seen: Seen) -> Verdict {
        self.awaits_ping &= !seen.ping_response;
        self.acknowledged_steps += u32::from(seen.ack);
        self.silent_steps = if seen.ack { 0 } else { self.silent_steps + 1 };
        // An outage may have begun during the check, so the peer must respond again. This happens
        // only once, or a broken path with sparse acknowledgements would never be given up.
        if self.silent_steps == STALLED_STEPS && !self.has_stalled {
            self.is_peer_alive = false;
            self.acknowledged_steps = 0;
            self.confirming_pings = 0;
        }
        self.is_peer_alive |= seen.tcp_works || self.acknowledged_steps >= ACKNOWLEDGED_STEPS;
        let health = match self.silent_steps {
            LOST_STEPS.. => Health::Lost,
            STALLED_STEPS.. => Health::Stalled,
            _ => Health::Good,
        };
        self.has_stalled |= health != Health::Good;
        let is_confirmed =
            self.pings >= self.pings_limit && self.confirming_pings >= CONFIRMING_PINGS;
        match self.awaits_ping {
            true if is_confirmed => Verdict::Broken,
            false if health == Health::Good && self.acknowledged_steps > 0 => Verdict::Works,
            _ => Verdict::Open(health),
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_api::IdGen;

    use super::*;

    /// The final verdict of a check, or that of its hundredth step, and the number of that step.
    fn run(monitor: &mut Monitor, mut path: impl FnMut(u32, bool) -> Seen) -> (Verdict, u32) {
        let mut check = monitor.check(true);
        for step in 1.. {
            match check.step_with(|pinged| path(step, pinged)) {
                Verdict::Open(_) if step < 100 => {}
                Verdict::Works => {
                    monitor.passed(&check, Counters::default());
                    return (Verdict::Works, step);
                }
                verdict => return (verdict, step),
            }
        }
        unreachable!()
    }

    impl Check {
        fn step_with(&mut self, path: impl FnOnce(bool) -> Seen) -> Verdict {
            let seen = path(self.takes_ping());
            self.step(seen)
        }
    }

    #[test]
    fn a_broken_path_is_given_up_within_two_seconds_and_a_silent_peer_is_not() {
        let check = |path: fn(u32, bool) -> Seen| run(&mut Monitor::default(), path);
        let small_packets_only = check(|_, _| Seen { ack: true, ..Seen::default() });
        let tcp_only = check(|step, _| Seen { tcp_works: step > 8, ..Seen::default() });
        assert_eq!([small_packets_only, tcp_only], [(Verdict::Broken, 22); 2]);
        let sparse = check(|step: u32, _| Seen { ack: step.is_multiple_of(7), ..Seen::default() });
        assert_eq!(sparse, (Verdict::Broken, 26));
        let start = tick(Duration::ZERO) * (UNACKNOWLEDGED_TICKS + 1);
        assert!(start + step(Duration::ZERO) * LOST_STEPS.max(26) < Duration::from_secs(2));

        assert_eq!(check(|_, _| Seen::default()), (Verdict::Open(Health::Lost), 100));
        let healed = |step: u32, pinged: bool| Seen {
            ack: step > 64,
            ping_response: pinged && step > 60,
            tcp_works: step > 60,
        };
        assert_eq!(check(healed), (Verdict::Works, 65));
        // The round trip has suddenly become 1.5 s.
        let slow = |step: u32, _: bool| Seen {
            ack: step > 24,
            ping_response: step > 30,
            tcp_works: false,
        };
        assert_eq!(check(slow), (Verdict::Works, 31));
    }

    #[test]
    fn an_outage_that_begins_during_a_check_is_not_a_broken_path() {
        let outage = |step: u32, pinged: bool| Seen {
            ack: step <= 2 || step > 40,
            ping_response: pinged && step > 40,
            tcp_works: false,
        };
        assert_eq!(run(&mut Monitor::default(), outage), (Verdict::Works, 43));
        let sparse = |step: u32, _| Seen { ack: step % 10 == 1, ..Seen::default() };
        assert_eq!(run(&mut Monitor::default(), sparse), (Verdict::Broken, 33));
    }

    #[test]
    fn a_lossy_path_is_never_taken_for_a_broken_one() {
        // The share of round trips that succeed with 20% and 40% loss in each direction.
        for percent in [64, 36] {
            let (mut random, mut monitor) = (IdGen::from_u64(1), Monitor::default());
            for _ in 0..20_000 {
                let mut passes = || random.below(100) < percent;
                let path = |step: u32, pinged: bool| Seen {
                    ack: passes(),
                    ping_response: pinged && passes(),
                    tcp_works: step > 8,
                };
                assert_eq!(run(&mut monitor, path).0, Verdict::Works, "{percent}%");
            }
        }
    }

    #[test]
    fn loss_or_missing_acknowledgements_start_a_check() {
        use Next::{Check, Rest, Tick};
        let ticks = |monitor: &mut Monitor, totals: &[(u64, u64, u64)]| {
            let counters = totals.iter().map(|&(frames_sent, acks_received, packets_lost)| {
                Counters { frames_sent, acks_received, packets_lost }
            });
            counters.map(|now| monitor.tick(now)).collect::<Vec<_>>()
        };
        let mut monitor = Monitor::default();
        assert_eq!(ticks(&mut monitor, &[(1, 1, 0); 4]), [Tick, Tick, Tick, Rest]);
        assert_eq!(ticks(&mut monitor, &[(2, 1, 0); 2]), [Tick, Check]);
        let mut monitor = Monitor::default();
        assert_eq!(ticks(&mut monitor, &[(1, 1, 1)]), [Check]);
        let check = monitor.check(true);
        monitor.passed(&check, Counters::default());
        assert_eq!(ticks(&mut monitor, &[(1, 1, 1); 5]), [Tick, Tick, Tick, Tick, Check]);
    }
}
