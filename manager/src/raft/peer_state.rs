//! What a member knows of the others at this moment: when they were heard, how far away they are,
//! how far their logs were seen to be. Bounded by the number of members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use skep_wire::pb;

use super::rollback_detection::{Progress, Recall};
use super::timing::{Link, Pace, heartbeat, majority};

/// Questions on their way to one member: heartbeats go on while the answers to earlier ones travel
/// on a link that just became slow.
const ASKED_MAX: u32 = 8;
/// Questions in a row that a member may leave unanswered before it is asked one at a time.
const MISSED_MAX: u32 = 10;

/// See the module.
#[derive(Debug)]
pub(crate) struct Circle(Mutex<State>);

#[derive(Debug)]
struct State {
    started: Instant,
    heard: Option<Heard>,
    others: BTreeMap<u64, Other>,
    recall: Recall,
    pace: Pace,
}

/// A sign of a leader, or of a candidate that has this member's vote.
#[derive(Debug, Clone, Copy)]
struct Heard {
    at: Instant,
    /// How long it lets pass until the next one.
    beat: Duration,
}

#[derive(Debug, Default)]
struct Other {
    answered: Option<Instant>,
    link: Link,
    /// The longest usual round trip that it sees itself.
    told: Duration,
    /// Questions in a row that it did not answer.
    missed: u32,
    /// Questions on their way.
    asked: u32,
    /// It said that this member is none any more.
    disowns: bool,
    /// Its free bytes, if its disk is full.
    full_disk: Option<u64>,
}

impl Circle {
    pub(crate) fn new(recall: Recall) -> Self {
        Self(Mutex::new(State {
            started: Instant::now(),
            heard: None,
            others: BTreeMap::new(),
            recall,
            pace: Pace::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// A leader was heard, or a vote was given. Answers how long it was silent before.
    pub(crate) fn heard(&self, beat: Option<Duration>) -> Duration {
        let (mut state, at) = (self.state(), Instant::now());
        let before = state.heard.map_or(state.started, |heard| heard.at);
        let beat = beat.or(state.heard.map(|heard| heard.beat)).unwrap_or_default();
        state.heard = Some(Heard { at, beat });
        at.saturating_duration_since(before)
    }

    /// When a leader was last heard; the start, if none was.
    pub(crate) fn heard_at(&self) -> Instant {
        let state = self.state();
        state.heard.map_or(state.started, |heard| heard.at)
    }

    /// The heartbeat to wait by: the leader's, or what our own links ask for if that is longer.
    pub(crate) fn awaited(&self) -> Duration {
        let state = self.state();
        state.heard.map_or(Duration::ZERO, |heard| heard.beat).max(state.pace.beat())
    }

    /// Whether a leader was not heard for longer than heartbeats take.
    pub(crate) fn misses_leader(&self) -> bool {
        self.heard_at().elapsed() >= self.awaited() * 2
    }

    /// Whether another question may be sent to a member. One that may is on its way until it is
    /// [`Self::done`].
    pub(crate) fn may_ask(&self, id: u64) -> bool {
        let mut state = self.state();
        let other = state.others.entry(id).or_default();
        let may = other.asked < if other.missed > MISSED_MAX { 1 } else { ASKED_MAX };
        other.asked += u32::from(may);
        may
    }

    /// A question that could be sent was answered, or was not.
    pub(crate) fn done(&self, id: u64) {
        if let Some(other) = self.state().others.get_mut(&id) {
            other.asked = other.asked.saturating_sub(1);
        }
    }

    /// A member answered a question.
    pub(crate) fn answered(&self, id: u64, asked_at: Instant, told: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        let other = state.others.entry(id).or_default();
        // When the question was sent: what was true then is what the answer proves.
        other.answered = other.answered.max(Some(asked_at));
        match other.missed {
            0 => other.link.answered(asked_at, now),
            _ => other.link.came_back(now),
        }
        (other.told, other.missed, other.disowns) = (told, 0, false);
    }

    /// A member said that this one is none any more.
    pub(crate) fn disowned(&self, id: u64) {
        self.state().others.entry(id).or_default().disowns = true;
    }

    /// Whether most of the others say that `me` is no member any more.
    pub(crate) fn is_disowned(&self, configs: &[BTreeSet<u64>], me: u64) -> bool {
        let state = self.state();
        let disowns = |id| state.others.get(&id).is_some_and(|other| other.disowns);
        let others = |ids: &BTreeSet<u64>| ids.iter().copied().filter(|id| *id != me).collect();
        let configs: Vec<BTreeSet<u64>> = configs.iter().map(others).collect();
        majority(&configs, disowns)
    }

    /// A member reported whether its disk is full.
    pub(crate) fn set_full_disk(&self, id: u64, free: Option<u64>) {
        self.state().others.entry(id).or_default().full_disk = free;
    }

    /// The other members whose disks are full, with their free bytes.
    pub(crate) fn full_disks(&self) -> BTreeMap<u64, u64> {
        self.state().others.iter().filter_map(|(id, other)| Some((*id, other.full_disk?))).collect()
    }

    /// A member did not answer.
    pub(crate) fn missed(&self, id: u64) {
        let mut state = self.state();
        let other = state.others.entry(id).or_default();
        other.missed = other.missed.saturating_add(1);
    }

    /// Whether a member has not answered for long.
    pub(crate) fn is_away(&self, id: u64) -> bool {
        self.state().others.get(&id).is_some_and(|other| other.missed > MISSED_MAX)
    }

    /// What another member says of its links.
    pub(crate) fn told(&self, id: u64, trip: Duration) {
        self.state().others.entry(id).or_default().told = trip;
    }

    /// The longest usual round trip from here.
    pub(crate) fn longest(&self) -> Duration {
        let state = self.state();
        state.others.values().filter_map(|other| other.link.usual()).max().unwrap_or_default()
    }

    /// The heartbeat of a leader here, by all links between members.
    pub(crate) fn beat(&self) -> Duration {
        let own = self.longest();
        let mut state = self.state();
        let told = state.others.values().map(|other| other.told).max().unwrap_or_default();
        state.pace.follow(own.max(told), Instant::now())
    }

    /// The usual round trip to a member, if it is known.
    pub(crate) fn trip(&self, id: u64) -> Duration {
        let trip = self.state().others.get(&id).and_then(|other| other.link.usual());
        trip.unwrap_or_default()
    }

    /// Whether a majority, of which `me` is one, was asked at `since` or later and answered.
    pub(crate) fn majority_since(
        &self,
        configs: &[BTreeSet<u64>],
        me: u64,
        since: Instant,
    ) -> bool {
        let state = self.state();
        let answered = |id| state.others.get(&id).and_then(|other| other.answered);
        majority(configs, |id| id == me || answered(id).is_some_and(|at| at >= since))
    }

    /// Those who answered at `since` or later.
    pub(crate) fn answered_since(&self, since: Instant) -> BTreeSet<u64> {
        let state = self.state();
        let is = |other: &Other| other.answered.is_some_and(|at| at >= since);
        state.others.iter().filter(|(_, other)| is(other)).map(|(id, _)| *id).collect()
    }

    /// A member was seen to be there.
    pub(crate) fn saw(&self, id: u64, progress: Progress) {
        self.state().recall.saw(id, progress);
    }

    /// The furthest that a member was seen.
    pub(crate) fn seen(&self, id: u64) -> Option<Progress> {
        self.state().recall.of(id)
    }

    /// What is remembered, if that is news for the disk.
    pub(crate) fn news(&self) -> Option<pb::RememberedAll> {
        self.state().recall.news()
    }

    /// Forgets who is no member any more.
    pub(crate) fn keep(&self, is_member: impl Fn(u64) -> bool) {
        let mut state = self.state();
        state.others.retain(|id, _| is_member(*id));
        state.recall.keep(is_member);
    }
}

/// How long a small question to a member that is so far away may take: time for a lost packet or
/// two, and for a busy machine.
pub(crate) fn question_limit(trip: Duration) -> Duration {
    (heartbeat(trip) * 4).max(Duration::from_secs(1))
}

/// How long a message of that size may take: as a small one, and time for the bytes at the least
/// rate that a swarm works at.
pub(crate) fn transfer_limit(trip: Duration, bytes: usize) -> Duration {
    /// One megabit a second.
    const BYTES_A_SECOND_MIN: u64 = 125_000;
    question_limit(trip) + Duration::from_millis(bytes as u64 * 1000 / BYTES_A_SECOND_MIN)
}
