//! The continuous backup plan sent to nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Error, Result, Time, excerpt};

/// Tells a node to back up its stores and its chosen volumes. It holds nothing that reads a backup
/// or reaches the target.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupPlan {
    /// The backup set that uploads go to. Generations of another set cannot be continued.
    pub set: String,
    /// The public key that objects are encrypted to.
    pub recipient: String,
    /// When an administrator last asked for a backup of everything.
    pub requested: Time,
    /// The shortest time between two logs of a store, if it is not one second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload_period_secs: Option<u64>,
}

impl BackupPlan {
    /// The service label of the option `backup_volumes`.
    pub const VOLUMES_LABEL: &'static str = "skep.backup_volumes";

    /// The label with which a volume, or a node for all of its volumes, opts out: `skep.backup=false`.
    pub const LABEL: &'static str = "skep.backup";

    /// What the labels of a volume or a node say about backups, if anything.
    pub fn is_wanted_by(labels: &BTreeMap<String, String>) -> Option<bool> {
        labels.get(Self::LABEL)?.parse().ok()
    }

    /// Refuses a value of that label which would have no effect.
    pub fn check_label(labels: &BTreeMap<String, String>) -> Result<()> {
        match labels.get(Self::LABEL).filter(|_| Self::is_wanted_by(labels).is_none()) {
            Some(value) => Err(Error::invalid(format!(
                "label {} must be `true` or `false`, got `{}`",
                Self::LABEL,
                excerpt(value)
            ))),
            None => Ok(()),
        }
    }

    /// The volume names in `backup_volumes`, as the user wrote them.
    pub(crate) fn parse_volumes(value: &str) -> Vec<String> {
        entries(value).map(str::to_owned).collect()
    }

    /// Refuses a value of that option with an entry that cannot be a volume's name.
    pub(crate) fn check_volumes(value: &str) -> Result<()> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        let Some(entry) = entries(value).find(|entry| !entry.bytes().all(is_allowed)) else {
            return Ok(());
        };
        Err(Error::invalid_option(
            Self::VOLUMES_LABEL,
            format!("`{}` must be the name of a volume, such as `uploads`", excerpt(entry)),
        ))
    }
}

fn entries(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}
