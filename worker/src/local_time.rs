//! The time in the machine's own zone. It is read at each use, so that a change needs no restart.

use std::path::Path;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use skep_api::Time;
use skep_api::membership::is_clock_set;

const SYSTEM_ZONE: &str = "/etc/localtime";
const ZONES: &str = "/usr/share/zoneinfo";

/// What local clocks show at `date`, or why that is unknown. `tz` is the variable `TZ`.
pub(crate) fn at(date: Time, tz: Option<&str>) -> Result<Time, String> {
    if !is_clock_set(date) {
        return Err("this machine's clock is not set".to_owned());
    }
    let zone = match tz.map(|it| it.trim_start_matches(':')) {
        Some("") => TimeZone::UTC,
        Some(name) => read(&Path::new(ZONES).join(name)).or_else(|error| {
            TimeZone::get(name).or_else(|_| TimeZone::posix(name)).map_err(|_| error)
        })?,
        None if Path::new(SYSTEM_ZONE).symlink_metadata().is_err() => TimeZone::UTC,
        None => read(Path::new(SYSTEM_ZONE))?,
    };
    let seconds = date.since(Time::ZERO).as_secs();
    let instant = Timestamp::from_second(seconds as i64).map_err(|error| error.to_string())?;
    Ok(Time::from_secs(seconds.saturating_add_signed(zone.to_offset(instant).seconds().into())))
}

fn read(path: &Path) -> Result<TimeZone, String> {
    let data = std::fs::read(path).map_err(|error| error.to_string());
    let zone = data.and_then(|it| TimeZone::tzif("local", &it).map_err(|error| error.to_string()));
    zone.map_err(|error| format!("cannot read the time zone {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_follows_daylight_saving_and_is_never_guessed() {
        let time = |text| Time::parse_rfc3339(&format!("2040-{text}:00:00Z")).unwrap();
        let zone = Some("CET-1CEST,M3.5.0,M10.5.0/3");
        assert_eq!(at(time("01-01T23"), zone), Ok(time("01-02T00")));
        assert_eq!(at(time("07-01T23"), zone), Ok(time("07-02T01")));
        assert!(at(time("07-01T23"), Some("Europe/Atlantis")).is_err());
        assert!(at(Time::from_secs(7), zone).is_err());
    }
}
