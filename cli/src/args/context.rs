//! The flags of `skep context`.

use clap::{Args, Subcommand};

use super::FormatOnly;

#[derive(Debug, Subcommand)]
pub(crate) enum Context {
    /// Save a daemon address (--host) and its TLS files under a name
    Create(ContextSettings),
    /// Change the address, TLS files or description of a context
    Update(ContextSettings),
    /// List contexts
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        format: FormatOnly,
        /// Print only names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Set the current context
    Use {
        /// Context name, or `default` for the local daemon
        name: String,
    },
    /// Print the name of the current context
    Show,
    /// Show context details
    Inspect {
        #[command(flatten)]
        format: FormatOnly,
        /// Context names (default: the current context)
        names: Vec<String>,
    },
    /// Remove contexts
    #[command(visible_alias = "remove")]
    Rm {
        /// Also remove the current context, and ignore contexts that do not exist
        #[arg(short, long)]
        force: bool,
        /// Context names
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ContextSettings {
    /// Description shown by `skep context ls`
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    /// The endpoint in Docker's syntax: host=ADDRESS,ca=FILE,cert=FILE,key=FILE
    #[arg(long, value_name = "ENDPOINT", value_delimiter = ',')]
    pub(crate) docker: Vec<String>,
    /// Context name
    pub(crate) name: String,
}
