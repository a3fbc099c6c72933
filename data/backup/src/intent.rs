//! What a client asks of `RestoreVolume`.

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

    /// Reads the header.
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
}

#[cfg(test)]
mod tests {
    use super::VolumeIntent::{self, Create, Rebuild, Replace};

    #[test]
    fn a_volume_is_replaced_only_on_request() {
        for (header, intent) in [
            (None, Rebuild),
            (Some("other"), Rebuild),
            (Some("create"), Create),
            (Some("replace"), Replace),
        ] {
            assert_eq!(VolumeIntent::parse(header), intent);
        }
    }
}
