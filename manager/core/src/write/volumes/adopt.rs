//! Gives a slot the existing volume of a name that it has never mounted.
//!
//! The slot enters the volume's record before it is placed, so it waits, moves and is abandoned like
//! the slots that have run there. This does not apply to global services, `preferred` or `--compat=swarm`.
//!
//! | the slot | gets |
//! |---|---|
//! | is a further replica | the volume of the same slot of another service, as after a rename, or else it [shares](shared) one |
//! | is any other, and the name has records | the [best](choose) of these |
//! | ... or only unused copies, on nodes that accept no tasks | the first of these |

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use skep_api::{
    Compat, Id, Mode, Node, NodeState, Result, Service, Slot, StandardStreams, standalone,
};

use super::abandon::holder_name;
use super::copies::Copies;
use super::edit::Edit;
use crate::query::constraint::all_hold;
use crate::query::mounts::{Mounts, split_key};
use crate::query::nodes::is_ready;
use crate::query::volumes::{has_sibling, slot_of, slot_state};
use crate::state::{Change, View, Volume, refused};
use crate::write::decide::moves::refusal;

/// Applies the module's table to the tasks that have no node.
pub(crate) fn reconcile(view: &View) -> Vec<Change> {
    let (mut edit, mut copies) = (Edit::new(view), Copies::new(view));
    let waiting = view.unplaced().filter(|task| task.is_wanted());
    let waiting = waiting.filter_map(|task| Mounts::of(view, task));
    // The lowest slot first, because a scale-down keeps that.
    for mounts in BTreeMap::from_iter(waiting.map(|it| ((it.service, it.slot), it))).values() {
        for name in lacking(mounts).into_iter().filter(|_| !crate::is_command_job(mounts.spec)) {
            let volumes = edit.named(&name);
            let node = match volumes.iter().any(|it| !it.is_removed && mounts.may_use(it)) {
                true => choose(mounts, volumes.iter()).map(|it| it.node),
                false => unused_copy(&mut copies, mounts, &name),
            };
            if let Some(node) = node {
                let mut volume = edit.take_or_new(&name, node);
                volume.slots.insert(mounts.key(), 0);
                edit.put(volume);
            }
        }
    }
    edit.changes()
}

/// The names of which the slot has no volume, unless the module's table does not apply to it.
fn lacking(mounts: &Mounts<'_>) -> Vec<String> {
    let view = mounts.view;
    let spec = view.service(mounts.service).map_or(mounts.spec, |it| &it.spec);
    let is_global = matches!(spec.mode, Mode::Global | Mode::GlobalJob);
    if is_global || view.compat() != Compat::Skep || !view.requires_volumes(spec) {
        return Vec::new();
    }
    let own = mounts.volumes();
    let names = mounts.portable_names().into_iter();
    names.filter(|name| own.iter().all(|it| it.name != *name)).collect()
}

/// The one of these volumes of one name that the slot must use. Whether its node is up does not count:
/// that would trade the data for a leftover.
fn choose<'v>(
    mounts: &Mounts<'_>,
    volumes: impl Iterator<Item = &'v Volume> + Clone,
) -> Option<&'v Volume> {
    let (view, spec, service) = (mounts.view, mounts.spec, mounts.service_name());
    let (volumes, is_job) = (volumes.filter(|it| !it.is_removed), spec.mode.is_job());
    let is_further = !is_job && has_sibling(view, &mounts.key(), volumes.clone());
    let number = if is_job { Slot::Number(1) } else { mounts.slot };
    let has = |it: &Volume, is_meant: &dyn Fn((&str, Slot)) -> bool| {
        it.slots.keys().filter_map(|key| split_key(key)).any(is_meant)
    };
    let is_peer = |it: &Volume| has(it, &|(_, slot)| slot == number);
    let suits = |it: &Volume| match view.node(it.node) {
        Some(node) => all_hold(spec, node),
        None => !standalone::is_marked(spec),
    };
    let open = volumes.filter(|it| {
        mounts.may_use(it)
            && (is_job || !has(it, &|(name, _)| name == service))
            && (!is_further || (suits(it) && is_peer(it)))
    });
    let home = mounts.home().map(|it| it.node);
    open.max_by_key(|it| {
        let need = it.slots.keys().map(|key| {
            let user = slot_of(view, key);
            (user.is_some_and(|(of, _)| view.requires_volumes(&of.spec)), slot_state(view, key))
        });
        let age = Reverse(it.slots.values().copied().filter(|since| *since > 0).min());
        (suits(it), home == Some(it.node), need.max(), is_peer(it), age)
    })
}

/// The node of a copy without a record, if the scheduler would find none and create an empty one.
fn unused_copy(copies: &mut Copies<'_>, mounts: &Mounts<'_>, name: &str) -> Option<Id<Node>> {
    let view = mounts.view;
    let mut nodes = Vec::from_iter(copies.holders(mounts).into_iter().map(|it| it.node));
    nodes.retain(|node| {
        view.holds_volume(name, node.id)
            && !view.is_earlier_copy(name, node.id)
            && all_hold(mounts.spec, node)
    });
    nodes.first().filter(|_| !nodes.iter().any(|node| is_ready(node))).map(|node| node.id)
}

/// The volumes that the slot lacks, and that other replicas of its service use.
pub(crate) fn shared<'a>(mounts: &Mounts<'a>) -> Vec<Cow<'a, Volume>> {
    let (view, key) = (mounts.view, mounts.key());
    let all = lacking(mounts).into_iter().flat_map(|name| view.volumes_named(&name));
    all.filter(|it| !it.is_removed && has_sibling(view, &key, [&**it].into_iter())).collect()
}

/// The recorded volumes that the slot has, or would get.
pub(crate) fn sources(mounts: &Mounts<'_>) -> Vec<Volume> {
    let new = lacking(mounts).into_iter().filter_map(|name| {
        choose(mounts, mounts.view.volumes_named(&name).iter().map(|it| &**it)).cloned()
    });
    mounts.volumes().into_iter().map(Cow::into_owned).chain(new).collect()
}

/// Refuses a `run` that could get its data only through a move, which would stop other tasks.
pub(super) fn admit_run(view: &View, service: &Service) -> Result<()> {
    let spec = &service.spec;
    let is_run = StandardStreams::of(spec).is_some() && !crate::is_command_job(spec);
    // A restore may create one whose own node is gone.
    if !is_run || !view.requires_volumes(spec) || !view.nodes().any(|it| all_hold(spec, it)) {
        return Ok(());
    }
    let slot = Slot::Number(u64::from(!spec.mode.is_job()));
    let volumes = sources(&Mounts::new(view, (service.id, slot), spec, &service.meta.stack));
    for Volume { name, node, .. } in &volumes {
        let host = holder_name(view, name, *node);
        let reason = match view.node(*node) {
            None => standalone::is_marked(spec).then(|| "that node was removed".to_owned()),
            Some(_) if *node != volumes[0].node => Some("its other volumes are elsewhere".into()),
            Some(it) if !all_hold(spec, it) => Some("the task is bound to another node".into()),
            Some(it) => refusal(view, (service, slot), it),
        };
        let Some(reason) = reason else { continue };
        let fault = format!("volume {name} is on node {host}, where the task cannot run: {reason}");
        return Err(refused(fault).hint(match view.node(*node) {
            Some(it) if it.status.state != NodeState::Ready => {
                format!("that node is down: wait for it, or give the data up: `skep volume abandon --node {host} {name}`")
            }
            Some(_) => format!("bring the data with `skep volume move {name} NODE`, or use `skep run` without -d, which goes to it"),
            None => {
                format!("restore it, or give it up: `skep volume abandon --node {host} {name}`")
            }
        }));
    }
    Ok(())
}
