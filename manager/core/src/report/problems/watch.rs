//! How long each problem has lasted, and the next message of a webhook.
//!
//! | a problem that the webhook | is due |
//! |---|---|
//! | does not know | when it has lasted for the webhook's delay, including absences too short to resolve it |
//! | knows | when it has been absent for that delay, or for a minute if that is shorter |
//!
//! A message has everything that is due. While other changes are not due yet, it waits for them for
//! the delay, but at most [`GATHER_MAX`], so one outage of many nodes makes one message.
//!
//! Nodes come first in a message. Tenants come last, and only a webhook that asks for them gets them.
//!
//! These times are only in the leader's memory. A new leader counts them from its own start, so it
//! reports nothing that it merely has not learnt yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{OrderBy, Time};

use crate::state::{Acknowledgement, Change, Message, Problem, View, Webhook, WebhookType};

/// The longest absence after which a problem counts as resolved.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// The longest wait for further changes.
const GATHER_MAX: Duration = Duration::from_secs(30);
/// The problems that a webhook knows at a time, so that its record fits into a Raft entry. One kind
/// cannot take all places. The others are sent as places become free.
const ANNOUNCED_MAX: usize = 1000;
const ANNOUNCED_OF_KIND_MAX: usize = 200;
/// The further places that all tenants share.
const ANNOUNCED_OF_TENANTS_MAX: usize = 200;
/// The changes of a JSON message. Even if escapes double them, they stay below the 100 kB that
/// common servers accept. Chat messages are cut when they are formatted.
const MESSAGE_BYTES_MAX: usize = 48_000;
/// The keys and the date of one change in JSON.
const CHANGE_OVERHEAD: usize = 128;
/// The acknowledgements that one Raft entry removes.
const REMOVALS_MAX: usize = 100;

/// What one leader has seen.
#[derive(Debug, Default)]
pub struct Watch {
    began: Time,
    /// The current problems by ID.
    open: BTreeMap<String, (Problem, Seen)>,
    /// When the problems that ended recently did so, and since when this leader had seen each.
    ended: BTreeMap<String, (Time, Seen)>,
    /// The IDs of the stored acknowledgements that have hidden a problem under this leader.
    acknowledged: BTreeSet<String>,
}

/// Since when this leader has seen a problem.
#[derive(Debug)]
struct Seen {
    /// Including absences that were shorter than [`ABSENCE_MAX`].
    first: Time,
    /// The end and the length of each such absence that is longer than all later ones.
    absences: Vec<(Time, Duration)>,
}

impl Seen {
    /// For a problem that appears at `now`, and may have ended before.
    fn after(ended: Option<(Time, Self)>, now: Time) -> Self {
        let Some((at, mut seen)) = ended.filter(|it| now.since(it.0) < ABSENCE_MAX) else {
            return Self { first: now, absences: Vec::new() };
        };
        seen.absences.retain(|(_, length)| *length > now.since(at));
        seen.absences.push((now, now.since(at)));
        seen
    }

    /// Since when it has had no absence of this length.
    fn start(&self, absence_max: Duration) -> Time {
        let last = self.absences.iter().rfind(|(_, length)| *length >= absence_max);
        last.map_or(self.first, |(end, _)| *end)
    }
}

/// The places that a webhook's problems take.
#[derive(Default)]
struct Places<'a> {
    of_kind: BTreeMap<&'a str, usize>,
    of_swarm: usize,
    of_tenants: usize,
}

impl<'a> Places<'a> {
    fn has_room_for(&self, problem: &Problem) -> bool {
        if problem.is_of_tenant {
            return self.of_tenants < ANNOUNCED_OF_TENANTS_MAX;
        }
        let of_kind = self.of_kind.get(problem.kind.as_str()).copied().unwrap_or_default();
        self.of_swarm < ANNOUNCED_MAX && of_kind < ANNOUNCED_OF_KIND_MAX
    }

    fn add(&mut self, problem: &'a Problem) {
        if problem.is_of_tenant {
            self.of_tenants += 1;
        } else {
            self.of_swarm += 1;
            *self.of_kind.entry(problem.kind.as_str()).or_default() += 1;
        }
    }
}

impl Watch {
    /// For a leader that starts at `now`.
    pub fn new(now: Time) -> Self {
        Self { began: now, ..Self::default() }
    }

    /// Replaces the current problems. Each keeps the earliest start that is known for it.
    pub fn observe(&mut self, view: &View, problems: Vec<Problem>, now: Time) {
        let mut before = std::mem::take(&mut self.open);
        self.acknowledged.retain(|id| view.get::<Acknowledgement>(id).is_some());
        for mut problem in problems {
            self.acknowledged.extend(problem.acknowledgement.as_ref().map(|_| problem.id.clone()));
            let known = before.remove(&problem.id);
            let told =
                Webhook::all(view).filter_map(|(_, it)| it.delivery.announced.get(&problem.id));
            let starts = told.chain(known.as_ref().map(|(it, _)| it)).map(|it| it.since);
            let since = starts.fold(problem.since.min(now), Time::min);
            problem.since = since;
            let ended = self.ended.remove(&problem.id);
            let seen = known.map_or_else(|| Seen::after(ended, now), |(_, seen)| seen);
            self.open.entry(problem.id.clone()).or_insert((problem, seen));
        }
        self.ended.retain(|_, (at, _)| now.since(*at) <= ABSENCE_MAX + GATHER_MAX);
        self.ended.extend(before.into_iter().map(|(id, (_, seen))| (id, (now, seen))));
    }

    /// The current problems, oldest first.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.open.values().map(|(problem, _)| problem.clone()));
        problems.order_by_key(|problem| problem.since);
        problems
    }

    /// The removals of the acknowledgements that have ended. `view` is the one last observed.
    pub fn ended_acknowledgements(&self, view: &View, now: Time) -> Vec<Change> {
        let ended = view.all::<Acknowledgement>().filter(|(id, record)| match record {
            Acknowledgement::Until(end) => *end <= now,
            // A new leader may have yet to learn of the problem.
            Acknowledgement::WhileUnchanged(_) => {
                self.open.get(*id).is_none_or(|(problem, _)| problem.acknowledgement.is_none())
                    && (self.acknowledged.contains(*id) || now.since(self.began) >= ABSENCE_MAX)
            }
        });
        let removals = ended.filter_map(|(id, _)| view.remove_record::<Acknowledgement>(id));
        removals.take(REMOVALS_MAX).collect()
    }

    /// The message that `webhook` should get now, if any.
    pub fn next_message(&self, webhook: &Webhook, now: Time) -> Option<Message> {
        let (announced, delay) = (&webhook.delivery.announced, webhook.period);
        let absence_max = delay.min(ABSENCE_MAX);
        let mut open = Vec::from_iter(self.open.values().filter(|it| webhook.covers(&it.0)));
        open.order_by_key(|it| it.0.rank());
        let mut message = Message { at: now, open: open.len(), ..Message::default() };
        let (mut places, mut due_times) = (Places::default(), Vec::new());
        for problem in announced.values() {
            places.add(problem);
            if !self.open.contains_key(&problem.id) {
                let ended = self.ended.get(&problem.id).map_or(self.began, |it| it.0);
                let due = ended.after(absence_max);
                due_times.push(due);
                message.resolved.extend((due <= now).then(|| problem.clone()));
            }
        }
        message.resolved.order_by_key(Problem::rank);
        for (problem, seen) in open {
            if !places.has_room_for(problem)
                || announced.contains_key(&problem.id)
                || webhook.is_subject_of(problem)
            {
                continue;
            }
            let due = seen.start(absence_max).after(delay);
            due_times.push(due);
            if due <= now {
                places.add(problem);
                message.started.push(problem.stored());
            }
        }
        if webhook.kind == WebhookType::Json {
            let count = fitting(&message);
            message.truncate(count);
        }
        let (first, last) = (*due_times.iter().min()?, *due_times.iter().max()?);
        (last.min(first.after(delay.min(GATHER_MAX))) <= now).then_some(message)
    }
}

/// How many changes fit into [`MESSAGE_BYTES_MAX`]. The others stay due, and are sent next.
fn fitting(message: &Message) -> usize {
    let mut bytes = 0;
    let changes = message.started.iter().chain(&message.resolved);
    let fit = changes.take_while(|it| {
        let texts = [&it.id, &it.kind, &it.object, &it.stack, &it.cause, &it.command];
        bytes += CHANGE_OVERHEAD + texts.iter().map(|text| text.len()).sum::<usize>();
        bytes <= MESSAGE_BYTES_MAX
    });
    fit.count()
}
