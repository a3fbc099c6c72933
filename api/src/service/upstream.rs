//! Upstreams: HTTP APIs that a node serves to a task under a local name, with a key that the task
//! cannot read. Errors repeat no URL and no header, because a user may have put the key there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Error, Id, Result, Secret, ServerAddress, excerpt};

/// Each is repeated in the grant of every task.
const UPSTREAMS_MAX: usize = 16;
const RULES_MAX: usize = 32;
const TEXT_BYTES_MAX: usize = 512;
/// A shorter key would be masked in ordinary text, and servers refuse a longer header.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 8..=8192;
/// Without `TRACE`, which returns the request, and `CONNECT`.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
/// The headers that frame or address a request.
const RESERVED_HEADERS: [&str; 6] =
    ["accept-encoding", "connection", "content-length", "host", "transfer-encoding", "upgrade"];

/// One entry of the option `upstreams`, or of an invitation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Upstream {
    /// The host name in the task.
    pub name: String,
    /// The URL to which a request's path is appended.
    pub url: String,
    /// The name of the secret. Its newest version applies.
    pub secret: String,
    /// `NAME` or `NAME: SCHEME`; empty for a bearer token.
    pub header: String,
    /// Rules of the form `[METHOD ]PATH`; empty for every request, or for none if it is lent.
    pub allow: Vec<String>,
    /// Set if an invitation lends it.
    pub budget: Option<RequestBudget>,
}

/// How many requests the visitors of an invitation may send to an upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestBudget {
    pub each: u64,
    pub total: u64,
}

/// An upstream of one task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamGrant {
    pub upstream: Upstream,
    /// The current version of its secret, if it has one.
    pub key: Option<Id<Secret>>,
}

impl Upstream {
    pub const LABEL: &'static str = "skep.upstreams";

    /// Parses the label's value.
    pub fn parse_all(text: &str) -> Result<Vec<Self>> {
        let entries: BTreeMap<String, BTreeMap<String, Value>> = serde_json::from_str(text)
            .map_err(|_| {
                let example = r#"{"api": {"url": "https://api.example.com", "secret": "api_key"}}"#;
                Error::invalid_option(Self::LABEL, format!("must be a mapping like `{example}`"))
            })?;
        let mut all = Vec::new();
        for (name, fields) in entries {
            let mut upstream = Self { name, ..Self::default() };
            for (key, value) in &fields {
                let values = match value {
                    Value::Array(list) if key == "allow" && !list.is_empty() => list.as_slice(),
                    single => std::slice::from_ref(single),
                };
                for value in values {
                    // No key accepts a blank, so another type gets the rule of its key.
                    upstream.set(key, value.as_str().unwrap_or(" "))?;
                }
            }
            all.push(upstream);
        }
        Self::check_all(&all).map(|()| all)
    }

    /// Sets a key, or adds a rule. [`Self::check_all`] checks the texts.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let (count, text) = (value.parse::<u64>(), value.to_owned());
        let count = count.map_err(|_| {
            self.invalid(&format!("`{key}` must be a number of requests, such as 100"))
        });
        match (key, &mut self.budget) {
            ("url", _) => self.url = value.trim_end_matches('/').to_owned(),
            ("secret", _) => self.secret = text,
            ("header", _) => self.header = text,
            ("allow", _) => self.allow.push(text),
            ("requests", Some(budget)) => budget.each = count?,
            ("total", Some(budget)) => budget.total = count?,
            _ => {
                return Err(self.invalid(&format!("unknown key {:?}", excerpt(key))).hint(
                    "the keys are `url`, `secret`, `header` and `allow`; an invitation also has \
                     `name`, `requests` and `total`",
                ));
            }
        }
        Ok(())
    }

    /// Checks the upstreams of one service or invitation.
    pub fn check_all(all: &[Self]) -> Result<()> {
        match all.get(UPSTREAMS_MAX) {
            Some(extra) => Err(extra.invalid(&format!("the limit is {UPSTREAMS_MAX} upstreams"))),
            None => all.iter().try_for_each(|it| it.check().map_err(|rule| it.invalid(&rule))),
        }
    }

    /// The key in a secret's content.
    pub fn key_in<'a>(&self, content: &'a [u8]) -> Result<&'a str> {
        let is_valid = |key: &&str| {
            KEY_BYTES.contains(&key.len()) && key.chars().all(|c| matches!(c, ' '..='~'))
        };
        str::from_utf8(content).ok().map(str::trim).filter(is_valid).ok_or_else(|| {
            let (secret, min, max) = (&self.secret, KEY_BYTES.start(), KEY_BYTES.end());
            self.invalid(&format!(
                "secret {secret} must be one line of {min} to {max} ASCII characters"
            ))
        })
    }

    /// The header's name, and the word before the key, which can be empty.
    pub fn header_parts(&self) -> (&str, &str) {
        match self.header.split_once(':') {
            Some((name, scheme)) => (name, scheme.trim()),
            None if self.header.is_empty() || self.header.eq_ignore_ascii_case("authorization") => {
                ("authorization", "Bearer")
            }
            None => (&self.header, ""),
        }
    }

    /// Whether the rules allow a request. The path is compared as it is sent.
    pub fn allows(&self, method: &str, path: &str) -> bool {
        let matches = |(only, pattern): (Option<&str>, &str)| {
            only.is_none_or(|only| only == method)
                && pattern
                    .strip_suffix('*')
                    .map_or(pattern == path, |start| path.starts_with(start))
        };
        let is_open = self.allow.is_empty() && self.budget.is_none();
        METHODS.contains(&method)
            && (is_open || self.allow.iter().any(|rule| matches(split_rule(rule))))
    }

    /// An error about this upstream.
    pub fn invalid(&self, rule: &str) -> Error {
        Error::invalid(format!("upstream {:?}: {rule}", excerpt(&self.name)))
    }

    fn check(&self) -> std::result::Result<(), String> {
        let consists_of = |text: &str, others: &str| {
            (1..=TEXT_BYTES_MAX).contains(&text.len())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        let is_name = consists_of(&self.name, "-")
            && self.name.len() < 64
            && self.name.starts_with(char::is_lowercase)
            && !self.name.contains(char::is_uppercase)
            && !self.name.ends_with('-')
            && self.name != "localhost";
        let is_url =
            self.url.len() <= TEXT_BYTES_MAX && crate::service::llm::base_url(&self.url).is_some();
        let (header, scheme) = self.header_parts();
        let is_header = consists_of(header, "-_")
            && !RESERVED_HEADERS.iter().any(|it| header.eq_ignore_ascii_case(it))
            && scheme.len() <= 20
            && scheme.chars().all(|c| c.is_ascii_alphabetic() || c == '-');
        let checks = [
            (is_name, "the name must be a host name in lower case without dots, such as `api`"),
            (is_url, "`url` must be `http[s]://HOST[:PORT][/PATH]`, without a user or a query"),
            (consists_of(&self.secret, "-_."), "`secret` must be the name of a secret"),
            (
                is_header,
                "`header` must be like `X-Api-Key` or `Authorization: Token`, without the key",
            ),
        ];
        if let Some((_, rule)) = checks.into_iter().find(|(holds, _)| !holds) {
            return Err(rule.to_owned());
        }
        if self.allow.len() > RULES_MAX {
            return Err(format!(
                "`allow` has {} rules; the limit is {RULES_MAX}",
                self.allow.len()
            ));
        }
        for rule in &self.allow {
            let (method, pattern) = split_rule(rule);
            let path = pattern.strip_suffix('*').unwrap_or(pattern);
            let is_path = path.starts_with('/') && consists_of(path, "-_.~/%:@+=$");
            if !is_path || method.is_some_and(|it| !METHODS.contains(&it)) {
                let rule = excerpt(rule);
                return Err(format!(
                    "`allow` needs rules like `POST /v1/messages` or `/v1/*`, got {rule:?}"
                ));
            }
        }
        Ok(())
    }
}

impl ServerAddress {
    /// A server to which no port of a service leads.
    pub fn at(host: &str, port: u16) -> Self {
        Self { ports: Vec::new(), host: host.trim_matches(['[', ']']).to_owned(), port }
    }
}

fn split_rule(rule: &str) -> (Option<&str>, &str) {
    rule.split_once(' ').map_or((None, rule), |(method, path)| (Some(method), path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<Upstream> {
        let text = format!(r#"{{"api": {{"url": "https://a.test/", "secret": "k", {more}}}}}"#);
        Upstream::parse_all(&text).map(|mut all| all.remove(0))
    }

    #[test]
    fn the_stored_form_is_pinned() {
        let upstream = parse(r#""header": "X-Key", "allow": "/a""#).unwrap();
        assert_eq!(
            serde_json::to_string(&UpstreamGrant { upstream, key: None }).unwrap(),
            r#"{"upstream":{"name":"api","url":"https://a.test","secret":"k","header":"X-Key","allow":["/a"],"budget":null},"key":null}"#
        );
    }

    #[test]
    fn rules_limit_methods_and_paths() {
        let upstream = parse(r#""allow": ["POST /chat", "/models/*"]"#).unwrap();
        for (method, path, expected) in [
            ("POST", "/chat", true),
            ("GET", "/chat", false),
            ("POST", "/chat/1", false),
            ("GET", "/models/a/b", true),
            ("GET", "/models", false),
            ("TRACE", "/models/a", false),
        ] {
            assert_eq!(upstream.allows(method, path), expected, "{method} {path}");
        }
    }

    #[test]
    fn a_lent_key_without_rules_opens_nothing() {
        let mut upstream = parse(r#""header": "X-Key""#).unwrap();
        assert!(upstream.allows("GET", "/v1/files"));
        upstream.budget = Some(RequestBudget::default());
        assert!(!upstream.allows("GET", "/v1/files"));
    }

    #[test]
    fn an_invalid_option_is_refused_without_a_key_in_it() {
        for (more, rule) in [
            (r#""url": "https://ann:hunter2@a.test""#, "`url` must be"),
            (r#""header": "Authorization: Bearer hunter2""#, "`header` must be"),
            (r#""header": "Host""#, "`header` must be"),
            (r#""key": "hunter2""#, "unknown key"),
            (r#""requests": "9""#, "unknown key"),
            (r#""secret": 1"#, "`secret` must be"),
            (r#""allow": []"#, "`allow` needs"),
            (r#""allow": ["/a/*/b"]"#, "`allow` needs"),
        ] {
            let message = parse(more).expect_err(more).message;
            assert!(message.contains(rule) && !message.contains("hunter2"), "{message}");
        }
    }
}
