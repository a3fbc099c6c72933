//! Rust's standard library, in which functions that panic on WASI behave as on Linux.
//!
//! `rustc.sh` gives every crate this one under the name `std`. Replacing the functions' symbols
//! instead would fail with link-time optimisation, which inlines their panics.

pub use std::*;

pub mod env {
    pub use std::env::*;
    use std::ffi::OsStr;
    use std::path::PathBuf;

    pub type SplitPaths<'a> = std::vec::IntoIter<PathBuf>;

    pub fn temp_dir() -> PathBuf {
        var_os("TMPDIR").map_or_else(|| "/tmp".into(), PathBuf::from)
    }

    pub fn split_paths<T: AsRef<OsStr> + ?Sized>(paths: &T) -> SplitPaths<'_> {
        Vec::from_iter(paths.as_ref().to_string_lossy().split(':').map(PathBuf::from)).into_iter()
    }
}

pub mod process {
    pub use std::process::*;

    /// A container's first process has this number too.
    pub fn id() -> u32 {
        1
    }
}
