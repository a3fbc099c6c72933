//! The settings of web servers and proxies: where they send requests, and whom they keep out.

pub(crate) mod access;
mod nginx;
pub(crate) mod others;
pub(crate) mod routes;
pub(crate) mod site;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;

use regex::bytes::Regex;
use skep_api::site_rules::spellings;

use crate::diagnostics::Origin;

const HOST: &str = "localhost";

/// A setting that a site does not reproduce.
#[derive(Clone)]
pub(crate) struct Finding {
    pub(crate) origin: Origin,
    pub(crate) text: String,
    /// The setting as it is written. It may have a password, and is never shown.
    pub(crate) source: String,
    /// With these, it matters only if the site has a file at such a path.
    pub(crate) paths: Option<Regex>,
}

impl Finding {
    pub(crate) fn new(origin: Origin, text: impl Into<String>, source: impl Into<String>) -> Self {
        Self { origin, text: text.into(), source: source.into(), paths: None }
    }

    /// Whether it concerns a path at which a site serves the file.
    pub(crate) fn covers(&self, file: &str) -> bool {
        let matches = |it: &Regex| spellings(file).iter().any(|path| it.is_match(path.as_bytes()));
        self.paths.as_ref().is_none_or(matches)
    }
}

/// Whether the word is in the list, in which a final `*` stands for any end.
pub(crate) fn is_listed(list: &str, word: &str) -> bool {
    let mut all = list.split_whitespace();
    all.any(|it| it.strip_suffix('*').map_or(it == word, |start| word.starts_with(start)))
}

/// Where requests go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) host: String,
    /// Without a final slash.
    pub(crate) path: String,
    pub(crate) service: String,
    pub(crate) port: u16,
    pub(crate) strips_path: bool,
}

impl Rule {
    /// `address` is `NAME` or `NAME:PORT`.
    pub(crate) fn new(path: &str, address: &str, strips_path: bool) -> Self {
        let (name, port) = address.split_once(':').unwrap_or((address, ""));
        let (path, port) = (path.trim_end_matches('/').to_owned(), port.parse().unwrap_or(80));
        let strips_path = strips_path && !path.is_empty();
        Self { host: HOST.to_owned(), path, service: name.to_owned(), port, strips_path }
    }
}

pub(crate) fn is_prefix(path: &str) -> bool {
    path.starts_with('/')
        && path.chars().all(|it| it.is_ascii_alphanumeric() || "/-_.".contains(it))
}

/// After the word `proxy`, each quoted path belongs to the next quoted URL.
pub(crate) fn of_development_server(source: &str) -> Vec<Rule> {
    let rest = source.split_once("roxy").unwrap_or_default().1;
    let (mut rules, mut path) = (Vec::<Rule>::new(), None);
    for part in rest.split(['\'', '"', '`']).map(|it| it.trim_start_matches('^')) {
        if let Some(url) = part.strip_prefix("http://") {
            rules.extend(path.take().map(|path| Rule::new(path, url.trim_end_matches('/'), false)));
        } else if is_prefix(part) {
            path = Some(part);
        } else if let Some(last) = rules.last_mut().filter(|_| part.contains("ewrite")) {
            last.strips_path = true;
        }
    }
    rules
}
