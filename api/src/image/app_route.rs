//! The route patterns of a Spin app.
//!
//! | Pattern | Matches |
//! |---|---|
//! | `/users` | that path |
//! | `/users/:id` | any one segment in place of `:id` |
//! | `/files/:name.:type` | as above; a parameter before a dot ends at the segment's first dot |
//! | `/static/...`, `/static/*` | `/static` and every path below it |
//! | `/index.*` | every path that begins with `/index.` |
//!
//! Slashes at either end of a path or a pattern do not matter. Paths are not percent-decoded.

use std::cmp::Ordering;

use crate::{Error, Result, excerpt};

/// A parsed route pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutePattern(Vec<Token>);

/// The parts of a path that a pattern's parameters and wildcard matched.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RouteCaptures<'a> {
    /// The name and value of each parameter.
    pub parameters: Vec<(&'a str, &'a str)>,
    /// The rest of the path from the wildcard on, with a leading slash; otherwise empty.
    pub rest: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    /// Includes the dots that follow it.
    Literal(String),
    Slash,
    Dot,
    Parameter(String),
    Wildcard,
}

impl RoutePattern {
    /// Parses a pattern that already includes the app's base path.
    pub fn parse(pattern: &str) -> Result<Self> {
        let invalid = |rule: &str| Error::invalid(format!("route `{}`: {rule}", excerpt(pattern)));
        let mut tokens = Vec::new();
        let mut segments = pattern.split('/').filter(|segment| !segment.is_empty()).peekable();
        while let Some(segment) = segments.next() {
            if !tokens.is_empty() {
                tokens.push(Token::Slash);
            }
            let segment = if segment == "..." && segments.peek().is_none() { "*" } else { segment };
            for (index, text) in segment.split('.').enumerate() {
                match tokens.last_mut() {
                    _ if index == 0 => {}
                    Some(Token::Literal(literal)) => literal.push('.'),
                    _ => tokens.push(Token::Dot),
                }
                tokens.push(match text.strip_prefix(':') {
                    Some("") => {
                        return Err(invalid("a parameter needs a name, as in `/users/:id`"));
                    }
                    Some(name) => Token::Parameter(name.to_owned()),
                    None if text.is_empty() => continue,
                    None if text == "*" => Token::Wildcard,
                    None if text.starts_with('*') => {
                        return Err(invalid("a wildcard has no name; write `/...`"));
                    }
                    None => Token::Literal(text.to_owned()),
                });
            }
        }
        if tokens.iter().rev().skip(1).any(|token| *token == Token::Wildcard) {
            return Err(invalid("a wildcard must come last; use `:name` for one segment"));
        }
        Ok(Self(tokens))
    }

    /// What the pattern captures of `path`, if it matches.
    pub fn captures<'a>(&'a self, path: &'a str) -> Option<RouteCaptures<'a>> {
        let mut captures = RouteCaptures::default();
        let mut rest = path.trim_matches('/');
        for (index, token) in self.0.iter().enumerate() {
            let next = self.0.get(index + 1);
            rest = match token {
                Token::Literal(literal) => rest.strip_prefix(literal.as_str())?,
                Token::Slash if rest.is_empty() && next == Some(&Token::Wildcard) => rest,
                Token::Slash => rest.strip_prefix('/')?,
                Token::Dot => rest.strip_prefix('.')?,
                Token::Parameter(_) if rest.is_empty() => return None,
                Token::Parameter(name) => {
                    let is_end = |c| c == '/' || (c == '.' && next == Some(&Token::Dot));
                    let (value, tail) = rest.split_at(rest.find(is_end).unwrap_or(rest.len()));
                    captures.parameters.push((name.as_str(), value));
                    tail
                }
                Token::Wildcard => {
                    let before = if rest.is_empty() { "" } else { "/" };
                    let after = if path.ends_with('/') { "/" } else { "" };
                    captures.rest = [before, rest, after].concat();
                    ""
                }
            };
        }
        rest.is_empty().then_some(captures)
    }

    /// Whether it takes precedence over `other` for a path that both match. From the left, a literal
    /// beats a parameter, which beats the wildcard. Then more dots win, and then fewer parts.
    pub fn beats(&self, other: &Self) -> bool {
        let rank = |token: &Token| match token {
            Token::Literal(_) | Token::Slash | Token::Dot => 2,
            Token::Parameter(_) => 1,
            Token::Wildcard => 0,
        };
        let dots = |pattern: &Self| pattern.0.iter().filter(|token| **token == Token::Dot).count();
        let mut by_token = self.0.iter().zip(&other.0).map(|(a, b)| rank(a).cmp(&rank(b)));
        let order = by_token.find(|order| order.is_ne()).unwrap_or(Ordering::Equal);
        order.then(dots(self).cmp(&dots(other))).then(other.0.len().cmp(&self.0.len())).is_gt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> RoutePattern {
        RoutePattern::parse(text).expect(text)
    }

    #[test]
    fn a_pattern_captures_its_parameters_and_the_rest() {
        for (text, path, expected) in [
            ("/", "/", Some("")),
            ("/", "/a", None),
            ("a/b/", "//a/b//", Some("")),
            ("/a/b", "/a//b", None),
            ("/a", "/ab", None),
            ("/a/.hidden", "/a/.hidden", Some("")),
            ("/...", "/", Some("/")),
            ("/a/...", "/a", Some("")),
            ("/a/...", "/ab", None),
            ("/a/*", "/a/b/c/", Some("/b/c/")),
            ("/index.*", "/index.en/x", Some("/en/x")),
            ("/:id", "/", None),
            ("/:id", "/7%2F.é", Some("id=7%2F.é ")),
            ("/:name.:type", "/a.tar.gz", Some("name=a type=tar.gz ")),
            ("/:name.json", "/a.json", Some("name=a ")),
            ("/:name.json", "/a.b.json", None),
            ("/:name.json", "/a/.json", None),
            ("/v1.:minor/:id/...", "/v1.2/x/y", Some("minor=2 id=x /y")),
        ] {
            let pattern = pattern(text);
            let found = pattern.captures(path).map(|RouteCaptures { parameters, rest }| {
                let parameters = parameters.iter().map(|(name, value)| format!("{name}={value} "));
                parameters.chain([rest]).collect::<String>()
            });
            assert_eq!(found.as_deref(), expected, "{text} {path}");
        }
    }

    #[test]
    fn the_more_specific_pattern_takes_precedence() {
        let ordered = ["/a.json", "/a.:type", "/:name.json", "/:name.:type", "/:name", "/..."];
        for (index, better) in ordered.iter().enumerate() {
            for worse in &ordered[index + 1..] {
                assert!(pattern(better).beats(&pattern(worse)), "{better} {worse}");
                assert!(!pattern(worse).beats(&pattern(better)), "{better} {worse}");
            }
        }
        assert!(pattern("/a").beats(&pattern("/a/...")));
        assert!(!pattern("/:a").beats(&pattern("/:b")));
    }

    #[test]
    fn a_pattern_that_spin_cannot_serve_is_refused() {
        for (text, rule) in [("/a/:", "needs a name"), ("/*a", "no name"), ("/*/a", "come last")] {
            let error = RoutePattern::parse(text).expect_err(text);
            assert!(error.message.contains(text) && error.message.contains(rule), "{error}");
        }
    }
}
