//! The arguments of `skep backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::AddressFlags;

#[derive(Debug, Subcommand)]
pub(crate) enum Backups {
    /// Create the key that decrypts backups, and print its public key
    Keygen {
        /// The new file for the key; keep it outside the swarm
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Check a target, and back up the swarm to it from now on
    Enable(Box<BackupEnable>),
    /// Stop making backups; the existing ones stay
    Disable,
    /// Back up everything now, and wait until that is complete
    Now {
        /// Return without waiting
        #[arg(short, long)]
        detach: bool,
        /// How long to wait
        #[arg(long, value_name = "DURATION", default_value = "10m", conflicts_with = "detach")]
        timeout: String,
    },
    /// Show how old each backup is
    Status {
        /// Format the list: `table`, `table TEMPLATE`, `json`, `yaml` or a Go template
        #[arg(long)]
        format: Option<String>,
    },
    /// List what can be restored, and to when
    #[command(visible_alias = "list")]
    Ls(Box<super::BackupList>),
    /// Download the newest backups, and check that they can be restored
    Verify {
        /// The file that `skep backup keygen` wrote
        #[arg(long, value_name = "FILE")]
        key_file: PathBuf,
        /// Keep running, and repeat the check after this time, such as `1d`
        #[arg(long, value_name = "DURATION")]
        every: Option<String>,
    },
    /// Keep the present data of a store or volume whose backups have branched
    ///
    /// The data from before the branch is deleted after one more retention period.
    Accept {
        /// The store or volume, with `@NODE` for that of one node
        name: String,
    },
    /// Save the backup of a volume as a tar archive, for `skep volume import`
    #[command(name = "export-volume")]
    ExportVolume(Box<BackupExportVolume>),
    /// Rebuild a swarm on this empty node, or continue a rebuild
    Restore(Box<BackupRestore>),
    /// Rehearse a rebuild on a temporary node without a network, and report the result
    ///
    /// It needs no daemon, starts no task and writes to no target. TMPDIR must have room for the
    /// swarm's data.
    Drill(Box<BackupDrill>),
    /// State that the swarms this one was restored from are gone for good
    ///
    /// The backups of tenants that were or will be removed here are then deleted from the earlier
    /// sets too, once those have had no upload for three intervals. This cannot be undone.
    #[command(name = "retire-original")]
    RetireOriginal,
}

/// How a bucket is reached.
#[derive(Debug, Clone, Args)]
pub(crate) struct BackupTarget {
    /// `s3://BUCKET/PREFIX`, or an absolute directory
    pub(crate) target: String,
    /// URL of the S3 server (default: Amazon's)
    #[arg(long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Region of the bucket (default us-east-1)
    #[arg(long)]
    pub(crate) region: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupEnable {
    #[command(flatten)]
    pub(crate) target: BackupTarget,
    /// The public key that `skep backup keygen` printed, or a file that contains it
    #[arg(long, value_name = "KEY|FILE")]
    pub(crate) recipient: String,
    /// The secret with the bucket's credentials, as `ACCESS_KEY:SECRET_KEY`
    #[arg(long, value_name = "NAME")]
    pub(crate) secret: Option<String>,
    /// How far back a restore must be possible, such as `30d` (default 7d, or the current value)
    #[arg(long, value_name = "DURATION")]
    pub(crate) retention: Option<String>,
    /// Time between two backups of the state and of volumes (default 1h, or the current value)
    #[arg(long, value_name = "DURATION")]
    pub(crate) interval: Option<String>,
    /// Shortest time between two uploads of a store, up to 1h (default 1s, or the current value)
    #[arg(long, value_name = "DURATION")]
    pub(crate) upload_period: Option<String>,
    /// A tenant's backup space per node, in disk quotas; 0 for no limit (default 4, or the current value)
    #[arg(long, value_name = "FACTOR")]
    pub(crate) tenant_budget: Option<u32>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupExportVolume {
    /// The volume, such as `shop_uploads`
    pub(crate) name: String,
    /// The file that `skep backup keygen` wrote
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// Host name or ID of the node that had the volume, if several did
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Use the last backup before this time, such as `2026-12-27 22:42` or `5 minutes ago`
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupDrill {
    /// `s3://BUCKET/PREFIX`, or an absolute directory (default: the swarm's target)
    pub(crate) target: Option<String>,
    /// URL of the S3 server (default: Amazon's)
    #[arg(long, value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Region of the bucket (default us-east-1)
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// The file that `skep backup keygen` wrote
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// File with the bucket's credentials (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)
    #[arg(long, value_name = "FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
    /// The backup set, if the target holds several for this key
    #[arg(long, value_name = "ID")]
    pub(crate) set: Option<String>,
    /// Rebuild the swarm as it was at this time, such as `2026-12-27 22:42` or `5 minutes ago`
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Give up a store, volume, image or lost node, and continue without it (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) abandon: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BackupRestore {
    #[command(flatten)]
    pub(crate) target: BackupTarget,
    /// The file that `skep backup keygen` wrote
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: PathBuf,
    /// File with the bucket's credentials (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)
    #[arg(long, value_name = "FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
    /// The backup set, if the target holds several for this key
    #[arg(long, value_name = "ID")]
    pub(crate) set: Option<String>,
    /// Restore the swarm as it was at this time, such as `2026-12-27 22:42` or `5 minutes ago`
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Wait this long for the other nodes to join before data and tasks are placed
    #[arg(long, value_name = "DURATION")]
    pub(crate) wait: Option<String>,
    /// Give the data and labels of a lost node to a new one with another host name (repeatable)
    #[arg(long, value_name = "OLD=NEW")]
    pub(crate) replace: Vec<String>,
    /// Give up a store, volume, image or lost node, and continue without it (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) abandon: Vec<String>,
    /// Only the managers are lost: keep the workers and the data on them
    #[arg(long)]
    pub(crate) keep_workers: bool,
    /// Keep credentials, tokens and lent keys even if the backup cannot tell which were revoked
    #[arg(long)]
    pub(crate) keep_credentials: bool,
    #[command(flatten)]
    pub(crate) place: AddressFlags,
}
