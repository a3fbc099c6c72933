//! Splits nginx's settings into directives, by the rules of nginx's own reader.

use std::sync::LazyLock;

use regex::Regex;

/// A comment, a delimiter, or a word in one of three forms. `#`, `}` and quotes are letters within a word.
const TOKEN: &str =
    r#"(?s)#[^\n]*|[;{}]|"((?:\\.|[^"\\])*)"|'((?:\\.|[^'\\])*)'|((?:\\.|\$\{+|[^ \t\r\n;{])+)"#;

static TOKENS: LazyLock<Regex> = LazyLock::new(|| Regex::new(TOKEN).expect("the pattern is valid"));

pub(super) struct Directive<'a> {
    /// Without their quotes, but with their escapes.
    pub(super) words: Vec<&'a str>,
    pub(super) line: usize,
    /// The index of the directive that opens its block.
    pub(super) block: Option<usize>,
    /// `;` or `{`. A syntax error has neither.
    pub(super) end: Option<char>,
}

/// The text need not be valid, because it may be a template or a single line.
pub(super) fn directives(text: &str) -> Vec<Directive<'_>> {
    let (mut all, mut words) = (Vec::<Directive<'_>>::new(), Vec::new());
    let (mut block, mut line, mut counted) = (None, 1, 0);
    for found in TOKENS.captures_iter(text) {
        let Some(token) = found.get(0).filter(|it| !it.as_str().starts_with('#')) else { continue };
        if words.is_empty() {
            line += text[counted..token.start()].matches('\n').count();
            counted = token.start();
        }
        if let Some(word) = found.iter().skip(1).flatten().next() {
            words.push(word.as_str());
            continue;
        }
        let end = token.as_str().chars().next().filter(|it| *it != '}');
        if end.is_some() || !words.is_empty() || block.is_none() {
            all.push(Directive { words: std::mem::take(&mut words), line, block, end });
        }
        match end {
            Some('{') => block = Some(all.len() - 1),
            None => block = block.and_then(|at| all[at].block),
            _ => {}
        }
    }
    if !words.is_empty() || block.is_some() {
        all.push(Directive { words, line, block: None, end: None });
    }
    all
}

/// The modifier and the path or pattern of a block, if it is a location that requests choose.
pub(super) fn location<'a>(block: &[&'a str]) -> Option<(&'a str, &'a str)> {
    match *block {
        ["location", modifier @ ("~" | "~*" | "=" | "^~"), path] => Some((modifier, path)),
        ["location", path] if path.starts_with('/') => Some(("", path)),
        ["location", word] => {
            ["~*", "~", "=", "^~"].into_iter().find_map(|it| Some((it, word.strip_prefix(it)?)))
        }
        _ => None,
    }
}
