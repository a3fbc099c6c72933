//! A world whose only user is the random [`Operator`].

use super::{Report, START, Setting, World};
use crate::invariants::{Rest, Violation};
use crate::operator::promises::{self, Verdicts};
use crate::operator::{Model, Operator, Scope};
use crate::trace::Trace;

/// Like [`run`](super::run), with an operator who keeps changing one application.
pub fn run_operator(seed: u64, setting: &Setting) -> Report {
    run_with(seed, setting, Scope::Fleet)
}

/// The same without revisions, pins and placement, so that recorded seeds keep their sequences.
pub fn run_basic_operator(seed: u64, setting: &Setting) -> Report {
    run_with(seed, setting, Scope::Basic)
}

/// An operator who backs the application up, and restores it in the middle of anything.
pub fn run_restores(seed: u64, setting: &Setting) -> Report {
    run_with(seed, setting, Scope::Restores)
}

fn run_with(seed: u64, setting: &Setting, scope: Scope) -> Report {
    let mut world = match World::new(seed, setting, |it| Operator::adjust(it, scope)) {
        Ok(world) => world,
        Err(violation) => return Report { violation: Some(violation), trace: Trace::new(START) },
    };
    let operator = Operator::new(&mut world.chance, scope);
    // The command that causes a failure may be long before it.
    world.trace.keep_all();
    world.note(format!("{:?}", operator.model.policy));
    world.operator = Some(operator);
    world.report(setting)
}

impl World {
    /// The operator's turn.
    pub(super) fn operate(&mut self) -> Result<(), Violation> {
        let (Some(operator), Some(at)) = (&mut self.operator, self.leader) else { return Ok(()) };
        let is_due = operator.model.is_setting_up()
            || (operator.model.restores.is_unfinished && self.chance.permille(200))
            || self.chance.permille(self.features.habits.commands);
        if !is_due || !self.commands.is_empty() {
            return Ok(());
        }
        let view = self.group.view();
        let Some(command) = operator.command(&view, &mut self.chance, &mut self.ids) else {
            return Ok(());
        };
        self.submit(command, self.clock(at));
        self.check_promises(|model| promises::commanded(model, &view))
    }

    /// Lets the operator continue a restore after the faults. Returns whether none is left.
    pub(super) fn finish_restore(&mut self) -> Result<bool, Violation> {
        if !self.operator.as_ref().is_some_and(|it| it.model.restores.is_unfinished) {
            return Ok(true);
        }
        self.operate().map(|()| false)
    }

    /// Shows the operator's model what the nodes do.
    pub(super) fn observe(&mut self) -> Result<(), Violation> {
        let Some(operator) = &mut self.operator else { return Ok(()) };
        operator.observe(&mut self.agents, self.luck, self.now);
        self.check_promises(promises::observed)?;
        if self.rest() == Rest::No {
            return Ok(());
        }
        self.check_promises(|model| promises::rested(model, &self.group.view(), self.now))
    }

    /// Does nothing in a world without an operator.
    pub(super) fn check_promises(
        &self,
        check: impl Fn(&Model) -> Verdicts,
    ) -> Result<(), Violation> {
        let mut verdicts = self.operator.iter().flat_map(|operator| check(&operator.model));
        verdicts.try_for_each(|(promise, checked)| self.invariants.named(promise, checked))
    }
}
