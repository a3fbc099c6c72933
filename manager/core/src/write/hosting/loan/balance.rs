//! What a visitor may know of a loan. That excludes the server's URL, in which a host may have put
//! the key, and the other visitors' counts.

use skep_api::Upstream;

use super::{invitation_of, visitor_key};
use crate::state::{Loan, LoanUse, View};

/// How each known format is recognised: by the provider's name, and by its path after `/v1`.
const FORMATS: [(ApiFormat, &str, &str); 2] = [
    (ApiFormat::Anthropic, "anthropic", "/messages"),
    (ApiFormat::OpenAi, "openai", "/chat/completions"),
];

/// One upstream, as a visitor sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Balance {
    pub name: String,
    pub allow: Vec<String>,
    pub budget: u64,
    /// The requests that the visitor can still send, unless others spend the total first.
    pub left: u64,
    /// Whether less is left of the total than of the visitor's budget.
    pub is_limited_by_total: bool,
    /// The format, method and path of a request that the rules allow.
    pub example: (ApiFormat, String, String),
}

/// The form of an API's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiFormat {
    Anthropic,
    OpenAi,
    Other,
}

impl Loan {
    /// The upstreams that are lent to `tenant`.
    pub fn balances(view: &View, tenant: &str) -> Vec<Balance> {
        let Some(invitation) = invitation_of(view, tenant) else { return Vec::new() };
        let balance = |upstream: &Upstream| {
            let left = |key: &str, limit: u64| {
                let used = view.get::<LoanUse>(key).and_then(|it| it.0.get(&upstream.name));
                limit.saturating_sub(used.map_or(0, |it| *it))
            };
            let budget = upstream.budget.unwrap_or_default();
            let own = left(&visitor_key(tenant), budget.each);
            let total = left(invitation, budget.total);
            Balance {
                name: upstream.name.clone(),
                allow: upstream.allow.clone(),
                budget: budget.each,
                left: own.min(total),
                is_limited_by_total: total < own,
                example: example(upstream),
            }
        };
        let loan = view.get::<Self>(invitation);
        loan.into_iter().flat_map(|it| &it.upstreams).map(balance).collect()
    }
}

/// Prefers a chat with a model, and then a `GET`.
fn example(upstream: &Upstream) -> (ApiFormat, String, String) {
    let rules = Vec::from_iter(upstream.allow.iter().map(|rule| {
        let (method, pattern) = rule.split_once(' ').unwrap_or(("GET", rule.as_str()));
        (method, pattern.trim_end_matches('*'))
    }));
    let version = if upstream.url.ends_with("/v1") { "" } else { "/v1" };
    for (format, provider, ending) in FORMATS {
        let usual = format!("{version}{ending}");
        // Other kinds of API also have a path that ends with `/messages`.
        let ending = if format == ApiFormat::Anthropic { usual.as_str() } else { ending };
        let stated = rules.iter().map(|(_, path)| *path).filter(|path| path.ends_with(ending));
        let is_provider =
            upstream.name == provider || upstream.url.contains(&format!("//api.{provider}.com"));
        let mut paths = stated.chain(is_provider.then_some(usual.as_str()));
        if let Some(path) = paths.find(|path| upstream.allows("POST", path)) {
            return (format, "POST".to_owned(), path.to_owned());
        }
    }
    let rule = rules.iter().min_by_key(|(method, _)| *method != "GET");
    let (method, path) = rule.copied().unwrap_or(("GET", "/"));
    (ApiFormat::Other, method.to_owned(), path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_is_a_request_that_the_rules_allow() {
        for (url, allow, expected) in [
            ("a.test", "/v1/messages", "Anthropic POST /v1/messages"),
            ("api.anthropic.com", "", "Anthropic POST /v1/messages"),
            ("api.openai.com", "/v1/*", "OpenAi POST /v1/chat/completions"),
            ("api.openai.com/v1", "", "OpenAi POST /chat/completions"),
            ("a.test", "POST /x/chat/completions", "OpenAi POST /x/chat/completions"),
            ("api.openai.com", "POST /v1/embeddings", "Other POST /v1/embeddings"),
            ("a.test", "POST /mail/messages,GET /data/*", "Other GET /data/"),
            ("a.test", "GET /v1/messages", "Other GET /v1/messages"),
            ("a.test", "", "Other GET /"),
        ] {
            let mut upstream = Upstream { url: format!("https://{url}"), ..Default::default() };
            upstream.allow.extend(allow.split_terminator(',').map(str::to_owned));
            let (format, method, path) = example(&upstream);
            assert_eq!(format!("{format:?} {method} {path}"), expected);
            assert!(upstream.allows(&method, &path), "{expected}");
        }
    }
}
