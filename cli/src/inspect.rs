//! `inspect`, the same for all objects: Docker's JSON from the daemon, whole or through a template.

use serde_json::Value;

use crate::args::{Inspect, InspectAny};
use crate::client::Client;
use crate::error::{CliError, CliResult, Errors};
use crate::{escape, out};

/// Fetches `prefix + name + suffix` for every name; prints the results, then the errors.
pub(crate) async fn run(
    client: &Client,
    args: &Inspect,
    prefix: &str,
    suffix: &str,
    pretty: fn(&Value) -> String,
) -> CliResult<()> {
    let (found, errors) = find(client, &args.names, (prefix, suffix), None).await;
    print(&found, args, pretty)?;
    errors.into_result()
}

/// Fetches each name between `(prefix, suffix)`, and collects the errors. With a `kind`, a missing
/// object is reported in the words of Docker's client instead of the daemon's.
pub(crate) async fn find(
    client: &Client,
    names: &[String],
    (prefix, suffix): (&str, &str),
    kind: Option<&str>,
) -> (Vec<Value>, Errors) {
    let (mut found, mut errors) = (Vec::new(), Errors::default());
    for name in names {
        let path = format!("{prefix}{}{suffix}", encoded(name));
        let value = match kind {
            Some(kind) => client.find(&path).await.and_then(|value| {
                value.ok_or_else(|| CliError::new(format!("Error: no such {kind}: {name}")))
            }),
            None => client.json(&path).await,
        };
        match value {
            Ok(value) => found.push(value),
            Err(error) => errors.push(error),
        }
    }
    (found, errors)
}

/// Prints the results according to `--pretty` and `--format`.
pub(crate) fn print(
    found: &[Value],
    args: &Inspect,
    pretty: fn(&Value) -> String,
) -> CliResult<()> {
    if args.pretty {
        let page = |value: &Value| pretty(&escape::strings(value, escape::field));
        let texts: Vec<String> = found.iter().map(page).collect();
        return out::raw(escape::block(&texts.join("\n")).as_bytes());
    }
    match args.format.as_deref() {
        None if found.is_empty() => out::line("[]"),
        None => out::line(&out::indented(&Value::Array(found.to_vec()))),
        Some("yaml") => out::print_formatted(&found.into(), Some("yaml")),
        Some(format) => {
            for value in found {
                out::print_formatted(value, Some(format))?;
            }
            Ok(())
        }
    }
}

/// Object kinds in Docker's lookup order, with their paths.
const KINDS: [(&str, &str, &str); 9] = [
    ("container", "/containers/", "/json"),
    ("image", "/images/", "/json"),
    ("network", "/networks/", ""),
    ("volume", "/volumes/", ""),
    ("service", "/services/", "?insertDefaults=true"),
    ("task", "/tasks/", ""),
    ("node", "/nodes/", ""),
    ("secret", "/secrets/", ""),
    ("config", "/configs/", ""),
];

/// `skep inspect`: objects of any kind, or of the one that `--type` names.
pub(crate) async fn any(client: &Client, args: &InspectAny) -> CliResult<()> {
    let kinds: Vec<_> = match args.kind.as_deref().unwrap_or_default() {
        "" => KINDS.to_vec(),
        wanted => KINDS.into_iter().filter(|(kind, ..)| *kind == wanted).collect(),
    };
    if kinds.is_empty() {
        let kind = args.kind.as_deref().unwrap_or_default();
        let names: Vec<_> = KINDS.iter().map(|(kind, ..)| *kind).collect();
        return Err(CliError::new(format!("unknown type: {kind:?}"))
            .hint(format!("valid types are {}", names.join(", "))));
    }
    let (mut found, mut errors) = (Vec::new(), Errors::default());
    for name in &args.names {
        match first_of(client, &kinds, name).await {
            Ok(Some(value)) => found.push(value),
            Ok(None) => {
                let what = args.kind.as_deref().filter(|kind| !kind.is_empty()).unwrap_or("object");
                errors.push(CliError::new(format!("Error: No such {what}: {name}")));
            }
            Err(error) => errors.push(error),
        }
    }
    let how = Inspect { format: args.format.clone(), pretty: false, names: Vec::new() };
    print(&found, &how, crate::pretty::json)?;
    errors.into_result()
}

async fn first_of(
    client: &Client,
    kinds: &[(&str, &str, &str)],
    name: &str,
) -> CliResult<Option<Value>> {
    for (_, prefix, suffix) in kinds {
        let path = format!("{prefix}{}{suffix}", encoded(name));
        if let Some(value) = client.find(&path).await? {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

/// A name as one segment of a path.
pub(crate) fn encoded(name: &str) -> String {
    use std::fmt::Write;
    let mut text = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':' | b'@' | b'/' => {
                text.push(char::from(byte));
            }
            // Writing to a String cannot fail.
            _ => drop(write!(text, "%{byte:02X}")),
        }
    }
    text
}
