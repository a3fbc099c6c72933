//! Services whose task count follows their load: `x-skep.autoscale`.

use std::time::Duration;

use crate::service::option_fields::Fields;
use crate::{Error, Mode, NanoCpus, Result, ServiceSpec, parse_duration};

const ONE_CPU: u64 = 1_000_000_000;
/// The largest target in CPUs. A larger number is almost certainly a percentage without its sign.
const TARGET_CPUS_MAX: u64 = 8;
/// Bridges the pauses of bursty traffic.
const SCALE_DOWN_DELAY_DEFAULT: Duration = Duration::from_secs(60);

/// A service's autoscaling policy, with defaults and percentages resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autoscale {
    /// The fewest tasks. Zero means that the service scales to zero.
    pub min: u64,
    /// The most tasks.
    pub max: u64,
    /// What is measured.
    pub metric: LoadMetric,
    /// The load that one task should carry, in the metric's unit. Never zero.
    pub target: u64,
    /// How long the load must stay low before each step down.
    pub scale_down_delay: Duration,
}

/// The label's own content, which [`Autoscale::of`] completes from the rest of the spec.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StatedAutoscale {
    min: u64,
    max: Option<u64>,
    metric: LoadMetric,
    target: Target,
    scale_down_delay: Duration,
}

#[derive(Debug, Clone, PartialEq)]
enum Target {
    Absolute(u64),
    /// Of a task's CPUs, with the error for a spec in which the result is out of range.
    Percent(u64, Error),
}

/// A measure of a service's load, summed over all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadMetric {
    /// Requests in flight, or open connections of a service that listens on a socket.
    Requests,
    /// CPU use, in billionths of a CPU.
    Cpu,
}

impl Autoscale {
    /// The service label that holds the policy.
    pub const LABEL: &'static str = "skep.autoscale";
    /// The idle time of a service with `min: 0` and no `scale_to_zero`.
    pub const IDLE_DEFAULT: Duration = Duration::from_secs(300);
    /// The shortest `scale_down_delay`: nodes report load once a second.
    pub const SCALE_DOWN_DELAY_MIN: Duration = Duration::from_secs(1);

    /// Reads and validates the policy of `spec`, if it has one.
    pub fn of(spec: &ServiceSpec) -> Result<Option<Self>> {
        let Some(stated) = &spec.options().autoscale else { return Ok(None) };
        let StatedAutoscale { min, max, metric, ref target, scale_down_delay } =
            *stated.as_ref().map_err(Error::clone)?;
        let sleep_max = spec.options().scale_to_zero.and_then(|(_, max)| max);
        let max = max.or(sleep_max).ok_or_else(|| invalid("`max` is required"))?;
        check_range(min, max)?;
        let (limit, reserved) = (spec.task.limits.cpus, spec.task.reservations.cpus);
        let whole = [limit.0, reserved.0].into_iter().find(|cpus| *cpus > 0).unwrap_or(ONE_CPU);
        let target = target.of(whole)?;
        if let Some(other) = sleep_max.filter(|other| *other != max) {
            return Err(invalid(&format!("`max` is {max}, but scale_to_zero has `max` {other}"))
                .hint("a service has one maximum: remove one of them, or make them equal"));
        }
        if metric == LoadMetric::Cpu && (1..=target).contains(&limit.0) {
            let target = NanoCpus(target);
            return Err(invalid(&format!("`cpu` is {target}, but the CPU limit is {limit}"))
                .hint("choose a target below the limit, such as `70%`"));
        }
        Ok(Some(Self { min, max, metric, target, scale_down_delay }))
    }

    /// The fewest tasks while the service is awake.
    pub fn floor(&self) -> u64 {
        self.min.max(1)
    }
}

impl StatedAutoscale {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let keys = ["min", "max", "requests", "cpu", "scale_down_delay"];
        let fields = Fields::parse(Autoscale::LABEL, text, &keys)?;
        let positive = |text: &str| text.parse::<u64>().ok().filter(|number| *number > 0);
        let min = fields.get("min", "a number from 0", |text| text.parse().ok())?.unwrap_or(1);
        let max = fields.get("max", "a number from 1", positive)?;
        check_range(min, max.unwrap_or(u64::MAX))?;
        let requests = fields.get("requests", "a number from 1", positive)?;
        let rule = "a percentage such as `70%`, or up to 8 CPUs such as `0.5`";
        let cpu = fields.get("cpu", rule, |text| cpu_target(text, fields.refusal("cpu", rule)))?;
        let (metric, target) = match (requests, cpu) {
            (Some(target), None) => (LoadMetric::Requests, Target::Absolute(target)),
            (None, Some(target)) => (LoadMetric::Cpu, target),
            _ => return Err(invalid("exactly one of `requests` and `cpu` is required")),
        };
        let delay =
            fields.get("scale_down_delay", "a duration of at least 1s, with a unit", |text| {
                parse_duration(text).ok().filter(|delay| *delay >= Autoscale::SCALE_DOWN_DELAY_MIN)
            })?;
        let scale_down_delay = delay.unwrap_or(SCALE_DOWN_DELAY_DEFAULT);
        Ok(Self { min, max, metric, target, scale_down_delay })
    }
}

impl ServiceSpec {
    /// The autoscaling policy. Admission refuses an invalid one.
    pub fn autoscale(&self) -> Option<Autoscale> {
        Autoscale::of(self).ok().flatten()
    }

    /// The most slots that can be active at once under any load, or `None` for the global modes.
    pub fn replicas_max(&self) -> Option<u64> {
        match self.mode {
            Mode::Replicated { replicas } => {
                let grown = self.options().scale_to_zero.map_or(0, |(_, max)| max.unwrap_or(1));
                Some(self.autoscale().map_or(replicas.max(grown), |policy| policy.max))
            }
            Mode::ReplicatedJob { max_concurrent, total_completions } => {
                Some(max_concurrent.min(total_completions))
            }
            Mode::Global | Mode::GlobalJob => None,
        }
    }
}

impl Target {
    /// `whole` is what 100% means.
    fn of(&self, whole: u64) -> Result<u64> {
        match self {
            Self::Absolute(target) => Ok(*target),
            Self::Percent(percent, refusal) => {
                let target = whole.checked_mul(*percent).map(|product| product / 100);
                target.filter(|target| *target > 0).ok_or_else(|| refusal.clone())
            }
        }
    }
}

fn cpu_target(text: &str, refusal: Error) -> Option<Target> {
    let target = match text.strip_suffix('%') {
        Some(percent) => Target::Percent(percent.trim().parse().ok()?, refusal),
        None => Target::Absolute(
            text.parse::<NanoCpus>().ok().filter(|cpus| cpus.0 <= TARGET_CPUS_MAX * ONE_CPU)?.0,
        ),
    };
    target.of(ONE_CPU).is_ok_and(|cpus| cpus > 0).then_some(target)
}

fn check_range(min: u64, max: u64) -> Result<()> {
    let refusal = || invalid(&format!("`min` ({min}) must not exceed `max` ({max})"));
    if min <= max { Ok(()) } else { Err(refusal()) }
}

fn invalid(what: &str) -> Error {
    Error::invalid_option(Autoscale::LABEL, what)
}
