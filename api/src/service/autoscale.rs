//! Services whose task count follows their load: `x-skep.autoscale`.

use std::time::Duration;

use crate::service::option_fields::Fields;
use crate::{
    Error, Mode, NanoCpus, Result, ScaleToZero, ServiceOptions, ServiceSpec, parse_duration,
};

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
        let Some(text) = spec.labels.get(Self::LABEL) else { return Ok(None) };
        let sleep = spec.labels.get(ServiceOptions::SCALE_TO_ZERO);
        let sleep_max = sleep.and_then(|text| ScaleToZero::stated(text)?.1);
        let (limit, reserved) = (spec.task.limits.cpus, spec.task.reservations.cpus);
        let whole = [limit.0, reserved.0].into_iter().find(|cpus| *cpus > 0).unwrap_or(ONE_CPU);
        let policy = Self::parse(text, sleep_max, whole)?;
        if let Some(other) = sleep_max.filter(|other| *other != policy.max) {
            let max = policy.max;
            return Err(invalid(&format!("`max` is {max}, but scale_to_zero has `max` {other}"))
                .hint("a service has one maximum: remove one of them, or make them equal"));
        }
        if policy.metric == LoadMetric::Cpu && (1..=policy.target).contains(&limit.0) {
            let target = NanoCpus(policy.target);
            return Err(invalid(&format!("`cpu` is {target}, but the CPU limit is {limit}"))
                .hint("choose a target below the limit, such as `70%`"));
        }
        Ok(Some(policy))
    }

    /// The fewest tasks while the service is awake.
    pub fn floor(&self) -> u64 {
        self.min.max(1)
    }

    /// Validates a label value without the rest of its spec.
    pub(crate) fn check(text: &str) -> Result<()> {
        Self::parse(text, Some(u64::MAX), ONE_CPU).map(drop)
    }

    /// `whole_cpu` is what 100% means.
    fn parse(text: &str, default_max: Option<u64>, whole_cpu: u64) -> Result<Self> {
        let keys = ["min", "max", "requests", "cpu", "scale_down_delay"];
        let fields = Fields::parse(Self::LABEL, text, &keys)?;
        let positive = |text: &str| text.parse::<u64>().ok().filter(|number| *number > 0);
        let min = fields.get("min", "a number from 0", |text| text.parse().ok())?.unwrap_or(1);
        let max = fields.get("max", "a number from 1", positive)?.or(default_max);
        let max = max.ok_or_else(|| invalid("`max` is required"))?;
        if min > max {
            return Err(invalid(&format!("`min` ({min}) must not exceed `max` ({max})")));
        }
        let requests = fields.get("requests", "a number from 1", positive)?;
        let rule = "a percentage such as `70%`, or up to 8 CPUs such as `0.5`";
        let cpu = fields.get("cpu", rule, |text| cpu_target(text, whole_cpu))?;
        let (metric, target) = match (requests, cpu) {
            (Some(target), None) => (LoadMetric::Requests, target),
            (None, Some(target)) => (LoadMetric::Cpu, target),
            _ => return Err(invalid("exactly one of `requests` and `cpu` is required")),
        };
        let delay =
            fields.get("scale_down_delay", "a duration of at least 1s, with a unit", |text| {
                parse_duration(text).ok().filter(|delay| *delay >= Self::SCALE_DOWN_DELAY_MIN)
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
                let sleep = self.labels.get(ServiceOptions::SCALE_TO_ZERO);
                let grown = sleep.and_then(|text| ScaleToZero::parse(text)).map_or(0, |s| s.max);
                Some(self.autoscale().map_or(replicas.max(grown), |policy| policy.max))
            }
            Mode::ReplicatedJob { max_concurrent, total_completions } => {
                Some(max_concurrent.min(total_completions))
            }
            Mode::Global | Mode::GlobalJob => None,
        }
    }
}

fn cpu_target(text: &str, whole: u64) -> Option<u64> {
    let target = match text.strip_suffix('%') {
        Some(percent) => whole.checked_mul(percent.trim().parse().ok()?)? / 100,
        None => text.parse::<NanoCpus>().ok().filter(|cpus| cpus.0 <= TARGET_CPUS_MAX * ONE_CPU)?.0,
    };
    (target > 0).then_some(target)
}

fn invalid(what: &str) -> Error {
    Error::invalid_option(Autoscale::LABEL, what)
}
