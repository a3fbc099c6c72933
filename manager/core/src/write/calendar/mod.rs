//! The two kinds of time, and how one converts to the other.
//!
//! *Swarm time* stamps entries and measures delays. It never goes back. A *date* is what the
//! calendar shows, and can step in both directions. The [`Calendar`] record holds the offset between
//! the two, so a decision gets swarm time and derives the date from the view. Without that record,
//! the two are equal.
//!
//! Swarm time *skips* forward over a period in which no manager ran. Only a calendar clock can tell
//! the length of that period, so it does not count as *elapsed*.
//!
//! Every `now` in the cores and every stored timestamp is swarm time. `View::date` gives the date.
//! Deletions use `View::deadline` and `View::deletion_cutoff`, which count no skips.

mod agreement;
pub(crate) mod expiry;
mod step;
#[cfg(test)]
mod tests;

use std::time::Duration;

use skep_api::{Skew, Time};

pub use self::agreement::{Agreement, agree, disputed_by_workers, is_set};
pub use self::step::{Accepted, SwarmClock, admit_accept_time, follow};
use crate::state::{Calendar, Step, View};

/// How far clocks may differ and still agree. Synchronised clocks are much closer.
pub const SKEW_MAX: Duration = Duration::from_secs(5);
/// The smallest step that is recorded. Anything less may be the delay of a message.
pub const STEP_MIN: Duration = skep_api::membership::CLOCK_STEP_MIN;
/// How long the calendar is in doubt after a step: enough to notice and undo a mistake.
const SETTLE_TIME: Duration = Duration::from_secs(3600);

impl Calendar {
    fn offset_ns(&self) -> i64 {
        self.steps.last().map_or(0, |step| step.offset_ns)
    }

    /// The date that the calendar showed at `time`, right or wrong.
    fn shown_at(&self, time: Time) -> Time {
        let step = self.steps.iter().rfind(|step| step.at <= time);
        shift(time, step.map_or(0, |step| step.offset_ns))
    }

    fn steps_after(&self, time: Time) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(move |step| step.at > time)
    }
}

impl View {
    /// The date at the swarm time `time`, which is now or later.
    pub fn date(&self, time: Time) -> Time {
        shift(time, self.calendar().offset_ns())
    }

    /// The swarm time at which the calendar shows `date`, unless it steps again.
    pub fn time_of(&self, date: Time) -> Time {
        shift(date, self.calendar().offset_ns().saturating_neg())
    }

    /// The date to display for a stored swarm time. If the calendar was ahead then, the date is
    /// corrected: the time that has elapsed since must fit before today.
    pub fn date_of_past(&self, time: Time) -> Time {
        let calendar = self.calendar();
        let skipped = calendar.steps_after(time).map(Step::skipped).sum();
        calendar.shown_at(time).min(self.date(time.after(skipped)))
    }

    /// The date from which a node certificate's lifetime counts. After a step back, nodes may still
    /// validate certificates at the later date, until an administrator accepts the step.
    pub fn certificate_date(&self, now: Time) -> Time {
        self.date(now).max(self.calendar().set_back_from.unwrap_or_default())
    }

    /// A date such that anything dated at or before it is older than `delay`, both by the calendar
    /// and in elapsed time. It is `None` while the calendar is in doubt.
    pub fn deletion_cutoff(&self, now: Time, delay: Duration) -> Option<Time> {
        let calendar = self.calendar();
        let mut start = before(now, delay);
        for step in calendar.steps.iter().rev() {
            if step.at > start {
                start = before(start, step.skipped());
            }
        }
        let shown = calendar.steps_after(start).map(|step| shift(step.at, step.offset_ns));
        let earliest = shown.map(|date| before(date, Duration::from_nanos(1)));
        let cutoff = earliest.fold(calendar.shown_at(start), Time::min);
        (!self.is_calendar_in_doubt(now)).then_some(cutoff.min(before(self.date(now), delay)))
    }

    /// What an administrator should know about steps that have not been accepted.
    pub fn calendar_warning(&self, now: Time) -> Option<String> {
        self.calendar().stepped_at?;
        let date = self.date(now);
        let skew = Skew::between(now, date);
        let seconds = |time: Time| Time::from_secs(time.since(Time::ZERO).as_secs());
        let what = match self.set_back_from(now) {
            _ if skew.size() > SKEW_MAX => {
                let size = skep_api::format_duration(Duration::from_secs(skew.size().as_secs()));
                let side = if skew.is_ahead() { "ahead of" } else { "behind" };
                format!("the swarm's time is {size} {side} the calendar")
            }
            Some(later) => format!("the calendar was set back from {}", seconds(later)),
            None => return None,
        };
        Some(format!(
            "{what}, because a manager's clock was set or its machine was suspended. Schedules and \
             expiry follow the calendar, which shows {}. If that is right, run \
             `skep swarm accept-time`",
            seconds(date)
        ))
    }

    /// Whether the calendar has stepped recently, or is behind a date that it has already shown.
    pub(crate) fn is_calendar_in_doubt(&self, now: Time) -> bool {
        self.calendar().stepped_at.is_some_and(|at| now < at.after(SETTLE_TIME))
            || self.set_back_from(now).is_some()
    }

    /// The latest date that the calendar has ever shown.
    pub(crate) fn latest_date(&self, now: Time) -> Time {
        self.date(now).max(self.calendar().latest)
    }

    /// The swarm time at which `delay` has elapsed since the swarm time `since`.
    pub(crate) fn deadline(&self, since: Time, delay: Duration) -> Time {
        self.calendar().steps_after(since).fold(since.after(delay), |end, step| {
            if before(step.at, step.skipped()) < end { end.after(step.skipped()) } else { end }
        })
    }

    /// The swarm time at which something expires that was given the date `until` at the swarm time
    /// `since`: on that date or when its lifetime has elapsed, whichever comes first.
    pub fn expiry(&self, since: Time, until: Time) -> Time {
        self.time_of(until).min(self.lifetime_end(since, until))
    }

    /// Like [`Self::expiry`], but whichever comes last. Only then may it be deleted.
    pub(crate) fn deletable_at(&self, since: Time, until: Time) -> Time {
        self.time_of(until).max(self.lifetime_end(since, until))
    }

    /// [`Self::deletable_at`], postponed until the calendar is no longer in doubt. This is never
    /// before [`Self::deletion_cutoff`] reaches `until`, and tells a timer how long to wait.
    pub(crate) fn deletion_time(&self, since: Time, until: Time) -> Time {
        let calendar = self.calendar();
        let settled = calendar.stepped_at.map(|at| at.after(SETTLE_TIME));
        let caught_up = calendar.set_back_from.map(|date| self.time_of(date));
        self.deletable_at(since, until).max(settled.max(caught_up).unwrap_or_default())
    }

    fn lifetime_end(&self, since: Time, until: Time) -> Time {
        let shown = self.calendar().shown_at(since);
        match until > shown {
            true => self.deadline(since, until.since(shown)),
            false => before(since, shown.since(until)),
        }
    }

    fn set_back_from(&self, now: Time) -> Option<Time> {
        self.calendar().set_back_from.filter(|later| *later > self.date(now).after(SKEW_MAX))
    }

    fn calendar(&self) -> &Calendar {
        static NONE: Calendar = Calendar {
            steps: Vec::new(),
            stepped_at: None,
            set_back_from: None,
            latest: Time::ZERO,
        };
        self.get(Calendar::KEY).unwrap_or(&NONE)
    }
}

fn shift(time: Time, nanos: i64) -> Time {
    Time::from_nanos(time.as_nanos().saturating_add_signed(nanos))
}

fn before(time: Time, by: Duration) -> Time {
    Time::ZERO.after(time.since(Time::ZERO.after(by)))
}
