//! The shell of tasks: a loaded image whose tag is the version of Skep that it belongs to.

use crate::{Error, ErrorKind};

/// The repository of the shell's images. Only images that no stack owns count.
pub const REPOSITORY: &str = "skep-shell";
/// The shell of this version.
pub const IMAGE: &str = concat!("skep-shell:", env!("CARGO_PKG_VERSION"));
/// Its component among an installation's interpreters.
pub const FILE: &str = concat!("shell-", env!("CARGO_PKG_VERSION"), ".wasm");

/// The error of a swarm without this version's shell.
pub fn missing() -> Error {
    let message =
        format!("the swarm lacks {IMAGE}, the shell for `exec`, health scripts and entry scripts");
    let version = env!("CARGO_PKG_VERSION");
    let hint = format!("as an administrator, run `skep image shell` once, with Skep {version}");
    Error::new(ErrorKind::FailedPrecondition, message).hint(hint)
}
