//! Charges instances to their task's memory budget, and explains a refusal.

mod handles;
mod meter;

use std::sync::atomic::{AtomicU64, Ordering};

use skep_api::Bytes;
use skep_runtime_base::Refusal;

pub(crate) use self::handles::handle_bytes;
pub(crate) use self::meter::{MemoryMeter, Refund};
use crate::Outcome;

/// The limit of a task that states none. Without a limit, one guest could use the whole machine.
pub const MEMORY_DEFAULT: Bytes = Bytes::mib(256);
/// What the host keeps for an instance besides its memory: its stack, its handles, two unfinished
/// log lines, and the buffer of its response.
pub const INSTANCE_COST: Bytes = Bytes::kib(128);

/// In a tenant's process, the memory quota of the tenant.
static TENANT_QUOTA: AtomicU64 = AtomicU64::new(u64::MAX);

impl From<Refusal> for Outcome {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Task(limit) => Self::OutOfMemory { limit },
            Refusal::All(limit) => match Bytes(TENANT_QUOTA.load(Ordering::Relaxed)) {
                quota if quota < limit => Self::OutOfTenantMemory { limit: quota },
                _ => Self::OutOfGuestMemory { limit },
            },
            Refusal::Memories(total) => Self::Failed(format!(
                "out of address space: it needs more than its share of the {total} linear memories \
                 that this node can map"
            )),
        }
    }
}

/// Names the tenant's quota as the reason when this process runs out of guest memory.
pub(crate) fn set_tenant_quota(quota: Bytes) {
    TENANT_QUOTA.store(quota.0, Ordering::Relaxed);
}
