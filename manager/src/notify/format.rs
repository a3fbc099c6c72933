//! A message in the format of each receiver.
//!
//! | type | users' text stays text because | limit |
//! |---|---|---|
//! | Slack | it is in a `plain_text` object, with `&`, `<` and `>` as entities | 3,000 characters in a section |
//! | Discord | it is in a code block that it cannot close, and no mention is allowed | 2,000 characters |
//! | ntfy | a body is plain text unless a header says otherwise | 4,096 bytes, or it becomes a file |
//!
//! A title has only Skep's words and the webhook's name, which is letters, digits and hyphens.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use skep_api::Time;
use skep_manager_core::View;
use skep_manager_core::problems::{Message, Problem, Webhook, WebhookType};

/// The bytes of a message's lines: each receiver's limit, less the title and a count for every kind.
const SLACK_BYTES_MAX: usize = 2450;
const DISCORD_BYTES_MAX: usize = 1450;
const NTFY_BYTES_MAX: usize = 3600;
/// Discord's message flag `SUPPRESS_EMBEDS`.
const NO_EMBEDS: u32 = 1 << 2;
/// The form that Discord requires. Skep has no web address to give.
const DISCORD_AGENT: &str =
    concat!("DiscordBot (https://skep.invalid, ", env!("CARGO_PKG_VERSION"), ")");

/// The headers and the body of a request.
#[derive(Debug, Default)]
pub(super) struct Payload {
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// The request for an attempt at `date`. A message without changes is a test.
pub(super) fn payload(
    view: &View,
    (name, webhook): (&str, &Webhook),
    message: &Message,
    date: Time,
) -> Payload {
    let title = title(name, message);
    match webhook.kind {
        WebhookType::Heartbeat => Payload::default(),
        WebhookType::Json => {
            let mut payload = of_json(&event(view, message));
            let id = format!("msg_{}_{}", webhook.id, message.at.as_nanos());
            let timestamp = date.since(Time::ZERO).as_secs().to_string();
            let signature = sign(&webhook.key.0, &format!("{id}.{timestamp}.{}", payload.body));
            payload.headers.push(("webhook-id", id));
            payload.headers.push(("webhook-timestamp", timestamp));
            payload.headers.push(("webhook-signature", signature));
            payload
        }
        WebhookType::Slack => {
            let escape =
                |line: &str| line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let text = format!("{title}\n{}", lines(view, message, SLACK_BYTES_MAX, escape));
            let text = json!({ "type": "plain_text", "text": text, "emoji": false });
            of_json(&json!({ "text": title, "blocks": [{ "type": "section", "text": text }] }))
        }
        WebhookType::Discord => {
            let lines = lines(view, message, DISCORD_BYTES_MAX, |line| line.replace('`', "'"));
            let mut payload = of_json(&json!({
                "content": format!("{title}\n```\n{lines}\n```"),
                "allowed_mentions": { "parse": [] },
                "flags": NO_EMBEDS,
            }));
            payload.headers.push(("user-agent", DISCORD_AGENT.to_owned()));
            payload
        }
        WebhookType::Ntfy => {
            let priority = if message.started.is_empty() { "default" } else { "high" };
            let headers = vec![
                ("content-type", "text/plain; charset=utf-8".to_owned()),
                ("x-title", title),
                ("x-priority", priority.to_owned()),
            ];
            Payload { headers, body: lines(view, message, NTFY_BYTES_MAX, str::to_owned) }
        }
    }
}

fn of_json(body: &Value) -> Payload {
    let headers = vec![("content-type", "application/json".to_owned())];
    Payload { headers, body: body.to_string() }
}

fn event(view: &View, message: &Message) -> Value {
    let brief = |it: &Problem| {
        let since = date_of(view, it.since);
        json!({ "id": it.id, "kind": it.kind, "object": it.object, "stack": it.stack, "since": since })
    };
    let started = message.started.iter().map(|problem| {
        let mut shown = brief(problem);
        shown["cause"] = problem.cause.as_str().into();
        shown["command"] = problem.command.as_str().into();
        shown
    });
    let is_test = message.started.is_empty() && message.resolved.is_empty();
    let kind = if is_test { "webhook.test" } else { "problems.changed" };
    json!({
        "type": kind,
        "timestamp": date_of(view, message.at),
        "data": {
            "swarm": view.cluster().map(|cluster| cluster.id.to_string()),
            "started": Vec::from_iter(started),
            "resolved": Vec::from_iter(message.resolved.iter().map(brief)),
            "open": message.open,
        },
    })
}

/// The symmetric signature of Standard Webhooks.
fn sign(key_base64: &str, content: &str) -> String {
    let key = zeroize::Zeroizing::new(STANDARD.decode(key_base64).unwrap_or_default());
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), content.as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

fn title(name: &str, message: &Message) -> String {
    let open = message.open;
    match (message.started.len(), resolved(message).count()) {
        (0, 0) => format!("Skep ({name}): test"),
        (new, ended) => format!("Skep problems ({name}): {new} new, {ended} resolved, {open} open"),
    }
}

/// The ends that a chat shows. It shows no IDs, so the end of a removed object's problem would pass
/// for that of its successor's.
fn resolved(message: &Message) -> impl Iterator<Item = &Problem> {
    message.resolved.iter().filter(|old| {
        !message.started.iter().any(|new| new.kind == old.kind && new.object == old.object)
    })
}

/// A line for each change that fits into `bytes_max`, and the number of the others by kind.
fn lines(
    view: &View,
    message: &Message,
    bytes_max: usize,
    escape: impl Fn(&str) -> String,
) -> String {
    let started = message.started.iter().map(|it| {
        let (since, Problem { kind, object, cause, command, .. }) = (date_of(view, it.since), it);
        (kind.as_str(), format!("NEW {kind} {object}: {cause} (since {since})\n  $ {command}"))
    });
    let resolved =
        resolved(message).map(|it| ("resolved", format!("RESOLVED {} {}", it.kind, it.object)));
    let (mut shown, mut bytes) = (Vec::new(), 0);
    let mut omitted: BTreeMap<&str, usize> = BTreeMap::new();
    for (kind, line) in started.chain(resolved) {
        let line = escape(&line);
        if bytes + line.len() < bytes_max {
            bytes += line.len() + 1;
            shown.push(line);
        } else {
            *omitted.entry(kind).or_default() += 1;
        }
    }
    if !omitted.is_empty() {
        let total: usize = omitted.values().sum();
        let kinds = Vec::from_iter(omitted.iter().map(|(kind, count)| format!("{count} {kind}")));
        shown.push(format!("and {total} more: {}\n  $ skep problems", kinds.join(", ")));
    } else if shown.is_empty() {
        shown.push("This webhook works.".to_owned());
    }
    shown.join("\n")
}

fn date_of(view: &View, time: Time) -> String {
    Time::from_secs(view.date_of_past(time).since(Time::ZERO).as_secs()).to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_api::KeyText;
    use skep_manager_core::Store;

    use super::*;

    fn body(kind: WebhookType, count: usize) -> String {
        let mut problem = Problem::default();
        problem.kind = "job-failed".to_owned();
        problem.cause = "<!channel> & ``` @everyone *é*".to_owned();
        let message = Message { started: vec![problem; count], ..Default::default() };
        let webhook = Webhook::new("w".to_owned(), kind, KeyText::default(), Duration::ZERO);
        let name = "n".repeat(40);
        payload(&Store::new().view(), (name.as_str(), &webhook), &message, Time::ZERO).body
    }

    /// The example of the Standard Webhooks libraries.
    #[test]
    fn the_signature_is_that_of_standard_webhooks() {
        let content = r#"msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.{"test": 2432232314}"#;
        assert_eq!(
            sign("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", content),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }

    #[test]
    fn a_chat_does_not_call_a_service_resolved_that_was_created_again_and_still_fails() {
        let problem = |id: &str, object: &str| {
            let mut problem = Problem::default();
            (problem.id, problem.object) = (id.to_owned(), object.to_owned());
            problem.kind = "job-failed".to_owned();
            problem
        };
        let message = Message {
            started: vec![problem("3", "web")],
            resolved: vec![problem("1", "web"), problem("2", "db")],
            ..Default::default()
        };
        let text = lines(&Store::new().view(), &message, 1000, str::to_owned);
        let ends = Vec::from_iter(text.lines().filter(|line| line.starts_with("RESOLVED")));
        assert_eq!(ends, ["RESOLVED job-failed db"]);
        assert!(title("chat", &message).contains("1 new, 1 resolved"));
    }

    #[test]
    fn a_chat_message_fits_and_has_no_mention_or_markup() {
        for count in [1, 1000] {
            let slack: Value = serde_json::from_str(&body(WebhookType::Slack, count)).unwrap();
            let section = &slack["blocks"][0]["text"];
            let text = section["text"].as_str().unwrap();
            assert_eq!(section["type"], "plain_text");
            assert!(text.len() <= 3000 && text.contains("&lt;!channel&gt; &amp;"), "{text}");

            let discord: Value = serde_json::from_str(&body(WebhookType::Discord, count)).unwrap();
            let text = discord["content"].as_str().unwrap();
            assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
            assert!(text.len() <= 2000 && text.matches('`').count() == 6, "{text}");

            let text = body(WebhookType::Ntfy, count);
            assert!(text.len() <= 4096 && text.contains(" job-failed\n") == (count > 1), "{text}");
        }
    }
}
