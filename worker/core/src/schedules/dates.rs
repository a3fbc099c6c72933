//! Which runs are due, by a clock that may step in both directions.
//!
//! The node keeps the sorted ranges of dates whose runs it has decided. It never forgets one, because
//! it cannot tell a corrected clock from a boot with an old date. A long step forward leaves a gap, so
//! that runs continue if the step turns out to be wrong.

use std::time::Duration;

use skep_api::{Time, Timetable};

/// A shorter step leaves no gap, so its correction holds runs up for at most this long.
const GAP_MIN: Duration = Duration::from_secs(600);
/// Beyond this number of ranges, the smallest gap is closed.
const RANGES_MAX: usize = 16;

type Range = (Time, Time);

/// The date up to which runs are decided, as seen from `date`. It may lie ahead.
pub(super) fn decided(ranges: &[Range], since: Time, date: Time) -> Time {
    let reached = ranges.iter().filter(|(from, _)| *from <= date.max(since));
    reached.map(|(_, to)| *to).fold(since, Time::max)
}

/// The first run after `time` that lies in no range.
pub(super) fn next(ranges: &[Range], times: &Timetable, time: Time) -> Option<Time> {
    ranges.iter().try_fold(times.after(time)?, |next, (from, to)| {
        if (*from..=*to).contains(&next) { times.after(*to) } else { Some(next) }
    })
}

/// Records that the runs after `decided` and up to `date` are decided. `due` is the first of them.
pub(super) fn pass(ranges: &mut Vec<Range>, decided: Time, due: Time, date: Time) {
    cover(ranges, (decided, due));
    cover(ranges, (Time::ZERO.after(date.since(Time::ZERO.after(GAP_MIN))).max(due), date));
}

/// Adds a range.
pub(super) fn cover(ranges: &mut Vec<Range>, range: Range) {
    ranges.push(range);
    ranges.sort_unstable();
    loop {
        let gaps = (1..ranges.len()).map(|at| (ranges[at].0.since(ranges[at - 1].1), at));
        let closed = gaps.min().filter(|(gap, _)| gap.is_zero() || ranges.len() > RANGES_MAX);
        let Some((_, at)) = closed else { return };
        let (_, to) = ranges.remove(at);
        ranges[at - 1].1 = ranges[at - 1].1.max(to);
    }
}
