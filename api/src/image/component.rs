//! Static metadata of an image.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

use crate::{Bytes, Workload, capability};

/// A SHA-256 digest, written `sha256:` and 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }

    /// The 64 hex digits alone, as file names use them.
    pub fn hex(&self) -> String {
        use fmt::Write;
        self.0.iter().fold(String::with_capacity(64), |mut text, byte| {
            // Writing to a String cannot fail.
            let _ = write!(text, "{byte:02x}");
            text
        })
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl serde::Serialize for Digest {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Digest {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not a digest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a digest: it must be `sha256:` and 64 hex digits")]
pub struct DigestError(String);

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let bad = || DigestError(text.chars().take(100).collect());
        let hex = text.strip_prefix("sha256:").ok_or_else(bad)?;
        if hex.len() != 64 || !hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(bad());
        }
        let mut raw = [0; 32];
        for (slot, at) in raw.iter_mut().zip((0..64).step_by(2)) {
            *slot = u8::from_str_radix(&hex[at..at + 2], 16).map_err(|_| bad())?;
        }
        Ok(Self(raw))
    }
}

/// How the swarm reaches a task, which follows from its [`TriggerKind`](crate::TriggerKind).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WorkloadKind {
    /// Exports `wasi:cli/run`: runs until it returns.
    Command,
    /// Exports `wasi:http/incoming-handler`, or `wasi:http/handler` of WASI 0.3: is called for each request.
    Http,
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Command => "wasi:cli/command",
            Self::Http => "wasi:http/proxy",
        })
    }
}

/// What an image contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageContent {
    /// Compiled components.
    #[default]
    Compiled,
    /// An interpreter and an app's sources.
    Interpreted,
    /// A static site.
    Site,
}

impl ImageContent {
    /// The content of an image with these [needs](crate::capability::INTERPRETERS).
    pub fn of(needs: &[impl AsRef<str>]) -> Self {
        let marked = needs.iter().find_map(|name| match name.as_ref() {
            capability::INTERPRETERS => Some(Self::Interpreted),
            capability::STATIC_SITES => Some(Self::Site),
            _ => None,
        });
        marked.unwrap_or_default()
    }

    /// Whether it has no sources that a user could edit.
    pub fn is_compiled(&self) -> bool {
        *self == Self::Compiled
    }
}

impl Workload {
    /// The platform of components that use WASI 0.3.
    pub const PLATFORM_0_3: &str = "wasip3";

    /// A workload that needs only this version of core WASI.
    pub fn new(kind: WorkloadKind, wasi: &str) -> Self {
        let (capabilities, content, needs) = Default::default();
        Self { kind, wasi: wasi.to_owned(), capabilities, content, needs }
    }

    /// Whether the image has an interpreter and an app's sources.
    pub fn is_interpreted(&self) -> bool {
        self.content == ImageContent::Interpreted
    }

    /// Whether the image uses WASI 0.3.
    pub fn uses_wasi_0_3(&self) -> bool {
        self.wasi == Self::PLATFORM_0_3
    }

    /// All the [capabilities](crate::capability) that a node needs to run the image. There are none
    /// if its version of WASI is unknown.
    pub fn requirements(&self) -> Vec<&str> {
        if self.wasi.is_empty() {
            return Vec::new();
        }
        let trigger = match self.kind {
            WorkloadKind::Command => "trigger:command",
            WorkloadKind::Http => "trigger:http",
        };
        let others = self.capabilities.iter().map(String::as_str);
        [self.wasi.as_str(), trigger].into_iter().chain(others).collect()
    }
}

/// A capability that a component may need beyond those of every task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Need {
    /// Outgoing or incoming connections.
    Sockets,
    /// Outgoing HTTP requests.
    HttpRequests,
    /// The same in WASI 0.3.
    HttpClient,
}

impl Need {
    /// The capabilities that these imports suggest. The component may never use them.
    pub fn of(imports: &[String]) -> Vec<Self> {
        let has = |prefix: &str| imports.iter().any(|import| import.starts_with(prefix));
        // A preview 1 module gets its sockets from Skep's extension.
        let wanted = |need: &Self| {
            has(need.interface()) || (*need == Self::Sockets && has("skep:preview1@"))
        };
        [Self::Sockets, Self::HttpRequests, Self::HttpClient].into_iter().filter(wanted).collect()
    }

    /// The corresponding import: a package, or one of its interfaces.
    pub fn interface(self) -> &'static str {
        match self {
            Self::Sockets => "wasi:sockets/",
            Self::HttpRequests => "wasi:http/outgoing-handler@",
            Self::HttpClient => "wasi:http/client@",
        }
    }
}

/// `imports wasi:sockets: needs a network`.
impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interface = self.interface().trim_end_matches(['/', '@']);
        write!(f, "imports {interface}: needs a network")
    }
}

/// An image of the local store, as `image ls` and `image inspect` show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageInfo {
    /// The names that point to it, `registry/name:tag`.
    pub tags: Vec<String>,
    /// The digest of its manifest: what a tag resolves to and a task runs.
    pub digest: Digest,
    /// The digest of the component itself.
    pub component: Digest,
    /// The component's size.
    pub size: Bytes,
    /// What kind of workload it is.
    pub kind: WorkloadKind,
    /// What it imports, `wasi:http/types@0.2.3`.
    pub imports: Vec<String>,
    /// What it exports.
    pub exports: Vec<String>,
    /// When it was added to this store, in Unix seconds.
    pub created_secs: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_components_needs_follow_from_its_imports() {
        for (imports, needs) in [
            (&["wasi:filesystem/types@0.2.3", "wasi:http/types@0.2.3"][..], &[][..]),
            (&["wasi:sockets/tcp@0.2.3", "wasi:sockets/udp@0.2.3"], &[Need::Sockets]),
            (&["wasi:http/outgoing-handler@0.2.0"], &[Need::HttpRequests]),
            (
                &["wasi:http/client@0.3.0", "wasi:sockets/types@0.3.0"],
                &[Need::Sockets, Need::HttpClient],
            ),
            (&["wasi_snapshot_preview1"], &[]),
            (&["wasi_snapshot_preview1", "skep:preview1@0.1.0"], &[Need::Sockets]),
        ] {
            let imports: Vec<_> = imports.iter().map(|&import| import.to_owned()).collect();
            assert_eq!(Need::of(&imports), needs, "{imports:?}");
        }
        let text = Need::HttpRequests.to_string();
        assert_eq!(text, "imports wasi:http/outgoing-handler: needs a network");
    }

    #[test]
    fn digests_survive_being_written_and_read() {
        let digest = Digest(std::array::from_fn(|i| i as u8 * 7));
        assert_eq!(digest.to_string().parse(), Ok(digest));
        for bad in
            ["", "sha256:", "md5:00", &"sha256:G".repeat(9), &format!("sha256:{}", "A".repeat(64))]
        {
            assert!(bad.parse::<Digest>().is_err(), "{bad}");
        }
    }
}
