//! Samples the CPU use of tasks whose service autoscales on it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skep_api::{Id, Service, Task, Time};

use super::Supervisor;
use crate::clock;
use crate::tasks::engine::Engine;

/// Long enough to average over short requests, and well within the time that a report counts.
const SAMPLE_EVERY: Duration = Duration::from_secs(2);
/// A task below its target divided by this counts as idle, and causes no report.
const IDLE_DIVISOR: u64 = 20;

/// The tasks that are sampled.
#[derive(Default)]
pub(super) struct CpuLoad {
    /// Each task's CPU time at its last sample.
    tasks: BTreeMap<Id<Task>, Option<(Instant, Duration)>>,
    pub(super) sample_at: Option<Time>,
}

impl<E: Engine> Supervisor<E> {
    /// Starts to sample a task, if its grant asks for that.
    pub(super) fn watch_cpu(&mut self, id: Id<Task>) {
        if self.cpu_target(id).is_some() {
            self.cpu_load.tasks.entry(id).or_default();
            self.cpu_load.sample_at.get_or_insert_with(|| clock::steady().after(SAMPLE_EVERY));
        }
    }

    /// Reports each service's CPU use since the last sample, if a sample is due.
    pub(super) fn sample_cpu(&mut self, now: Time) {
        if self.cpu_load.sample_at.is_none_or(|at| now < at) {
            return;
        }
        let mut services: BTreeMap<Id<Service>, u64> = BTreeMap::new();
        for (id, last) in std::mem::take(&mut self.cpu_load.tasks) {
            let (Some(task), Some(target)) = (self.wanted.task(id), self.cpu_target(id)) else {
                continue;
            };
            let running = self.tasks.get(&id).and_then(|entry| entry.running.as_ref());
            let sample = running.map(|running| (Instant::now(), running.usage().cpu));
            self.cpu_load.tasks.insert(id, sample);
            let Some(((then, before), (at, used))) = last.zip(sample) else { continue };
            let rate = used.saturating_sub(before).div_duration_f64(at - then);
            let nano_cpus = (rate * 1e9) as u64;
            if nano_cpus > target / IDLE_DIVISOR {
                let sum = services.entry(task.service).or_default();
                *sum = sum.saturating_add(nano_cpus);
            }
        }
        self.parts.fabric.loads().demands().set_cpu(services);
        self.cpu_load.sample_at =
            (!self.cpu_load.tasks.is_empty()).then(|| now.after(SAMPLE_EVERY));
    }

    fn cpu_target(&self, id: Id<Task>) -> Option<u64> {
        self.wanted.task(id)?.grant.autoscale_nano_cpus
    }
}
