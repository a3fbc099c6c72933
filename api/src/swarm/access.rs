//! Credentials and roles for API users, other than those of a manager's own socket.

use std::fmt;
use std::str::FromStr;

use crate::{Digest, Error, Id, Meta, Result, Time, excerpt};

/// A user's permissions. From the viewer on, each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Only creates, lists, suspends and removes the tenants of [some templates](AccessSpec::templates).
    Provisioner,
    /// Has read-only access.
    Viewer,
    /// Creates and removes configs and secrets, but cannot edit services.
    Config,
    /// Runs services, and can therefore read any secret that a service can use.
    Operator,
    /// Manages nodes, certificates and credentials.
    Admin,
}

impl Role {
    /// All roles, from the least to the most privileged.
    pub const ALL: [Self; 5] =
        [Self::Provisioner, Self::Viewer, Self::Config, Self::Operator, Self::Admin];

    /// The name in flags and output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Provisioner => "provisioner",
            Self::Viewer => "viewer",
            Self::Config => "config",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|role| role.name() == word).ok_or_else(|| {
            Error::invalid(format!(
                "the role must be viewer, config, operator, admin or provisioner, got `{}`",
                excerpt(word)
            ))
        })
    }
}

/// A credential: a token or a client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// Its id.
    pub id: Id<Access>,
    /// Version and times.
    pub meta: Meta,
    /// Its holder, permissions and expiry.
    pub spec: AccessSpec,
}

/// A credential's holder, permissions and expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessSpec {
    /// The holder's name, which is unique.
    pub name: String,
    /// The holder's role.
    pub role: Role,
    /// The stack to which it is limited, or `None` for swarm-wide access.
    pub stack: Option<String>,
    /// The tenant templates that a provisioner may use; empty for all.
    pub templates: Vec<String>,
    /// The SHA-256 digest of the token, or of the certificate in DER. Only the holder has the
    /// token, and it is too random to recover from its digest.
    pub proof: Digest,
    /// When it expires, if ever.
    pub expires_at: Option<Time>,
}

impl AccessSpec {
    /// Whether a provisioner with this credential manages the tenants of `template`, which is empty
    /// for a tenant without one.
    pub fn allows_template(&self, template: &str) -> bool {
        !template.is_empty()
            && (self.templates.is_empty() || self.templates.iter().any(|own| own == template))
    }
}

/// An entry of the audit log: the changes of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deed {
    /// Its id.
    pub id: Id<Deed>,
    /// Version and times, which say when the request was made.
    pub meta: Meta,
    /// The user and the request's origin.
    pub by: Author,
    /// A description of each change, such as `create service shop_web`.
    pub changes: Vec<String>,
}

/// The author of a change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Author {
    /// The name of the credential, or another description of the caller.
    pub name: String,
    /// The origin as the receiving node saw it: an address, or a local user.
    pub from: String,
    /// The method, such as `DeployStack`.
    pub call: String,
}
