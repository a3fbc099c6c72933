//! The registries that a tenant may make a node contact.

use reqwest::Url;

use super::client::host_of;
use crate::ImageError;
use crate::name::{ImageName, excerpt};

/// Entries of the form `HOST[:PORT][/PREFIX]`.
#[derive(Debug, Clone)]
pub(crate) struct Policy(pub(super) Vec<String>);

impl Policy {
    /// Refuses a repository that no entry covers. An empty one stands for a login.
    pub(crate) fn check(&self, name: &ImageName) -> Result<(), ImageError> {
        let (host, path) = (name.host.as_deref().unwrap_or_default(), &name.repository);
        let covers = |prefix: &str| {
            prefix.is_empty()
                || path.is_empty()
                || format!("{path}/").starts_with(&format!("{prefix}/"))
        };
        if self.prefixes(host).any(covers) {
            return Ok(());
        }
        let allowed = if self.0.is_empty() { "none".to_owned() } else { self.0.join(", ") };
        Err(ImageError::NotAllowed {
            registry: host.to_owned(),
            repository: path.clone(),
            allowed: excerpt(&allowed),
        })
    }

    /// Refuses a redirect or a token service of `registry` on a host that no entry names.
    pub(super) fn check_url(&self, registry: &str, url: &Url) -> Result<(), String> {
        let host = host_of(url);
        let is_hub = registry == "docker.io"
            && matches!(host.as_str(), "registry-1.docker.io" | "auth.docker.io");
        if is_hub || same_host(registry, &host) || self.prefixes(&host).next().is_some() {
            return Ok(());
        }
        Err(format!(
            "it refers to `{}`, which is not among the tenant's registries",
            excerpt(&host)
        ))
    }

    fn prefixes(&self, host: &str) -> impl Iterator<Item = &str> {
        let entries = self.0.iter().map(|entry| entry.split_once('/').unwrap_or((entry, "")));
        entries.filter(move |(named, _)| same_host(named, host)).map(|(_, prefix)| prefix)
    }
}

fn same_host(a: &str, b: &str) -> bool {
    a.trim_end_matches(":443").eq_ignore_ascii_case(b.trim_end_matches(":443"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_covers_one_host_and_whole_path_segments() {
        let policy = Policy(vec!["r.example/shop".to_owned(), "lab.example:5000".to_owned()]);
        for (name, allowed) in [
            ("r.example/shop", true),
            ("r.example:443/shop/web", true),
            ("r.example/shopping/web", false),
            ("r.example:444/shop/web", false),
            ("r.example.other.example/shop/web", false),
            ("lab.example:5000/any", true),
            ("lab.example/any", false),
        ] {
            assert_eq!(policy.check(&ImageName::parse(name).unwrap()).is_ok(), allowed, "{name}");
        }
    }
}
