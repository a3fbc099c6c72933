//! What compiling one component may take.

use std::time::Duration;

use skep_api::Bytes;

/// Compilers need a second or less for a megabyte; slow machines, and builds for tests, ten times that.
const CPU_DEFAULT: Duration = Duration::from_secs(30);
/// What a thread may well take for its part of a component.
const THREAD_MEMORY: Bytes = Bytes::mib(64);
/// Compiling uses all cores that it gets. One that takes so many times longer than it may compute is
/// stuck, or its machine is.
const STUCK_AFTER: u32 = 4;

/// What compiling a component may take.
#[derive(Debug, Clone, Copy)]
pub struct CompileLimits {
    /// Memory.
    pub memory: Bytes,
    /// CPU time for a component of less than 1 MiB; larger ones get as much again for each.
    pub cpu: Duration,
}

impl CompileLimits {
    /// So much memory, and CPU time for any component that is not made to waste it.
    pub fn new(memory: Bytes) -> Self {
        Self { memory, cpu: CPU_DEFAULT }
    }

    /// The same limits for a component of that size.
    pub(super) fn scaled(self, component: Bytes) -> Self {
        let mebibytes = u32::try_from(component.0 >> 20).unwrap_or(u32::MAX);
        Self { cpu: self.cpu.saturating_mul(mebibytes.saturating_add(1)), ..self }
    }

    /// On how many threads to compile: all have functions in work at the same time.
    pub(super) fn threads(&self) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let fed = usize::try_from(self.memory.0 / THREAD_MEMORY.0).unwrap_or(usize::MAX);
        fed.clamp(1, cores)
    }

    /// When to give up on it, whatever it computed.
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
