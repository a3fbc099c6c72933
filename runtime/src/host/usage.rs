//! What a task has used, for an interpreter's `process.cpuUsage`, `getrusage` and the like.
//!
//! A guest reads the figures as the Spin variable [`VARIABLE`], which is not a valid name and so
//! hides no other. Images contain their interpreter, so fields can only be added.

use super::files::OPEN_FILES_MAX;
use super::state::State;

pub(super) const VARIABLE: &str = "skep:usage";

/// The figures as JSON. All come from the task's own accounts, so they reveal no other task's use.
pub(super) fn report(state: &State) -> String {
    let task = state.task();
    let (used, limit) = (task.memory.used().0, task.memory.limit().0);
    let cpu = task.account.cpu_nanos_in_poll();
    let kernel = task.account.kernel_usage(cpu);
    let [blocks_read, blocks_written] = task.tree.open_files().blocks();
    let figures = serde_json::json!({
        "cpu_nanos": cpu,
        "user_nanos": kernel.user_nanos,
        "system_nanos": kernel.system_nanos,
        "minor_faults": kernel.counters.minor_faults,
        "major_faults": kernel.counters.major_faults,
        "voluntary_switches": kernel.waits,
        "involuntary_switches": kernel.preemptions,
        "blocks_read": blocks_read,
        "blocks_written": blocks_written,
        "open_files": task.tree.open_files().count(),
        "open_files_max": OPEN_FILES_MAX,
        "instance_bytes": state.memory.size(),
        "used_bytes": used,
        "limit_bytes": limit,
        "free_bytes": limit.saturating_sub(used),
        "load": task.account.load(),
    });
    figures.to_string()
}
