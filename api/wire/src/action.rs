//! The words with which clients show an action, as in `Creating service web`.

use std::fmt;

use crate::pb::{ActionKind, ActionVerb};

impl fmt::Display for ActionVerb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "Creating",
            Self::Update => "Updating",
            Self::Remove => "Removing",
        })
    }
}

impl fmt::Display for ActionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Other => "object",
        })
    }
}
