//! What only the binaries of earlier releases need.

/// The engines of 0.1.0, 0.2.0 and 0.3.0, whose binaries do not name them.
pub(crate) const UNNAMED_ENGINES: [&str; 3] =
    ["wasmtime-48.0.8-1", "wasmtime-48.0.8-2", "wasmtime-48.0.12-3"];
