//! The patterns of rules, and the form in which they see a request.
//!
//! `*` matches any text, and `:name` a part of one segment. A final slash makes no difference.
//! Matching takes time in proportion to the lengths of the pattern and the path, multiplied.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::{NOT_TEXT, Problem, UNREADABLE};
use crate::normalize_url_path;

/// The longest path that is matched, after decoding. A site with rules refuses a longer one.
pub const PATH_BYTES_MAX: usize = 2048;
/// The longest host name, as in DNS.
const HOST_BYTES_MAX: usize = 253;
/// The longest line, which leaves room for a long content security policy.
const LINE_BYTES_MAX: usize = 8192;
/// The rules of one file, which each task holds in memory: about 10,000 redirects.
const RULE_BYTES_MAX: usize = 2 << 20;
/// What a line counts for, besides its text.
const LINE_COST: usize = 128;
/// The splats and placeholders of one file. Each costs a pass over the path, or a copy of it.
const WILDCARDS_MAX: usize = 4000;

const SPLAT: &str = "splat";
/// A request's text is escaped, so that it cannot add a query, a host or a line.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A request as the rules see it.
#[derive(Debug)]
pub struct Request<'a> {
    /// Decoded, and without empty, `.` or `..` segments.
    pub path: String,
    /// Whether the client used HTTPS.
    pub is_https: bool,
    pub(super) host: String,
    pub(super) query: Option<&'a str>,
}

impl<'a> Request<'a> {
    /// `authority`, `path` and `query` are as they were sent.
    pub fn new(authority: &str, path: &str, query: Option<&'a str>) -> Self {
        let decoded = percent_decode_str(path).decode_utf8_lossy();
        let mut segments = Vec::new();
        for segment in decoded.split('/').filter(|it| !matches!(*it, "" | ".")) {
            match segment {
                ".." => drop(segments.pop()),
                _ => segments.push(segment),
            }
        }
        segments.extend(decoded.ends_with('/').then_some(""));
        let host = authority.split(':').next().filter(|host| host.len() <= HOST_BYTES_MAX);
        let host = host.unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        Self { path: format!("/{}", segments.join("/")), is_https: false, host, query }
    }
}

/// How much of a file has been followed.
#[derive(Default)]
pub(super) struct Budget {
    bytes: usize,
    wildcards: usize,
}

impl Budget {
    pub(super) fn charge(&mut self, line: &str) -> Result<(), Problem> {
        if line.contains(|it: char| it == UNREADABLE || (it.is_control() && it != '\t')) {
            return Err(NOT_TEXT);
        }
        if line.len() > LINE_BYTES_MAX {
            return Err("the line is longer than 8192 bytes, and is ignored; shorten it");
        }
        let wildcards = tokens(line).filter(|token| !matches!(token, Token::Text(_))).count();
        let (bytes, wildcards) = (self.bytes + line.len() + LINE_COST, self.wildcards + wildcards);
        if bytes > RULE_BYTES_MAX || wildcards > WILDCARDS_MAX {
            return Err("the line is ignored, because the file exceeds 2 MiB of rules or 4000 \
                        splats and placeholders; combine some rules");
        }
        *self = Self { bytes, wildcards };
        Ok(())
    }
}

#[derive(Debug)]
enum Token<'a> {
    Text(Cow<'a, str>),
    Splat,
    Placeholder(Cow<'a, str>),
}

#[derive(Debug)]
pub(super) struct Pattern {
    tokens: Vec<Token<'static>>,
    /// Ends a placeholder.
    separator: u8,
}

/// The name of each splat and placeholder, with the text that it matched.
#[derive(Default)]
pub(super) struct Captures<'a>(Vec<(&'a str, String)>);

/// The first word of a rule: a path, or a URL.
#[derive(Debug)]
pub(super) struct Source {
    host: Option<Pattern>,
    is_http_only: bool,
    pub(super) path: Pattern,
}

impl Source {
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let (host, path) = split_url(text)
            .ok_or("the line is ignored; start it with a path such as `/old`, or with a URL")?;
        if path.contains(['?', '#']) || path.contains(char::is_whitespace) {
            return Err("the rule is ignored, because a path cannot have a query, a fragment or \
                        a space; write a space as `%20`");
        }
        let port = host.and_then(|host| host.rsplit_once(':'));
        if port.is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
            return Err("the rule is ignored, because a URL cannot have a port; remove the port");
        }
        Ok(Self {
            host: host.map(|host| Pattern::new(host, b'.').lowercase()),
            is_http_only: host.is_some() && text.as_bytes().get(4) == Some(&b':'),
            path: Pattern::of_path(path),
        })
    }

    pub(super) fn find(&self, request: &Request<'_>, path: &str) -> Option<Captures<'_>> {
        if self.is_http_only && request.is_https {
            return None;
        }
        let of_host = self.host.as_ref().map(|host| host.find_exactly(&request.host));
        let mut captures = of_host.unwrap_or_else(|| Some(Captures::default()))?;
        captures.0.extend(self.path.find(path)?.0);
        Some(captures)
    }
}

/// The path that a protection of `source` covers. `Err` has a wider one than is written, because the
/// text may be a list, a regular expression or a mistake.
pub(super) fn protected_path(source: &str) -> Result<String, String> {
    let is_list = source.split([' ', '\t', ',', '|', ';']).skip(1).any(|word| word.contains('/'));
    let Some((_, path)) = split_url(source).filter(|_| !is_list) else {
        return Err("/*".to_owned());
    };
    let is_odd =
        |it: char| it.is_whitespace() || it == UNREADABLE || "?#()[]{}|\\^$\"',;".contains(it);
    let Some(end) = path.find(is_odd) else { return Ok(path.to_owned()) };
    let segment = path[..end].rfind('/').unwrap_or_default();
    // `/staff.*` and the like may be meant, so only the plain start of the segment is kept.
    let plain = path[segment + 1..end].find(|it: char| !it.is_alphanumeric());
    Err(format!("{}*", &path[..plain.map_or(end, |length| segment + 1 + length)]))
}

/// The host, if there is one, and the path.
pub(super) fn split_url(text: &str) -> Option<(Option<&str>, &str)> {
    if text.starts_with('/') {
        return Some((None, text));
    }
    let (scheme, rest) = text.split_once("://")?;
    let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let is_web = ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
    (is_web && !host.is_empty()).then_some((Some(host), path))
}

impl Pattern {
    pub(super) fn of_path(path: &str) -> Self {
        let mut path = normalize_url_path(path).into_owned();
        while path.contains("//") {
            path = path.replace("//", "/");
        }
        Self::new(&path, b'/')
    }

    fn new(text: &str, separator: u8) -> Self {
        let owned = |token| match token {
            Token::Text(text) => {
                Token::Text(percent_decode_str(&text).decode_utf8_lossy().into_owned().into())
            }
            Token::Splat => Token::Splat,
            Token::Placeholder(name) => Token::Placeholder(name.into_owned().into()),
        };
        Self { tokens: tokens(text).map(owned).collect(), separator }
    }

    pub(super) fn lowercase(mut self) -> Self {
        for token in &mut self.tokens {
            if let Token::Text(text) = token {
                *text = text.to_lowercase().into();
            }
        }
        self
    }

    pub(super) fn literal_length(&self) -> usize {
        self.tokens.iter().map(|it| if let Token::Text(text) = it { text.len() } else { 0 }).sum()
    }

    pub(super) fn find(&self, path: &str) -> Option<Captures<'_>> {
        // Most rules end here, without an allocation.
        if let Some(Token::Text(start)) = self.tokens.first()
            && !path.starts_with(start.trim_end_matches('/'))
        {
            return None;
        }
        self.find_exactly(path).or_else(|| match path.strip_suffix('/') {
            Some(shorter) => self.find_exactly(shorter),
            None => self.find_exactly(&format!("{path}/")),
        })
    }

    fn find_exactly(&self, text: &str) -> Option<Captures<'_>> {
        if let [Token::Text(only)] = self.tokens.as_slice() {
            return (only == text).then(Captures::default);
        }
        let (fits, bytes) = (self.fits(text), text.as_bytes());
        let (mut captures, mut at) = (fits[0][0].then(Captures::default)?, 0);
        for (token, rest) in self.tokens.iter().zip(&fits[1..]) {
            let (name, limit) = match token {
                Token::Text(literal) => {
                    at += literal.len();
                    continue;
                }
                Token::Splat => (SPLAT, None),
                Token::Placeholder(name) => {
                    (&**name, bytes[at..].iter().position(|byte| *byte == self.separator))
                }
            };
            let end = (at..=limit.map_or(text.len(), |it| at + it)).rfind(|end| rest[*end])?;
            captures.0.push((name, String::from_utf8_lossy(&bytes[at..end]).into_owned()));
            at = end;
        }
        Some(captures)
    }

    /// For each token and offset, whether the tokens from there on match the text from there on.
    fn fits(&self, text: &str) -> Vec<Vec<bool>> {
        let text = text.as_bytes();
        let mut rows = vec![vec![false; text.len() + 1]; self.tokens.len() + 1];
        rows[self.tokens.len()][text.len()] = true;
        for (index, token) in self.tokens.iter().enumerate().rev() {
            for at in (0..=text.len()).rev() {
                let (own, rest, next) = (&rows[index], &rows[index + 1], text.get(at));
                rows[index][at] = match token {
                    Token::Text(it) => {
                        rest.get(at + it.len()) == Some(&true)
                            && text[at..].starts_with(it.as_bytes())
                    }
                    Token::Splat => rest[at] || (next.is_some() && own[at + 1]),
                    Token::Placeholder(_) => {
                        next.is_some_and(|it| *it != self.separator)
                            && (rest[at + 1] || own[at + 1])
                    }
                };
            }
        }
        rows
    }
}

impl Captures<'_> {
    /// `template` with the escaped value of each name that was captured.
    pub(super) fn fill(&self, template: &str) -> String {
        let mut text = String::new();
        for token in tokens(template) {
            match token {
                Token::Text(literal) => text.push_str(&literal),
                Token::Splat => text.push('*'),
                Token::Placeholder(name) => match self.0.iter().rfind(|(it, _)| *it == name) {
                    Some((_, value)) => text.extend(utf8_percent_encode(value, ESCAPED)),
                    None => text.extend([":", &name]),
                },
            }
        }
        text
    }
}

fn tokens(mut text: &str) -> impl Iterator<Item = Token<'_>> {
    let is_wildcard = |rest: &str| match rest.as_bytes() {
        [b':', first, ..] => first.is_ascii_alphabetic(),
        bytes => bytes.first() == Some(&b'*'),
    };
    std::iter::from_fn(move || {
        let mut starts = text.char_indices().map(|(at, _)| at);
        let literal = starts.find(|at| is_wildcard(&text[*at..])).unwrap_or(text.len());
        let (token, length) = if literal > 0 {
            (Token::Text(text[..literal].into()), literal)
        } else if let Some(rest) = text.strip_prefix(':') {
            let name = rest.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').next()?;
            (Token::Placeholder(name.into()), name.len() + 1)
        } else {
            (Token::Splat, text.chars().next()?.len_utf8())
        };
        text = &text[length..];
        Some(token)
    })
}
