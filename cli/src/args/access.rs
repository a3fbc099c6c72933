//! The flags of `skep access`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use skep_api::Role;

use super::{ListArgs, Names};

#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// Create an access token (shown once) or a client certificate
    Create(AccessCreate),
    /// List credentials
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Revoke credentials immediately
    #[command(visible_alias = "remove")]
    Rm(Names),
}

#[derive(Debug, Args)]
pub(crate) struct AccessCreate {
    /// Role: viewer (read-only), config (also configs and secrets), operator (also services and
    /// their resources), admin (everything) or provisioner (only creates, suspends and removes
    /// tenants from templates)
    #[arg(long, value_name = "ROLE", value_parser = role)]
    pub(crate) role: Role,
    /// Restrict a provisioner to these tenant templates (default: all)
    #[arg(long = "template", value_name = "NAME", value_delimiter = ',')]
    pub(crate) templates: Vec<String>,
    /// Restrict access to one stack (default: the whole swarm)
    #[arg(long, value_name = "STACK")]
    pub(crate) stack: Option<String>,
    /// Lifetime, such as `30d` or `12h` (default: no expiry)
    #[arg(long, value_name = "DURATION")]
    pub(crate) expires: Option<String>,
    /// Create a client certificate instead of a token, as `cert.pem` and `key.pem` in this
    /// directory
    #[arg(long, value_name = "DIR")]
    pub(crate) cert: Option<PathBuf>,
    /// Credential name (default: random)
    pub(crate) name: Option<String>,
}

fn role(text: &str) -> Result<Role, String> {
    text.parse().map_err(|error: skep_api::Error| error.message)
}
