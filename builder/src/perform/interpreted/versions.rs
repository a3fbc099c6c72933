//! Whether a Python build takes the release's versions of native packages in place of the project's.
//! `substitutes.py` makes the offer and the replacement.

use crate::diagnostics::{Error, Result};
use crate::perform::Job;

/// A build argument, or a variable of Skep itself.
pub(super) const SETTING: &str = skep_api::variables::SKEP_NATIVE_VERSIONS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Versions {
    Pinned,
    Release,
    /// The project's where they can run, with a note about the setting.
    Unset,
    /// The same, unless the user accepts the release's at the terminal.
    Ask,
}

impl Versions {
    pub(super) fn of(job: &Job<'_>) -> Result<Self> {
        match job.variable(SETTING).unwrap_or_default().as_str() {
            "" if job.may_ask => Ok(Self::Ask),
            "" => Ok(Self::Unset),
            "pinned" => Ok(Self::Pinned),
            "release" => Ok(Self::Release),
            other => {
                Err(Error::new(format!("{SETTING} must be `pinned` or `release`, got `{other}`"))
                    .hint("correct it in `build.args` or in the environment"))
            }
        }
    }

    /// The value of [`SETTING`] for the build's scripts.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Pinned => "pinned",
            Self::Release => "release",
            Self::Unset => "",
            Self::Ask => "ask",
        }
    }
}
