//! Cron expressions in a time zone.
//!
//! | the clock | fixed times (`30 2 * * *`) | wildcards and steps (`*/15 * * * *`) |
//! |---|---|---|
//! | skips an hour | run once, at the end of the gap | have no run in that hour |
//! | repeats an hour | run in the first pass | run in both passes |

use chrono::{DateTime, SecondsFormat};
use chrono_tz::Tz;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use skep_api::{Error, Result, Schedule, Time, excerpt};

/// The times at which a schedule is due.
pub(crate) struct Timetable {
    cron: Cron,
    zone: Tz,
}

impl Timetable {
    pub(crate) fn new(schedule: &Schedule) -> Result<Self> {
        let label = Schedule::LABEL;
        let zone = schedule.timezone.parse().map_err(|_| {
            let zone = excerpt(&schedule.timezone);
            Error::invalid(format!("label {label}: `{zone}` is not a known time zone"))
                .hint("use an IANA name such as `Europe/Berlin` or `UTC`")
        })?;
        let parser =
            CronParser::builder().sloppy_ranges(true).fixed_time_rule(FixedTimeRule::NoWildcard);
        let cron = parser.build().parse(&schedule.cron).map_err(|error| {
            let cron = excerpt(&schedule.cron);
            Error::invalid(format!("label {label}: `{cron}` is not a cron expression: {error}"))
                .hint("the fields are minute, hour, day, month and weekday, as in `0 3 * * MON`")
        })?;
        Ok(Self { cron, zone })
    }

    /// The first time later than `time`, if there is one.
    pub(crate) fn after(&self, time: Time) -> Option<Time> {
        let next = self.cron.find_next_occurrence(&local(time, self.zone), false).ok()?;
        u64::try_from(next.timestamp_nanos_opt()?).ok().map(Time::from_nanos)
    }
}

/// `time` in RFC 3339 with whole seconds and the offset of `timezone`.
pub fn zoned_time(time: Time, timezone: &str) -> String {
    local(time, timezone.parse().unwrap_or(Tz::UTC)).to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn local(time: Time, zone: Tz) -> DateTime<Tz> {
    let seconds = i64::try_from(time.since(Time::ZERO).as_secs()).unwrap_or_default();
    DateTime::from_timestamp(seconds, 0).unwrap_or_default().with_timezone(&zone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daylight_saving_neither_drops_nor_repeats_a_fixed_time() {
        let (spring, autumn) = ("2027-03-28T01:00:00.5+01:00", "2027-10-31T01:45:00+02:00");
        for (cron, from, expected) in [
            ("30 2 * * *", spring, ["03-28T03:00:00+02:00", "03-29T02:30:00+02:00"]),
            ("0,30 2 * * *", spring, ["03-28T03:00:00+02:00", "03-29T02:00:00+02:00"]),
            ("30 * * * *", spring, ["03-28T01:30:00+01:00", "03-28T03:30:00+02:00"]),
            ("30 2 * * *", autumn, ["10-31T02:30:00+02:00", "11-01T02:30:00+01:00"]),
            ("30 2,14 * * *", autumn, ["10-31T02:30:00+02:00", "10-31T14:30:00+01:00"]),
            ("30 * * * *", autumn, ["10-31T02:30:00+02:00", "10-31T02:30:00+01:00"]),
            ("@monthly", autumn, ["11-01T00:00:00+01:00", "12-01T00:00:00+01:00"]),
            ("0 0 2 * fri", autumn, ["11-02T00:00:00+01:00", "11-05T00:00:00+01:00"]),
        ] {
            let schedule = Schedule::parse(&format!("CRON_TZ=Europe/Berlin {cron}")).unwrap();
            let timetable = Timetable::new(&schedule).unwrap();
            let from = DateTime::parse_from_rfc3339(from).unwrap().timestamp_nanos_opt().unwrap();
            let mut time = Time::from_nanos(from.unsigned_abs());
            for expected in expected {
                time = timetable.after(time).unwrap();
                let shown = zoned_time(time, &schedule.timezone);
                assert_eq!(shown, format!("2027-{expected}"), "{cron}");
            }
        }
    }
}
