//! Compiling: in a process for each component, with limits.
//!
//! What a compiler needs grows with what it is given, and not always in proportion: a function of a few
//! kilobytes can ask for gigabytes. So a node has components compiled by processes of its own program,
//! two at most, each of which may take so much and no more, and is gone when it is done. Programs that
//! know what they run compile themselves, and a build without a compiler has managers do it.

#[cfg(feature = "compiler")]
mod compile;
#[cfg(feature = "compiler")]
mod footprint;
mod limit;
#[cfg(feature = "compiler")]
mod limits;
mod precompiled;
#[cfg(feature = "compiler")]
mod process;
mod queue;

#[cfg(feature = "compiler")]
pub(crate) use self::compile::{compile, read_component};
pub use self::limit::CompileLimit;
#[cfg(feature = "compiler")]
pub use self::limits::CompileLimits;
pub(crate) use self::precompiled::compile_elsewhere;
pub use self::precompiled::{CompileElsewhere, Compiled};
#[cfg(feature = "compiler")]
pub(crate) use self::process::compile_aside;
#[cfg(feature = "compiler")]
pub use self::process::compile_if_asked;
pub(crate) use self::queue::CompileQueue;

/// Who compiles components.
#[cfg(feature = "compiler")]
#[derive(Debug, Clone, Copy)]
pub enum Compiler {
    /// This process, without limits: for those who know what they run.
    Inside,
    /// A process of the same program for each component, within these limits. The program's `main` has to
    /// begin with [`compile_if_asked`].
    Aside(CompileLimits),
}
