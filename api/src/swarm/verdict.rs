//! The verdicts of the managers' core on a service, a deploy, a backup and an upgrade. Lists, problems,
//! exit codes and the web UI's colours derive from them, and no client judges for itself.

/// How good a verdict is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grade {
    /// What was asked for has happened.
    Good,
    /// It has not happened yet, and nothing has failed.
    Busy,
    /// It needs a person.
    Bad,
}

impl Grade {
    /// The name of its colour in the web UI.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Busy => "busy",
            Self::Bad => "bad",
        }
    }
}

/// Each row has a verdict's number in the protocol, its grade and its words.
macro_rules! verdicts {
    ($($(#[$about:meta])* $name:ident { $($variant:ident = $number:literal, $grade:ident, $words:literal;)* })*) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            /// The leader has sent none that this release knows. That is never a success.
            Unknown = 0,
            $(#[doc = $words] $variant = $number,)*
        }

        impl $name {
            /// How good it is.
            pub const fn grade(self) -> Grade {
                match self {
                    Self::Unknown => Grade::Busy,
                    $(Self::$variant => Grade::$grade,)*
                }
            }

            /// What lists show.
            pub const fn words(self) -> &'static str {
                match self {
                    Self::Unknown => "unknown",
                    $(Self::$variant => $words,)*
                }
            }
        }

        impl From<u32> for $name {
            fn from(number: u32) -> Self {
                match number {
                    $($number => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }
        }
    )*};
}

verdicts! {
    /// Whether a service does its work now. Each bad verdict is also a problem.
    ServiceVerdict {
        Running = 1, Good, "running";
        Completed = 2, Good, "completed";
        Finished = 3, Good, "finished";
        Scheduled = 4, Good, "scheduled";
        Asleep = 5, Good, "asleep, a request wakes it";
        ScaledToZero = 6, Good, "scaled to zero";
        Starting = 7, Busy, "starting";
        InProgress = 8, Busy, "in progress";
        Compiling = 9, Busy, "waiting for the compiler";
        Updating = 10, Busy, "updating";
        RollingBack = 11, Busy, "rolling back";
        UpdateStuck = 12, Bad, "update stuck";
        UpdatePaused = 13, Bad, "update paused";
        NotRunning = 14, Bad, "not running";
        NotAllRunning = 15, Bad, "not all running";
        JobFailed = 16, Bad, "failed";
        FailingRequests = 17, Bad, "failing requests";
        FailingTrigger = 18, Bad, "failing trigger";
        RouteUnreachable = 19, Bad, "route unreachable";
        Unchecked = 20, Bad, "health check unusable";
        PortClosed = 21, Bad, "port closed";
        DeviceRolledBack = 22, Bad, "rolled back on a device";
    }

    /// What has become of the last write of a service.
    DeployVerdict {
        Succeeded = 1, Good, "succeeded";
        InProgress = 2, Busy, "has not completed";
        Paused = 3, Bad, "is paused";
        RolledBack = 4, Bad, "was rolled back";
        Failed = 5, Bad, "has failed";
        Faulty = 6, Bad, "has tasks that run with a fault";
    }

    /// Whether a backup protects its data.
    BackupVerdict {
        OnSchedule = 1, Good, "OK";
        Current = 2, Good, "Current";
        Behind = 3, Busy, "Behind";
        Offline = 4, Busy, "Offline";
        Awaited = 5, Busy, "Missing";
        Missing = 6, Bad, "Missing";
        Overdue = 7, Bad, "Overdue";
        Failing = 8, Bad, "Failing";
    }

    /// Whether the nodes run the release of an upgrade.
    UpgradeVerdict {
        Succeeded = 1, Good, "succeeded";
        StagePassed = 2, Good, "stage-passed";
        InProgress = 3, Busy, "in-progress";
        Waiting = 4, Busy, "waiting";
        Paused = 5, Bad, "paused";
        Aborted = 6, Bad, "aborted";
        Incomplete = 7, Bad, "incomplete";
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_later_verdict_is_not_a_success() {
        for number in [0, 999] {
            let grades = [
                ServiceVerdict::from(number).grade(),
                DeployVerdict::from(number).grade(),
                BackupVerdict::from(number).grade(),
                UpgradeVerdict::from(number).grade(),
            ];
            assert!(!grades.contains(&Grade::Good), "{grades:?}");
        }
        assert_eq!(DeployVerdict::from(DeployVerdict::Paused as u32), DeployVerdict::Paused);
    }
}
