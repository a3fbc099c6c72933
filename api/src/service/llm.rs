//! The service option `llm`, which names the OpenAI-compatible endpoint behind `fermyon:spin/llm`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Error, Result, excerpt};

/// The endpoint that serves a service's inference and embedding calls.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LlmEndpoint {
    /// The URL to which `/chat/completions` and `/embeddings` are appended.
    pub url: String,
    /// The absolute path of the secret that holds the bearer token.
    pub token_path: Option<String>,
    /// The endpoint's name for each model that components call by another name.
    pub models: BTreeMap<String, String>,
}

impl LlmEndpoint {
    /// The service label of the option.
    pub const LABEL: &'static str = "skep.llm";

    /// Parses the label's value. Errors never repeat the URL, which may contain a password.
    pub fn parse(text: &str) -> Result<Self> {
        Self::from_json(text).map_err(|rule| Error::invalid_option(Self::LABEL, rule))
    }

    fn from_json(text: &str) -> std::result::Result<Self, String> {
        let fields: BTreeMap<String, Value> = serde_json::from_str(text)
            .map_err(|_| r#"must be a mapping like `{"url": "http://ollama:11434/v1"}`"#)?;
        let mut endpoint = Self::default();
        for (key, value) in fields {
            match key.as_str() {
                "url" => endpoint.url = value.as_str().and_then(base_url).unwrap_or_default(),
                "token_secret" => {
                    let target = value.as_str().filter(|target| !target.is_empty());
                    let target = target.ok_or("`token_secret` must be the target of a secret")?;
                    let directory = if target.starts_with('/') { "" } else { "/run/secrets/" };
                    endpoint.token_path = Some(format!("{directory}{target}"));
                }
                "models" => {
                    endpoint.models = serde_json::from_value(value).map_err(
                        |_| r#"`models` must be a mapping like `{"llama2-chat": "llama3.2"}`"#,
                    )?;
                }
                _ => {
                    let key = excerpt(&key);
                    return Err(format!("{key:?} is not `url`, `token_secret` or `models`"));
                }
            }
        }
        if endpoint.url.is_empty() {
            return Err(
                "`url` must be `http[s]://HOST[:PORT][/PATH]`, without a user or a query; \
                        set a token with `token_secret`"
                    .to_owned(),
            );
        }
        Ok(endpoint)
    }
}

/// The URL without a trailing slash, and with the path `/v1` if it has none.
pub(crate) fn base_url(url: &str) -> Option<String> {
    let url = url.trim_end_matches('/');
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    let consists_of = |text: &str, others: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && consists_of(host, "-_."),
    };
    let is_port = |port: &str| consists_of(port, "") && port.parse::<u16>().is_ok_and(|it| it > 0);
    let is_valid = is_host && port.is_none_or(is_port) && consists_of(path, "-_.~/%:@+,=");
    is_valid.then(|| if path.is_empty() { format!("{url}/v1") } else { url.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_normalised_and_keeps_its_stored_form() {
        let option = r#"{"url": "http://[::1]:8/", "token_secret": "key", "models": {"a": "b"}}"#;
        let stored =
            r#"{"url":"http://[::1]:8/v1","token_path":"/run/secrets/key","models":{"a":"b"}}"#;
        let endpoint = LlmEndpoint::parse(option).unwrap();
        assert_eq!(serde_json::to_string(&endpoint).unwrap(), stored);
        let url = "https://llm.example.com/v1beta/openai";
        assert_eq!(LlmEndpoint::parse(&format!(r#"{{"url": "{url}/"}}"#)).unwrap().url, url);
    }

    #[test]
    fn an_invalid_option_is_refused_without_its_url() {
        for (option, rule) in [
            ("http://ann:hunter2@llm", "must be a mapping"),
            ("{}", "`url` must be"),
            (r#"{"url": "http://ann:hunter2@llm"}"#, "`token_secret`"),
            (r#"{"url": "http://llm/v1?key=hunter2"}"#, "without a user or a query"),
            (r#"{"url": "ftp://llm"}"#, "`url` must be"),
            (r#"{"url": "http://llm:0"}"#, "`url` must be"),
            (r#"{"url": "http://llm", "token": "hunter2"}"#, r#""token" is not"#),
            (r#"{"url": "http://llm", "token_secret": 1}"#, "the target of a secret"),
            (r#"{"url": "http://llm", "models": ["a"]}"#, "`models` must be"),
        ] {
            let message = LlmEndpoint::parse(option).expect_err(option).message;
            assert!(message.contains(rule) && !message.contains("hunter2"), "{message}");
        }
    }
}
