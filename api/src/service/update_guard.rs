//! What managers and a node tell each other about a service with an update window or an update lock.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Error, Id, Result, Service, Task, Time, excerpt};

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const DAY_MINUTES: i64 = 24 * 60;
/// Four for each day. Every node of the service gets the list.
const WINDOWS_MAX: usize = 28;

/// A node's right to delay the replacement of one service's task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpdateGuard {
    /// When the node may switch; empty for any time.
    pub windows: Vec<UpdateWindow>,
    /// The spec version that the node has yet to switch to.
    pub offered: Option<u64>,
    /// The image of that version.
    pub image: String,
    /// The tasks whose locks an operator has overridden.
    pub overridden: BTreeSet<Id<Task>>,
}

impl UpdateGuard {
    /// The label of the option `update_lock`.
    pub const LOCK_LABEL: &'static str = "skep.update_lock";
}

/// Whether a node would switch now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateReadiness {
    /// It is fetching or compiling the image.
    Downloading,
    /// Its window is closed, or it does not know its local time.
    Window,
    /// A task holds the lock.
    Locked,
    /// It would.
    Ready,
}

impl UpdateReadiness {
    /// Every value, with its name in gRPC.
    pub const NAMES: [(Self, &'static str); 4] = [
        (Self::Downloading, "downloading"),
        (Self::Window, "window"),
        (Self::Locked, "locked"),
        (Self::Ready, "ready"),
    ];
}

/// A node's readiness for the [offered](UpdateGuard::offered) version of each service.
pub type ReadinessReport = BTreeMap<Id<Service>, (Option<u64>, UpdateReadiness)>;

/// A weekly period of local time, such as `Mon-Fri 22:00-04:00`. It begins on one of its days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateWindow {
    /// The first and the last day. Monday is 0.
    days: (u8, u8),
    /// The start and the end, after midnight.
    minutes: (u16, u16),
}

impl UpdateWindow {
    /// The label of the option `update_window`.
    pub const LABEL: &'static str = "skep.update_window";

    /// Parses windows that are separated by commas.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        let count = text.split(',').count();
        if count > WINDOWS_MAX {
            let message = format!("a service can have {WINDOWS_MAX} update windows, not {count}");
            return Err(Error::invalid(message).hint("use ranges of days, such as `Mon-Fri`"));
        }
        let invalid = |entry: &str| {
            Error::invalid(format!(
                "{:?} is not an update window: expected [DAY[-DAY]] HH:MM-HH:MM with two different \
                 times, such as `02:00-04:00` or `Sat-Sun 00:00-24:00`",
                excerpt(entry)
            ))
        };
        text.split(',').map(|it| Self::parse(it.trim()).ok_or_else(|| invalid(it))).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let (days, times) = text.split_once(' ').unwrap_or(("Mon-Sun", text));
        let (first, last) = days.split_once('-').unwrap_or((days, days));
        let day = |name| (0_u8..7).find(|n| DAYS[usize::from(*n)].eq_ignore_ascii_case(name));
        let (start, end) = times.trim_start().split_once('-')?;
        let (days, minutes) = ((day(first)?, day(last)?), (minute(start)?, minute(end)?));
        (minutes.0 != minutes.1 && i64::from(minutes.0) < DAY_MINUTES)
            .then_some(Self { days, minutes })
    }

    /// Whether it is open while local clocks show what those in UTC do at `local`.
    pub fn contains(self, local: Time) -> bool {
        let now = (local.since(Time::ZERO).as_secs() / 60) as i64;
        let [start, end] = [self.minutes.0, self.minutes.1].map(i64::from);
        let [first, last] = [self.days.0, self.days.1].map(i64::from);
        let length = if end > start { end - start } else { end + DAY_MINUTES - start };
        // 1 January 1970 was a Thursday.
        let day = (now - start).div_euclid(DAY_MINUTES) + 3;
        (now - start).rem_euclid(DAY_MINUTES) < length
            && (day - first).rem_euclid(7) <= (last - first).rem_euclid(7)
    }
}

fn minute(text: &str) -> Option<u16> {
    let (hours, minutes) =
        text.split_once(':').filter(|it| it.1.len() == 2 && !text.contains('+'))?;
    let [hours, minutes] = [hours.parse::<u8>().ok()?, minutes.parse().ok()?].map(u16::from);
    Some(hours * 60 + minutes).filter(|total| minutes < 60 && i64::from(*total) <= DAY_MINUTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_includes_its_start_and_belongs_to_the_day_on_which_it_begins() {
        // 1 January 2027 is a Friday.
        for (text, at, expected) in [
            ("02:00-04:00", "01T01:59", false),
            ("02:00-04:00", "01T02:00", true),
            ("02:00-04:00", "01T04:00", false),
            ("Fri 22:00-4:00", "01T03:00", false),
            ("Fri 22:00-4:00", "02T03:00", true),
            ("sat-mon 00:00-24:00", "04T23:59", true),
            ("sat-mon 00:00-24:00", "05T00:00", false),
            ("Mon 01:00-02:00, 23:00-00:00", "01T23:30", true),
        ] {
            let local = Time::parse_rfc3339(&format!("2027-01-{at}:00Z")).unwrap();
            let windows = UpdateWindow::parse_list(text).unwrap();
            assert_eq!(windows.iter().any(|it| it.contains(local)), expected, "{text} at {at}");
        }
        for text in ["", "2-4", "2:00-2:00", "24:00-1:00", "1:60-3:00", "Sat,Sun 1:00-2:00"] {
            assert!(UpdateWindow::parse_list(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_cached_format_is_pinned() {
        let cached = r#"{"windows":[{"days":[5,6],"minutes":[120,240]}],"offered":7,"image":"a:2","overridden":[]}"#;
        let guard: UpdateGuard = serde_json::from_str(cached).unwrap();
        assert_eq!(guard.windows, UpdateWindow::parse_list("Sat-Sun 02:00-04:00").unwrap());
        assert_eq!(serde_json::to_string(&guard).unwrap(), cached);
    }
}
