//! The arithmetic of tenants' CPU and memory quotas. Nothing here measures or waits.

use skep_api::OrderBy;

/// The seconds of its CPU quota that a tenant can save up for a burst.
const CPU_BURST_SECONDS: f64 = 0.2;
/// The seconds over which recent CPU use is averaged.
const CPU_AVERAGE_SECONDS: f64 = 0.2;

/// A tenant's CPU account, in seconds and CPUs.
#[derive(Default)]
pub(super) struct CpuAccount {
    debt: f64,
    recent: f64,
    /// The position of the next busy process to run.
    turn: usize,
}

impl CpuAccount {
    /// The CPUs that the tenant is assumed to want. Its use understates that while others crowd it
    /// out, so this leaves it room to double.
    pub(super) fn demand(&self, quota: f64) -> f64 {
        quota.min(2.0 * self.recent)
    }

    /// Charges the time `used` during `elapsed`. Returns whether the tenant must pause to average
    /// `share` CPUs.
    pub(super) fn charge(&mut self, used: f64, elapsed: f64, quota: f64, share: f64) -> bool {
        self.debt = (self.debt + used - elapsed * quota.min(share)).max(0.0);
        let must_pause = self.debt > quota * CPU_BURST_SECONDS;
        let wanted = if must_pause { quota } else { used / elapsed };
        self.recent += (wanted - self.recent) * (elapsed / CPU_AVERAGE_SECONDS).min(1.0);
        must_pause
    }

    /// For each of a tenant's `busy` processes, whether it waits for its turn. Above its quota, a
    /// tenant runs no more of them at once than it has CPUs. Otherwise they would occupy every core
    /// between two pauses, and its neighbours' requests would queue behind them.
    pub(super) fn take_turns(&mut self, busy: usize, quota: f64) -> Vec<bool> {
        let at_once = if self.debt > 0.0 { quota.ceil() as usize } else { busy };
        let mut waits = Vec::from_iter((0..busy).map(|position| position >= at_once));
        self.turn = self.turn.wrapping_add(at_once).checked_rem(busy).unwrap_or(0);
        waits.rotate_right(self.turn);
        waits
    }
}

/// The most that any tenant gets when `capacity` is divided by max-min fairness.
pub(super) fn fair_share(mut capacity: f64, mut demands: Vec<f64>) -> f64 {
    demands.order_by(f64::total_cmp);
    for (served, demand) in demands.iter().enumerate() {
        let equal = capacity / (demands.len() - served) as f64;
        if *demand > equal {
            return equal;
        }
        capacity -= demand;
    }
    f64::INFINITY
}

/// The memory of a process. Of a tenant that is far above its quota, the greatest is killed first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Held {
    pub(super) is_idle: bool,
    pub(super) bytes: u64,
}

/// The part of `quota` that each process may use. An idle process does not count: it is still freeing
/// the memory of its last task when that task's successor starts.
pub(super) fn available_memory(quota: u64, all: &[Held]) -> impl Iterator<Item = u64> {
    let counted = |held: &Held| if held.is_idle { 0 } else { held.bytes };
    let total: u64 = all.iter().map(counted).sum();
    // Whole mebibytes, so that small changes send no message.
    all.iter().map(move |own| quota.saturating_sub((total - counted(own)) >> 20 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_whose_task_has_ended_leaves_its_memory_to_the_others() {
        let all = [(true, 200), (false, 30), (false, 10)];
        let all = all.map(|(is_idle, mib)| Held { is_idle, bytes: mib << 20 });
        let available = available_memory(256 << 20, &all).map(|bytes| bytes >> 20);
        assert_eq!(Vec::from_iter(available), [216, 246, 226]);
    }

    /// The CPUs that tenants with these `(quota, busy threads)` get of two, if the kernel treats
    /// all threads alike.
    fn simulate<const N: usize>(tenants: [(f64, f64); N]) -> [f64; N] {
        const TICK: f64 = 0.02;
        let mut accounts = tenants.map(|_| CpuAccount::default());
        let (mut running, mut totals) = (tenants.map(|(_, threads)| threads), [0.0; N]);
        for _ in 0..5000 {
            let per_thread = (2.0 / running.iter().sum::<f64>()).min(1.0) * TICK;
            let share = fair_share(2.0, (0..N).map(|n| accounts[n].demand(tenants[n].0)).collect());
            for (n, (quota, threads)) in tenants.into_iter().enumerate() {
                let used = running[n] * per_thread;
                totals[n] += used / TICK / 5000.0;
                let must_pause = accounts[n].charge(used, TICK, quota, share);
                running[n] = if must_pause { 0.0 } else { threads };
            }
        }
        totals.map(|cpus| (cpus * 10.0).round() / 10.0)
    }

    #[test]
    fn cpu_is_divided_between_tenants_whatever_their_threads() {
        assert_eq!(simulate([(0.5, 10.0)]), [0.5]);
        assert_eq!(simulate([(2.0, 10.0), (2.0, 0.0)]), [2.0, 0.0]);
        assert_eq!(simulate([(2.0, 20.0), (2.0, 2.0)]), [1.0, 1.0]);
        assert_eq!(simulate([(2.0, 20.0), (2.0, 2.0), (0.2, 5.0)]), [0.9, 0.9, 0.2]);
    }

    #[test]
    fn busy_processes_take_turns_only_above_the_quota() {
        let mut account = CpuAccount::default();
        assert_eq!(account.take_turns(3, 0.5), [false; 3]);
        account.charge(0.04, 0.02, 0.5, f64::INFINITY);
        let turns = [(); 3].map(|()| account.take_turns(3, 0.5));
        assert_eq!(turns, [[true, false, true], [true, true, false], [false, true, true]]);
        assert_eq!(account.take_turns(2, 2.0), [false; 2]);
        assert!(account.take_turns(0, 0.5).is_empty());
    }
}
