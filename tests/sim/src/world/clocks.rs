//! The managers' calendar clocks, and the leader's work that depends on dates.

use std::time::Duration;

use skep_api::Time;
use skep_manager_core::Change;
use skep_manager_core::calendar::{SwarmClock, admit_accept_time, agree, follow};

use super::World;
use crate::features::{ShellBug, Use};
use crate::group::Outcome;
use crate::invariants::Violation;

const DAY: i64 = 24 * 3600;
/// How wrong a clock may be set, in seconds. The last is a boot in 1970.
const ERRORS: [i64; 9] =
    [45, -45, 300, -300, 7200, -9 * 3600, 200 * DAY, -120 * DAY, -20_800 * DAY];
/// How many plans may follow from one change: each step of a certificate's life takes one.
const PLANS_MAX: usize = 20;

impl World {
    /// Sets one clock or all, restarts a manager with another, or suspends all machines.
    pub(super) fn step_clocks(&mut self) -> Result<(), Violation> {
        let at = self.chance.below(self.managers.len() as u64) as usize;
        let error = if self.chance.permille(400) { 0 } else { self.chance.pick(&ERRORS) };
        match self.chance.below(8) {
            0 => {
                let seconds = self.chance.pick(&[30, 3600, 100 * 24 * 3600]);
                self.note(format!("all machines are suspended for {seconds} s"));
                self.suspended += Duration::from_secs(seconds);
                self.were_clocks_wrong = true;
            }
            1 => {
                self.note(format!("all clocks are set {error} s ahead"));
                self.managers.iter_mut().for_each(|manager| manager.error_secs = error);
            }
            2 => self.accept_time()?,
            choice => {
                self.note(format!("the clock of manager {at} is set {error} s ahead"));
                self.managers[at].error_secs = error;
                if choice < 5 {
                    self.crash_manager(at, self.now)?;
                }
            }
        }
        let wrong = self.managers.iter().filter(|manager| manager.error_secs != 0).count();
        self.were_clocks_wrong |= 2 * wrong >= self.managers.len();
        Ok(())
    }

    /// The leader's periodic check.
    pub(super) fn keep_calendar(&mut self) -> Result<(), Violation> {
        self.leader.map_or(Ok(()), |at| self.compare_clocks(at))
    }

    /// The leader `at` reads the clocks of the managers that are up, and records any step.
    pub(super) fn compare_clocks(&mut self, at: usize) -> Result<(), Violation> {
        let view = self.group.view();
        let time = self.clock(at);
        let is_up = |other: &usize| self.managers[*other].down_until.is_none();
        let others = (0..self.managers.len()).filter(|other| *other != at).filter(is_up);
        let up: Vec<_> = [at].into_iter().chain(others).collect();
        let readings: Vec<_> = up.iter().map(|manager| self.wall(*manager)).collect();
        let date = match self.features.bug == Some(ShellBug::OwnClock) {
            true => readings[0],
            false => agree(view.date(time), &readings, self.managers.len()).date,
        };
        let clock = std::mem::replace(&mut self.managers[at].swarm_clock, SwarmClock::Current);
        if self.features.bug == Some(ShellBug::UnrecordedSkip) && clock == SwarmClock::Resumed {
            // The invariants still know that this time has not elapsed.
            self.skipped += date.since(view.date(time));
        }
        let changes = follow(&view, self.clock(at), date, clock);
        if !changes.is_empty() {
            self.note(format!("the calendar steps to {date}"));
            self.commit(at, changes)?;
            if self.features.bug == Some(ShellBug::AcceptsSteps) {
                let accepted = admit_accept_time(&self.group.view(), self.clock(at));
                self.commit(at, accepted.map(|accepted| accepted.changes).unwrap_or_default())?;
            }
        }
        let right = up.iter().filter(|manager| self.managers[**manager].error_secs == 0).count();
        if self.were_clocks_wrong && 2 * right <= self.managers.len() {
            return Ok(());
        }
        self.invariants.compared(self.group.view().date(self.clock(at)), self.true_date())
    }

    /// Has the leader's issuer plan until nothing is left to do.
    pub(super) fn issue_certificates(&mut self) -> Result<(), Violation> {
        let Some(at) = self.leader.filter(|_| self.features.habits.routes == Use::Often) else {
            return Ok(());
        };
        let time = self.clock(at);
        let true_date = self.true_date();
        let mut orders = Vec::new();
        for _ in 0..PLANS_MAX {
            let view = self.group.view();
            let Some(lead) = &mut self.managers[at].lead else { return Ok(()) };
            let issuer = &mut lead.issuer;
            if !issuer.is_due(&view, time, self.features.bug) {
                return self.invariants.issued(&view, time, &orders);
            }
            let changes = issuer.step(&view, time, true_date, &mut self.chance, &mut orders);
            self.commit(at, changes)?;
        }
        Err(Violation::new("certificates", "the plans do not end".to_owned()))
    }

    fn accept_time(&mut self) -> Result<(), Violation> {
        let Some(at) = self.leader else { return Ok(()) };
        let accepted = admit_accept_time(&self.group.view(), self.clock(at));
        let accepted = accepted.map_err(|error| Violation::new("world", error.message))?;
        self.note(format!("user: accept-time revives {:?}", accepted.credentials));
        if !accepted.changes.is_empty() {
            self.invariants.accepting();
        }
        self.commit(at, accepted.changes)
    }

    /// Writes the leader's changes at once. Decisions and commands that are on their way follow them.
    fn commit(&mut self, at: usize, changes: Vec<Change>) -> Result<(), Violation> {
        if changes.is_empty() {
            return Ok(());
        }
        let ticket = self.group.propose_first(changes, self.clock(at));
        self.write()?;
        match self.group.outcome(ticket) {
            Some(Outcome::Written) => Ok(()),
            other => Err(Violation::new("world", format!("a fresh change is {other:?}"))),
        }
    }

    fn true_date(&self) -> Time {
        self.now.after(self.suspended)
    }

    /// The reading of a manager's calendar clock.
    fn wall(&self, manager: usize) -> Time {
        let error = self.managers[manager].error_secs * 1_000_000_000;
        Time::from_nanos(self.true_date().as_nanos().saturating_add_signed(error))
    }
}
