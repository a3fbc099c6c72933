//! The arguments of `skep store`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Subcommand;

use super::{Inspect, ListArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum Store {
    /// List the swarm's stores
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show the home node, copies, size and services of stores
    Inspect(Inspect),
    /// Run SQL in a store's database
    ///
    /// Several statements run in one transaction, unless the script has its own `BEGIN`, or a
    /// statement that cannot be part of one, such as `VACUUM` or `PRAGMA foreign_keys`. The script
    /// stops at its first error.
    Sql(StoreSql),
    /// Print the value of a key
    Get {
        /// The store, such as `shop/default`
        name: String,
        /// The key
        key: String,
    },
    /// Set or delete a key
    Set(StoreSet),
    /// List the keys of a store
    Keys {
        /// List only the keys that begin with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// Format each key: `json`, `yaml` or a Go template, such as `{{.Key}}`
        #[arg(long)]
        format: Option<String>,
        /// The store, such as `shop/default`
        name: String,
    },
    /// Save a store as one SQLite file
    Export {
        /// Write to a new file instead of standard output
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Save a damaged store too, although `import` may refuse the file
        #[arg(long)]
        no_check: bool,
        /// The store, such as `shop/default`
        name: String,
    },
    /// Create a store from an export or any SQLite database
    Import {
        /// Replace the data of an existing store
        #[arg(short, long)]
        force: bool,
        /// The home node (default: the current home, or else the leader)
        #[arg(long)]
        node: Option<String>,
        /// The store, such as `shop/default`
        name: String,
        /// The file, a store's directory, or `-` for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
    },
    /// Restore a store from the continuous backup
    Restore(Box<RestoreStore>),
    /// Create an empty store, even if a node may hold earlier data of that name
    Create {
        /// The home node (default: the leader)
        #[arg(long)]
        node: Option<String>,
        /// The store, such as `shop/default`
        name: String,
    },
    /// Move a store to another node while it is in use
    Move {
        /// The store, such as `shop/default`
        name: String,
        /// The new home node
        node: String,
    },
    /// Make an unclaimed copy a store's data
    Adopt {
        /// The copy's node or ID, if there are several
        #[arg(long, value_name = "NODE|ID")]
        from: Option<String>,
        /// Use the copy even if the store has data, which then stays as a copy
        #[arg(short, long)]
        force: bool,
        /// The store, such as `shop/default`
        name: String,
    },
    /// Restart replicated stores from one copy, after most of their nodes were lost
    ///
    /// Writes that only the lost nodes had are gone. Make sure that those nodes are off: if they
    /// still form a majority, writes that they accept are discarded.
    Recover {
        /// The node whose copy is used (default: the most recent copy on an available node)
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
        /// Accept that the last writes may be lost
        #[arg(short, long)]
        force: bool,
    },
    /// Remove stores and their data
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove a store even if services use it, its home node is down, or its last writes cannot be backed up
        #[arg(short, long)]
        force: bool,
        /// The stores, or the IDs of unclaimed copies
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreStore {
    /// Restore the data as of this time (2026-01-02T15:04:05Z) or this long ago (10m) (default: the latest)
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// The file that `skep backup keygen` wrote
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// Replace the data of an existing store
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Do not back up the data that is replaced, so that the restore cannot be undone
    #[arg(long)]
    pub(crate) no_save: bool,
    /// The home node (default: the current home, or else the leader)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Restore into a store of this name, and leave the original as it is
    #[arg(long = "as", value_name = "NEW_NAME")]
    pub(crate) new_name: Option<String>,
    #[command(flatten)]
    pub(crate) origin: super::BackupOrigin,
    /// The store, such as `shop/default`
    pub(crate) name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StoreSql {
    /// Read the script from a file, or from standard input for `-`
    #[arg(short, long, value_name = "FILE", conflicts_with = "sql")]
    pub(crate) file: Option<PathBuf>,
    /// Format each row: `table`, `json`, `yaml` or a Go template
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// The store, such as `shop/default`
    pub(crate) name: String,
    /// One or more statements (default: standard input)
    #[arg(allow_hyphen_values = true)]
    pub(crate) sql: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StoreSet {
    /// Read the value from a file, or from standard input for `-`
    #[arg(short, long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) file: Option<PathBuf>,
    /// Delete the key
    #[arg(long, conflicts_with_all = ["file", "value"])]
    pub(crate) delete: bool,
    /// The store, such as `shop/default`
    pub(crate) name: String,
    /// The key
    pub(crate) key: String,
    /// The value
    #[arg(allow_negative_numbers = true, required_unless_present_any = ["file", "delete"])]
    pub(crate) value: Option<OsString>,
}
