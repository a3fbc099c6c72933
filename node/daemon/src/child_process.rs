//! The entry point of the processes that a daemon starts from its own binary.

use std::process::ExitCode;

/// Compiles a component or runs a tenant's tasks if the daemon started this process for that, and
/// returns its exit code. A program that runs a node must call this first in `main`.
pub fn compile_if_asked() -> Option<ExitCode> {
    #[cfg(feature = "compiler")]
    if let Some(code) = skep_runtime::compile_if_asked() {
        return Some(code);
    }
    skep_worker::run_tenant_if_asked()
}
