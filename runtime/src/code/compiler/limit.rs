//! The limits that a compilation can exceed.

use std::fmt;
use std::time::Duration;

use skep_api::Bytes;

use crate::code::cache::CODE_CACHE_MAX;
use crate::limits::outcome::spaced;

/// The limit that a compilation exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompileLimit {
    /// Memory.
    Memory(Bytes),
    /// CPU time.
    Cpu(Duration),
    /// Elapsed time.
    Time(Duration),
    /// The size of the compiled code, which is cached on disk.
    Code,
}

impl CompileLimit {
    /// Whether the same component would exceed it again, even on an idle machine.
    #[cfg(feature = "compiler")]
    pub(crate) fn is_lasting(self) -> bool {
        !matches!(self, Self::Time(_))
    }
}

impl fmt::Display for CompileLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(limit) => write!(f, "{} of memory", spaced(*limit)),
            Self::Cpu(limit) => write!(f, "{} s of CPU time", limit.as_secs()),
            Self::Time(limit) => write!(f, "{} s", limit.as_secs()),
            Self::Code => write!(f, "{} for its code", spaced(Bytes(CODE_CACHE_MAX))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_displayed_with_their_units() {
        for (limit, text) in [
            (CompileLimit::Memory(Bytes::mib(512)), "512 MiB of memory"),
            (CompileLimit::Cpu(Duration::from_secs(30)), "30 s of CPU time"),
            (CompileLimit::Time(Duration::from_secs(120)), "120 s"),
            (CompileLimit::Code, "1 GiB for its code"),
        ] {
            assert_eq!(limit.to_string(), text);
        }
    }
}
