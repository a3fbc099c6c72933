//! The settings of web servers and proxies: where they send requests, and whom they keep out.

pub(crate) mod access;
pub(crate) mod candidates;
mod conditions;
pub(crate) mod doubts;
pub(crate) mod nginx;
pub(crate) mod routes;
pub(crate) mod servers;
#[cfg(test)]
mod tests;
pub(crate) mod traefik;

const HOST: &str = "localhost";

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
