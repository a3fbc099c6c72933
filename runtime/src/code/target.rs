//! Compilation targets: a wasmtime release, engine settings, an architecture and a CPU level.
//!
//! Managers compile for workers that have no compiler. Everything that compiled code depends on is
//! therefore part of an *engine name*, under which the code is requested, cached and signed. In
//! `wasmtime-51.0.2-3a-x86_64+v3`:
//!
//! | part | meaning |
//! |---|---|
//! | `3` | the [`GENERATION`] of the engine settings |
//! | `a` | the component model's async support, which WASI 0.3 needs |
//! | `c` | compact memories, for a process with an address-space limit |
//! | `+v3` | the CPU level; absent for the lowest |
//! | `-winch` at the end | [baseline code](Tier), which no node can request |
//!
//! The name has wasmtime's patch version on purpose. wasmtime checks only the major version when it
//! loads code, but its patch releases do change the format: between 48.0.8 and 48.0.12, serialised
//! modules gained a field. Code of another patch release could thus pass the check and be misread.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::code::cpu::{self, CpuLevel};
use crate::limits::process::has_address_limit;

/// The version of the settings in [`super::settings`], and of what is compiled for a module. Raise it
/// when earlier code must no longer run. An offline worker without a compiler then has none.
const GENERATION: u8 = 3;

/// The address space of a compact memory. It moves when it outgrows this, and reserves as much again.
const COMPACT_RESERVATION: u64 = 16 << 20;

/// The target of this process.
pub(crate) static OWN: LazyLock<Target> = LazyLock::new(|| Target {
    machine: OWN_MACHINE,
    is_async: cfg!(feature = "wasi-0-3"),
    is_compact: has_address_limit(),
    cpu_level: cpu::detect(OWN_MACHINE.cpu_levels),
    tier: Tier::Optimised,
});

/// The name of this node's engine, such as `wasmtime-51.0.2-3a-x86_64+v3`.
pub fn engine_name() -> String {
    OWN.engine()
}

/// The architectures that this build compiles for; empty without a compiler.
pub fn compiler_architectures() -> Vec<&'static str> {
    machines().filter(|_| cfg!(feature = "compiler")).map(|machine| machine.name).collect()
}

/// Everything that compiled code depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    machine: Machine,
    pub(crate) is_async: bool,
    pub(crate) is_compact: bool,
    /// How many of the machine's CPU levels the code may use.
    cpu_level: usize,
    pub(crate) tier: Tier,
}

/// Which compiler made some code. An engine loads only that of its own tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Tier {
    /// Winch, which needs a tenth of the time and gives slower code.
    Baseline,
    /// Cranelift.
    Optimised,
}

/// An architecture, real or interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Machine {
    name: &'static str,
    /// `None` stands for the host.
    triple: Option<&'static str>,
    memory_reservation: u64,
    memory_guard: u64,
    cpu_levels: &'static [CpuLevel],
}

/// 128 TiB of address space has room for full 32-bit memories, which need no bounds checks.
const X86_64: Machine = Machine {
    name: "x86_64",
    triple: Some("x86_64-unknown-linux-gnu"),
    memory_reservation: 4 << 30,
    memory_guard: 32 << 20,
    cpu_levels: cpu::X86_64,
};

/// Systems with 512 GiB of address space are common, so bounds checks are the better choice.
const AARCH64: Machine = Machine {
    name: "aarch64",
    triple: Some("aarch64-unknown-linux-gnu"),
    // A pooled memory cannot outgrow its reservation, so this lets most tasks use the pool.
    memory_reservation: 256 << 20,
    memory_guard: 64 << 10,
    cpu_levels: cpu::AARCH64,
};

/// wasmtime's interpreter, for architectures without a native backend.
const PULLEY64: Machine = Machine {
    name: "pulley64",
    triple: Some("pulley64"),
    memory_reservation: 128 << 20,
    cpu_levels: &[],
    ..AARCH64
};
const PULLEY32: Machine = Machine {
    name: "pulley32",
    triple: Some("pulley32"),
    memory_reservation: 10 << 20,
    ..PULLEY64
};

const OWN_MACHINE: Machine = if cfg!(all(feature = "pulley", target_pointer_width = "64")) {
    PULLEY64
} else if cfg!(any(feature = "pulley", target_pointer_width = "32")) {
    PULLEY32
} else if cfg!(all(target_arch = "x86_64", target_os = "linux", target_env = "musl")) {
    // The code is the same as for glibc, but wasmtime requires the host's exact triple.
    Machine { triple: Some("x86_64-unknown-linux-musl"), ..X86_64 }
} else if cfg!(all(target_arch = "x86_64", target_os = "linux")) {
    X86_64
} else if cfg!(all(target_arch = "aarch64", target_os = "linux", target_env = "musl")) {
    Machine { triple: Some("aarch64-unknown-linux-musl"), ..AARCH64 }
} else if cfg!(all(target_arch = "aarch64", target_os = "linux")) {
    AARCH64
} else {
    Machine { name: std::env::consts::ARCH, triple: None, ..PULLEY64 }
};

impl Target {
    /// The name of the engine that runs its code.
    pub(crate) fn engine(&self) -> String {
        self.engine_in(&format!("wasmtime-{}-{GENERATION}", wasmtime_environ::VERSION))
    }

    /// Its name in the release whose engine names begin with `family`.
    fn engine_in(&self, family: &str) -> String {
        format!(
            "{family}{}{}-{}{}{}",
            if self.is_async { "a" } else { "" },
            if self.is_compact { "c" } else { "" },
            self.machine.name,
            self.cpu_levels().last().map_or("", |level| level.suffix),
            if self.tier == Tier::Baseline { "-winch" } else { "" },
        )
    }

    /// The target of an engine, if this build can compile for it.
    #[cfg(feature = "compiler")]
    pub(crate) fn of_engine(engine: &str) -> Option<Self> {
        targets().find(|target| target.engine() == engine)
    }

    /// The same for baseline code. Skep has tried Winch only on x86-64, with memories that never move.
    pub(crate) fn baseline(&self) -> Option<Self> {
        let is_tried = self.machine.name == X86_64.name && !self.memories_can_move();
        (cfg!(feature = "compiler") && is_tried).then_some(Self { tier: Tier::Baseline, ..*self })
    }

    /// A number for [`Self::engine`].
    pub(crate) fn fingerprint(&self) -> u64 {
        fingerprint(&self.engine())
    }

    pub(crate) fn triple(&self) -> Option<&'static str> {
        self.machine.triple
    }

    /// The address space that is reserved for each linear memory.
    pub(crate) fn memory_reservation(&self) -> u64 {
        if self.is_compact { COMPACT_RESERVATION } else { self.machine.memory_reservation }
    }

    /// Whether a 32-bit memory can outgrow its reservation.
    pub(crate) fn memories_can_move(&self) -> bool {
        self.memory_reservation() < 4 << 30
    }

    /// Whether a task with this memory limit can use all of it in pooled instances.
    pub(crate) fn fits_pool(&self, memory_limit: u64) -> bool {
        !self.memories_can_move() || memory_limit <= self.memory_reservation()
    }

    /// The size of the guard region on either side of a linear memory.
    pub(crate) fn memory_guard(&self) -> u64 {
        if self.is_compact { AARCH64.memory_guard } else { self.machine.memory_guard }
    }

    pub(crate) fn cpu_levels(&self) -> &'static [CpuLevel] {
        &self.machine.cpu_levels[..self.cpu_level]
    }
}

/// A number for an engine's name, which is the same in every release.
pub(crate) fn fingerprint(engine: &str) -> u64 {
    Sha256::digest(engine).iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The engines of a family such as `wasmtime-51.0.2-3`, in groups that a build has as a whole or not
/// at all. Each begins with its lowest CPU level.
#[cfg(feature = "compiler")]
pub(crate) fn engine_groups(family: &str) -> Vec<Vec<String>> {
    let group = |machine, is_async| {
        Vec::from_iter(variants(machine, is_async).map(|target| target.engine_in(family)))
    };
    [X86_64, AARCH64, PULLEY64, PULLEY32].map(|it| [group(it, false), group(it, true)]).concat()
}

/// The fingerprints of this build's targets.
pub(crate) fn fingerprints() -> impl Iterator<Item = u64> {
    targets().chain(OWN.baseline()).map(|target| target.fingerprint())
}

/// Every compiler includes the interpreter's backend.
fn machines() -> impl Iterator<Item = Machine> {
    let native = [X86_64, AARCH64].into_iter().filter(|_| cfg!(feature = "all-arch"));
    let others = native.chain([PULLEY64, PULLEY32]).filter(|other| other.name != OWN_MACHINE.name);
    std::iter::once(OWN_MACHINE).chain(others)
}

fn targets() -> impl Iterator<Item = Target> {
    machines()
        .flat_map(|machine| variants(machine, false).chain(variants(machine, true)))
        .filter(|target| cfg!(feature = "wasi-0-3") || !target.is_async)
}

fn variants(machine: Machine, is_async: bool) -> impl Iterator<Item = Target> {
    (0..=machine.cpu_levels.len()).flat_map(move |cpu_level| {
        let tier = Tier::Optimised;
        [false, true].map(|is_compact| Target { machine, is_async, is_compact, cpu_level, tier })
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_engine_is_found_by_its_name() {
        assert_eq!(Target::of_engine(&OWN.engine()), Some(*OWN));
        assert_eq!(Target::of_engine("wasmtime-47.0.0-1-x86_64"), None);
        assert_eq!(fingerprints().collect::<BTreeSet<_>>().len(), fingerprints().count());
        assert_eq!(OWN.baseline().and_then(|it| Target::of_engine(&it.engine())), None);
    }

    /// Generation 2 compiled preview 1 commands with an adapter that corrupts some programs' memory.
    #[test]
    fn code_of_an_earlier_generation_is_neither_made_nor_kept() {
        let earlier = OWN.engine().replacen(&format!("-{GENERATION}"), "-2", 1);
        assert_eq!(Target::of_engine(&earlier), None);
    }

    #[test]
    fn the_pool_never_lowers_a_memory_limit() {
        let target = |machine| Target { machine, is_compact: false, cpu_level: 0, ..*OWN };
        assert!(target(AARCH64).fits_pool(crate::MEMORY_DEFAULT.0));
        assert!(!target(AARCH64).fits_pool(crate::MEMORY_DEFAULT.0 + 1));
        assert!(target(X86_64).fits_pool(u64::MAX));
    }

    /// Fails when wasmtime is upgraded: the release notes must then ask for a worker upgrade.
    #[test]
    fn only_workers_of_the_same_patch_release_are_served() {
        for machine in compiler_architectures() {
            let find = |version| Target::of_engine(&format!("wasmtime-{version}-3-{machine}"));
            assert!(find("51.0.2").is_some());
            assert_eq!([find("48.0.12"), find("51.0.3")], [None, None]);
        }
    }
}
