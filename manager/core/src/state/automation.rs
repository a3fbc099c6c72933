//! Scheduled and autoscaled services in the store.

use skep_api::{Autoscale, Config, Demand, Id, ScheduleStatus, Service, Time};

use super::View;

impl View {
    /// The jobs that have a schedule, by id.
    pub(crate) fn scheduled(&self) -> impl Iterator<Item = &Service> {
        self.tables().index.scheduled.keys().filter_map(|id| self.service(*id))
    }

    /// The services that autoscale, by id.
    pub(crate) fn autoscaled(&self) -> impl Iterator<Item = &Service> {
        self.tables().index.autoscaled.keys().filter_map(|id| self.service(*id))
    }

    /// The job whose [`ScheduleStatus`] is stored under `record`, if it is one.
    pub(crate) fn job_of_record(&self, record: Id<Config>) -> Option<&Service> {
        self.service(self.record_key::<ScheduleStatus>(record)?.parse().ok()?)
    }
}

/// The demand to store for a change that asks for `tasks`. Such changes carry no version, so one
/// that raced with a scale-up must not undo it.
pub(super) fn demand(service: &Service, tasks: u64, at: Time) -> Demand {
    let is_held =
        service.spec.autoscale().zip(service.demand).is_some_and(|(policy, noted)| {
            tasks > 0 && at.since(noted.at) < policy.scale_down_delay
        });
    let least = if is_held { service.replicas().unwrap_or_default() } else { 0 };
    Demand { tasks: tasks.max(least), at }
}

/// The demand after `stored` is rewritten as `next`. Turning autoscaling on or off resets it.
pub(super) fn kept_demand(stored: &Service, next: &Service) -> Option<Demand> {
    let [was, is] = [stored, next].map(|s| s.spec.has_option(Autoscale::LABEL));
    stored.demand.filter(|_| was == is)
}
