//! Registry mirrors.

use crate::ImageError;
use crate::name::{ImageName, excerpt};

/// A registry that has copies of another's images.
#[derive(Clone)]
pub(super) struct Mirror {
    pub(super) registry: String,
    /// The mirror's host, and the path under which it keeps the repositories.
    prefix: String,
    /// The mirror's host, if its URL starts with `http://`.
    pub(super) plain_host: Option<String>,
}

impl Mirror {
    /// Parses `[REGISTRY=]URL`.
    pub(super) fn parse(text: &str) -> Result<Self, ImageError> {
        let host_in = |prefix: &str| ImageName::parse(&format!("{prefix}/x")).ok()?.host;
        let (registry, url) = text.split_once('=').unwrap_or(("docker.io", text));
        let (scheme, prefix) = url.split_once("://").unwrap_or(("https", url));
        let prefix = prefix.trim_end_matches('/').trim_end_matches("/v2").to_owned();
        let registry = host_in(registry).filter(|_| !registry.contains('/'));
        match (registry, scheme, host_in(&prefix)) {
            (Some(registry), "http" | "https", Some(host)) => {
                Ok(Self { registry, prefix, plain_host: (scheme == "http").then_some(host) })
            }
            _ => Err(ImageError::Setting(format!(
                "invalid registry mirror `{}`: expected [REGISTRY=]URL, such as \
                 `ghcr.io=https://mirror.example.com`",
                excerpt(text)
            ))),
        }
    }

    /// The name of an image at this mirror, if it mirrors the image's registry.
    pub(super) fn locate(&self, name: &ImageName) -> Option<ImageName> {
        name.host.as_ref().filter(|host| **host == self.registry)?;
        ImageName { host: None, ..name.clone() }.under(&self.prefix).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_stands_in_for_one_registry() {
        for (mirror, name, expected) in [
            ("https://m.example/", "docker.io/web:1", Some("m.example/library/web:1")),
            ("ghcr.io=m.example/gh", "ghcr.io/me/web:1", Some("m.example/gh/me/web:1")),
            ("https://m.example", "ghcr.io/me/web:1", None),
        ] {
            let found = Mirror::parse(mirror).unwrap().locate(&ImageName::parse(name).unwrap());
            assert_eq!(found.map(|name| name.to_string()).as_deref(), expected);
        }
        for bad in ["", "ftp://m.example", "ghcr.io=", "ghcr.io/me=m.example"] {
            assert!(Mirror::parse(bad).is_err(), "{bad}");
        }
    }
}
