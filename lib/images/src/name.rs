//! Names of images: `[host[:port]/]repository[:tag][@digest]`.
//!
//! The grammar is Docker's, but a name without a host never defaults to `docker.io`.

use std::fmt;

use skep_api::{Digest, Reference};

use crate::ImageError;

/// The longest accepted name. Docker's parts add up to less.
const NAME_MAX: usize = 1024;

/// The tag of a name that gives neither a tag nor a digest.
const TAG_DEFAULT: &str = "latest";

/// A parsed name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageName {
    /// `ghcr.io`, `localhost:5000`; none means the local store.
    pub(crate) host: Option<String>,
    /// `me/web`.
    pub(crate) repository: String,
    /// `1.0`.
    pub(crate) tag: Option<String>,
    /// The digest after the `@`.
    pub(crate) digest: Option<Digest>,
}

impl ImageName {
    /// Reads a name as a user wrote it; one with neither a tag nor a digest gets `latest`.
    pub(crate) fn parse(text: &str) -> Result<Self, ImageError> {
        let bad = |reason: String| ImageError::Name { name: excerpt(text), reason };
        if text.len() > NAME_MAX {
            return Err(bad(format!("it is longer than {NAME_MAX} bytes")));
        }
        let reference = Reference::parse(text).ok_or_else(|| bad(explain(text)))?;
        if reference.name_bytes() > Reference::NAME_BYTES_MAX {
            let max = Reference::NAME_BYTES_MAX;
            return Err(bad(format!("repository name must not be more than {max} characters")));
        }
        let digest = reference.digest.map(str::parse).transpose();
        let digest: Option<Digest> =
            digest.map_err(|e: skep_api::DigestError| bad(e.to_string()))?;
        let tag = reference.tag.or(digest.is_none().then_some(TAG_DEFAULT));
        let (host, repository) = match (reference.host, reference.path) {
            // Here the names that Docker gives its own registry apply: the user wrote them.
            (Some("docker.io" | "index.docker.io"), path) => {
                let dir = if path.contains('/') { "" } else { "library/" };
                (Some("docker.io".to_owned()), format!("{dir}{path}"))
            }
            (host, path) => (host.map(str::to_owned), path.to_owned()),
        };
        Ok(Self { host, repository, tag: tag.map(str::to_owned), digest })
    }

    /// The name a tag is kept under: host, repository and tag.
    pub(crate) fn tagged(&self) -> Option<String> {
        let tag = self.tag.as_ref()?;
        Some(Self { tag: Some(tag.clone()), digest: None, ..self.clone() }.to_string())
    }

    /// The same name pinned to a digest.
    pub(crate) fn pinned(&self, digest: Digest) -> String {
        Self { digest: Some(digest), ..self.clone() }.to_string()
    }

    /// The same name at the default registry, `ghcr.io/me` in front.
    pub(crate) fn under(&self, prefix: &str) -> Result<Self, ImageError> {
        Self::parse(&format!("{}/{self}", prefix.trim_end_matches('/')))
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(host) = &self.host {
            write!(f, "{host}/")?;
        }
        f.write_str(&self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        if let Some(digest) = &self.digest {
            write!(f, "@{digest}")?;
        }
        Ok(())
    }
}

/// Why a name does not match the grammar.
fn explain(text: &str) -> String {
    if text.is_empty() {
        return "repository name must have at least one component".to_owned();
    }
    if let Some(lower) = Reference::parse(&text.to_ascii_lowercase()) {
        let start = lower.host.map_or(0, |host| host.len() + 1);
        let path = &text[start..start + lower.path.len()];
        return format!("repository name ({path}) must be lowercase");
    }
    format!(
        "it must be `[HOST[:PORT]/]NAME[:TAG][@sha256:DIGEST]`; without a tag it means `{TAG_DEFAULT}`"
    )
}

/// Truncates input for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

    #[test]
    fn names_are_read_by_dockers_rules_without_its_default_registry() {
        let pinned = format!("localhost/web:1@{DIGEST}");
        let by_digest = format!("127.0.0.1:5000/a/web@{DIGEST}");
        let table = [
            // text, host, repository, tag, shown
            ("web", None, "web", Some("latest"), "web:latest"),
            ("web:1.0", None, "web", Some("1.0"), "web:1.0"),
            ("me/web", None, "me/web", Some("latest"), "me/web:latest"),
            ("ghcr.io/me/web:x", Some("ghcr.io"), "me/web", Some("x"), "ghcr.io/me/web:x"),
            ("test.com:5000", None, "test.com", Some("5000"), "test.com:5000"),
            ("host:5000/web", Some("host:5000"), "web", Some("latest"), "host:5000/web:latest"),
            ("[::1]:5000/web", Some("[::1]:5000"), "web", Some("latest"), "[::1]:5000/web:latest"),
            (
                "docker.io/redis",
                Some("docker.io"),
                "library/redis",
                Some("latest"),
                "docker.io/library/redis:latest",
            ),
            (&pinned, Some("localhost"), "web", Some("1"), &pinned),
            (&by_digest, Some("127.0.0.1:5000"), "a/web", None, &by_digest),
        ];
        for (text, host, repository, tag, shown) in table {
            let name = ImageName::parse(text).expect(text);
            assert_eq!(name.host.as_deref(), host, "{text}");
            assert_eq!(name.repository, repository, "{text}");
            assert_eq!(name.tag.as_deref(), tag, "{text}");
            assert_eq!(name.to_string(), shown, "{text}");
        }
    }

    #[test]
    fn an_invalid_name_is_refused_with_the_reason() {
        let long = "a".repeat(300);
        let longer = "a".repeat(3000);
        for (text, reason) in [
            ("", "at least one component"),
            ("Web:1", "repository name (Web) must be lowercase"),
            ("ghcr.io/Me/web", "repository name (Me/web) must be lowercase"),
            ("web:", "it must be"),
            ("a b", "it must be"),
            ("web@sha256:12", "it must be"),
            ("[::1]:99999/web", "it must be"),
            (long.as_str(), "255 characters"),
            (longer.as_str(), "1024 bytes"),
        ] {
            let error = ImageName::parse(text).expect_err(text).to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn a_default_registry_goes_in_front() {
        let name = ImageName::parse("web:1").expect("a name");
        assert_eq!(name.under("ghcr.io/me/").expect("a name").to_string(), "ghcr.io/me/web:1");
    }
}
