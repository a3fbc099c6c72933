//! The kernel's limits on this process.

use rustix::process::{Resource, getrlimit};

/// Address space that the node keeps: the binary, thread stacks and the allocator's arenas.
const NODE_ADDRESS_SPACE: u64 = 1 << 30;

pub(crate) const IS_32_BIT: bool = cfg!(target_pointer_width = "32");

pub(crate) fn has_address_limit() -> bool {
    address_third().is_some()
}

/// A third of the address space that `RLIMIT_AS` leaves for guests: one holds their memory, one their
/// unused reservations, and one the copies of memories that move as they grow.
pub(crate) fn address_third() -> Option<u64> {
    rlimit(Resource::As).map(|limit| limit.saturating_sub(NODE_ADDRESS_SPACE) / 3)
}

/// A size limit, if it is low enough to have an effect.
pub(crate) fn rlimit(resource: Resource) -> Option<u64> {
    getrlimit(resource).current.filter(|limit| *limit < address_space())
}

/// The size of this process's address space, estimated from a stack, which lies near its end.
pub(crate) fn address_space() -> u64 {
    let on_stack = 0_u8;
    let end = (std::ptr::from_ref(&on_stack).addr() as u64).next_power_of_two();
    // A 32-bit kernel keeps one or two GiB for itself.
    if IS_32_BIT { end.clamp(2 << 30, 3 << 30) } else { end }
}
