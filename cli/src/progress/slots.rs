//! The progress of replicated and global services: how many slots have a running task.

use std::collections::BTreeMap;

use skep_api::{Service, Slot, Task, TaskState};

use super::current::{by_slot, has_converged};
use super::screen::Line;
use super::{Direction, SLOTS_SHOWN_MAX, Step, error_line};

/// State kept between polls.
#[derive(Debug, Default)]
pub(super) struct Slots {
    started: bool,
    /// Once all tasks run, lines are frozen until one stops.
    done: bool,
    /// Each slot's output line, in order of first appearance.
    lines: BTreeMap<Slot, u64>,
}

impl Slots {
    /// Evaluates the service's up-to-date tasks. A global service has no replica count: it needs
    /// one task per slot.
    pub(super) fn step(&mut self, service: &Service, tasks: &[Task], direction: Direction) -> Step {
        let (slots, replicas) = (by_slot(service, tasks), service.replicas());
        let wanted = replicas.unwrap_or(slots.len() as u64);
        let mut lines = Vec::new();
        if !self.started {
            if replicas.is_none() && slots.is_empty() {
                // The managers have not created them yet, or no node is eligible.
                return Step::going([Line::notice("overall progress", "waiting for new tasks")]);
            }
            self.started = true;
            lines.push(overall(0, wanted, direction));
            if replicas.is_some() && wanted <= SLOTS_SHOWN_MAX {
                lines.extend((1..=wanted).map(|at| Line::notice(format!("{at}/{wanted}"), " ")));
            }
        }
        self.done &= slots.values().all(|task| has_converged(service, task));
        let running = slots.values().filter(|task| has_converged(service, task)).count() as u64;
        if !self.done {
            for task in slots.values() {
                lines.extend(self.slot_line(task, wanted));
            }
            lines.push(overall(running, wanted, direction));
            self.done = running == wanted;
        }
        // A global service that has lost all its nodes runs nowhere.
        Step { lines, converged: running == wanted && (replicas.is_some() || wanted > 0) }
    }

    fn slot_line(&mut self, task: &Task, wanted: u64) -> Option<Line> {
        if wanted > SLOTS_SHOWN_MAX {
            return None;
        }
        let name = match task.slot.node() {
            Some(node) => node.short(),
            None => {
                let next = self.lines.len() as u64 + 1;
                let at = *self.lines.entry(task.slot).or_insert(next);
                (at <= wanted).then(|| format!("{at}/{wanted}"))?
            }
        };
        if !task.status.err.is_empty() {
            return Some(error_line(name, task));
        }
        let lives = task.is_wanted() && !task.status.state.is_terminal();
        (lives || task.status.state == TaskState::Complete)
            .then(|| Line::passing(name, task.status.state.name()))
    }
}

fn overall(running: u64, wanted: u64, direction: Direction) -> Line {
    let what = match direction {
        Direction::Forward => "",
        Direction::Back => "rolling back update: ",
    };
    Line::notice("overall progress", format!("{what}{running} out of {wanted} tasks"))
}
