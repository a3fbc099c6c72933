//! The arguments of `skep route`.

use clap::Subcommand;

use super::ListArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum Route {
    /// List routes with their options, certificates and errors
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Print the root certificate of the local CA
    Ca,
    /// Renew a host's certificate now
    Renew {
        /// The host of a route
        host: String,
    },
    /// Answer a route's requests with 503 and a page, while its tasks keep running
    #[command(subcommand)]
    Maintenance(Maintenance),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Start maintenance, until it is turned off or the stack is deployed again
    On {
        /// A host with an optional path; the routes below that path are included
        route: String,
        /// The text of the page
        #[arg(long, value_name = "TEXT")]
        message: Option<String>,
        /// When clients should try again, such as 10m
        #[arg(long, value_name = "DURATION")]
        retry_after: Option<String>,
        /// An address or network whose clients still reach the service
        #[arg(long, value_name = "NETWORK")]
        allow_from: Vec<String>,
    },
    /// End maintenance
    Off {
        /// A host with an optional path; the routes below that path are included
        route: String,
    },
}
