//! The program's heap.

/// Gives memory that nobody uses back to the system: the allocator keeps what thousands of tasks had
/// for the next ones. Takes some milliseconds.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the allocator is C's")]
pub fn give_back_memory() {
    unsafe extern "C" {
        fn malloc_trim(pad: usize) -> std::ffi::c_int;
        fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
    }
    const M_TRIM_THRESHOLD: std::ffi::c_int = -1;
    const M_MMAP_THRESHOLD: std::ffi::c_int = -3;
    /// Above the largest buffer of an HTTP connection, so that requests need no system call.
    const RETAINED_BYTES_MAX: std::ffi::c_int = 512 << 10;
    // Unless they are set, glibc raises both thresholds after each large allocation. Every thread's
    // arena then retains up to 64 MiB at its top, where `malloc_trim` does not reach.
    for threshold in [M_TRIM_THRESHOLD, M_MMAP_THRESHOLD] {
        // SAFETY: the call takes no pointers, and any threshold is valid for existing allocations.
        unsafe { mallopt(threshold, RETAINED_BYTES_MAX) };
    }
    // SAFETY: it may be called at any time, by any thread, and touches only what is free.
    unsafe { malloc_trim(0) };
}

/// Other allocators give back by themselves, or can't.
#[cfg(not(target_env = "gnu"))]
pub fn give_back_memory() {}
