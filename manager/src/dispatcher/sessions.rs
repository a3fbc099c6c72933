//! The nodes' sessions and their deadlines. The caller passes the time.
//!
//! | situation | outcome |
//! |---|---|
//! | a node opens a session | its previous session is invalidated, and those streams end |
//! | a heartbeat | the deadline moves to three periods from now |
//! | three periods without a heartbeat | the node is down; its session ends and later calls fail |
//! | the session's stream breaks | it has two seconds plus the jitter to open another |
//! | it says goodbye | it is down at once, or after 30 seconds if it announced a restart |
//! | the manager itself was suspended | every node gets at least two more periods |
//! | a manager becomes the leader | each node that is neither down nor held has six periods plus the jitter |
//!
//! [`SessionTiming`] lengthens these times for periods below 750 ms, and [`liveness`] for a node that
//! shows other signs of life.

mod liveness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use skep_api::{Error, Id, Node, SessionTiming, Skew, Time};
use tokio_util::sync::CancellationToken;

use self::liveness::Liveness;
use super::clocks;

/// How long a node has to open another session after its stream breaks. Usually its process or
/// machine is gone; this allows for the restart of a manager that forwarded the stream.
const CLOSED_GRACE: Duration = Duration::from_secs(2);
/// How long a node that announced a restart, such as for an upgrade, has to return.
const RESTART_GRACE: Duration = Duration::from_secs(30);
/// The sessions that one node may open within [`OPEN_WINDOW`]; Swarm's numbers. A node in a crash
/// loop must not keep the managers busy with registrations.
const OPEN_MAX: usize = 3;
const OPEN_WINDOW: Duration = Duration::from_secs(8);

/// The marker type of session IDs.
#[derive(Debug)]
pub(crate) struct Session;

/// Why a call is rejected. The messages are Swarm's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionError {
    /// No such session, or the node has opened another.
    #[error("session invalid")]
    Invalid,
    /// The node missed its heartbeats.
    #[error("node not registered")]
    NotRegistered,
    /// The node opens sessions too often.
    #[error("node {0} exceeded rate limit count of registrations")]
    TooMany(Id<Node>),
}

impl From<SessionError> for Error {
    fn from(error: SessionError) -> Self {
        let message = error.to_string();
        match error {
            SessionError::Invalid | SessionError::NotRegistered => Self::invalid(message),
            SessionError::TooMany(_) => Self::new(skep_api::ErrorKind::Unavailable, message),
        }
    }
}

/// Why a node is marked down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lost {
    /// It missed its heartbeats.
    Beats,
    /// It did not reconnect after a change of leader.
    Return,
    /// Its session's stream broke, and it opened no other.
    Closed,
    /// It announced its shutdown.
    Stopped,
    /// It announced a restart and did not return.
    Restart,
}

/// How a node ends its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goodbye {
    /// It is shutting down.
    Stops,
    /// It is restarting.
    Returns,
}

impl Lost {
    /// The node's status message. The first two are Swarm's, which has none for the others.
    pub(crate) const fn message(self) -> &'static str {
        match self {
            Self::Beats => "heartbeat failure",
            Self::Return => "heartbeat failure for node in \"unknown\" state",
            Self::Closed => "the connection to the node was lost",
            Self::Stopped => "the node was stopped",
            Self::Restart => "the node did not reconnect after its restart",
        }
    }
}

/// All sessions.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    nodes: BTreeMap<Id<Node>, NodeEntry>,
    ids: BTreeMap<Id<Session>, Id<Node>>,
    /// The nodes that have yet to return to this leader.
    returning: BTreeSet<Id<Node>>,
    last_return: Option<(Id<Node>, Time)>,
}

/// The dispatcher's state for one node.
#[derive(Debug, Default)]
struct NodeEntry {
    session: Option<Open>,
    /// When it will be marked down, and why. `None` once that has happened.
    deadline: Option<(Time, Lost)>,
    /// When it opened its last sessions.
    opened: VecDeque<Time>,
    /// Its clock's skew at the last heartbeat.
    clock: Option<Skew>,
    /// Its registration was not stored because the disk was full.
    registration_deferred: bool,
    /// The period that its deadline was computed from.
    period: Duration,
    liveness: Liveness,
}

/// A session, and the token that ends its streams.
#[derive(Debug, Clone)]
struct Open {
    id: Id<Session>,
    ended: CancellationToken,
}

impl Sessions {
    /// How many nodes have a session.
    pub(crate) fn count(&self) -> usize {
        self.nodes.keys().filter(|node| self.is_open(**node)).count()
    }

    /// Whether there are more than `count` nodes, with or without a session.
    pub(crate) fn knows_more_than(&self, count: usize) -> bool {
        self.nodes.len() > count
    }

    /// Gives the node a deadline to reconnect after a change of leader.
    pub(crate) fn await_return(&mut self, node: Id<Node>, now: Time, period: Duration) {
        let entry = self.nodes.entry(node).or_default();
        let limit = SessionTiming::new(period).return_max();
        entry.period = period;
        entry.deadline = Some((now.after(limit), Lost::Return));
        entry.liveness.start_waiting(now, limit);
    }

    /// Opens a session and ends the node's previous one. Returns a token that is cancelled when the
    /// new session ends.
    pub(crate) fn open(
        &mut self,
        node: Id<Node>,
        id: Id<Session>,
        now: Time,
        period: Duration,
    ) -> Result<CancellationToken, SessionError> {
        let entry = self.nodes.entry(node).or_default();
        entry.opened.retain(|at| now.since(*at) < OPEN_WINDOW);
        if entry.opened.len() >= OPEN_MAX {
            return Err(SessionError::TooMany(node));
        }
        entry.opened.push_back(now);
        entry.registration_deferred = false;
        entry.period = period;
        entry.deadline = Some((grace(now, period), Lost::Beats));
        entry.liveness.start_waiting(now, SessionTiming::new(period).silence_max());
        let ended = CancellationToken::new();
        if let Some(before) = entry.session.replace(Open { id, ended: ended.clone() }) {
            before.ended.cancel();
            self.ids.remove(&before.id);
        }
        self.ids.insert(id, node);
        Ok(ended)
    }

    /// Records that the node must register again when the disk has space.
    pub(crate) fn defer_registration(&mut self, node: Id<Node>) {
        self.nodes.entry(node).or_default().registration_deferred = true;
    }

    pub(crate) fn is_registration_deferred(&self, node: Id<Node>) -> bool {
        self.nodes.get(&node).is_some_and(|entry| entry.registration_deferred)
    }

    /// Records a heartbeat.
    pub(crate) fn beat(
        &mut self,
        id: Id<Session>,
        now: Time,
        period: Duration,
    ) -> Result<(), SessionError> {
        let (node, _) = self.find(id)?;
        if let Some(entry) = self.nodes.get_mut(&node) {
            entry.deadline = Some((grace(now, period), Lost::Beats));
        }
        Ok(())
    }

    /// Records the node's period. If it became shorter, the next deadline may have moved forward.
    pub(crate) fn is_period_shortened(&mut self, node: Id<Node>, period: Duration) -> bool {
        let entry = self.nodes.get_mut(&node);
        entry.is_some_and(|entry| std::mem::replace(&mut entry.period, period) > period)
    }

    /// Estimates the node's clock skew from this sample and the previous one.
    pub(crate) fn judge_clock(&mut self, node: Id<Node>, seen: Skew) -> Skew {
        let before = self.nodes.get_mut(&node).and_then(|entry| entry.clock.replace(seen));
        clocks::judge(before, seen)
    }

    /// The session's stream broke off. The node may need `extra` time to reconnect.
    pub(crate) fn closed(&mut self, id: Id<Session>, now: Time, extra: Duration) {
        let entry = self.ids.get(&id).and_then(|node| self.nodes.get_mut(node));
        let Some(entry) = entry else { return };
        let latest = now.after(CLOSED_GRACE);
        let Some((deadline, why)) = &mut entry.deadline else { return };
        if *deadline > latest {
            (*deadline, *why) = (latest, Lost::Closed);
        }
        *deadline = deadline.after(extra);
        entry.liveness.ping_now(now);
    }

    /// The node ends its session itself.
    pub(crate) fn goodbye(
        &mut self,
        id: Id<Session>,
        how: Goodbye,
        now: Time,
    ) -> Result<(), SessionError> {
        let (node, ended) = self.find(id)?;
        ended.cancel();
        self.ids.remove(&id);
        if let Some(entry) = self.nodes.get_mut(&node) {
            entry.session = None;
            entry.deadline = Some(match how {
                Goodbye::Stops => (now, Lost::Stopped),
                Goodbye::Returns => (now.after(RESTART_GRACE), Lost::Restart),
            });
        }
        Ok(())
    }

    /// A session's node, and the token that is cancelled when it ends.
    pub(crate) fn find(
        &self,
        id: Id<Session>,
    ) -> Result<(Id<Node>, CancellationToken), SessionError> {
        let node = *self.ids.get(&id).ok_or(SessionError::Invalid)?;
        let entry = self.nodes.get(&node).ok_or(SessionError::Invalid)?;
        let open = entry.session.as_ref().ok_or(SessionError::Invalid)?;
        if open.ended.is_cancelled() {
            return Err(SessionError::NotRegistered);
        }
        Ok((node, open.ended.clone()))
    }

    /// The node's latest session, which may have expired.
    pub(crate) fn latest(&self, node: Id<Node>) -> Option<Id<Session>> {
        Some(self.nodes.get(&node)?.session.as_ref()?.id)
    }

    /// Whether the node has a live session.
    pub(crate) fn is_open(&self, node: Id<Node>) -> bool {
        let open = self.nodes.get(&node).and_then(|entry| entry.session.as_ref());
        open.is_some_and(|open| !open.ended.is_cancelled())
    }

    /// Returns the nodes whose deadline has passed, and ends their sessions.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<(Id<Node>, Lost)> {
        let lost = self.nodes.iter_mut().filter_map(|(node, entry)| {
            let (_, why) = entry.deadline.take_if(|(deadline, _)| *deadline <= now)?;
            if let Some(open) = &entry.session {
                open.ended.cancel();
            }
            Some((*node, why))
        });
        lost.collect()
    }

    /// Extends the deadlines after this manager was suspended, since heartbeats may be waiting
    /// unread.
    pub(crate) fn excuse(&mut self, now: Time, period: impl Fn(Id<Node>) -> Duration) {
        for (node, entry) in &mut self.nodes {
            if let Some((deadline, why @ (Lost::Beats | Lost::Return | Lost::Closed))) =
                &mut entry.deadline
            {
                let beats = period(*node).saturating_mul(2);
                let extra = if *why == Lost::Closed { CLOSED_GRACE } else { beats };
                *deadline = now.after(extra).max(*deadline);
            }
        }
    }

    /// Forgets a node that is not in the store any more.
    pub(crate) fn forget(&mut self, node: Id<Node>) {
        if let Some(open) = self.nodes.remove(&node).and_then(|entry| entry.session) {
            open.ended.cancel();
            self.ids.remove(&open.id);
        }
    }

    /// Ends the node's session, and waits for it to open another.
    pub(crate) fn invalidate(&mut self, node: Id<Node>, now: Time, period: Duration) {
        self.forget(node);
        self.await_return(node, now, period);
    }

    /// Ends all sessions, because this manager is no longer the leader.
    pub(crate) fn clear(&mut self) {
        for open in std::mem::take(self).nodes.into_values().filter_map(|entry| entry.session) {
            open.ended.cancel();
        }
    }

    /// The next heartbeat deadline of any node.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.nodes.values().filter_map(|entry| entry.deadline).map(|(at, _)| at).min()
    }
}

/// How long a node stays up after a heartbeat.
fn grace(now: Time, period: Duration) -> Time {
    now.after(SessionTiming::new(period).silence_max())
}

/// The delay until the next heartbeat: the period with up to 10 % jitter, so that nodes that
/// connected together spread out. `random` is any number.
pub(crate) fn next_beat(period: Duration, random: u8) -> Duration {
    let spread = period.saturating_mul(2) / 10;
    let early = period.saturating_sub(spread / 2);
    early.saturating_add(spread.saturating_mul(u32::from(random)) / u32::from(u8::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(1);

    fn at(millis: u64) -> Time {
        Time::from_secs(1000).after(Duration::from_millis(millis))
    }

    fn node(n: u128) -> Id<Node> {
        Id::from_u128(n)
    }

    fn session(n: u128) -> Id<Session> {
        Id::from_u128(n)
    }

    #[test]
    fn behaviour_114_a_second_session_of_a_node_ends_the_first() {
        let mut sessions = Sessions::default();
        let first = sessions.open(node(1), session(10), at(0), PERIOD).expect("opens");
        let second = sessions.open(node(1), session(11), at(1), PERIOD).expect("opens");
        assert!(first.is_cancelled() && !second.is_cancelled());
        assert_eq!(sessions.beat(session(10), at(2), PERIOD), Err(SessionError::Invalid));
        assert_eq!(sessions.beat(session(11), at(2), PERIOD), Ok(()));
        assert_eq!(sessions.beat(session(12), at(2), PERIOD), Err(SessionError::Invalid));
        assert_eq!(sessions.find(session(11)).map(|(node, _)| node), Ok(node(1)));
    }

    #[test]
    fn behaviour_117_and_130_three_missed_beats_are_a_loss_and_a_beat_puts_it_off() {
        let mut sessions = Sessions::default();
        let open = sessions.open(node(1), session(10), at(0), PERIOD).expect("opens");
        assert_eq!(sessions.next_deadline(), Some(at(3000)));
        assert_eq!(sessions.expire(at(2999)), []);
        sessions.beat(session(10), at(2999), PERIOD).expect("alive");
        assert_eq!(sessions.expire(at(5998)), []);
        assert_eq!(sessions.expire(at(5999)), [(node(1), Lost::Beats)]);
        assert!(open.is_cancelled());
        assert_eq!(sessions.expire(at(9000)), [], "once is enough");
        assert_eq!(sessions.next_deadline(), None);
        let late = sessions.beat(session(10), at(9000), PERIOD);
        assert_eq!(late, Err(SessionError::NotRegistered));

        sessions.open(node(1), session(11), at(20_000), PERIOD).expect("it may come back");
        assert_eq!(sessions.beat(session(11), at(20_001), PERIOD), Ok(()));
    }

    #[test]
    fn a_manager_that_stood_still_hears_what_waited_before_it_judges() {
        let mut sessions = Sessions::default();
        sessions.open(node(1), session(10), at(0), PERIOD).expect("opens");
        sessions.open(node(2), session(20), at(0), PERIOD).expect("opens");
        sessions.excuse(at(9000), |_| PERIOD);
        assert_eq!(sessions.expire(at(9000)), []);
        sessions.beat(session(10), at(9001), PERIOD).expect("it had come in time");
        assert_eq!(sessions.expire(at(11_000)), [(node(2), Lost::Beats)]);
    }

    #[test]
    fn a_node_that_does_not_come_back_to_a_new_leader_is_lost() {
        let mut sessions = Sessions::default();
        sessions.await_return(node(1), at(0), PERIOD);
        sessions.await_return(node(2), at(0), PERIOD);
        sessions.open(node(2), session(10), at(5000), PERIOD).expect("opens");
        assert_eq!(sessions.expire(at(6000)), [(node(1), Lost::Return)]);
        assert_eq!(sessions.next_deadline(), Some(at(8000)));
    }

    #[test]
    fn a_node_whose_stream_broke_off_has_two_seconds() {
        let mut sessions = Sessions::default();
        sessions.open(node(1), session(10), at(0), PERIOD).expect("opens");
        sessions.closed(session(10), at(500), Duration::ZERO);
        assert_eq!(sessions.next_deadline(), Some(at(2500)));
        sessions.open(node(1), session(11), at(1000), PERIOD).expect("it is back");
        sessions.closed(session(10), at(1100), Duration::ZERO);
        assert_eq!(sessions.next_deadline(), Some(at(4000)), "that was the session before");
        sessions.closed(session(11), at(3500), Duration::ZERO);
        assert_eq!(sessions.next_deadline(), Some(at(4000)), "the beats are missed before that");
        sessions.beat(session(11), at(3900), PERIOD).expect("alive");
        sessions.closed(session(11), at(4000), Duration::ZERO);
        assert_eq!(sessions.expire(at(6000)), [(node(1), Lost::Closed)]);
    }

    #[test]
    fn a_node_is_not_lost_while_it_waits_for_its_turn_to_reconnect() {
        let mut sessions = Sessions::default();
        sessions.open(node(1), session(10), at(0), PERIOD).expect("opens");
        sessions.closed(session(10), at(500), Duration::from_secs(8));
        assert_eq!(sessions.next_deadline(), Some(at(10_500)));
    }

    #[test]
    fn a_goodbye_is_a_loss_at_once_or_after_the_time_of_a_restart() {
        let mut sessions = Sessions::default();
        for (n, how) in [(1, Goodbye::Stops), (2, Goodbye::Returns), (3, Goodbye::Returns)] {
            let open = sessions.open(node(n), session(n), at(0), PERIOD).expect("opens");
            sessions.goodbye(session(n), how, at(1)).expect("said");
            assert!(open.is_cancelled());
            assert_eq!(sessions.beat(session(n), at(2), PERIOD), Err(SessionError::Invalid));
            sessions.closed(session(n), at(3), Duration::ZERO);
        }
        assert_eq!(sessions.expire(at(1)), [(node(1), Lost::Stopped)]);
        sessions.open(node(3), session(30), at(10_000), PERIOD).expect("back");
        sessions.beat(session(30), at(30_000), PERIOD).expect("alive");
        assert_eq!(sessions.expire(at(30_001)), [(node(2), Lost::Restart)]);
    }

    #[test]
    fn behaviour_115_a_node_that_opens_too_many_sessions_is_slowed_down() {
        let mut sessions = Sessions::default();
        for n in 0..3 {
            sessions.open(node(1), session(n), at(0), PERIOD).expect("within the limit");
        }
        let refused = sessions.open(node(1), session(3), at(7999), PERIOD);
        assert_eq!(refused.err(), Some(SessionError::TooMany(node(1))));
        assert!(sessions.open(node(2), session(4), at(0), PERIOD).is_ok(), "others are not");
        assert!(sessions.open(node(1), session(5), at(8000), PERIOD).is_ok());
    }

    #[test]
    fn a_node_whose_session_is_invalidated_is_lost_unless_it_returns() {
        let mut sessions = Sessions::default();
        sessions.open(node(1), session(1), at(0), PERIOD).expect("opens");
        sessions.invalidate(node(1), at(0), PERIOD);
        assert_eq!(sessions.beat(session(1), at(1), PERIOD), Err(SessionError::Invalid));
        assert_eq!(sessions.expire(at(6000)), [(node(1), Lost::Return)]);
    }

    #[test]
    fn a_forgotten_node_has_no_session() {
        let mut sessions = Sessions::default();
        let open = sessions.open(node(1), session(1), at(0), PERIOD).expect("opens");
        sessions.forget(node(1));
        assert!(open.is_cancelled());
        assert_eq!(sessions.beat(session(1), at(1), PERIOD), Err(SessionError::Invalid));
        assert_eq!(sessions.next_deadline(), None);
    }

    #[test]
    fn behaviour_129_beats_stay_within_a_tenth_of_the_period() {
        let period = Duration::from_secs(5);
        assert_eq!(next_beat(period, 0), Duration::from_millis(4500));
        assert_eq!(next_beat(period, u8::MAX), Duration::from_millis(5500));
        for random in 0..=u8::MAX {
            let beat = next_beat(period, random);
            assert!((4500..=5500).contains(&beat.as_millis()), "{beat:?}");
        }
    }
}
