//! Decides the date from the managers' clocks.
//!
//! | the clocks that were read | the date |
//! |---|---|
//! | those of a majority of the managers agree | theirs |
//! | no majority responded | stays on its course |
//! | otherwise | the earliest one that is not behind that course, if there is one; it is in doubt |
//!
//! A clock that is not set has no vote. Workers have none either: they must not extend credentials.

use std::time::Duration;

use skep_api::{NodeState, Skew, Time};

use super::SKEW_MAX;
use crate::state::View;

/// How much longer than a clock's error a skip may be, because a restart takes time.
const RESTART_MAX: Duration = Duration::from_secs(3600);

/// The result of comparing the managers' clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreement {
    /// The date to follow.
    pub date: Time,
    /// Whether a majority of the managers' clocks show it.
    pub has_majority: bool,
}

/// Whether a clock that shows `date` has been set at all.
pub fn is_set(date: Time) -> bool {
    skep_api::membership::is_clock_set(date)
}

/// Decides the date. `expected` is the date on the calendar's current course. `readings` has the
/// clocks of those of the `managers` that responded, the leader's first, all at the same moment.
pub fn agree(expected: Time, readings: &[Time], managers: usize) -> Agreement {
    let is_near = |a: Time, b: Time| Skew::between(a, b).size() <= SKEW_MAX;
    let set = || readings.iter().copied().filter(|date| is_set(*date));
    let has_majority = |date: &Time| set().filter(|o| is_near(*date, *o)).count() > managers / 2;
    if let Some(date) = set().find(has_majority) {
        return Agreement { date, has_majority: true };
    }
    let earliest = set().filter(|date| date.after(SKEW_MAX) >= expected).min();
    let usable = |date: &Time| readings.len() > managers / 2 && !is_near(*date, expected);
    Agreement { date: earliest.filter(usable).unwrap_or(expected), has_majority: false }
}

/// How far the calendar is from the workers' clocks, if most nodes are workers that agree with each
/// other and did not follow one of its steps. Either side may then be wrong.
pub fn disputed_by_workers(view: &View) -> Option<Skew> {
    let ready = || view.nodes().filter(|node| node.status.state == NodeState::Ready);
    let workers = ready().filter(|node| node.seat.is_none());
    let errors = workers.map(|node| node.status.clock.as_nanos_ahead().saturating_neg());
    let mut errors: Vec<_> = errors.filter(|error| *error != 0).collect();
    errors.sort_unstable();
    let median = *errors.get(errors.len() / 2)?;
    let distance = |other: i64| Duration::from_nanos(other.abs_diff(median));
    let agreeing = errors.iter().filter(|error| distance(**error) <= SKEW_MAX).count();
    let mut offset_ns = 0;
    let was_step = view.calendar().steps.iter().any(|step| {
        let before = std::mem::replace(&mut offset_ns, step.offset_ns);
        let moved = step.offset_ns.saturating_sub(before).saturating_add_unsigned(step.skipped_ns);
        moved.signum() == median.signum() && distance(moved) <= RESTART_MAX
    });
    (was_step && agreeing > ready().count() / 2).then_some(Skew::from_nanos_ahead(median))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TODAY: i64 = 1_800_000_000;
    const UNSET: i64 = -TODAY;

    #[test]
    fn a_majority_sets_the_date_and_a_single_wrong_clock_does_not() {
        let date = |ahead: i64| Time::from_secs((TODAY + ahead).unsigned_abs());
        for (readings, managers, expected) in [
            (&[900][..], 1, (900, true)),
            (&[-900], 1, (-900, true)),
            (&[UNSET], 1, (0, false)),
            (&[900, 1, 0], 3, (1, true)),
            (&[-900, 0, 1], 3, (0, true)),
            (&[901, 900, 0], 3, (901, true)),
            (&[0, -900, -901], 3, (-900, true)),
            (&[900, 0], 3, (0, false)),
            (&[-900, 0], 2, (0, false)),
            (&[900], 3, (0, false)),
            // All managers were off for a minute, and one came back with a wrong clock.
            (&[900, 60], 3, (60, false)),
            (&[-900, 60], 2, (60, false)),
            (&[UNSET, UNSET, 60], 3, (60, false)),
            (&[-900, -60], 2, (0, false)),
        ] {
            let dates: Vec<_> = readings.iter().copied().map(date).collect();
            let expected = Agreement { date: date(expected.0), has_majority: expected.1 };
            assert_eq!(agree(date(0), &dates, managers), expected, "{readings:?} of {managers}");
        }
    }
}
