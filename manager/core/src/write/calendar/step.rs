//! Records steps of the calendar.
//!
//! | the agreed date | change |
//! |---|---|
//! | is on the calendar's course | none |
//! | is later, and the leader has just started | swarm time skips the period without managers |
//! | is later otherwise | the offset grows |
//! | is earlier | the offset shrinks, and expired credentials stay expired |

use std::time::Duration;

use skep_api::{Result, Skew, Time};

use super::{STEP_MIN, expiry};
use crate::state::{Calendar, Change, Step, View};

/// The steps that are kept. A device that is switched off each night adds one or two per day.
pub(super) const STEPS_MAX: usize = 128;

/// Whether a leader's swarm time includes the period in which its manager was not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwarmClock {
    /// It has been confirmed since the manager started.
    Current,
    /// It merely continues from the last stored entry.
    Resumed,
}

/// The result of accepting the calendar.
#[derive(Debug, Default)]
pub struct Accepted {
    /// The changes to commit.
    pub changes: Vec<Change>,
    /// The credentials that are valid again.
    pub credentials: Vec<String>,
    /// The tenants that are resumed.
    pub tenants: Vec<String>,
}

/// The changes after which the calendar shows `date` at the swarm time `now`.
pub fn follow(view: &View, now: Time, date: Time, clock: SwarmClock) -> Vec<Change> {
    let shown = view.date(now);
    if Skew::between(date, shown).size() < STEP_MIN {
        return Vec::new();
    }
    // A step comes after everything that is stored.
    let lag = view.time().after(Duration::from_nanos(1)).since(now);
    let [now, date, shown] = [now, date, shown].map(|time| time.after(lag));
    let mut calendar = view.calendar().clone();
    let mut changes = Vec::new();
    let mut at = now;
    if date < shown {
        changes.extend(expiry::credentials(view, now));
        calendar.set_back(shown, date);
    }
    if date > shown && clock == SwarmClock::Resumed {
        at = view.time_of(date).max(date);
    } else {
        calendar.stepped_at = Some(now);
    }
    let offset_ns = Skew::between(date, at).as_nanos_ahead();
    calendar.push(Step { at, offset_ns, skipped_ns: at.as_nanos() - now.as_nanos() });
    changes.push(view.put_record(Calendar::KEY, "", &calendar));
    changes
}

/// Admits an administrator's statement that the calendar is right. Credentials and tenants that
/// expired only because it was ahead become valid again.
pub fn admit_accept_time(view: &View, now: Time) -> Result<Accepted> {
    let mut accepted = expiry::revive(view, now);
    let calendar = Calendar { stepped_at: None, set_back_from: None, ..view.calendar().clone() };
    if calendar != *view.calendar() {
        accepted.changes.push(view.put_record(Calendar::KEY, "", &calendar));
    }
    Ok(accepted)
}

impl Calendar {
    fn set_back(&mut self, from: Time, to: Time) {
        self.set_back_from = self.set_back_from.max(Some(from));
        self.latest = self.latest.max(from);
        if self.steps.is_empty() {
            // Earlier releases skipped ahead without a record. Times before `to` may predate that.
            let skipped_ns = from.as_nanos() - to.as_nanos();
            self.steps.push(Step { at: to, offset_ns: 0, skipped_ns });
        }
    }

    /// Adds a step. Beyond the limit, drops the one in the older half that changes dates least. The
    /// next one inherits its skip, which can only postpone deadlines.
    fn push(&mut self, step: Step) {
        self.steps.push(step);
        if self.steps.len() <= STEPS_MAX {
            return;
        }
        let change = |index: &usize| {
            let previous = index.checked_sub(1).map_or(0, |index| self.steps[index].offset_ns);
            self.steps[*index].offset_ns.abs_diff(previous)
        };
        let index = (0..STEPS_MAX / 2).min_by_key(change).unwrap_or_default();
        let dropped = self.steps.remove(index);
        let next = &mut self.steps[index];
        next.skipped_ns = next.skipped_ns.saturating_add(dropped.skipped_ns);
    }
}
