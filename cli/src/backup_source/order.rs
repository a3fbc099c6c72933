//! Finds a time in the order of uploads, whose dates may come from a wrong clock.

use std::time::Duration;

use skep_api::Time;

/// Dates this close may be out of order without a wrong clock: Skep 0.3.0 dated concurrent uploads
/// before it numbered them, and the clocks of two leaders differ.
const DISORDER_MAX: Duration = Duration::from_secs(1);

/// The position of the last upload by `at`: the last of those dated closest before it. A later
/// upload with an earlier date was made while the clock was behind.
pub(super) fn last_position<P: Ord>(
    uploads: impl Iterator<Item = (Time, P)>,
    at: Time,
) -> Option<P> {
    let timely = Vec::from_iter(uploads.filter(|(time, _)| *time <= at));
    let latest = timely.iter().map(|(time, _)| *time).max()?;
    let closest = timely.into_iter().filter(|(time, _)| latest.since(*time) <= DISORDER_MAX);
    closest.map(|(_, position)| position).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_hides_no_upload() {
        for (dates, at, expected) in [
            ([100, 200, 300], 250, Some(1)),
            ([100, 200, 300], 50, None),
            ([100, 100, 300], 100, Some(1)),
            ([100, 99, 300], 150, Some(1)),
            ([100, 5, 300], 150, Some(0)),
            ([100, 5, 300], 300, Some(2)),
            ([100, 9000, 300], 350, Some(2)),
        ] {
            let uploads = dates.into_iter().map(Time::from_secs).zip(0..);
            assert_eq!(last_position(uploads, Time::from_secs(at)), expected, "{dates:?} {at}");
        }
    }
}
