//! Commands that do nothing but fetch a URL of the task itself: one `curl` or `wget`.
//!
//! Options that affect only output or timing are ignored; the check's own timeout applies. A status
//! of 400 or above fails, with or without `curl --fail`.

use super::flags::{self, Effect};
use super::{FORMS, HealthRequest, Probe, path_of, port_of, refused};
use crate::{Result, excerpt};

/// Suffixes of a shell line that do not change the check's result.
const TAILS: [&str; 7] =
    ["exit 1", "exit 2", "exit -1", "exit 255", "false", "kill 1", "/bin/false"];
/// Output redirections that have no effect.
const REDIRECTIONS: [&str; 6] =
    [">/dev/null", "1>/dev/null", "2>/dev/null", "&>/dev/null", "2>&1", "1>&2"];

/// A shell line: `curl -f http://localhost/health || exit 1`.
pub(super) fn of_line(line: &str) -> Result<(Probe, HealthRequest)> {
    let (command, tail) = match line.split_once("||") {
        Some((command, tail)) => (command, tail.trim()),
        None => (line, ""),
    };
    let tail = tail.trim_end_matches(';').trim();
    if !tail.is_empty() && !TAILS.contains(&tail) {
        return Err(no_shell(line));
    }
    let command = command.replace("> /dev/null", ">/dev/null");
    let words = split(&command).ok_or_else(|| no_shell(line))?;
    let words: Vec<Word> =
        words.into_iter().filter(|word| !REDIRECTIONS.contains(&word.text.as_str())).collect();
    // People leave the `&` of a query unquoted.
    let is_url = |text: &str| text.contains("://") && !text.contains(['$', '`']);
    if words.iter().any(|word| word.needs_shell && !is_url(&word.text)) {
        return Err(no_shell(line));
    }
    of_words(&words.into_iter().map(|word| word.text).collect::<Vec<_>>())
}

/// A command as an argument list.
pub(super) fn of_words(words: &[String]) -> Result<(Probe, HealthRequest)> {
    let (program, rest) = words.split_first().map_or(("", words), |(p, rest)| (p.as_str(), rest));
    let name = program.rsplit('/').next().unwrap_or_default();
    let invalid = |rule: &str| refused(&format!("`{}` {rule}", excerpt(&words.join(" "))), FORMS);
    let known = match name {
        "curl" => flags::CURL,
        "wget" => flags::WGET,
        _ => return Err(invalid("can't be run as a probe, because it is not `curl` or `wget`")),
    };
    let (mut urls, mut request) = (Vec::new(), HealthRequest::default());
    let mut rest = rest.iter().map(String::as_str).peekable();
    while let Some(word) = rest.next() {
        let (effect, value) = flags::effect(known, word).ok_or_else(|| {
            refused(&format!("the flag `{}` of {name} is not supported", excerpt(word)), FORMS)
        })?;
        if effect == Effect::Switch {
            // BusyBox writes `--proxy off`, GNU `--proxy=off`.
            rest.next_if(|next| word == "--proxy" && ["on", "off"].contains(next));
            continue;
        }
        match (effect, value.or_else(|| rest.next())) {
            (Effect::Ignored, _) => {}
            (_, None) => return Err(invalid(&format!("needs a value after `{word}`"))),
            (Effect::Url, Some(url)) => urls.push(url),
            (_, Some(value)) => request.apply(effect, value)?,
        }
    }
    match urls.as_slice() {
        [url] => Ok((of_url(url)?, request)),
        _ => Err(invalid("must name one URL")),
    }
}

fn of_url(url: &str) -> Result<Probe> {
    let rest = match url.split_once("://") {
        Some(("http", rest)) => rest,
        None => url,
        Some((scheme, _)) => {
            let message = format!("`{url}` must be an http URL: tasks do not serve {scheme}");
            return Err(refused(&message, FORMS));
        }
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port_of(port)?)),
        // Both tools default to port 80.
        _ => (authority, Some(80)),
    };
    if !["localhost", "127.0.0.1", "[::1]", "0.0.0.0", "[::]"].contains(&host) {
        let message = format!("`{url}` must name the task itself, as `localhost`");
        return Err(refused(&message, FORMS));
    }
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let path = path.split('#').next().unwrap_or_default();
    Ok(Probe::Http { path: path_of(path)?, port })
}

fn no_shell(line: &str) -> crate::Error {
    let message = format!("`{line}` is more than one `curl` or `wget`, so it needs the shell");
    refused(&message, FORMS)
}

/// A word of a shell line, without its quotes.
#[derive(Default)]
struct Word {
    text: String,
    /// Whether a shell would expand part of it or treat part of it as an operator.
    needs_shell: bool,
}

/// The words of a line; none if a quote is not closed.
fn split(line: &str) -> Option<Vec<Word>> {
    let mut words = Vec::new();
    let mut word: Option<Word> = None;
    let mut quote = None;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, _) if c.is_whitespace() => words.extend(word.take()),
            (Some('"'), '\\') => {
                let escaped = chars.next_if(|next| "\"\\$`".contains(*next));
                word.get_or_insert_default().text.push(escaped.unwrap_or(c));
            }
            _ => {
                let word = word.get_or_insert_default();
                word.text.push(c);
                word.needs_shell |= match quote {
                    None => "$`;&|<>\\".contains(c),
                    Some('"') => "$`".contains(c),
                    Some(_) => false,
                };
            }
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}
