//! The typed parts of an error. They are set where the fault is found, and gRPC carries them.

/// The cause of an [`Error`](crate::Error), for callers that need more than its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// The node is not in the store: it was removed, or never joined.
    NodeNotFound,
    /// The caller's certificate belongs to a removed node.
    NodeRemoved,
    /// A Raft group has removed the member.
    MemberRemoved,
    /// The manager predates the gRPC method.
    UnknownMethod,
    /// The manager waits for its unlock key.
    Locked,
    /// Services use the store.
    StoreInUse,
    /// An image that is to be removed has several names.
    SeveralNames,
    /// An image does not exist.
    NoSuchImage,
    /// The request has a [`Danger`](crate::Danger) that the user has not accepted.
    Danger,
}

impl ErrorCode {
    /// Every code.
    pub const ALL: &'static [Self] = &[
        Self::NodeNotFound,
        Self::NodeRemoved,
        Self::MemberRemoved,
        Self::UnknownMethod,
        Self::Locked,
        Self::StoreInUse,
        Self::SeveralNames,
        Self::NoSuchImage,
        Self::Danger,
    ];

    /// Its name on the wire, which nodes of every protocol read.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NodeNotFound => "node-not-found",
            Self::NodeRemoved => "node-removed",
            Self::MemberRemoved => "member-removed",
            Self::UnknownMethod => "unknown-method",
            Self::Locked => "locked",
            Self::StoreInUse => "store-in-use",
            Self::SeveralNames => "several-names",
            Self::NoSuchImage => "no-such-image",
            Self::Danger => "danger",
        }
    }
}

/// A value for the receiver of an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ErrorDetail {
    /// An administrator can raise this quota of the tenant.
    RaiseQuota(String),
    /// An administrator can change this setting of the tenant.
    ChangePolicy(String),
    /// The request may succeed after this many seconds.
    RetryAfter(u64),
    /// A service option's value is invalid.
    InvalidOption {
        /// The option's name, as under `x-skep`.
        name: String,
        /// The rule that the value breaks.
        rule: String,
    },
    /// The key of a service that is at fault, as compose files name it: `deploy.resources`.
    Setting(String),
    /// The leader needs the shell under this image name, and the caller may load it.
    WantedShell(String),
}

/// What the managers' refusal of a stack is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A network, by name.
    Network(String),
    /// A published port.
    Port(u16),
    /// An object that the stack defines.
    Object {
        /// `service`, `network`, `secret` or `config`.
        kind: String,
        /// Its name in the swarm.
        name: String,
    },
}
