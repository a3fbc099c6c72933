//! Compiled code: its targets, the compiler and the cache.

pub(crate) mod cache;
pub(crate) mod compiler;
pub(crate) mod cpu;
#[cfg(feature = "compiler")]
pub(crate) mod preview1;
pub(crate) mod released;
pub(crate) mod target;
