//! The arguments of `skep restore` and `skep backup ls`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{BackupRestore, Waiting};

#[derive(Debug, Subcommand)]
pub(crate) enum Restore {
    /// Restore a store, or save it as a SQLite file
    Store(Box<RestoreData>),
    /// Restore a volume, or save it as a tar archive
    Volume(Box<RestoreData>),
    /// Restore a stack with its secrets, configs and data, even after its removal
    Stack(Box<RestoreStack>),
    /// Rebuild a swarm on this empty node, or continue a rebuild
    Swarm(Box<BackupRestore>),
}

/// Where backups are read.
#[derive(Debug, Args)]
pub(crate) struct BackupOrigin {
    /// Read this target directly: `s3://BUCKET/PREFIX`, or an absolute directory
    #[arg(long, value_name = "TARGET", requires = "key_file")]
    pub(crate) from: Option<String>,
    /// URL of the S3 server (default: Amazon's)
    #[arg(long, value_name = "URL", requires = "from")]
    pub(crate) endpoint: Option<String>,
    /// Region of the bucket (default us-east-1)
    #[arg(long, requires = "from")]
    pub(crate) region: Option<String>,
    /// File with the bucket's credentials (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) credentials_file: Option<PathBuf>,
    /// The backup set, if the target holds several for this key
    #[arg(long, value_name = "ID", requires = "from")]
    pub(crate) set: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreFlags {
    /// The file that `skep backup keygen` wrote
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// The time to restore, such as `2026-12-27 22:42` or `5 minutes ago` (default: the latest)
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Replace existing data without asking
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Do not back up the data that is replaced, so that the restore cannot be undone
    #[arg(long)]
    pub(crate) no_save: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) origin: BackupOrigin,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreData {
    /// The name that `skep backup ls` shows
    pub(crate) name: String,
    /// Restore under this name, and leave the original as it is
    #[arg(long = "as", value_name = "NEW_NAME")]
    pub(crate) new_name: Option<String>,
    /// The node that gets the data (default: the one that has or had it)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Write a file instead, or standard output for `-`; with `--from`, this needs no swarm
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["new_name", "node"])]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) flags: RestoreFlags,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreStack {
    /// The stack
    pub(crate) name: String,
    /// With `--to`: keep the stores and volumes that still exist as they are
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// Undo the restore that printed this `--to`: keep the volumes that it did not replace
    #[arg(long, requires = "to", conflicts_with = "keep_data")]
    pub(crate) undo: bool,
    /// Continue without this offline node, or this store, volume or image if it cannot be restored
    /// (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) abandon: Vec<String>,
    #[command(flatten)]
    pub(crate) flags: RestoreFlags,
    #[command(flatten)]
    pub(crate) waiting: Waiting,
}

#[derive(Debug, Args)]
pub(crate) struct BackupList {
    /// List each backup of this store, volume or stack, or of `swarm`
    pub(crate) name: Option<String>,
    /// The file that `skep backup keygen` wrote; with it, stacks are listed too
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Format the list: `table`, `table TEMPLATE`, `json`, `yaml` or a Go template
    #[arg(long)]
    pub(crate) format: Option<String>,
    #[command(flatten)]
    pub(crate) origin: BackupOrigin,
}
