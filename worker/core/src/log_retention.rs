//! Decides which logs of removed tasks a node deletes.
//!
//! | Situation | Deleted |
//! |---|---|
//! | A log has been retained for [`LOG_AGE_MAX`] of elapsed time | That log |
//! | A log from before the daemon's start is that old by the managers' calendar | That log, after [`START_GRACE`] |
//! | A service or a tenant exceeds its share | Its oldest logs |
//! | The node exceeds its size or count | The oldest logs of the tenant or service that has the most |
//!
//! The node's date decides nothing, so a step of its clock deletes no log.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use skep_api::{Id, Service, Task, Time};

/// How long a removed task's log stays: a failure on Friday can be read after a few days off.
pub const LOG_AGE_MAX: Duration = Duration::from_hours(7 * 24);
/// Leaves time to read why a node was away for longer than that.
const START_GRACE: Duration = Duration::from_hours(1);
/// The retained logs of a node, which opens each when it starts.
const LOGS_MAX: u64 = 2048;

/// The log of a removed task.
#[derive(Debug, Clone)]
pub struct RetainedLog {
    task: Id<Task>,
    service: Id<Service>,
    /// The disk space that it takes.
    pub bytes: u64,
    /// The space for all retained logs of its service.
    pub service_bytes_max: u64,
    /// The ID of its tenant, and the space for all retained logs of that tenant.
    pub tenant: Option<(String, u64)>,
    /// The time since the task's removal or the daemon's start, whichever is later.
    pub retained_for: Duration,
    /// The date of its last line, if that precedes the daemon's start and is plausible.
    pub written_at: Option<Time>,
}

impl RetainedLog {
    /// An empty log without limits.
    pub const fn new(task: Id<Task>, service: Id<Service>) -> Self {
        Self {
            task,
            service,
            bytes: 0,
            service_bytes_max: u64::MAX,
            tenant: None,
            retained_for: Duration::ZERO,
            written_at: None,
        }
    }

    fn is_too_old(&self, cutoff: Option<Time>) -> bool {
        let precedes_cutoff = self.written_at.zip(cutoff).is_some_and(|(at, cutoff)| at <= cutoff);
        self.retained_for >= if precedes_cutoff { START_GRACE } else { LOG_AGE_MAX }
    }
}

/// The tasks whose logs must go. `logs` has the newest first, and `cutoff` is the date
/// [`LOG_AGE_MAX`] ago, if managers have confirmed it.
pub fn expired_logs(logs: &[RetainedLog], bytes_max: u64, cutoff: Option<Time>) -> Vec<Id<Task>> {
    let (mut services, mut tenants) = (BTreeMap::new(), BTreeMap::new());
    let mut owners = BTreeMap::<String, VecDeque<&RetainedLog>>::new();
    let mut expired = Vec::new();
    for log in logs {
        // The newest log has the current limits.
        let fits = !log.is_too_old(cutoff)
            && take(services.entry(log.service).or_insert(log.service_bytes_max), log.bytes)
            && log
                .tenant
                .iter()
                .all(|(id, max)| take(tenants.entry(id).or_insert(*max), log.bytes));
        if fits {
            let owner = log.tenant.as_ref().map(|(id, _)| id.clone());
            owners
                .entry(owner.unwrap_or_else(|| log.service.to_string()))
                .or_default()
                .push_back(log);
        } else {
            expired.push(log.task);
        }
    }
    let mut owners: Vec<_> = owners.into_values().collect();
    expired.extend(shrink_largest(&mut owners, bytes_max, |log| log.bytes));
    expired.extend(shrink_largest(&mut owners, LOGS_MAX, |_| 1));
    expired
}

/// Takes `bytes` from a share. After a refusal nothing is left, so that a log has no gaps.
fn take(left: &mut u64, bytes: u64) -> bool {
    let fits = bytes <= *left;
    *left = left.saturating_sub(bytes);
    fits
}

/// Removes the oldest log of the owner with the highest cost, until all cost at most `max`.
fn shrink_largest(
    owners: &mut [VecDeque<&RetainedLog>],
    max: u64,
    cost: fn(&RetainedLog) -> u64,
) -> Vec<Id<Task>> {
    let mut costs: Vec<u64> =
        owners.iter().map(|logs| logs.iter().copied().map(cost).sum()).collect();
    let mut removed = Vec::new();
    while costs.iter().sum::<u64>() > max
        && let Some((used, logs)) = costs.iter_mut().zip(owners.iter_mut()).max_by_key(|it| *it.0)
        && let Some(log) = logs.pop_back()
    {
        *used -= cost(log);
        removed.push(log.task);
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(task: u128, service: u128) -> RetainedLog {
        RetainedLog { bytes: 10, ..RetainedLog::new(Id::from_u128(task), Id::from_u128(service)) }
    }

    fn of_tenant(task: u128, bytes_max: u64) -> RetainedLog {
        RetainedLog { tenant: Some(("ann".to_owned(), bytes_max)), ..log(task, task) }
    }

    fn expired(logs: &[RetainedLog], bytes_max: u64) -> Vec<u128> {
        expired_logs(logs, bytes_max, None).into_iter().map(Id::as_u128).collect()
    }

    #[test]
    fn a_service_and_a_tenant_lose_only_their_own_oldest_logs() {
        let newest = RetainedLog { service_bytes_max: 25, ..log(1, 1) };
        assert_eq!(expired(&[newest, log(2, 1), log(3, 1), log(4, 2)], 1000), [3]);
        assert_eq!(expired(&[of_tenant(1, 10), of_tenant(2, 99), log(3, 3)], 1000), [2]);
    }

    #[test]
    fn a_full_node_takes_from_the_largest_owner() {
        let busy = (1..=u128::from(LOGS_MAX)).map(|task| of_tenant(task, u64::MAX));
        let logs: Vec<_> = busy.chain([log(9000, 9000), log(9001, 9000)]).collect();
        assert_eq!(expired(&logs, u64::MAX), [2048, 2047]);
        assert_eq!(expired(&logs, 50), Vec::from_iter((4..=2048).rev()));
    }

    #[test]
    fn age_needs_elapsed_time_or_a_confirmed_date() {
        for (retained_for, written, cutoff, count) in [
            (LOG_AGE_MAX, None, None, 1),
            (LOG_AGE_MAX, Some(9), Some(5), 1),
            (START_GRACE, Some(1), Some(5), 1),
            (START_GRACE / 2, Some(1), Some(5), 0),
            (START_GRACE, Some(9), Some(5), 0),
            (START_GRACE, None, Some(5), 0),
            (START_GRACE, Some(1), None, 0),
        ] {
            let written_at = written.map(Time::from_secs);
            let logs = [RetainedLog { retained_for, written_at, ..log(1, 1) }];
            let expired = expired_logs(&logs, 1000, cutoff.map(Time::from_secs));
            assert_eq!(expired.len(), count, "{logs:?} {cutoff:?}");
        }
    }
}
