//! A world whose only user is the random [`Operator`].

use super::{Report, START, Setting, World};
use crate::invariants::Violation;
use crate::operator::promises::{self, Verdicts};
use crate::operator::{Model, Operator};
use crate::trace::Trace;

/// Like [`run`](super::run), with an operator who keeps changing one application.
pub fn run_operator(seed: u64, setting: &Setting) -> Report {
    let mut world = match World::new(seed, setting, Operator::adjust) {
        Ok(world) => world,
        Err(violation) => return Report { violation: Some(violation), trace: Trace::new(START) },
    };
    let operator = Operator::new(&mut world.chance);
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
        let is_due =
            operator.model.is_setting_up() || self.chance.permille(self.features.habits.commands);
        if !is_due || !self.commands.is_empty() {
            return Ok(());
        }
        let view = self.group.view();
        if let Some(command) = operator.command(&view, &mut self.chance, &mut self.ids) {
            self.submit(command, self.clock(at));
        }
        self.check_promises(|model| promises::commanded(model, &view))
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
