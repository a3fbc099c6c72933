//! What a client asks of `RestoreVolume`. The released request has no field for it.

use skep_api::levels::VOLUME_REPLACE_LEVEL;
use skep_api::{Error, ErrorKind, Result};

/// Why a client sends a volume's archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeIntent {
    /// A rebuild waits for this volume of a lost node.
    Rebuild,
    /// The named node has no such volume.
    Create,
    /// The user has agreed to lose the files that the named node has.
    Replace,
}

impl VolumeIntent {
    /// The key in the request's metadata.
    pub const HEADER: &'static str = "skep-restore";

    /// Reads the header, which released clients do not send.
    pub fn parse(header: Option<&str>) -> Self {
        let named = [Self::Create, Self::Replace].into_iter().find(|it| Some(it.name()) == header);
        named.unwrap_or(Self::Rebuild)
    }

    /// The header's value.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rebuild => "rebuild",
            Self::Create => "create",
            Self::Replace => "replace",
        }
    }

    /// Refuses what a node with this feature level would get wrong.
    pub fn check(self, host: &str, level: u32) -> Result<()> {
        if self != Self::Replace || level >= VOLUME_REPLACE_LEVEL {
            return Ok(());
        }
        let message =
            format!("node {host} runs Skep 0.3.0 or older, which cannot replace a volume");
        Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("upgrade the node, or restore the volume with `--as NEW_NAME`"))
    }
}

#[cfg(test)]
mod tests {
    use super::VolumeIntent::{self, Create, Rebuild, Replace};

    #[test]
    fn a_volume_is_replaced_only_on_request_and_not_by_a_released_node() {
        for (header, intent, suits_released) in [
            (None, Rebuild, true),
            (Some("other"), Rebuild, true),
            (Some("create"), Create, true),
            (Some("replace"), Replace, false),
        ] {
            assert_eq!(VolumeIntent::parse(header), intent);
            assert_eq!(intent.check("n1", 6).is_ok(), suits_released);
            intent.check("n1", 7).unwrap();
        }
    }
}
