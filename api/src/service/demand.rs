//! Services that have no task while they are idle: `x-skep.scale_to_zero`.

use std::time::Duration;

use crate::{Autoscale, Mode, Service, ServiceSpec, Time, parse_duration};

/// `skep.scale_to_zero`: the service has no task while it is idle, and grows with its load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScaleToZero {
    /// How long it must be idle before it scales to zero.
    pub idle: Duration,
    /// The most tasks that load can bring it to, unless it has more replicas.
    pub max: u64,
}

/// The task count that a service's load needs, as the leader last recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Demand {
    /// The task count; zero if the service is scaled to zero.
    pub tasks: u64,
    /// When it was recorded, in cluster time. The store sets this.
    pub at: Time,
}

impl ScaleToZero {
    /// The shortest [`Self::idle`]: nodes must report several times within it.
    pub const IDLE_MIN: Duration = Duration::from_secs(1);

    /// Reads `idle=60s,max=4`, or `{"idle":"60s","max":4}`, which is what a map in a compose file
    /// becomes.
    pub fn parse(text: &str) -> Option<Self> {
        Self::stated(text).map(|(idle, max)| Self { idle, max: max.unwrap_or(1) })
    }

    /// The idle time, and the maximum if `text` states one.
    pub(crate) fn stated(text: &str) -> Option<(Duration, Option<u64>)> {
        let text = text.trim().trim_start_matches('{').trim_end_matches('}');
        let (mut idle, mut max) = (None, None);
        for field in text.split(',') {
            let (key, value) = field.split_once(['=', ':'])?;
            let [key, value] = [key, value].map(|word| word.trim().trim_matches('"'));
            match key {
                "idle" => idle = parse_duration(value).ok().filter(|idle| *idle >= Self::IDLE_MIN),
                "max" => max = Some(value.parse().ok().filter(|max| *max > 0)?),
                _ => return None,
            }
        }
        Some((idle?, max))
    }
}

impl ServiceSpec {
    /// When the service scales to zero, if it ever does.
    pub fn scale_to_zero(&self) -> Option<ScaleToZero> {
        let stated = self.options().scale_to_zero;
        let stated = stated.map(|(idle, max)| ScaleToZero { idle, max: max.unwrap_or(1) });
        let Some(policy) = self.autoscale() else { return stated };
        let implied = (policy.min == 0).then_some(Autoscale::IDLE_DEFAULT);
        let idle = stated.map(|stated| stated.idle).or(implied)?;
        Some(ScaleToZero { idle, max: policy.max })
    }
}

impl Service {
    /// When it scales to zero, if it ever does.
    pub fn scale_to_zero(&self) -> Option<ScaleToZero> {
        self.spec.scale_to_zero()
    }

    /// How many tasks a replicated service should have now: its replicas, unless it is scaled to
    /// zero or its load needs more. Any write wakes a service, to show whether its spec runs.
    pub fn replicas(&self) -> Option<u64> {
        let Mode::Replicated { replicas } = self.spec.mode else { return None };
        let scale_to_zero = self.scale_to_zero();
        if let Some(policy) = self.spec.autoscale() {
            let tasks = self.demand.map_or(replicas, |demand| demand.tasks);
            let is_written = self.demand.is_some_and(|demand| demand.at < self.meta.updated_at);
            let sleeps = tasks == 0 && !is_written && scale_to_zero.is_some();
            return Some(if sleeps { 0 } else { tasks.clamp(policy.floor(), policy.max) });
        }
        let (Some(scale), Some(demand)) = (scale_to_zero, self.demand) else {
            return Some(replicas);
        };
        Some(match demand.tasks {
            0 if demand.at < self.meta.updated_at => replicas,
            0 => 0,
            tasks => tasks.min(scale.max).max(replicas),
        })
    }

    /// Whether it is scaled to zero. The next client wakes it.
    pub fn is_asleep(&self) -> bool {
        self.replicas() == Some(0) && self.scale_to_zero().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Id, ServiceOptions};

    #[test]
    fn it_is_written_as_a_map_or_in_one_word() {
        let all = |idle, max| Some(ScaleToZero { idle: Duration::from_secs(idle), max });
        for (text, expected) in [
            ("{\"idle\":\"60s\",\"max\":4}", all(60, 4)),
            ("idle=1m30s,max=2", all(90, 2)),
            ("idle=60s", all(60, 1)),
            ("max=2", None),
            ("idle=60s,max=0", None),
            ("idle=999ms", None),
            ("idle=60s,min=1", None),
            ("60s", None),
            ("", None),
        ] {
            assert_eq!(ScaleToZero::parse(text), expected, "{text}");
        }
    }

    #[test]
    fn a_service_has_as_many_tasks_as_its_clients_need() {
        for (replicas, label, demand, expected) in [
            (2, "", Some((0, 9)), (2, false)),
            (2, "idle=60s,max=5", None, (2, false)),
            (2, "idle=60s,max=5", Some((0, 9)), (0, true)),
            (2, "idle=60s,max=5", Some((1, 9)), (2, false)),
            (2, "idle=60s,max=5", Some((4, 9)), (4, false)),
            (2, "idle=60s,max=5", Some((9, 9)), (5, false)),
            (7, "idle=60s,max=5", Some((9, 9)), (7, false)),
            (0, "idle=60s", None, (0, true)),
            (0, "idle=60s", Some((1, 9)), (1, false)),
            // Updated since it went idle.
            (2, "idle=60s", Some((0, 4)), (2, false)),
            (0, "idle=60s", Some((0, 4)), (0, true)),
        ] {
            let mut spec =
                ServiceSpec { mode: Mode::Replicated { replicas }, ..ServiceSpec::default() };
            if !label.is_empty() {
                spec.labels.insert(ServiceOptions::SCALE_TO_ZERO.to_owned(), label.to_owned());
            }
            let mut service = Service::new(Id::from_u128(1), spec);
            service.meta.updated_at = Time::from_secs(5);
            service.demand = demand.map(|(tasks, at)| Demand { tasks, at: Time::from_secs(at) });
            let found = (service.replicas().expect("replicated"), service.is_asleep());
            assert_eq!(found, expected, "{replicas} {label} {demand:?}");
        }
    }
}
