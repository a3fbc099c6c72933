//! Compiles each component in its own process, within limits.
//!
//! A compiler's needs are not proportional to its input: a function of a few kilobytes can take
//! gigabytes. A node therefore compiles in child processes of its own binary, at most two at a
//! time, each with resource limits and for one component. A program that trusts its components can
//! compile in its own process, and a build without a compiler has the managers compile.

#[cfg(feature = "compiler")]
mod compile;
#[cfg(feature = "compiler")]
mod footprint;
mod limit;
#[cfg(feature = "compiler")]
mod limits;
#[cfg(feature = "compiler")]
mod lines;
#[cfg(feature = "compiler")]
mod pack;
mod precompiled;
#[cfg(feature = "compiler")]
mod process;
mod queue;
#[cfg(feature = "compiler")]
mod reuse;
#[cfg(feature = "compiler")]
pub(crate) mod rewind;
#[cfg(feature = "compiler")]
mod skeleton;
#[cfg(feature = "compiler")]
mod tail_calls;

#[cfg(feature = "compiler")]
pub(crate) use self::compile::{Job, Priority};
pub use self::limit::CompileLimit;
#[cfg(feature = "compiler")]
pub use self::limits::CompileLimits;
pub(crate) use self::precompiled::compile_elsewhere;
pub use self::precompiled::{CompileElsewhere, Compiled};
#[cfg(feature = "compiler")]
pub use self::process::compile_if_asked;
#[cfg(feature = "compiler")]
pub(crate) use self::process::{OWN_BINARY, compile_in_child, knows_engine};
pub(crate) use self::queue::CompileQueue;
#[cfg(feature = "compiler")]
pub(crate) use self::queue::is_large;
#[cfg(feature = "compiler")]
pub(crate) use self::reuse::{Owner, Plan, Planner};

/// Where components are compiled.
#[cfg(feature = "compiler")]
#[derive(Debug, Clone, Copy)]
pub enum Compiler {
    /// In this process, without limits. For trusted components only.
    Inside,
    /// In a child process of the same binary for each component, within these limits. The program's
    /// `main` must begin with [`compile_if_asked`].
    Aside(CompileLimits),
}
