//! The resource limits of one compilation.

use std::time::Duration;

use skep_api::Bytes;

/// Compiling takes at most a second per megabyte, and ten times that on slow machines and in test
/// builds.
const CPU_DEFAULT: Duration = Duration::from_secs(30);
/// The memory that one compiler thread typically needs.
const THREAD_MEMORY: Bytes = Bytes::mib(64);
/// Compiling uses every core that it gets. If it takes this many times its CPU limit, the compiler
/// or the machine is stuck.
const STUCK_AFTER: u32 = 4;

/// The resource limits of one compilation.
#[derive(Debug, Clone, Copy)]
pub struct CompileLimits {
    /// Memory.
    pub memory: Bytes,
    /// The CPU time for a component under 1 MiB. Each further MiB adds the same amount.
    pub cpu: Duration,
}

impl CompileLimits {
    /// Limits with this much memory, and enough CPU time for any component that is not designed to
    /// waste it.
    pub fn new(memory: Bytes) -> Self {
        Self { memory, cpu: CPU_DEFAULT }
    }

    /// The same limits for a component of that size.
    pub(super) fn scaled(self, component: Bytes) -> Self {
        let mebibytes = u32::try_from(component.0 >> 20).unwrap_or(u32::MAX);
        Self { cpu: self.cpu.saturating_mul(mebibytes.saturating_add(1)), ..self }
    }

    /// The number of compiler threads. Each needs memory for the function that it is compiling.
    pub(super) fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let fed = usize::try_from(self.memory.0 / THREAD_MEMORY.0).unwrap_or(usize::MAX);
        fed.clamp(1, cores)
    }

    /// The timeout, regardless of the CPU time used.
    pub(super) fn time(&self) -> Duration {
        self.cpu.saturating_mul(STUCK_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn larger_components_get_more_time() {
        let limits = CompileLimits::new(Bytes::mib(512));
        for (size, cpu) in [(Bytes(0), 30), (Bytes::kib(1023), 30), (Bytes::mib(69), 2100)] {
            assert_eq!(limits.scaled(size).cpu, Duration::from_secs(cpu), "{size}");
        }
        assert_eq!(limits.scaled(Bytes(u64::MAX)).memory, limits.memory);
    }
}
