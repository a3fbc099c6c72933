//! The OCI distribution protocol over HTTP.
//!
//! `oci-client` supplies the protocol's types, and its client checks for blobs before a push to an
//! open registry. Every other call of that client, blob streams and uploads included, reads an error
//! response without a limit, and a user can name any registry. It also follows redirects with the
//! credentials attached. A daemon makes those requests here, with bounded reads and one hop at a
//! time. The CLI, where a long response harms only one command, uses `oci-client` in `publisher`.

mod challenge;
pub(crate) mod client;
mod download;
mod gate;
mod mirror;
mod policy;
mod presence;
pub(crate) mod publisher;
mod referrers;
mod retry;
pub(crate) mod session;
mod tls;
mod transport;
pub(crate) mod upload;

use std::path::PathBuf;

/// Registry settings in addition to those of [`ImagesConfig`](crate::ImagesConfig).
#[derive(Debug, Clone, Default)]
pub struct RegistryOptions {
    /// Mirrors, tried in order before their registry: `[REGISTRY=]URL`. The default registry of a
    /// mirror is `docker.io`.
    pub mirrors: Vec<String>,
    /// Directories like Docker's `certs.d`, with a subdirectory for each `host[:port]`.
    pub certificate_dirs: Vec<PathBuf>,
}

impl RegistryOptions {
    /// Reads `certs.d` in `/etc/skep`, in `/etc/docker` and beside Docker's config file.
    pub fn with_standard_certificate_dirs() -> Self {
        let mut dirs = vec![PathBuf::from("/etc/skep/certs.d"), "/etc/docker/certs.d".into()];
        dirs.extend(crate::default_docker_config().map(|file| file.with_file_name("certs.d")));
        Self { certificate_dirs: dirs, ..Self::default() }
    }
}
