//! Numbered writes to the volumes of two stacks with similar names, through an operator's month.
//!
//! Each round has a stretch of faults and commands in any order, and then some commands one at a time.
//! After each part, the swarm comes to rest.
//!
//! | module | holds |
//! |---|---|
//! | [`disks`] | the nodes' copies, and what the shells do with them |
//! | [`commands`] | what the operator can do |
//! | [`promises`] | the writes that each stack must keep, and the checks |

mod commands;
mod disks;
mod promises;

use skep_api::Compat;

use self::commands::Operation;
use self::disks::{Disks, Place};
use self::promises::{Observed, Stack};
use super::moves::is_online;
use super::{Report, START, Setting, World};
use crate::features::{Features, Habits, ShellBug, Use};
use crate::invariants::{Rest, Violation};
use crate::trace::Trace;

/// The ticks with faults in one round.
const ROUND_TICKS: u64 = 140;
/// The commands of a round that each get a swarm at rest.
const CALM_COMMANDS: usize = 4;
/// The ticks without an entry after which no message is on its way.
const QUIET_TICKS: u64 = 6;
/// Most of an hour, which exceeds the longest reboot and the time until a waiting task is a problem.
const RECOVERY_TICKS_MAX: u64 = 4_000;

/// Runs the scenario for one seed.
pub fn run_volumes(seed: u64, setting: &Setting) -> Report {
    run_with(seed, setting, None)
}

fn run_with(seed: u64, setting: &Setting, bug: Option<ShellBug>) -> Report {
    let adjust = |features: &mut Features| {
        (features.nodes, features.compat, features.bug) = (3, Compat::Skep, bug);
        features.habits = Habits { routes: Use::Often, ..Habits::default() };
        features.faults.refit = 0;
    };
    let mut world = match World::new(seed, setting, adjust) {
        Ok(world) => world,
        Err(violation) => return Report { violation: Some(violation), trace: Trace::new(START) },
    };
    world.trace.keep_all();
    world.agents.values_mut().for_each(|agent| agent.description.tasks_max = None);
    let similar = world.chance.pick(&["shop_eu", "shop-live"]);
    let stacks = ["shop", similar].map(|name| Stack::new(name, &mut world.chance));
    world.note(format!("{stacks:?}"));
    let mut site = Site { world, stacks, disks: Disks::default(), last: 0 };
    let violation = site.live(setting.ticks).err();
    if let Some(violation) = &violation {
        let disks = site.disks.describe();
        site.world.note(format!("VIOLATION {violation}\n{disks}"));
    }
    Report { violation, trace: site.world.trace }
}

struct Site {
    world: World,
    stacks: [Stack; 2],
    disks: Disks,
    /// The number of the last write.
    last: u64,
}

impl Site {
    fn live(&mut self, ticks: u64) -> Result<(), Violation> {
        let faults = self.world.features.faults.clone();
        self.world.heal()?;
        for stack in 0..self.stacks.len() {
            self.settle()?;
            self.perform(Operation::Deploy, stack);
        }
        for _ in 0..ticks.div_ceil(ROUND_TICKS) {
            for _ in 0..CALM_COMMANDS {
                self.operate_calmly()?;
            }
            self.world.note("faults begin");
            self.world.features.faults = faults.clone();
            for _ in 0..ROUND_TICKS {
                self.world.faults()?;
                if self.world.chance.permille(50) && self.world.commands.is_empty() {
                    let (operation, stack) = self.draw();
                    self.perform(operation, stack);
                }
                self.tick((1, 500))?;
            }
            self.world.heal()?;
        }
        self.settle().map(drop)
    }

    /// Runs one command between two times of rest, which shows what that command alone has changed.
    fn operate_calmly(&mut self) -> Result<(), Violation> {
        let before = self.settle()?;
        self.back_up(&before);
        let ((operation, stack), last) = (self.draw(), self.last);
        let restores = self.stacks[stack].restores;
        self.perform(operation, stack);
        let after = self.settle()?;
        let (own, invariants) = (&self.stacks[stack], &self.world.invariants);
        if operation.concerns_one_stack() {
            invariants.named("separate", before[1 - stack].check_unchanged(&after[1 - stack]))?;
        }
        if own.restores > restores {
            invariants.named("restored", own.check_restored(&after[stack], last))?;
        }
        Ok(())
    }

    fn tick(&mut self, (millis_min, millis_max): (u64, u64)) -> Result<(), Violation> {
        self.world.now = self.world.now.after(self.world.chance.millis(millis_min, millis_max));
        self.show_disks();
        self.world.tick()?;
        self.run_tasks()?;
        self.report();
        self.transfer();
        (0..self.stacks.len()).for_each(|stack| self.continue_restore(stack));
        let mut kept = self.stacks.iter().map(|stack| stack.check_kept(&self.disks));
        kept.try_for_each(|checked| self.world.invariants.named("kept", checked))
    }

    /// Waits until nothing happens any more, and each stack has its newest data or a problem.
    fn settle(&mut self) -> Result<[Observed; 2], Violation> {
        let mut unmet = Err("the swarm does not come to rest".to_owned());
        let mut quiet = 0;
        for _ in 0..RECOVERY_TICKS_MAX {
            let version = self.world.group.view().version();
            self.tick((500, 900))?;
            let is_quiet = version == self.world.group.view().version() && self.is_at_rest();
            quiet = if is_quiet { quiet + 1 } else { 0 };
            if quiet < QUIET_TICKS {
                continue;
            }
            quiet = 0;
            let seen = [0, 1].map(|stack| self.observe(stack));
            unmet = self.stacks.iter().zip(&seen).try_for_each(|(it, seen)| it.check_listed(seen));
            if unmet.is_ok() && !seen.iter().any(|it| it.is_changing) {
                self.note_rest();
                return Ok(seen);
            }
        }
        self.world.invariants.named("listed", unmet)?;
        Ok([0, 1].map(|stack| self.observe(stack)))
    }

    /// From now on, no task may create one of the volumes in use again.
    fn note_rest(&mut self) {
        let (view, disks) = (self.world.group.view(), &mut self.disks);
        let is_earlier = |(node, name): &Place| {
            view.copy_statuses(Some(*node)).iter().any(|it| it.volume == *name)
        };
        disks.settled.extend(disks.copies.keys().cloned());
        disks.settled.retain(|place| !is_earlier(place));
    }

    fn is_at_rest(&self) -> bool {
        let (world, view) = (&self.world, self.world.group.view());
        let is_known = |node: &skep_api::Node| {
            node.status.state == skep_api::NodeState::Ready
                && is_online(world, node.id)
                && world.agents[&node.id].linked_since.is_some()
        };
        world.rest() != Rest::No
            && view.nodes().all(is_known)
            && skep_manager_core::volume_moves::due(&view).is_empty()
            && self.stacks.iter().all(|stack| !stack.is_restoring(&view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The operator repeats `volume move --replace` with another destination, which is refused.
    #[test]
    fn a_refused_replacement_leaves_the_one_in_progress_in_force() {
        assert_eq!(run_volumes(860, &Setting::default()).violation.map(|it| it.to_string()), None);
    }

    #[test]
    fn each_promise_notices_a_mistake_of_a_shell() {
        let broken = |seed, bug| run_with(seed, &Setting::default(), bug).violation;
        for (bug, promise) in [
            (ShellBug::PruneAsksNobody, "kept"),
            (ShellBug::CreatesMissingVolumes, "awaited"),
            (ShellBug::HidesVolumeProblems, "listed"),
            (ShellBug::RemovesByPrefix, "separate"),
            (ShellBug::RestoresElsewhere, "restored"),
        ] {
            let finds = |seed| {
                broken(seed, Some(bug)).is_some_and(|it| it.invariant == promise)
                    && broken(seed, None).is_none()
            };
            assert!((1..=40).any(finds), "{bug:?}");
        }
    }
}
