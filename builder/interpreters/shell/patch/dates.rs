//! Relative dates, such as `2020-01-31 +1 month` and `2 weeks ago`. bashkit's have months of 30 days.

use chrono::{Datelike, Days, Months};

use super::*;

/// The last relative item of a date: its sign, number or word, unit, and `ago`.
const ITEM: &str = r"(?i)(?:^|\s)(?:([+-])?\s*([0-9]+)\s*|(next|last)\s+)(sec|second|min|minute|hour|day|week|fortnight|month|year)s?(\s+ago)?$";

pub(super) fn parse(
    text: &str,
    now: DateTime<Utc>,
    zone: SandboxTimezone,
) -> std::result::Result<DateTime<Utc>, String> {
    let too_far = || format!("date out of range: '{text}'");
    let item = regex::RegexBuilder::new(ITEM).unicode(false).build().expect("it is valid");
    let (mut rest, mut months, mut seconds, mut is_signed) = (text, 0_i64, 0_i64, false);
    while let Some(found) = item.captures(rest) {
        let part = |index| found.get(index).map_or(String::new(), |it| it.as_str().to_lowercase());
        let number = found.get(2).map_or(Ok(1), |it| it.as_str().parse::<i32>());
        let is_back = (part(1) == "-" || part(3) == "last") == part(5).is_empty();
        let number = i64::from(number.map_err(|_| too_far())?) * if is_back { -1 } else { 1 };
        match part(4).as_str() {
            "year" => months += number * 12,
            "month" => months += number,
            "fortnight" => seconds += number * 14 * 86_400,
            "week" => seconds += number * 7 * 86_400,
            "day" => seconds += number * 86_400,
            "hour" => seconds += number * 3600,
            "min" | "minute" => seconds += number * 60,
            _ => seconds += number,
        }
        is_signed = !part(1).is_empty();
        rest = rest[..rest.len() - found[0].len()].trim_end();
    }
    let last = rest.rsplit([' ', 'T']).next().unwrap_or_default();
    if is_signed && last.contains(':') && !last.contains(['+', '-', 'Z']) {
        let why = "a signed number after a time means a time zone, which is not supported";
        return Err(format!("'{text}': {why}; write UTC after the time"));
    }
    let base =
        if rest.is_empty() && rest != text { now } else { parse_base_date(rest, now, zone)? };
    let moved = add_months(base, months).zip(Duration::try_seconds(seconds));
    moved.and_then(|(date, seconds)| date.checked_add_signed(seconds)).ok_or_else(too_far)
}

/// A day that the new month lacks runs over into the next, as in GNU's `date`.
fn add_months(date: DateTime<Utc>, months: i64) -> Option<DateTime<Utc>> {
    let (first, count) = (date.with_day(1)?, Months::new(months.unsigned_abs().try_into().ok()?));
    let first = match months < 0 {
        true => first.checked_sub_months(count),
        false => first.checked_add_months(count),
    };
    first?.checked_add_days(Days::new(date.day0().into()))
}
