//! Reads what a proxy does for each path: nginx's locations, and Caddy's only upstream.
//!
//! A location's rewrites are applied to a sample path. A route can stand for the location only if
//! that reaches the service whole, or without its prefix. Routes stand for one server, and a path
//! belongs to the location that nginx prefers.

use std::collections::BTreeMap;

use regex::Regex;
use skep_api::OrderBy;

use super::nginx::{self, Directive};
use super::{Rule, is_prefix};
use crate::diagnostics::Origin;

/// The end of a sample path. No pattern names it.
const SAMPLE: &str = "/zq/zq";
const HEADERS: [&str; 7] = [
    "add_header",
    "header",
    "header_down",
    "header_up",
    "more_set_headers",
    "proxy_hide_header",
    "proxy_set_header",
];
/// These only undo the effects of a proxy.
const USUAL_HEADERS: [&str; 4] = ["Connection", "Host", "Upgrade", "X-Real-IP"];
const LIMITS: [&str; 6] =
    ["client_max_body_size", "limit_conn", "limit_rate", "limit_req", "max_size", "rate_limit"];

#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) rules: Vec<Rule>,
    /// The line, prefix and directory of each location that serves every file there.
    pub(crate) files: Vec<(usize, String, String)>,
    /// The line and name of each directive that neither stands for.
    pub(crate) lost: Vec<(usize, String)>,
    /// The same for its [`headers_and_limits`].
    pub(crate) options: Vec<(usize, String)>,
    /// The name and the number of lines of each file that was read. Lines count through all of them.
    pub(crate) sources: Vec<(String, usize)>,
}

impl Routes {
    /// Reads those of the named `files` that are settings of the proxy in `image`.
    pub(crate) fn read(
        image: &str,
        mut files: Vec<(String, String)>,
        variables: &BTreeMap<&str, &str>,
    ) -> Self {
        let signs = ["_pass", "upstream ", "location /", "reverse_proxy"];
        files.retain(|it| !it.0.ends_with(".md") && signs.iter().any(|sign| it.1.contains(sign)));
        let text = Vec::from_iter(files.iter().map(|it| it.1.as_str())).join("\n");
        let text = variables.iter().rev().fold(text, |all, (name, value)| {
            all.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value)
        });
        let sources = files.into_iter().map(|it| (it.0, it.1.split('\n').count())).collect();
        let routes = if image.contains("caddy") { of_caddy(&text) } else { of_nginx(&text) };
        Self { sources, options: headers_and_limits(&text), ..routes }
    }

    /// Returns whether it has these rules of one location afterwards. An earlier location keeps its paths.
    fn add(&mut self, mut rules: Vec<Rule>, may_add: bool) -> bool {
        rules.retain(|it| !self.rules.contains(it));
        let is_free = |new: &Rule| may_add && self.rules.iter().all(|it| it.path != new.path);
        let fits = rules.iter().all(is_free);
        self.rules.extend(rules.into_iter().filter(|_| fits));
        fits
    }

    pub(crate) fn origin(&self, mut line: usize) -> Origin {
        for (name, count) in &self.sources {
            if line <= *count {
                return Origin::line(name, line);
            }
            line -= count;
        }
        Origin::Default
    }
}

struct Settings<'a> {
    all: Vec<Directive<'a>>,
}

pub(super) fn of_nginx(text: &str) -> Routes {
    let settings = Settings { all: nginx::directives(text) };
    let (mut routes, main) = (Routes::default(), settings.main_server());
    let is_main =
        |at: usize| main.is_none() || settings.server(at).is_none_or(|it| Some(it) == main);
    let mut order = Vec::from_iter(settings.all.iter().enumerate());
    order.order_by_key(|(at, it)| (!is_main(*at), it.block.map(|block| settings.rank(block))));
    for (at, it) in order {
        let words = &it.words;
        let name = words.first().copied().unwrap_or_default();
        let is_replaced = match (name, it.block) {
            ("proxy_pass" | "uwsgi_pass", Some(block)) => {
                let found = settings.rules(block, words.get(1).copied().unwrap_or_default());
                // A route at `/` would open all of a service that has only the front page.
                let may_add = is_main(at) && settings.location(block) != Some(("=", "/"));
                found.is_some_and(|rules| routes.add(rules, may_add))
            }
            ("rewrite", Some(block)) => settings.passes(block),
            ("location", _)
                if !settings.passes(at) || settings.inner(at, "try_files").next().is_some() =>
            {
                let found = settings.files(at).filter(|_| is_main(at));
                let is_idle =
                    settings.root(at).is_none() || settings.inner(at, "return").next().is_some();
                found.map(|it| routes.files.push((settings.all[at].line, it.0, it.1))).is_some()
                    || is_idle
            }
            // A redirect to the same path only changes the scheme or host.
            ("return", _) => {
                words.iter().any(|it| it.contains("$request_uri") && it.contains("://"))
            }
            _ => !name.ends_with("_pass") && name != "rewrite",
        };
        routes.lost.extend((!is_replaced).then(|| (it.line, name.to_owned())));
    }
    routes.lost.sort();
    routes
}

/// The line and name of each of nginx's or Caddy's directives that sets a header or a limit.
pub(super) fn headers_and_limits(text: &str) -> Vec<(usize, String)> {
    let mut all = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        for it in nginx::directives(line) {
            let [name, first, ..] = it.words[..] else { continue };
            let is_usual = first.to_lowercase().starts_with("x-forwarded-")
                || USUAL_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(first));
            if HEADERS.contains(&name) && !is_usual {
                // The rest may be a secret.
                let header = first.split([':', '=']).next().unwrap_or(first);
                all.push((number, format!("{name} {}", skep_api::excerpt(header))));
            } else if LIMITS.contains(&name) {
                all.push((number, name.to_owned()));
            }
        }
    }
    all
}

impl<'a> Settings<'a> {
    /// The arguments of each such directive in a block, without quotes.
    fn inner(&self, block: usize, name: &'a str) -> impl Iterator<Item = Vec<&'a str>> {
        let own = self.all.iter().filter(move |it| it.block == Some(block)).map(|it| &it.words);
        let named = own.filter(move |words| words.len() > 1 && words[0] == name);
        named.map(|words| words[1..].to_vec())
    }

    fn location(&self, block: usize) -> Option<(&'a str, &'a str)> {
        nginx::location(&self.all[block].words)
    }

    /// Of two blocks with the same prefix, the lower gets the paths below it.
    fn rank(&self, block: usize) -> u8 {
        match self.location(block) {
            Some(("^~", _)) => 0,
            Some(("~" | "~*", _)) => 1,
            Some(("", _)) => 2,
            _ => 3,
        }
    }

    fn server(&self, at: usize) -> Option<usize> {
        let mut blocks = std::iter::successors(self.all[at].block, |at| self.all[*at].block);
        blocks.find(|at| self.all[*at].words == ["server"])
    }

    /// Of those that pass requests on, the default one.
    fn main_server(&self) -> Option<usize> {
        let passing =
            (0..self.all.len()).filter(|at| self.all[*at].end == Some('{') && self.passes(*at));
        let is_default =
            |at: usize| self.inner(at, "listen").any(|it| it.contains(&"default_server"));
        passing.filter_map(|at| self.server(at)).min_by_key(|at| !is_default(*at))
    }

    /// Whether the location's requests go to a pattern beside it.
    fn is_shadowed(&self, block: usize) -> bool {
        let Some(("", prefix)) = self.location(block) else { return false };
        let beside = (0..self.all.len()).filter(|at| self.all[*at].block == self.all[block].block);
        let mut patterns =
            beside.filter(|at| self.rank(*at) == 1).filter_map(|at| self.prefixes(at));
        patterns.any(|all| all.iter().any(|it| prefix.starts_with(&format!("{it}/"))))
    }

    fn passes(&self, block: usize) -> bool {
        self.inner(block, "proxy_pass").chain(self.inner(block, "uwsgi_pass")).next().is_some()
    }

    /// The prefixes of a location. A pattern has some only in the forms `^/a` and `^/(a|b)`.
    fn prefixes(&self, block: usize) -> Option<Vec<String>> {
        let words = &self.all[block].words;
        let all = match nginx::location(words) {
            // A named location gets what `try_files` does not find.
            None => vec![words.last().filter(|it| it.starts_with('@')).map(|_| "/".to_owned())?],
            Some(("~" | "~*", pattern)) => {
                let names = pattern.strip_prefix("^/")?.trim_end_matches('/');
                let group = names.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
                let names = group
                    .map_or(vec![names], |it| it.trim_start_matches("?:").split('|').collect());
                names.iter().map(|name| format!("/{name}")).collect()
            }
            Some((_, path)) => vec![path.to_owned()],
        };
        all.iter().all(|it| is_prefix(it)).then_some(all)
    }

    /// `None` if routes cannot do what the location does.
    fn rules(&self, block: usize, url: &str) -> Option<Vec<Rule>> {
        let url = url.trim_start_matches("http://");
        let (address, uri) = url.split_at(url.find('/').unwrap_or(url.len()));
        let group = self.all.iter().position(|it| it.words == ["upstream", address]);
        let servers = group.iter().flat_map(|at| self.inner(*at, "server"));
        let active = servers.filter(|it| !it.contains(&"backup") && !it.contains(&"down"));
        let mut addresses = Vec::from_iter(active.map(|it| it[0]));
        addresses.extend(addresses.is_empty().then_some(address));
        let rewrites = Vec::from_iter(self.inner(block, "rewrite"));
        // Otherwise nginx searches a location for the new path.
        let stays = self.location(block) == Some(("", "/"))
            || self.all.iter().any(|it| it.block == Some(block) && it.words == ["break"]);
        let mut rules = Vec::new();
        for prefix in
            self.prefixes(block).filter(|_| !url.contains('$') && !self.is_shadowed(block))?
        {
            // A rewrite may concern only a part of the location.
            let parts = rewrites.iter().filter_map(|it| {
                it[0].trim_start_matches('^').split(['(', '$', '?', '.', '\\']).next()
            });
            let parts = parts.filter(|it| is_prefix(it) && it.starts_with(&prefix));
            for path in
                [prefix.as_str()].into_iter().chain(parts).map(|it| it.trim_end_matches('/'))
            {
                let sample = format!("{path}{SAMPLE}");
                let sent = match rewritten(&sample, &rewrites, stays)? {
                    Some(sent) => sent,
                    None if uri.is_empty() => sample.clone(),
                    None => format!("{uri}{}", sample.strip_prefix(&prefix)?),
                };
                let sent = format!("/{}", sent.trim_start_matches('/'));
                (sent == sample || sent == SAMPLE).then_some(())?;
                let new = addresses.iter().map(|it| Rule::new(path, it, sent == SAMPLE));
                let new = Vec::from_iter(new.filter(|it| !rules.contains(it)));
                rules.extend(new);
            }
        }
        Some(rules)
    }

    fn root(&self, block: usize) -> Option<(&'a str, bool)> {
        let mut blocks = std::iter::successors(Some(block), |at| self.all[*at].block);
        let alias = self.inner(block, "alias").next().map(|it| (it[0], true));
        alias.or_else(|| blocks.find_map(|at| Some((self.inner(at, "root").next()?[0], false))))
    }

    /// `None` unless the location serves each file of one directory, and no other location takes some.
    fn files(&self, block: usize) -> Option<(String, String)> {
        let ("" | "^~" | "=", prefix) = self.location(block)? else {
            return None;
        };
        let (directory, is_alias) = self.root(block)?;
        let is_plain = |at: usize| {
            let mut others = self.all.iter().filter(|it| it.block == Some(at)).map(|it| &it.words);
            !others.any(|it| {
                it.first().is_some_and(|name| {
                    ["rewrite", "return", "if"].contains(name) || name.ends_with("_pass")
                })
            }) && self.inner(at, "try_files").all(|it| it[0] == "$uri")
        };
        let takes_some = |at: usize| match self.location(at) {
            Some(("~" | "~*", _)) => self.prefixes(at).is_none_or(|all| {
                all.iter().any(|it| it.starts_with(prefix) || prefix.starts_with(it))
            }),
            other => other.is_some_and(|it| it.1.starts_with(prefix) && it.1 != prefix),
        };
        let is_whole =
            (0..self.all.len()).filter(|at| *at == block || takes_some(*at)).all(is_plain);
        let directory = if is_alias {
            directory.to_owned()
        } else {
            format!("{}{prefix}", directory.trim_end_matches('/'))
        };
        (is_whole && is_prefix(prefix) && is_prefix(&directory))
            .then(|| (prefix.to_owned(), directory))
    }
}

/// The path after a location's rewrites, if one matches. The outer `None` is for one that is not followed.
fn rewritten(path: &str, rewrites: &[Vec<&str>], stays: bool) -> Option<Option<String>> {
    for words in rewrites {
        let Some(found) = Regex::new(words[0]).ok()?.captures(path) else { continue };
        let to = match words[..] {
            [_, to, "break"] => to,
            [_, to] if stays => to,
            _ => return None,
        };
        let (to, query) = to.split_once('?').unwrap_or((to, ""));
        ["", "$args", "$query_string", "$args?"].contains(&query).then_some(())?;
        let mut sent = String::new();
        found.expand(to, &mut sent);
        return Some(Some(sent));
    }
    Some(None)
}

/// Caddy's matchers are not read, so only a single upstream gives a rule.
pub(super) fn of_caddy(text: &str) -> Routes {
    let mut routes = Routes::default();
    for (number, line) in (1..).zip(text.lines()) {
        match Vec::from_iter(line.split_whitespace())[..] {
            ["reverse_proxy", address] | ["reverse_proxy", address, "{"]
                if routes.rules.is_empty() =>
            {
                routes.rules.push(Rule::new("", address.trim_start_matches("http://"), false));
            }
            [
                name @ ("reverse_proxy" | "file_server" | "handle_path" | "redir" | "rewrite"
                | "uri"),
                ..,
            ] => {
                routes.lost.push((number, name.to_owned()));
            }
            _ => {}
        }
    }
    routes.rules.retain(|_| routes.lost.iter().all(|it| it.1 != "reverse_proxy"));
    routes
}
