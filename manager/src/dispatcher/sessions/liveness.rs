//! Tells a node whose heartbeats are held up from one that is dead.
//!
//! Heartbeats share one TCP connection, often through a follower. A few lost packets in a row stall it
//! for many seconds, and so does a sick follower. The leader therefore counts other signs of life too.
//!
//! | situation | the node is not down before |
//! |---|---|
//! | its heartbeat is late, its stream broke, or a new leader waits for it | (unchanged, but it is pinged) |
//! | it responds to a ping | three periods later, and at most [`REPRIEVE_MAX`] after it would have been |
//! | it sends a heartbeat for a session that has ended | six periods later: it is opening another |
//! | the follower that forwards its session is silent too | it has had time to give up that follower |
//! | its last heartbeat was slow | a detour over that link can have arrived |
//! | it responds to no ping, as behind NAT, and a recent heartbeat was late | many times that delay has passed |
//! | other nodes are still returning to a new leader, which may be too busy for all | [`RETURN_WINDOW`] after the last did |
//!
//! A dead node on a good link meets none of these, and is down after three periods.

use std::time::Duration;

use skep_api::{Id, Node, SessionTiming, Time};

use super::{Lost, NodeEntry, Sessions};

/// The most that pings or late heartbeats add to a deadline. A node that reaches no manager for this
/// long cannot be given work, even if it is running.
const REPRIEVE_MAX: Duration = Duration::from_secs(30);
/// How long a new leader may stay busy after a node's return, with its assignments and the heartbeats
/// that queued meanwhile.
const RETURN_WINDOW: Duration = Duration::from_secs(3);
/// The round trips that a detour costs: the agent's wait, then TCP, TLS and the heartbeat.
const DETOUR_ROUND_TRIPS: u32 = 5;
/// TCP doubles its delay with each loss, so this allows for four more losses in a row than were seen.
const BACKOFF_FACTOR: u32 = 16;
/// How long a late heartbeat counts against its link.
const DELAY_MEMORY: Duration = Duration::from_secs(300);
/// Pings follow each other after this part of the remaining time, which makes at least a dozen. With
/// 20% loss in each direction, all of them fail less than once in 100,000 times.
const PING_SPACING: u32 = 8;
const PING_INTERVAL_MIN: Duration = Duration::from_millis(75);

/// What the leader knows about a node apart from its session.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// When it last called, or when the leader began to wait for it.
    heard: Time,
    /// When its next heartbeat is due, if it was told.
    expected: Option<Time>,
    /// How late its last heartbeat was; zero if it was on time.
    delay: Duration,
    /// The longest recent delay, and when it was seen.
    worst: (Duration, Time),
    /// The other manager through which it opened its session.
    forwarder: Option<Id<Node>>,
    responds_to_pings: bool,
    ping_at: Option<Time>,
}

impl Liveness {
    /// Starts to wait for a node that has `limit` from `from` on to call.
    pub(super) fn start_waiting(&mut self, from: Time, limit: Duration) {
        self.heard = from;
        self.expected = None;
        self.ping_at = Some(from.after(limit / 3));
    }

    pub(super) fn ping_now(&mut self, now: Time) {
        self.ping_at = Some(now);
    }

    /// The earliest time at which the node may be marked down, in view of its link.
    fn allowed_until(&self, why: Lost, timing: SessionTiming, is_forwarder_silent: bool) -> Time {
        let for_link = match why {
            _ if !self.responds_to_pings => self.worst.0.saturating_mul(BACKOFF_FACTOR),
            Lost::Beats => self.delay.saturating_mul(DETOUR_ROUND_TRIPS),
            _ => Duration::ZERO,
        };
        let for_forwarder = is_forwarder_silent.then(|| timing.response_timeout());
        let extra = for_link.min(REPRIEVE_MAX).max(for_forwarder.unwrap_or_default());
        if extra.is_zero() {
            return Time::ZERO;
        }
        self.heard.after(timing.silence_max()).after(extra)
    }
}

impl NodeEntry {
    fn timing(&self) -> SessionTiming {
        SessionTiming::new(self.period)
    }

    /// The deadline of a node that is expected to call. One that said goodbye keeps its deadline.
    fn waits_until(&self) -> Option<(Time, Lost)> {
        self.deadline.filter(|(_, why)| matches!(why, Lost::Beats | Lost::Return | Lost::Closed))
    }

    fn postpone(&mut self, until: Time) {
        if let Some((deadline, why)) = self.waits_until() {
            self.deadline = Some((deadline.max(until), why));
        }
    }

    fn ping_at(&self) -> Option<Time> {
        self.waits_until().and(self.liveness.ping_at)
    }
}

impl Sessions {
    /// Gives the node a deadline to return to this new leader, unless it is held and so cannot.
    pub(crate) fn await_failover(&mut self, node: &Node, from: Time, period: Duration) {
        if !node.is_held() {
            self.await_return(node.id, from, period);
            self.returning.insert(node.id);
        }
    }

    /// Records that the node has asked for a session. Only its first request of a term counts.
    pub(crate) fn note_return(&mut self, node: Id<Node>, now: Time) {
        if self.returning.remove(&node) {
            self.last_return = Some((node, now));
        }
    }

    /// Records the manager that forwards the node's new session. A manager's own agent learns of that
    /// manager's trouble directly.
    pub(crate) fn set_forwarder(&mut self, node: Id<Node>, forwarder: Option<Id<Node>>) {
        if let Some(entry) = self.nodes.get_mut(&node) {
            entry.liveness.forwarder = forwarder.filter(|forwarder| *forwarder != node);
        }
    }

    /// Records that a heartbeat arrived, and that the node is told to send the next after `pause`.
    /// Returns whether its next ping or its deadline may have moved forward.
    pub(crate) fn expect_beat(&mut self, node: Id<Node>, now: Time, pause: Duration) -> bool {
        let Some(entry) = self.nodes.get_mut(&node) else { return false };
        let ping_after = entry.timing().ping_after();
        let liveness = &mut entry.liveness;
        let delay = liveness.expected.map(|expected| now.since(expected));
        liveness.delay = delay.filter(|delay| *delay >= ping_after).unwrap_or_default();
        if liveness.delay >= liveness.worst.0 || now.since(liveness.worst.1) > DELAY_MEMORY {
            liveness.worst = (liveness.delay, now);
        }
        let expected = now.after(pause);
        liveness.heard = now;
        liveness.expected = Some(expected);
        // A late node that was never pinged must not pass for one that cannot be.
        let is_untried = liveness.worst.1 == now && !liveness.delay.is_zero();
        let ping_at = match is_untried && !liveness.responds_to_pings {
            true => now,
            false => expected.after(ping_after).after(liveness.delay),
        };
        let before = liveness.ping_at.replace(ping_at);
        !liveness.delay.is_zero() || before.is_none_or(|before| ping_at < before)
    }

    /// Records a heartbeat whose session has ended.
    pub(crate) fn heard_without_session(&mut self, node: Id<Node>, now: Time) {
        if let Some(entry) = self.nodes.get_mut(&node) {
            entry.liveness.heard = entry.liveness.heard.max(now);
            entry.postpone(now.after(entry.timing().return_max()));
        }
    }

    /// Records a response to a ping.
    pub(crate) fn responded_to_ping(&mut self, node: Id<Node>, now: Time) {
        let Some(entry) = self.nodes.get_mut(&node) else { return };
        let timing = entry.timing();
        let liveness = &mut entry.liveness;
        liveness.responds_to_pings = true;
        let next = now.after(timing.detour_after());
        liveness.ping_at =
            Some(next.max(liveness.expected.unwrap_or(now).after(timing.ping_after())));
        let alive_at = now.min(liveness.heard.after(REPRIEVE_MAX));
        entry.postpone(alive_at.after(timing.silence_max()));
    }

    /// Returns at most `limit` nodes to ping now, and schedules their next pings.
    pub(crate) fn take_due_pings(&mut self, now: Time, limit: usize) -> Vec<Id<Node>> {
        let due = self.nodes.iter_mut().filter_map(|(node, entry)| {
            entry.ping_at().filter(|at| *at <= now)?;
            let pause = entry.deadline?.0.since(now) / PING_SPACING;
            entry.liveness.ping_at = Some(now.after(pause.max(PING_INTERVAL_MIN)));
            Some(*node)
        });
        due.take(limit).collect()
    }

    /// When the next ping is due.
    pub(crate) fn next_ping(&self) -> Option<Time> {
        self.nodes.values().filter_map(NodeEntry::ping_at).min()
    }

    /// Postpones the deadlines that have passed, where a node's link, its forwarder or the leader's own
    /// load explains its silence.
    pub(crate) fn reprieve(&mut self, now: Time, is_silent: impl Fn(Id<Node>) -> bool) {
        for (node, entry) in &mut self.nodes {
            if let Some((_, why)) = entry.waits_until().filter(|(at, _)| *at <= now) {
                let is_forwarder_silent = entry.liveness.forwarder.is_some_and(&is_silent);
                let until = entry.liveness.allowed_until(why, entry.timing(), is_forwarder_silent);
                entry.postpone(until);
                if let Some((_, at)) = self.last_return.filter(|(other, _)| other != node) {
                    let busy_at = at.min(entry.liveness.heard.after(REPRIEVE_MAX));
                    entry.postpone(busy_at.after(RETURN_WINDOW));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_api::membership::FEATURE_LEVEL;

    use super::*;
    use crate::dispatcher::sessions::{Goodbye, Session};

    const NODE: Id<Node> = Id::from_u128(1);
    const FOLLOWER: Id<Node> = Id::from_u128(2);
    const SESSION: Id<Session> = Id::from_u128(10);

    fn at(millis: u64) -> Time {
        Time::from_secs(1000).after(Duration::from_millis(millis))
    }

    fn node(id: Id<Node>, level: u32) -> Node {
        let (meta, spec, status, role, seat) = Default::default();
        let description = skep_api::NodeDescription { level, ..Default::default() };
        Node { id, meta, spec, description, status, role, seat }
    }

    #[test]
    fn a_new_leader_sets_no_deadline_for_a_held_node() {
        for (level, is_lost) in [(0, true), (3, false), (10, false), (FEATURE_LEVEL, true)] {
            let mut sessions = Sessions::default();
            sessions.await_failover(&node(NODE, level), at(0), Duration::from_secs(1));
            assert_eq!(!sessions.expire(at(400_000)).is_empty(), is_lost, "{level}");
        }
    }

    /// Plays `events`, each a word and a time in milliseconds, after a first heartbeat at 0. Returns
    /// when the node is down and how often it was pinged.
    fn run(period_secs: u64, events: &str) -> (u64, usize) {
        let period = Duration::from_secs(period_secs);
        let mut sessions = Sessions::default();
        sessions.open(NODE, SESSION, at(0), period).expect("opens");
        sessions.set_forwarder(NODE, Some(FOLLOWER));
        sessions.expect_beat(NODE, at(0), period);
        let mut is_follower_silent = false;
        let mut answers_pings = false;
        let mut pings = 0;
        for millis in (0..400_000).step_by(10) {
            let now = at(millis);
            let suffix = format!("@{millis}");
            for event in events.split(' ').filter_map(|event| event.strip_suffix(&suffix)) {
                match event {
                    "beat" => {
                        sessions.beat(SESSION, now, period).expect("alive");
                        sessions.expect_beat(NODE, now, period);
                    }
                    "stale-beat" => sessions.heard_without_session(NODE, now),
                    "closed" => sessions.closed(SESSION, now, Duration::ZERO),
                    "restarts" => sessions.goodbye(SESSION, Goodbye::Returns, now).expect("open"),
                    "other-awaited" | "other-returns" | "other-reconnects" => {
                        let other = Id::from_u128(100 + u128::from(millis));
                        if event != "other-reconnects" {
                            sessions.await_failover(
                                &node(other, FEATURE_LEVEL),
                                now,
                                Duration::from_secs(3600),
                            );
                        }
                        if event != "other-awaited" {
                            sessions.note_return(other, now);
                        }
                    }
                    "follower-silent" => is_follower_silent = true,
                    "pingable" => answers_pings = true,
                    "dies" => answers_pings = false,
                    other => panic!("unknown event {other}"),
                }
            }
            for node in sessions.take_due_pings(now, 1) {
                pings += 1;
                if answers_pings {
                    sessions.responded_to_ping(node, now);
                }
            }
            sessions.reprieve(now, |_| is_follower_silent);
            if !sessions.expire(now).is_empty() {
                return (millis, pings);
            }
        }
        panic!("the node is never down");
    }

    #[test]
    fn a_dead_node_is_down_on_time_and_a_live_one_is_not() {
        for (period, events, down_at) in [
            (1, "", 3000),
            (1, "beat@1100 beat@2200", 5200),
            (1, "closed@100", 2100),
            (60, "closed@100", 2100),
            (1, "pingable@0", 33_000),
            (1, "pingable@0 closed@100", 33_000),
            (1, "pingable@0 dies@2000", 4750),
            (1, "pingable@0 restarts@100 stale-beat@30000", 30_100),
            (1, "closed@100 stale-beat@2000", 8000),
            // The agent notices only at its next heartbeat.
            (1, "follower-silent@0", 7000),
            (60, "follower-silent@0 closed@17000", 210_000),
            // A heartbeat is 400 ms late.
            (1, "pingable@0 beat@1400 dies@1500", 6400),
            (1, "pingable@0 beat@1400 beat@2400 dies@2500", 5400),
            (1, "beat@1400 beat@2400", 11_800),
            // A new leader is busy with the nodes that return to it.
            (1, "other-returns@2000 other-returns@4500", 7500),
            (60, "closed@100 other-returns@2000", 5000),
            (1, "other-awaited@2000 other-reconnects@2500", 3000),
        ] {
            assert_eq!(run(period, events).0, down_at, "{period} s: {events}");
        }
    }

    #[test]
    fn returning_nodes_hide_a_dead_one_for_a_limited_time() {
        let returns = (0..60).map(|second| format!("other-returns@{}", second * 1000));
        assert_eq!(run(1, &Vec::from_iter(returns).join(" ")).0, 33_000);
    }

    #[test]
    fn a_punctual_node_is_not_pinged_and_a_silent_one_at_least_a_dozen_times() {
        assert_eq!(run(1, "beat@1100 beat@2200 restarts@3000").1, 0);
        for (period, events) in [(1, ""), (1, "closed@100"), (60, ""), (60, "closed@100")] {
            let pings = run(period, events).1;
            assert!((12..100).contains(&pings), "{period} s, {events}: {pings}");
        }
    }
}
