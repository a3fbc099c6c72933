//! Reads `_redirects`: one rule on each line, `SOURCE DESTINATION [STATUS][!]`.
//!
//! | status | effect |
//! |---|---|
//! | 301 (the default), 302, 303, 307, 308 | a redirect, which keeps the query unless it has its own |
//! | 200 | the destination's content |
//! | 400 to 499 | that status, with the destination's content |
//! | any, with `Role=` | the path is closed: there is no login that has roles |
//!
//! Without `!`, a rule yields to a file at its source.

use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::pattern::{Source, protected_path, split_url};
use super::{Budget, Problem, Request, SiteRules, lines};

const REDIRECTING: [u16; 5] = [301, 302, 303, 307, 308];

/// What a rule makes of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Responds with this status and location, which is a URL or starts with one slash.
    Redirect(u16, String),
    /// Responds with this status, and the content at this percent-encoded path.
    Serve(u16, String),
}

#[derive(Debug)]
pub(super) struct Redirect {
    source: Source,
    destination: String,
    status: u16,
    pub(super) is_forced: bool,
}

impl Redirect {
    /// Whether it hides the files at its source.
    pub(super) fn withholds(&self) -> bool {
        self.is_forced && self.status >= 400
    }

    pub(super) fn covers(&self, paths: &[String]) -> bool {
        paths.iter().any(|path| self.source.path.find(path).is_some())
    }

    pub(super) fn action(&self, request: &Request<'_>, path: &str) -> Option<Action> {
        let mut filled = self.source.find(request, path)?.fill(&self.destination);
        if filled.starts_with('/') {
            // An empty splat must not leave `//host`.
            filled = format!("/{}", filled.trim_start_matches(['/', '\\']));
        }
        let (rest, fragment) = filled.split_at(filled.find('#').unwrap_or(filled.len()));
        let (target, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        if !REDIRECTING.contains(&self.status) {
            return Some(Action::Serve(self.status, target.to_owned()));
        }
        let sent = request.query.map(|query| format!("?{query}")).unwrap_or_default();
        let query = if query.is_empty() { &sent } else { query };
        // `/docs /docs/` also matches its own destination.
        if query == sent && is_same(request, target) {
            return None;
        }
        let location = format!("{target}{query}{fragment}");
        Some(Action::Redirect(self.status, utf8_percent_encode(&location, CONTROLS).to_string()))
    }
}

fn is_same(request: &Request<'_>, target: &str) -> bool {
    let Some((host, path)) = split_url(target) else { return false };
    let is_https = target.as_bytes().get(4) != Some(&b':');
    host.is_none_or(|it| it.eq_ignore_ascii_case(&request.host) && is_https == request.is_https)
        && Request::new("", path, None).path == request.path
}

pub(super) fn read(
    text: &str,
    rules: &mut SiteRules,
    note: &mut dyn FnMut(usize, Option<Problem>),
) {
    let mut budget = Budget::default();
    for (number, line) in lines(text) {
        let words = Vec::from_iter(line.split_whitespace().take_while(|it| !it.starts_with('#')));
        let counted = budget.charge(&words.join(" "));
        let problem = match counted.and_then(|()| parse(&words)) {
            Ok(rule) => {
                rules.redirects.push(rule);
                None
            }
            Err(problem) => Some(match restriction(&words) {
                Some(closed) => {
                    let path = protected_path(if counted.is_ok() { words[0] } else { "" });
                    rules.protect(&path.unwrap_or_else(|wider| wider), Vec::new());
                    closed
                }
                None => problem,
            }),
        };
        note(number, problem);
    }
}

/// The problem of a line that is not followed, if it was meant to keep visitors out.
fn restriction(words: &[&str]) -> Option<Problem> {
    let conditions = Vec::from_iter(words.iter().skip(1).filter_map(|word| condition(word)));
    let withholds = |word: &&str| status(word).is_some_and(|(code, forced)| forced && code >= 400);
    if conditions.iter().any(|name| name.eq_ignore_ascii_case("role")) {
        Some("roles are not supported, so the path is closed; use `Basic-Auth` in `_headers`")
    } else if conditions.is_empty() && words.iter().any(withholds) {
        Some(
            "the line is not like `/private/* /404.html 404!`, so its path is closed, or the whole \
             site if that is unclear; correct it",
        )
    } else {
        None
    }
}

fn parse(words: &[&str]) -> Result<Redirect, Problem> {
    let source = Source::parse(words.first().copied().unwrap_or_default())?;
    if words[1..].iter().any(|word| condition(word).is_some()) {
        return Err("the rule is ignored, because conditions on the query, country, language or \
                    cookies are not supported; remove the condition");
    }
    let (destination, (status, is_forced)) = match words[1..] {
        [destination] => Some((destination, (301, false))),
        [destination, code] => status(code).map(|status| (destination, status)),
        _ => None,
    }
    .ok_or("the line is ignored; write `SOURCE DESTINATION STATUS`, such as `/old /new 301`")?;
    let (host, _) = split_url(destination).filter(|_| !destination.starts_with("//")).ok_or(
        "the rule is ignored; its destination must be a path such as `/new`, or an HTTP or HTTPS URL",
    )?;
    if !REDIRECTING.contains(&status) {
        if status != 200 && !(400..500).contains(&status) {
            return Err("the rule is ignored; use the status 200, 301, 302, 303, 307, 308 or 4xx");
        }
        if host.is_some() {
            return Err("the rule is ignored, because a site cannot proxy another server; use a \
                        redirect, or give that service a route");
        }
    }
    Ok(Redirect { source, destination: destination.to_owned(), status, is_forced })
}

/// The name in a word such as `Country=nz` or `id=:id`.
fn condition(word: &str) -> Option<&str> {
    word.split_once('=').map(|(name, _)| name).filter(|_| split_url(word).is_none())
}

/// The code, and whether it is forced.
fn status(word: &str) -> Option<(u16, bool)> {
    Some((word.trim_end_matches('!').parse().ok()?, word.ends_with('!')))
}
