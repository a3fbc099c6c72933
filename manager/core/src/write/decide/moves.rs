//! Begins, redirects and ends the [moves of volumes](crate::write::volumes::moves).
//!
//! | situation | change |
//! |---|---|
//! | a move is [called for](crate::write::volumes::moves::group) | it is recorded, without a destination; its tasks keep running |
//! | ... and a node accepts its tasks, and has no other data of those names in use | that is the destination, once it is the move's [turn](crate::write::volumes::moves::turns) |
//! | ... and it is no longer called for before that | the move is withdrawn |
//! | the destination is down, paused, drained or removed | the leader chooses again; a requested move fails |
//! | a slot needs the destination's own volume before its check has ended | the leader chooses again |
//! | a node of a return is unavailable | the return is withdrawn |
//! | the source is down | nothing: the tasks wait |
//! | the source is removed | the move is withdrawn |
//! | the volumes are copied | the records switch |

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Availability, Id, Node, NodeState, Service, Slot, Task, TaskState, Time};

use super::Pass;
use super::candidate::Candidates;
use super::filter::Want;
use crate::query::moves::{active, hostname};
use crate::query::nodes::is_ready;
use crate::query::stop::{self, is_restoring};
use crate::query::tasks::runs_once;
use crate::query::volumes::{SlotState, migrate};
use crate::query::{binds, devices};
use crate::state::{Change, Phase, View, VolumeMove};
use crate::write::tenancy::tasks::evict;
use crate::write::volumes;
use crate::write::volumes::moves::group::{Mounted, Occupant, User, planned};
use crate::write::volumes::moves::{is_supported, turns};

/// A move that ends may call for another, which must hold its tasks before this pass places them.
const ROUNDS_MAX: usize = 4;
/// The nodes for which a message says why they are no destination.
const REASONS_MAX: usize = 3;

impl Pass<'_> {
    /// Records where the dirty slots have their volumes, before their tasks are reaped.
    /// `has_news` says whether a node or a record has changed.
    pub(super) fn volumes(&mut self, services: &BTreeSet<Id<Service>>, has_news: bool) {
        self.step(|view, _, _| migrate::migrate(view));
        let warnings = volumes::restored::reconcile(&self.draft.view(), &self.dirty.slots);
        self.step(|_, _, _| warnings);
        let (view, mut slots) = (self.draft.view(), self.dirty.slots.clone());
        if has_news {
            // A restore may have brought the volume of a waiting task.
            slots.extend(view.unplaced().map(|task| (task.service, task.slot)));
        }
        let homes = volumes::home::reconcile(&view, &slots);
        drop(view);
        self.step(|_, _, _| homes);
        if has_news {
            self.step(|view, _, _| volumes::home::follow_rejoins(view));
        }
        self.step(|view, _, _| match services.iter().any(|id| view.service(*id).is_none()) {
            true => volumes::home::prune(view),
            false => Vec::new(),
        });
        self.step(|view, now, _| volumes::reboots::clean_up(view, now));
        self.moves();
    }

    /// Lets the tasks that this pass has created take their volumes along.
    pub(super) fn volumes_of_new_tasks(&mut self) {
        let view = self.draft.view();
        let slots = BTreeSet::from_iter(view.unplaced().map(|task| (task.service, task.slot)));
        let homes = volumes::home::reconcile(&view, &(&slots & &self.dirty.slots));
        drop(view);
        self.step(|_, _, _| homes);
        self.step(|view, _, _| volumes::adopt::reconcile(view));
        self.moves();
    }

    /// Advances the moves one by one, so that two never choose one node for volumes of one name.
    fn moves(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let before = self.draft.moves();
            let new = planned(&self.draft.view());
            for one in new {
                self.step(|view, _, _| one.begin(view));
            }
            let mut mounted = Mounted::default();
            self.advance_moves(|it| it.to.is_some(), |view, it, _| advance(view, it, &mut mounted));
            let mut waves = Waves::new(&self.draft.view());
            self.advance_moves(|it| it.to.is_none(), |view, it, now| waves.choose(view, it, now));
            if self.draft.moves() == before {
                return;
            }
            self.step(|view, now, ids| evict(view, &stop::services(view), now, ids));
        }
    }

    fn advance_moves(
        &mut self,
        is_meant: impl Fn(&VolumeMove) -> bool,
        mut decide: impl FnMut(&View, &VolumeMove, Time) -> Vec<Change>,
    ) {
        let view = self.draft.view();
        let keys = view.all::<VolumeMove>().filter(|it| is_meant(it.1)).map(|it| it.0.to_owned());
        let keys = Vec::from_iter(keys);
        drop(view);
        for key in keys {
            self.step(|view, now, _| {
                view.get(&key).map_or_else(Vec::new, |it| decide(view, it, now))
            });
        }
    }
}

/// How many moves each source has begun in one round. A source whose last wave is under way has no room.
struct Waves(BTreeMap<Id<Node>, usize>);

impl Waves {
    fn new(view: &View) -> Self {
        Self(turns::busy_sources(view).map(|node| (node, turns::WAVE_MOVES_MAX)).collect())
    }

    /// Finds the destination of a move that the leader has begun.
    fn choose(&mut self, view: &View, waiting: &VolumeMove, now: Time) -> Vec<Change> {
        let Some(source) = view.node(waiting.from) else { return waiting.withdraw(view) };
        if waiting.retry_at.is_some_and(|at| at <= now) {
            let next = VolumeMove { failed_on: BTreeSet::new(), retry_at: None, ..waiting.clone() };
            return vec![next.put(view)];
        }
        let begun = self.0.entry(source.id).or_default();
        let is_full = *begun >= turns::WAVE_MOVES_MAX;
        // A drain's queue is read once for each wave, and not in every pass.
        if is_full && waiting.is_queued && source.spec.availability == Availability::Drain {
            return Vec::new();
        }
        // Services and volumes may have come and gone while it waited.
        let used = waiting.volumes.iter().filter(|name| view.volume(name, source.id).is_some());
        let group = VolumeMove::of(view, used.cloned().collect(), source.id, BTreeSet::new());
        if group.volumes != waiting.volumes || !waiting.is_needed(view) {
            return waiting.withdraw(view);
        }
        let to = destination(view, waiting, &waiting.failed_on).ok();
        let next = VolumeMove { to, is_queued: false, ..waiting.clone() };
        if to.is_some() && !is_full && next.has_turn(turns::under_way(view)) {
            *begun += 1;
            return next.begin(view);
        }
        let next = if to.is_some() { next.queued() } else { next };
        Vec::from_iter((next != *waiting).then(|| next.put(view)))
    }
}

/// When the leader tries its failed destinations again.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let retries = active(view).filter(|it| it.to.is_none()).filter_map(|it| it.retry_at);
    retries.min().map(|at| (at, "the move of a volume is tried again"))
}

/// Whether `node` cannot run a waiting task whatever its load, while another could with its volumes.
pub(crate) fn must_change_node(view: &View, task: &Task, node: Id<Node>) -> bool {
    let (Some(spec), Some(node)) = (view.spec_of(task), view.node(node)) else { return false };
    let want = Want::new(view, spec, task, &task.ports);
    let suits = |it: &Node| want.suits(it) && devices::missing(it, want.devices).is_none();
    let is_excluded = !want.constraints.iter().all(|it| it.holds(node));
    (is_excluded || (is_ready(node) && !suits(node)))
        && view.nodes().any(|it| suits(it) && is_supported(view, it.id))
}

/// Why a connected `node` does not accept the first task of a new service.
pub(crate) fn refusal(view: &View, (new, slot): (&Service, Slot), node: &Node) -> Option<String> {
    let want = Want::new(view, &new.spec, &Task::new(Id::from_u128(0), new, slot), &[]);
    let mut candidates = Candidates::new(view);
    let at = candidates.find(node.id).filter(|_| node.status.state == NodeState::Ready)?;
    candidates.begin(new.id, &want);
    Some(want.explain(want.first_failure(&mut candidates, at, None)?, &[node]))
}

/// The first slot of a move that `node` does not accept beside the others, with the reason. Slots
/// without a task count only if the move has no others.
pub(crate) fn obstacle(view: &View, moving: &VolumeMove, node: Id<Node>) -> Option<String> {
    let mut candidates = Candidates::new(view);
    let at = candidates.find(node)?;
    if !is_ready(&candidates.summary(at).node) {
        return Some("tasks: it is not ready and active".to_owned());
    }
    let (users, mut seen) = (moving.users(view), BTreeSet::new());
    let state = users.iter().map(|it| it.state).fold(SlotState::Resting, Ord::max);
    for User { service, slot, home, mounts, .. } in users.iter().filter(|it| it.state == state) {
        let name = &service.spec.name;
        if is_restoring(view, service) {
            return Some(format!("{name}: its stack is being restored"));
        }
        let elsewhere = home.as_ref().filter(|it| ![moving.from, node].contains(&it.node));
        if let Some(home) = elsewhere.filter(|_| !moving.returning.contains(&mounts.key())) {
            return Some(format!("{name}: its other volumes are on {}", home.hostname));
        }
        let wanted = view.tasks_in(service.id, *slot).filter(|task| task.is_wanted());
        let wanted = wanted.max_by_key(|task| task.meta.created_at);
        let is_first = seen.insert(service.id);
        if wanted.map_or(!is_first, |task| task.node == Some(node)) {
            continue;
        }
        if wanted.is_some_and(|it| it.status.state == TaskState::Running && runs_once(view, it)) {
            return Some(format!("{name}: its task is running, and must not restart"));
        }
        // A task that has a node is replaced, and its successor may have other constraints.
        let mut successor = Task::new(Id::from_u128(0), service, *slot);
        successor.spec_version = crate::query::targets::after(view, service, *slot, wanted).version;
        let task = wanted.filter(|task| task.node.is_none()).unwrap_or(&successor);
        let spec = view.spec_of(task).unwrap_or(&service.spec);
        let want = Want::new(view, spec, task, &service.endpoint.ports);
        candidates.begin(service.id, &want);
        if let Some(filter) = want.first_failure(&mut candidates, at, None) {
            let reason = want.explain(filter, &[&candidates.summary(at).node]);
            return Some(format!("{name}: {reason}"));
        }
        let refused = binds::refused(view, task, &candidates.summary(at).node);
        if let Some(source) = refused.filter(|_| node != moving.from) {
            return Some(format!("{name}: its --allow-bind lacks {source}"));
        }
        if wanted.is_some() {
            candidates.take(at, &want);
        }
    }
    None
}

/// The best node for a move apart from those that have `failed`, or else why the first few are none.
pub(crate) fn destination(
    view: &View,
    moving: &VolumeMove,
    failed: &BTreeSet<Id<Node>>,
) -> Result<Id<Node>, String> {
    destination_beside(view, moving, failed, &Vec::from_iter(active(view)))
}

/// Whether a node could take the volumes, after a retry or once other moves have ended.
pub(crate) fn may_find_destination(view: &View, moving: &VolumeMove) -> bool {
    destination_beside(view, moving, &BTreeSet::new(), &[]).is_ok()
}

fn destination_beside(
    view: &View,
    moving: &VolumeMove,
    failed: &BTreeSet<Id<Node>>,
    rivals: &[&VolumeMove],
) -> Result<Id<Node>, String> {
    if let Some(name) = moving.missing(view) {
        return Err(format!("volume {name} is missing from its disk"));
    }
    let others = view.nodes().filter(|node| is_ready(node) && node.id != moving.from);
    let mut nodes = Vec::from_iter(others.map(|node| {
        let occupants = moving.volumes.iter().map(|it| moving.occupant(view, it, node.id));
        let arriving = active(view).filter(|it| it.to == Some(node.id)).count();
        let load = (!node.conditions().is_empty(), arriving, view.load(node.id).tasks);
        (occupants.max().unwrap_or(Occupant::Nothing), load, node.id)
    }));
    nodes.sort_unstable();
    let mut reasons = Vec::new();
    for (occupant, _, node) in nodes {
        let gives_way = occupant != Occupant::Used;
        let next = VolumeMove { to: Some(node), ..moving.clone() };
        let is_rival = |it: &&VolumeMove| it.conflicts_with(&next) && it.key() != moving.key();
        let reason = match obstacle(view, moving, node) {
            Some(reason) => format!("cannot run {reason}"),
            None if !gives_way => "has other data of that name".to_owned(),
            None if failed.contains(&node) => "has failed the last attempt".to_owned(),
            None if rivals.iter().any(is_rival) => "is in another move".to_owned(),
            None => return Ok(node),
        };
        reasons.push(format!("{} {reason}", hostname(view, node)));
    }
    reasons.truncate(REASONS_MAX);
    Err(if reasons.is_empty() { "no other node is active".to_owned() } else { reasons.join("; ") })
}

/// Why a move has no destination, and what the operator can do. `None` if it has one.
pub(crate) fn impasse(view: &View, moving: &VolumeMove) -> Option<String> {
    let waiting = Some(moving).filter(|it| it.to.is_none() && !it.is_queued)?;
    let reasons = destination(view, waiting, &waiting.failed_on).err()?;
    let (name, from) = (moving.volumes.first()?, hostname(view, moving.from));
    let undo = if moving.is_drained(view) { "end the drain" } else { "undo the change" };
    Some(format!(
        "no node can take volume {} from {from} ({reasons}); a task that runs there stays. Add a \
         node that suits, displace other data with `skep volume move --replace {name} NODE`, scale \
         the service to 0, or {undo}",
        moving.names()
    ))
}

/// The next step of a move that has a destination.
fn advance(view: &View, moving: &VolumeMove, mounted: &mut Mounted) -> Vec<Change> {
    let is_active = |node: &Node| node.spec.availability == Availability::Active && !node.is_held();
    let is_unavailable = |node| view.is_lost(node) || !view.node(node).is_some_and(is_active);
    let mut is_taken = |node| {
        mounted.has(view, &moving.volumes, node)
            || moving
                .volumes
                .iter()
                .any(|it| moving.stored_occupant(view, it, node) == Occupant::Used)
    };
    match (moving.phase, moving.to) {
        (Phase::Copied, Some(to)) => moving.switch(view, to),
        (Phase::Failed, _) => {
            let is_gone = !moving.volumes.iter().any(|name| view.holds_volume(name, moving.from));
            Vec::from_iter(view.remove_record::<VolumeMove>(&moving.key()).filter(|_| is_gone))
        }
        _ if view.node(moving.from).is_none() => moving.withdraw(view),
        _ if moving.is_return => {
            let mut others = active(view).filter(|it| it.to.is_some() && *it != moving);
            let is_void = is_unavailable(moving.from)
                || moving.interim(view).iter().any(|(name, node)| {
                    view.is_lost(*node) || view.missing_volume(name, *node).is_some()
                })
                || moving.volumes.iter().any(|it| !view.holds_volume(it, moving.from))
                || moving.is_interim_shared(view)
                || others.any(|it| it.conflicts_with(moving));
            if is_void { moving.withdraw(view) } else { Vec::new() }
        }
        (_, Some(to)) if is_unavailable(to) => {
            moving.fail(view, "the destination became unavailable")
        }
        (Phase::Draining, _) if moving.awaits_check && !moving.is_needed(view) => {
            moving.withdraw(view)
        }
        (Phase::Draining, Some(to)) if moving.awaits_check && is_taken(to) => {
            vec![VolumeMove { to: None, awaits_check: false, ..moving.clone() }.put(view)]
        }
        _ => Vec::new(),
    }
}
