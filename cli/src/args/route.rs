//! The arguments of `skep route`.

use clap::Subcommand;

use super::ListArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum Route {
    /// List routes with their certificates and errors
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Print the root certificate of the local CA
    Ca,
    /// Renew a host's certificate now
    Renew {
        /// The host of a route
        host: String,
    },
}
