//! Cron expressions in a time zone.
//!
//! | the clock | fixed times (`30 2 * * *`) | wildcards and steps (`*/15 * * * *`) |
//! |---|---|---|
//! | skips an hour | run once, at the end of the gap | have no run in that hour |
//! | repeats an hour | run in the first pass | run in both passes |

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};

use crate::{Error, Result, Schedule, Time, excerpt};

/// The fields and their ranges. The seconds are optional, and Sunday is both 0 and 7.
const FIELDS: [(&str, u64, u64); 6] = [
    ("second", 0, 59),
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day", 1, 31),
    ("month", 1, 12),
    ("weekday", 0, 7),
];

/// The times at which a schedule is due.
#[derive(Debug)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// Checks the expression and the time zone.
    pub fn new(schedule: &Schedule) -> Result<Self> {
        let label = Schedule::LABEL;
        let zone = zone(&schedule.timezone).ok_or_else(|| {
            let zone = excerpt(&schedule.timezone);
            Error::invalid_option(label, format!("`{zone}` is not a known time zone"))
                .hint("use an IANA name such as `Europe/Berlin` or `UTC`")
        })?;
        let parser =
            CronParser::builder().sloppy_ranges(true).fixed_time_rule(FixedTimeRule::NoWildcard);
        let refused = |reason: String| {
            let cron = excerpt(&schedule.cron);
            Error::invalid_option(label, format!("`{cron}` is not a cron expression: {reason}"))
                .hint("the fields are minute, hour, day, month and weekday, as in `0 3 * * MON`")
        };
        let cron = parser.build().parse(&schedule.cron);
        if let Some(reason) = out_of_range(&schedule.cron) {
            return Err(refused(reason));
        }
        let cron =
            cron.map_err(|error| refused(error.to_string().replace("Component error: ", "")))?;
        Ok(Self { cron, zone })
    }

    /// The times of a Spin app's cron trigger, in UTC. The seconds come first, a year may come last,
    /// and as in Spin a date must match both the day and the weekday.
    pub fn of_trigger(expression: &str) -> std::result::Result<Self, String> {
        let without_year: Vec<_> = expression.split_whitespace().take(FIELDS.len()).collect();
        if let Some(reason) = out_of_range(&without_year.join(" ")) {
            return Err(reason);
        }
        let parser = CronParser::builder().sloppy_ranges(true).dom_and_dow(true).build();
        let cron = parser.parse(expression);
        let cron = cron.map_err(|error| error.to_string().replace("Component error: ", ""))?;
        Ok(Self { cron, zone: TimeZone::UTC })
    }

    /// The first time later than `time`, if there is one.
    pub fn after(&self, time: Time) -> Option<Time> {
        let next = self.cron.find_next_occurrence(&local(time, self.zone.clone()), false).ok()?;
        u64::try_from(next.timestamp().as_nanosecond()).ok().map(Time::from_nanos)
    }
}

/// Names the first number that does not fit its field. The parser does not say which it is, and
/// accepts a step such as `*/90`, which would run every 60 minutes.
fn out_of_range(cron: &str) -> Option<String> {
    let fields: Vec<_> = cron.split_whitespace().collect();
    let rules =
        FIELDS.get(FIELDS.len().checked_sub(fields.len())?..).filter(|_| fields.len() >= 5)?;
    fields.iter().zip(rules).find_map(|(field, (name, min, max))| {
        field.split(',').find_map(|item| {
            let (range, step) = item.split_once('/').unwrap_or((item, ""));
            let mut numbers = range.split('-').filter_map(|number| number.parse::<u64>().ok());
            if let Some(number) = numbers.find(|number| !(min..=max).contains(&number)) {
                return Some(format!("the {name} must be from {min} to {max}, got {number}"));
            }
            let (step, count) = (step.parse::<u64>().ok()?, max - min + 1);
            (step > count).then(|| format!("a step of the {name} is at most {count}, got {step}"))
        })
    })
}

/// `time` in RFC 3339 with whole seconds and the offset of `timezone`.
pub fn zoned_time(time: Time, timezone: &str) -> String {
    let time = local(time, zone(timezone).unwrap_or(TimeZone::UTC));
    time.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string().replace("+00:00", "Z")
}

fn zone(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown())
}

fn local(time: Time, zone: TimeZone) -> ZonedDateTime {
    let seconds = i64::try_from(time.since(Time::ZERO).as_secs()).unwrap_or_default();
    Timestamp::from_second(seconds).unwrap_or_default().to_zoned_datetime(zone)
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
            let from = from.parse::<Timestamp>().unwrap().as_nanosecond();
            let mut time = Time::from_nanos(from.try_into().unwrap());
            for expected in expected {
                time = timetable.after(time).unwrap();
                let shown = zoned_time(time, &schedule.timezone);
                assert_eq!(shown, format!("2027-{expected}"), "{cron}");
            }
        }
    }

    #[test]
    fn a_number_outside_its_field_is_named() {
        for (cron, expected) in [
            ("60 * * * *", "the minute must be from 0 to 59, got 60"),
            ("0 0 * * 1-8", "the weekday must be from 0 to 7, got 8"),
            ("0 0 0 0 * *", "the day must be from 1 to 31, got 0"),
            ("*/90 * * * *", "a step of the minute is at most 60, got 90"),
            ("0 1,*/36 * * *", "a step of the hour is at most 24, got 36"),
        ] {
            let error = Timetable::new(&Schedule::parse(cron).unwrap()).err().unwrap();
            assert!(error.message.ends_with(expected), "{error}");
        }
        assert_eq!(out_of_range("*/60 0-23/2 L 12 5#2"), None);
    }
}
