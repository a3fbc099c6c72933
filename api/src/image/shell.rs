//! The shell of tasks: a loaded image whose tag is the version of Skep that it belongs to.

use crate::{CodedError, Error, ErrorCode, ErrorKind, Record};

/// The repository of the shell's images. Only images that no stack owns count.
pub const REPOSITORY: &str = "skep-shell";
/// The shell of this version.
pub const IMAGE: &str = concat!("skep-shell:", env!("CARGO_PKG_VERSION"));
/// Its component among an installation's interpreters.
pub const FILE: &str = concat!("shell-", env!("CARGO_PKG_VERSION"), ".wasm");

/// Sent with [`missing`] to a caller that may load the image.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct WantedShell {
    /// The name that the leader needs.
    pub image: String,
}

impl Default for WantedShell {
    fn default() -> Self {
        Self { image: IMAGE.to_owned() }
    }
}

impl Record for WantedShell {
    const KIND: &'static str = "wanted-shell";
}

/// The error of a swarm without this version's shell.
pub fn missing() -> CodedError {
    let message =
        format!("the swarm lacks {IMAGE}, the shell for `exec`, health scripts and entry scripts");
    let version = env!("CARGO_PKG_VERSION");
    let hint = format!("as an administrator, run `skep image shell` once, with Skep {version}");
    let error = Error::new(ErrorKind::FailedPrecondition, message).hint(hint);
    CodedError::new(ErrorCode::ShellMissing, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_keeps_its_json() {
        let json = serde_json::to_string(&WantedShell::default()).unwrap();
        assert_eq!(json, format!(r#"{{"image":"{REPOSITORY}:{}"}}"#, env!("CARGO_PKG_VERSION")));
    }
}
