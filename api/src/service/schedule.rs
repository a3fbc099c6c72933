//! Jobs that run on a cron expression: `x-skep.schedule`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::service::option_fields::Fields;
use crate::{Error, Record, Result, ServiceSpec, Time, excerpt};

/// The longest expression: room for a list of every minute and every hour.
const CRON_BYTES_MAX: usize = 512;

/// When a job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Five fields, six with leading seconds, or a name such as `@daily`.
    pub cron: String,
    /// An IANA time zone.
    pub timezone: String,
    /// What happens when a run is due while the previous one is active.
    pub overlap: Overlap,
    /// Whether one run makes up for those that were due while the swarm had no leader.
    pub catches_up: bool,
}

/// What happens when a run is due while the previous one is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// The new run is skipped.
    #[default]
    Skip,
    /// The new run starts when the previous one ends. At most one run waits.
    Queue,
    /// The previous run is stopped.
    Replace,
}

/// The recent runs of a scheduled job and its next one, stored under the service's id.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleStatus {
    /// The expression that `next` was computed from.
    pub cron: String,
    /// The time zone that `next` was computed from.
    pub timezone: String,
    /// When the next run is due.
    pub next: Option<Time>,
    /// When the run was due that waits for the active one to end.
    pub queued: Option<Time>,
    /// The job iteration of the latest run that started.
    pub iteration: u64,
    /// Recent runs, oldest first.
    pub runs: Vec<ScheduledRun>,
    /// The ranges of dates whose runs have been decided, so that setting a clock repeats none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub followed: Vec<(Time, Time)>,
    /// The spec version of the latest forced run, if standing tasks take part in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forced_version: Option<u64>,
}

/// One run of a scheduled job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    /// When it was due, or requested.
    pub due: Time,
    /// Its outcome so far.
    pub state: RunState,
    /// When it started, unless it was skipped or missed.
    pub started: Option<Time>,
    /// When it ended.
    pub ended: Option<Time>,
}

/// The outcome of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    /// It has tasks left to complete.
    Running,
    /// All its tasks completed.
    Complete,
    /// A task did not complete.
    Failed,
    /// A later run stopped it.
    Replaced,
    /// The previous run was still active.
    Skipped,
    /// The swarm had no leader when it was due.
    Missed,
}

impl Schedule {
    /// The service label that holds the schedule.
    pub const LABEL: &'static str = "skep.schedule";
    /// How late a run may start before it counts as missed: longer than an election or a restart.
    pub const LATE_MAX: Duration = Duration::from_secs(60);

    /// Parses `0 3 * * *`, `CRON_TZ=Europe/Berlin 0 3 * * *` or a JSON mapping.
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        if !text.starts_with('{') {
            let zoned = text.strip_prefix("CRON_TZ=").and_then(|rest| rest.split_once(' '));
            let (timezone, cron) = zoned.unwrap_or(("UTC", text));
            return Self::new(cron, timezone);
        }
        let fields = Fields::parse(Self::LABEL, text, &["cron", "timezone", "overlap", "missed"])?;
        let string = |key| fields.get(key, "a string", |text| Some(text.to_owned()));
        let cron = string("cron")?
            .ok_or_else(|| Error::invalid_option(Self::LABEL, "`cron` is required"))?;
        let overlap = fields.get("overlap", "`skip`, `queue` or `replace`", |text| match text {
            "skip" => Some(Overlap::Skip),
            "queue" => Some(Overlap::Queue),
            "replace" => Some(Overlap::Replace),
            _ => None,
        })?;
        let catches_up = fields.get("missed", "`run` or `skip`", |text| {
            ["run", "skip"].contains(&text).then_some(text == "run")
        })?;
        Ok(Self {
            overlap: overlap.unwrap_or_default(),
            catches_up: catches_up.unwrap_or(true),
            ..Self::new(&cron, string("timezone")?.as_deref().unwrap_or("UTC"))?
        })
    }

    fn new(cron: &str, timezone: &str) -> Result<Self> {
        let fields: Vec<_> = cron.split_whitespace().collect();
        let is_name = matches!(fields[..], [name] if name.starts_with('@'));
        if !(is_name || matches!(fields.len(), 5 | 6))
            || !cron.is_ascii()
            || cron.len() > CRON_BYTES_MAX
        {
            return Err(Error::invalid_option(
                Self::LABEL,
                format!(
                    "`{}` must be a cron expression such as `0 3 * * *` or `@daily`, of at \
                 most {CRON_BYTES_MAX} characters",
                    excerpt(cron)
                ),
            ));
        }
        let (cron, timezone) = (fields.join(" "), timezone.to_owned());
        Ok(Self { cron, timezone, overlap: Overlap::Skip, catches_up: true })
    }
}

impl ServiceSpec {
    /// Whether this is a job that runs on a schedule.
    pub fn is_scheduled(&self) -> bool {
        self.mode.is_job() && self.labels.contains_key(Schedule::LABEL)
    }
}

impl Record for ScheduleStatus {
    const KIND: &'static str = "schedule";
}

impl ScheduleStatus {
    /// How many runs are kept. The record is rewritten twice per run.
    pub const RUNS_MAX: usize = 10;

    /// Whether a run is active.
    pub fn is_running(&self) -> bool {
        self.runs.iter().any(|run| run.state == RunState::Running)
    }

    /// Adds a run, and drops the oldest inactive one beyond [`Self::RUNS_MAX`]. The last run that
    /// completed or failed stays, because it tells whether the job works.
    pub fn add_run(&mut self, due: Time, state: RunState, now: Time) {
        let started = (state == RunState::Running).then_some(now);
        let has_result =
            |run: &ScheduledRun| matches!(run.state, RunState::Complete | RunState::Failed);
        let result = self.runs.iter().rposition(has_result);
        let oldest = (0..self.runs.len())
            .find(|at| self.runs[*at].state != RunState::Running && Some(*at) != result);
        if let Some(oldest) = oldest.filter(|_| self.runs.len() >= Self::RUNS_MAX) {
            self.runs.remove(oldest);
        }
        self.runs.push(ScheduledRun { due, state, started, ended: None });
    }

    /// Ends the active run, if there is one.
    pub fn end_run(&mut self, state: RunState, now: Time) {
        for run in self.runs.iter_mut().filter(|run| run.state == RunState::Running) {
            (run.state, run.ended) = (state, Some(now));
        }
    }
}

impl RunState {
    /// The word in events and in `service inspect`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Failed => "failed",
            Self::Replaced => "replaced",
            Self::Skipped => "skipped",
            Self::Missed => "missed",
        }
    }
}
