//! How a daemon divides its file descriptors.

/// The shares of `RLIMIT_NOFILE` that tasks and their clients may use. The remaining quarter is
/// reserved for the API, Raft, the mesh and the node's own files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorShares {
    /// Listening sockets of published ports.
    pub published_ports: usize,
    /// Client connections to published ports.
    pub ingress: usize,
    /// Sockets that leave the swarm.
    pub egress: usize,
    /// Files that tasks hold open.
    pub files: usize,
}

impl DescriptorShares {
    /// The limit that is assumed where the system sets none: Linux's default ceiling.
    const LIMIT_MAX: u64 = 1 << 20;

    /// Divides `limit`, the soft `RLIMIT_NOFILE`.
    pub fn of(limit: Option<u64>) -> Self {
        let all = limit.unwrap_or(Self::LIMIT_MAX).min(Self::LIMIT_MAX) as usize;
        Self { published_ports: all / 8, ingress: all / 4, egress: all / 4, files: all / 8 }
    }
}
