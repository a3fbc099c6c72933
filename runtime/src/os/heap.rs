//! Settings of glibc's allocator. Other allocators need none, or have none.

/// Bounds the free memory that the allocator retains. Call it before starting threads.
pub fn configure_heap() {
    #[cfg(target_env = "gnu")]
    {
        /// Above the largest buffer of an HTTP connection, so that requests need no system call.
        const RETAINED_BYTES_MAX: i32 = 512 << 10;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for (setting, value) in [
            // Unless they are set, glibc raises both thresholds after each large allocation. Every
            // arena then retains up to 64 MiB at its top, where `malloc_trim` does not reach.
            (libc::M_TRIM_THRESHOLD, RETAINED_BYTES_MAX),
            (libc::M_MMAP_THRESHOLD, RETAINED_BYTES_MAX),
            // As many as there are threads on the request path. Blocking work moves between threads,
            // and would in time leave its working set in eight arenas per core.
            (libc::M_ARENA_MAX, 3 * cores as i32 + 2),
        ] {
            // SAFETY: the call takes no pointers, and any value is valid for existing allocations.
            #[expect(unsafe_code, reason = "the allocator is C's")]
            unsafe {
                libc::mallopt(setting, value)
            };
        }
    }
}

/// Returns free memory to the system. Takes some milliseconds.
pub fn give_back_memory() {
    // SAFETY: any thread may call it at any time, and it touches only free memory.
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "the allocator is C's")]
    unsafe {
        libc::malloc_trim(0)
    };
}
