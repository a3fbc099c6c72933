//! CPU levels: the instruction set extensions that compiled code may use.
//!
//! Extensions are grouped into a few cumulative levels, so that similar nodes share compiled code and
//! a manager compiles a bounded number of variants.

/// The extensions that a level adds to the level before it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CpuLevel {
    /// Ends the engine name.
    pub(crate) suffix: &'static str,
    /// As `std::arch` names them.
    pub(crate) features: &'static [&'static str],
}

/// The parts of the x86-64 microarchitecture levels that Cranelift uses.
pub(crate) const X86_64: &[CpuLevel] = &[
    CpuLevel { suffix: "+v2", features: &["sse3", "ssse3", "sse4.1", "sse4.2", "popcnt"] },
    CpuLevel { suffix: "+v3", features: &["avx", "avx2", "fma", "bmi1", "bmi2", "lzcnt"] },
    CpuLevel { suffix: "+v4", features: &["avx512f", "avx512dq", "avx512vl"] },
];

pub(crate) const AARCH64: &[CpuLevel] = &[
    CpuLevel { suffix: "+lse", features: &["lse"] },
    CpuLevel { suffix: "+dotprod", features: &["dotprod"] },
];

/// How many of `levels` this CPU supports.
pub(crate) fn detect(levels: &[CpuLevel]) -> usize {
    supported(levels, host_has)
}

fn supported(levels: &[CpuLevel], has: impl Fn(&str) -> bool) -> usize {
    levels.iter().take_while(|level| level.features.iter().all(|feature| has(feature))).count()
}

#[cfg(target_arch = "x86_64")]
fn host_has(feature: &str) -> bool {
    macro_rules! detect {
        ($($name:tt)*) => {
            match feature {
                $($name => std::arch::is_x86_feature_detected!($name),)*
                _ => false,
            }
        };
    }
    detect!("sse3" "ssse3" "sse4.1" "sse4.2" "popcnt" "avx" "avx2" "fma" "bmi1" "bmi2" "lzcnt"
        "avx512f" "avx512dq" "avx512vl")
}

#[cfg(not(target_arch = "x86_64"))]
fn host_has(feature: &str) -> bool {
    match feature {
        #[cfg(target_arch = "aarch64")]
        "lse" => std::arch::is_aarch64_feature_detected!("lse"),
        #[cfg(target_arch = "aarch64")]
        "dotprod" => std::arch::is_aarch64_feature_detected!("dotprod"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_extension_rules_out_its_level_and_all_higher_ones() {
        for (missing, levels) in [("popcnt", 0), ("fma", 1), ("avx512vl", 2), ("none", 3)] {
            assert_eq!(supported(X86_64, |feature| feature != missing), levels, "{missing}");
        }
    }
}
