//! Keeps the swarm's calendar in step with the managers' clocks.
//!
//! Every manager compares its clock with the calendar once a second. While the leader's clock or
//! another manager's disagrees, the leader reads them all, and records the date that they agree on.
//! Otherwise nothing is sent or written.
//!
//! A step of the calendar needs a majority of the managers' clocks.

mod peers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skep_api::{Node, NodeState, Skew, Time};
use skep_manager_core::View;
use skep_manager_core::calendar::{
    SKEW_MAX, STEP_MIN, SwarmClock, disputed_by_workers, follow, is_set,
};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::peers::ClockService;
use crate::Manager;
use crate::raft::Group;
use crate::storage::StoreReader;

/// How often a manager reads its clock. A step or a suspend causes no portable notification.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often the leader reads the other clocks while a disagreement lasts.
const COMPARE_EVERY: Duration = Duration::from_secs(2);

/// What this manager knows about its clock.
#[derive(Debug)]
pub(crate) struct Timekeeper {
    /// Held during a check.
    state: Mutex<State>,
    /// Whether the stored calendar may lag, and no other manager contradicts this one's clock.
    trusts_own_clock: AtomicBool,
    /// Whether a majority of the clocks confirmed the calendar at this leader's last check.
    has_majority: AtomicBool,
}

#[derive(Debug)]
struct State {
    clock: SwarmClock,
    /// When the clocks were last compared, and how far this one was from the calendar afterwards.
    compared: Option<(Instant, Skew)>,
}

impl Default for Timekeeper {
    fn default() -> Self {
        Self {
            state: Mutex::new(State { clock: SwarmClock::Resumed, compared: None }),
            trusts_own_clock: AtomicBool::new(true),
            has_majority: AtomicBool::new(false),
        }
    }
}

impl Timekeeper {
    /// Whether a majority of the managers' clocks confirm the calendar. Only the leader knows.
    pub(crate) fn has_majority(&self) -> bool {
        self.has_majority.load(Ordering::Relaxed)
    }

    fn trust_own_clock(&self, is_trusted: bool) {
        self.trusts_own_clock.store(is_trusted, Ordering::Relaxed);
    }
}

impl StoreReader {
    /// Today's date.
    pub(crate) fn date(&self) -> Time {
        let now = self.expiry_time();
        self.view().date(now)
    }

    /// The swarm time at which to judge expiry. While a step forward may be unrecorded, such as
    /// without a leader or on a full disk, it is as late as this manager's clock implies.
    pub(crate) fn expiry_time(&self) -> Time {
        let now = self.clock.now();
        match self.timekeeper.trusts_own_clock.load(Ordering::Relaxed) {
            true => now.max(self.view().time_of(self.clock.wall())),
            false => now,
        }
    }

    /// A date such that anything dated at or before it is older than `delay`, both by the calendar
    /// and in elapsed time. It is `None` while the clock is in doubt. For the leader.
    pub(crate) fn deletion_cutoff(&self, delay: Duration) -> Option<Time> {
        let now = self.clock.now();
        let view = self.view();
        let is_agreed = self.timekeeper.has_majority() && disputed_by_workers(&view).is_none();
        view.deletion_cutoff(now, delay).filter(|_| is_agreed)
    }

    /// How far this manager's clock is from the calendar.
    fn deviation(&self) -> Skew {
        Skew::between(self.clock.wall(), self.view().date(self.clock.now()))
    }
}

/// Checks the clock until `stop`.
pub(crate) async fn run(group: Arc<Group>, stop: CancellationToken) {
    let checks = async {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            check(&group).await;
        }
    };
    stop.run_until_cancelled(Box::pin(checks)).await;
}

/// Brings a new leader's swarm time up to date, before anything is decided by it.
pub(crate) async fn begin(group: &Group) {
    let reader = group.reader();
    if reader.deviation().size() < STEP_MIN {
        // Each commit and each quick restart leaves the swarm's time slightly behind.
        reader.clock.saw(reader.view().time_of(reader.clock.wall()));
    }
    if reader.timekeeper.state.try_lock().is_ok_and(|state| state.clock == SwarmClock::Current) {
        return;
    }
    check(group).await;
    // From here on, a skip would cut running delays short.
    reader.timekeeper.state.lock().await.clock = SwarmClock::Current;
}

/// Records a step at once if there is no other manager to ask, so that the caller sees it.
pub(crate) async fn catch_up(group: &Group) {
    if group.reader().deviation().size() >= STEP_MIN && group.is_alone() {
        check(group).await;
    }
}

impl Manager {
    /// The warning for users while the swarm's time and the calendar differ.
    pub fn clock_warning(&self) -> Option<String> {
        let reader = self.group.reader();
        reader.view().calendar_warning(reader.clock.now())
    }

    /// The latest date at which this manager has reason to validate node certificates. It is known while
    /// there is a leader, and this manager's clock agrees with the calendar.
    pub fn certificate_date(&self) -> Option<Time> {
        let reader = self.group.reader();
        let view = reader.view();
        let is_known = self.group.leadership().leader.is_some()
            && is_set(reader.clock.wall())
            && reader.deviation().size() <= SKEW_MAX;
        is_known.then(|| view.certificate_date(reader.clock.now()))
    }
}

/// Compares this clock with the calendar. The leader records a step, if there was one.
pub(crate) async fn check(group: &Group) {
    let reader = group.reader();
    let timekeeper = &reader.timekeeper;
    let mut state = timekeeper.state.lock().await;
    let view = reader.view();
    let leadership = group.leadership();
    let deviation = reader.deviation();
    let is_right = deviation.size() < STEP_MIN && is_set(reader.clock.wall());
    if is_right {
        state.clock = SwarmClock::Current;
    }
    if leadership.own_term.is_none() {
        let is_contradicted = view.node(group.member.node).is_some_and(is_off);
        timekeeper.trust_own_clock(leadership.leader.is_none() && !is_contradicted);
        timekeeper.has_majority.store(false, Ordering::Relaxed);
        state.compared = None;
    } else if is_right && !is_disputed(&view) {
        timekeeper.trust_own_clock(group.is_alone());
        timekeeper.has_majority.store(true, Ordering::Relaxed);
    } else if state.compared.is_none_or(|(at, seen)| {
        let moved =
            Duration::from_nanos(seen.as_nanos_ahead().abs_diff(deviation.as_nanos_ahead()));
        at.elapsed() >= COMPARE_EVERY || moved >= STEP_MIN
    }) {
        Box::pin(compare(group, &mut state)).await;
        state.compared = Some((Instant::now(), reader.deviation()));
    }
}

/// Reads the managers' clocks, and records a step if they agree on one.
async fn compare(group: &Group, state: &mut State) {
    let reader = group.reader();
    let timekeeper = &reader.timekeeper;
    let (now, agreement) = peers::read_clocks(group).await;
    let view = reader.view();
    let step = Skew::between(agreement.date, view.date(now));
    let changes = follow(&view, now, agreement.date, state.clock);
    let is_step = !changes.is_empty();
    let is_recorded = !is_step
        || group
            .propose(changes)
            .await
            .inspect_err(|error| tracing::debug!(%error, "cannot record a step of the calendar"))
            .is_ok();
    if is_step && is_recorded && (state.clock == SwarmClock::Current || !step.is_ahead()) {
        let direction = if step.is_ahead() { "forward" } else { "back" };
        tracing::warn!(date = %agreement.date, by = ?step.size(), "the calendar stepped {direction}");
    }
    if is_recorded && (is_step || agreement.has_majority) {
        state.clock = SwarmClock::Current;
    }
    let is_own = Skew::between(reader.clock.wall(), agreement.date).size() <= SKEW_MAX;
    timekeeper.trust_own_clock(group.is_alone() || (is_own && !is_recorded));
    timekeeper.has_majority.store(agreement.has_majority && is_recorded, Ordering::Relaxed);
}

/// Whether heartbeats show that a manager's clock disagrees with the calendar.
fn is_disputed(view: &View) -> bool {
    let mut managers = view.nodes().filter(|node| node.seat.is_some());
    managers.any(|node| node.status.state == NodeState::Ready && is_off(node))
}

fn is_off(node: &Node) -> bool {
    node.status.clock != Skew::default()
}
