//! Detects nodes whose clock is wrong. Each heartbeat carries the node's date, and the leader compares
//! it with the swarm's calendar.

use std::time::Duration;

use skep_api::{Id, Node, Skew};
use skep_manager_core::View;
use skep_manager_core::calendar::{SKEW_MAX, disputed_by_workers};

/// A clock's skew, from its last two samples. A delayed heartbeat makes a clock look slow, so the
/// smaller one counts.
pub(super) fn judge(before: Option<Skew>, now: Skew) -> Skew {
    let Some(before) = before else { return Skew::default() };
    let nearer = if before.size() < now.size() { before } else { now };
    let sure = before.is_ahead() == now.is_ahead() && nearer.size() > SKEW_MAX;
    if sure { nearer } else { Skew::default() }
}

/// Also marks a manager that agrees with the calendar, if most nodes dispute that. Otherwise one wrong
/// manager would look like the only healthy node, and get all new tasks.
pub(super) fn of_manager(view: &View, node: Id<Node>, judged: Skew) -> Skew {
    let is_manager = view.node(node).is_some_and(|node| node.seat.is_some());
    match is_manager && judged == Skew::default() {
        true => disputed_by_workers(view).unwrap_or_default(),
        false => judged,
    }
}

/// Whether the skew has changed enough to be stored again.
pub(super) fn is_news(stored: Skew, judged: Skew) -> bool {
    let differs = stored.as_nanos_ahead().abs_diff(judged.as_nanos_ahead());
    Duration::from_nanos(differs) > SKEW_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ahead(seconds: i64) -> Skew {
        Skew::from_nanos_ahead(seconds * 1_000_000_000)
    }

    #[test]
    fn a_clock_is_wrong_when_two_beats_in_a_row_say_so() {
        let right = Skew::default();
        for (before, now, judged) in [
            (None, ahead(60), right),
            (Some(ahead(60)), ahead(61), ahead(60)),
            (Some(ahead(-60)), ahead(-61), ahead(-60)),
            (Some(ahead(5)), ahead(60), right),
            // Network delay, not clock skew.
            (Some(ahead(0)), ahead(-30), right),
            (Some(ahead(60)), ahead(-60), right),
        ] {
            assert_eq!(judge(before, now), judged, "{before:?} {now:?}");
        }
    }

    #[test]
    fn small_differences_are_not_written() {
        let right = Skew::default();
        assert!(is_news(right, ahead(6)) && is_news(ahead(6), right));
        assert!(!is_news(ahead(60), ahead(63)) && is_news(ahead(60), ahead(-60)));
    }
}
