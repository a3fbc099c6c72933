//! What tenants use on this node, as managers request it.

use std::time::Duration;

use skep_runtime::TenantLoad;
use skep_wire::pb;

/// The totals of `now`, and the CPU use since `before`, which was `span` earlier.
pub(super) fn usage(
    before: Option<&TenantLoad>,
    now: &TenantLoad,
    span: Duration,
) -> pb::TenantUsage {
    let cpu = now.cpu.saturating_sub(before.map(|load| load.cpu).unwrap_or_default());
    pb::TenantUsage {
        nano_cpus: (cpu.div_duration_f64(span) * 1e9) as u64,
        memory_bytes: now.memory.0,
        cpu_ns: now.cpu.as_nanos() as u64,
        requests: now.requests,
        received_bytes: now.received_bytes,
        sent_bytes: now.sent_bytes,
        log_bytes: now.log_bytes,
        compile_ns: now.compile_time.as_nanos() as u64,
        ..Default::default()
    }
}
