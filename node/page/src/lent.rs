//! `/api/visitors/upstreams`: the APIs that are lent to a visitor, each with example code.
//!
//! An example is a function that needs no library. For the starters, a page that calls it follows.

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_wire::pb::{self, ApiFormat};
use tonic::{Code, Status};

use crate::api::Api;
use crate::failure::{Failure, refused};

macro_rules! snippet {
    ($name:literal) => {
        include_str!(concat!("../snippets/", $name, ".in"))
    };
}

const PYTHON: Language = Language {
    kind: "python",
    chat: snippet!("chat.py"),
    read: snippet!("read.py"),
    send: snippet!("send.py"),
    page: snippet!("page.py"),
    word: |word| format!("_{word}"),
    limit: "\n        \"max_tokens\": 1024,",
    anthropic_answer: r#""".join(part.get("text", "") for part in reply["content"])"#,
    openai_answer: r#"reply["choices"][0]["message"]["content"]"#,
};
const JAVASCRIPT: Language = Language {
    kind: "javascript",
    chat: snippet!("chat.js"),
    read: snippet!("read.js"),
    send: snippet!("send.js"),
    page: snippet!("page.js"),
    word: |word| {
        let mut letters = word.chars();
        letters.next().map(|it| it.to_ascii_uppercase()).into_iter().chain(letters).collect()
    },
    limit: "\n      max_tokens: 1024,",
    anthropic_answer: r#"reply.content.map((part) => part.text ?? "").join("")"#,
    openai_answer: "reply.choices[0].message.content",
};

#[derive(Deserialize)]
pub(crate) struct Wanted {
    stack: String,
}

struct Language {
    /// As in `ServiceSources`.
    kind: &'static str,
    chat: &'static str,
    read: &'static str,
    send: &'static str,
    page: &'static str,
    /// Spells a further word of a function's name.
    word: fn(&str) -> String,
    /// The line with the length of a response, which Anthropic requires.
    limit: &'static str,
    anthropic_answer: &'static str,
    openai_answer: &'static str,
}

pub(crate) async fn list(
    State(api): State<Api>,
    Query(Wanted { stack }): Query<Wanted>,
) -> Result<Json<Value>, Failure> {
    let shown = |lent: &pb::UpstreamBalance| {
        let examples = [PYTHON, JAVASCRIPT].map(|it| {
            let (call, page) = it.example(lent);
            (it.kind.to_owned(), json!({ "call": call, "page": page }))
        });
        json!({
            "name": lent.name,
            "allow": lent.allow,
            "budget": lent.budget,
            "left": lent.left,
            "limitedByTotal": lent.is_limited_by_total,
            "variable": (lent.format() != ApiFormat::Other).then(|| model_variable(lent)),
            "page": page_path(lent),
            "examples": serde_json::Map::from_iter(examples),
        })
    };
    let all = lent_to(&api, &stack).await.map_err(refused)?;
    Ok(Json(all.iter().map(shown).collect()))
}

/// Empty for a stack without a tenant, and for a role that may not see them.
pub(crate) async fn lent_to(api: &Api, stack: &str) -> Result<Vec<pb::UpstreamBalance>, Status> {
    match api.hosting().list_lent_upstreams(pb::ByName { name: stack.to_owned() }).await {
        Ok(listed) => Ok(listed.into_inner().upstreams),
        Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => {
            Ok(Vec::new())
        }
        Err(status) => Err(status),
    }
}

/// The part of a download's README about one upstream. `kind` is that of the project's sources.
pub(crate) fn readme(lent: &pb::UpstreamBalance, kind: &str) -> String {
    let pb::UpstreamBalance { name, left, budget, path, .. } = lent;
    let header = match lent.format() {
        ApiFormat::Anthropic => "          header: X-Api-Key\n",
        _ => "",
    };
    let language = [PYTHON, JAVASCRIPT].into_iter().find(|it| it.kind == kind);
    let example = language.map(|it| format!("\nThis function calls it:\n\n{}", it.example(lent).0));
    format!(
        "
The host lent this project an API at http://{name}/, with {left} of {budget} requests left at the time
of this download. The API is not available on your machine, and its key is not in this archive. To
use a key of your own, merge this into the service in compose.yaml, and fill in the API's server. If
the API has a path before {path}, such as /v1, add that to `url`.

    x-skep:
      egress: SERVER:443
      upstreams:
        {name}:
          url: https://SERVER
          secret: {name}-key
{header}
Then add the secret at the top level of that file:

secrets:
  {name}-key:
    file: ./{name}-key.txt
{}",
        example.unwrap_or_default()
    )
}

impl Language {
    /// The function, and the starter's page for it. Managers allow no quotes in a name or a path.
    fn example(&self, lent: &pb::UpstreamBalance) -> (String, String) {
        let (call, label) = match (lent.format(), lent.method.as_str()) {
            (ApiFormat::Other, "GET") => (self.read, "Rest of the address"),
            (ApiFormat::Other, _) => (self.send, "JSON to send"),
            _ => (self.chat, "Question"),
        };
        let (model, version, limit, answer) = match lent.format() {
            ApiFormat::Anthropic => {
                let version = r#", "anthropic-version": "2023-06-01""#;
                ("claude-haiku-4-5", version, self.limit, self.anthropic_answer)
            }
            _ => ("gpt-4o-mini", "", "", self.openai_answer),
        };
        let function = format!("ask{}", String::from_iter(lent.name.split('-').map(self.word)));
        let url = format!("http://{}{}", lent.name, lent.path);
        let (variable, page) = (model_variable(lent), page_path(lent));
        let values = [
            ("{{name}}", lent.name.as_str()),
            ("{{method}}", lent.method.as_str()),
            ("{{function}}", function.as_str()),
            ("{{url}}", url.as_str()),
            ("{{variable}}", variable.as_str()),
            ("{{page}}", page.as_str()),
            ("{{label}}", label),
            ("{{model}}", model),
            ("{{version}}", version),
            ("{{limit}}", limit),
            ("{{answer}}", answer),
        ];
        let fill = |snippet: &str| {
            values.iter().fold(snippet.to_owned(), |text, (name, value)| text.replace(name, value))
        };
        (fill(call), fill(self.page))
    }
}

fn model_variable(lent: &pb::UpstreamBalance) -> String {
    format!("{}_MODEL", lent.name.to_ascii_uppercase().replace('-', "_"))
}

fn page_path(lent: &pb::UpstreamBalance) -> String {
    format!("/ask/{}", lent.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_is_complete_and_names_its_upstream() {
        for (format, method, expected) in [
            (ApiFormat::Anthropic, "POST", "max_tokens"),
            (ApiFormat::Openai, "POST", "MY_API_MODEL"),
            (ApiFormat::Other, "PUT", "\"PUT\""),
            (ApiFormat::Other, "GET", "rest"),
        ] {
            let mut lent = pb::UpstreamBalance::default();
            (lent.name, lent.method, lent.path) = ("my-api".into(), method.into(), "/a".into());
            lent.set_format(format);
            for (language, function) in [(PYTHON, "ask_my_api("), (JAVASCRIPT, "askMyApi(")] {
                let (call, page) = language.example(&lent);
                assert!(call.contains("\"http://my-api/a\"") && call.contains(expected), "{call}");
                assert!(
                    [&call, &page].iter().all(|it| it.contains(function) && !it.contains("{{"))
                );
                assert!(readme(&lent, language.kind).ends_with(&call));
            }
        }
    }
}
