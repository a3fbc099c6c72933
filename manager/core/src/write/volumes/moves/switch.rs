//! What the steps of a move write into the records of its volumes.

use skep_api::{Id, Node};

use crate::query::volumes::{SlotState, slot_state};
use crate::state::{Change, CopyCause, EarlierCopy, Phase, View, Volume, VolumeMove};
use crate::write::volumes::edit::{Edit, carry_missed};

impl VolumeMove {
    /// What arrives counts as an earlier copy until the switch, so that an interrupted move leaves
    /// nothing that a task could mount.
    pub(super) fn expect_arrivals(&self, view: &View) -> Vec<Change> {
        let Some(to) = self.to.filter(|to| *to != self.from) else { return Vec::new() };
        let mut edit = Edit::new(view);
        for name in self.volumes.iter().filter(|name| view.volume(name, to).is_none()) {
            let is_checked = self.awaits_check && self.phase == Phase::Draining;
            let is_blank = (is_checked && self.meets_unused(view, name, to))
                || view.earlier_copy(name, to).is_some_and(|it| it.1 == CopyCause::Blank);
            if is_blank || !view.holds_volume(name, to) {
                let current = view.earlier_copy(name, self.from).map_or(self.from, |it| it.0.node);
                let mut volume =
                    edit.take(name, current).unwrap_or_else(|| Volume::new(view, name, current));
                volume.note(to, CopyCause::Moved);
                edit.put(volume);
            }
        }
        edit.changes()
    }

    /// Binds the slots that the move has stopped to the copies that they have, unless an operator has released them.
    pub(super) fn keep_homes(&self, view: &View) -> Vec<Change> {
        let mut edit = Edit::new(view);
        for name in &self.volumes {
            for node in self.nodes().filter(|node| view.volume(name, *node).is_some()) {
                let volume = edit.take_or_new(name, node);
                let released = volume.released.clone();
                edit.put_binding(volume);
                let volume = edit.take_or_new(name, node);
                edit.put(Volume { released, ..volume });
            }
        }
        edit.changes()
    }

    /// Notes that the slots do not return by themselves.
    pub(super) fn give_up_return(&self, view: &View) -> Vec<Change> {
        let mut edit = Edit::new(view);
        for name in &self.volumes {
            let copies = edit.named(name).iter_mut().flat_map(|it| &mut it.earlier);
            copies.filter(|it| it.node == self.from).for_each(|it| it.is_final = true);
        }
        edit.changes()
    }

    /// Makes the copies on `to` the current ones. If only the first changes are stored, it can be repeated.
    pub(crate) fn switch(&self, view: &View, to: Id<Node>) -> Vec<Change> {
        let mut edit = Edit::new(view);
        for name in &self.volumes {
            let mut volume = edit.take_or_new(name, self.from);
            self.take_back(&mut edit, &mut volume);
            if to != self.from {
                volume = self.arrive(&mut edit, volume, to);
            } else if !self.is_return {
                volume.end_returns();
            }
            edit.put_binding(volume);
        }
        let mut changes = edit.changes();
        changes.extend(view.remove_record::<Self>(&self.key()));
        changes
    }

    /// Gives `volume` its returning slots, and the other volumes that they leave without a slot.
    fn take_back(&self, edit: &mut Edit<'_>, volume: &mut Volume) {
        let (view, name) = (edit.view, volume.name.clone());
        let checked = view.record_meta::<Self>(&self.key()).map(|it| it.version);
        let cause = |other: &Volume| match view.record_meta::<Volume>(&other.key()) {
            _ if !self.is_return => CopyCause::Replaced,
            // A late report has led the slots to a copy that no node has found blank.
            Some(record) if Some(record.version) > checked => CopyCause::Left,
            _ => CopyCause::Blank,
        };
        let was_earlier = view.volume(&name, self.from).is_none();
        let earlier = edit.named(&name).iter().flat_map(|it| &it.earlier);
        let missed = Vec::from_iter(earlier.filter(|it| it.is_missed()).map(|it| it.node));
        let is_left = |it: &mut Volume| {
            // A late report may show, during a drain, that its slots have left the source. They still miss it.
            let is_chosen = was_earlier
                && match it.slots.is_empty() {
                    // The operator has not given up a copy that a replica left.
                    true => !missed.contains(&it.node),
                    false => !self.returning.is_empty(),
                };
            self.returning.iter().any(|key| it.slots.contains_key(key))
                || (is_chosen && it.copy_on(self.from).is_some_and(|it| it.cause.is_earlier()))
        };
        for mut other in Vec::from_iter(edit.named(&name).extract_if(.., is_left)) {
            let back =
                Vec::from_iter(other.slots.extract_if(.., |it, _| self.returning.contains(it)));
            volume.slots.extend(back.iter().cloned());
            if volume.stack.is_none() && volume.tenant.is_none() {
                (volume.stack, volume.tenant) = (other.stack.clone(), other.tenant.clone());
            }
            if other.slots.is_empty() {
                let cause = cause(&other);
                volume.absorb(other, cause, 0);
            } else {
                other.earlier.retain(|it| it.node != self.from);
                back.iter().for_each(|(key, _)| carry_missed(view, key, &mut other, volume));
                edit.put(other);
            }
        }
    }

    /// The volume on its destination, in place of the one that was there.
    fn arrive(&self, edit: &mut Edit<'_>, source: Volume, to: Id<Node>) -> Volume {
        let (view, name) = (edit.view, source.name.clone());
        let mut volume = Volume::new(view, &name, to);
        (volume.stack, volume.tenant) = (source.stack.clone(), source.tenant.clone());
        let mut displaced = EarlierCopy::new(to, CopyCause::Displaced);
        let mut present = edit.take(&name, to);
        if let Some(present) = present.as_mut().filter(|_| !source.slots.is_empty()) {
            let is_leftover = |key: &String, _: &mut u64| {
                !source.slots.contains_key(key) && slot_state(view, key) == SlotState::Leftover
            };
            displaced.slots.extend(present.slots.extract_if(.., is_leftover).map(|it| it.0));
        }
        volume.absorb(source, CopyCause::Moved, 0);
        present.into_iter().for_each(|present| volume.absorb(present, CopyCause::Replaced, 0));
        volume.earlier.retain(|it| it.node != to);
        volume.earlier.extend(Some(displaced).filter(|it| !it.slots.is_empty()));
        for other in edit.named(&name) {
            other.earlier.retain(|it| it.node != to);
            let missed =
                other.earlier.iter_mut().filter(|it| it.node == self.from && it.is_missed());
            missed.for_each(|it| it.node = to);
        }
        volume
    }
}
