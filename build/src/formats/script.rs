//! Splits a shell script into statements, and replaces variables as a shell and a Dockerfile do.
//!
//! Any text is accepted, so that the part of a script that is not understood can be named and passed
//! over. A shell's full grammar would refuse the whole file.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

pub(crate) type Variables = BTreeMap<String, String>;

/// Separates the arguments in the variable `@`.
pub(crate) const SEPARATOR: &str = "\0";
/// Each is a statement by itself.
const KEYWORDS: [&str; 9] = ["if", "then", "elif", "else", "while", "until", "do", "{", "!"];
/// Bounds a variable that doubles itself in each line.
const VALUE_BYTES_MAX: usize = 128 << 10;
/// A pattern is tried on each part of a value.
const MATCHED_BYTES_MAX: usize = 1024;
/// Bounds the nesting of `${A:-${B}}`.
const DEFAULTS_MAX: usize = 32;

#[derive(Clone, Default)]
pub(crate) struct Statement {
    pub(crate) line: usize,
    /// With their quotes. Never empty.
    pub(crate) words: Vec<String>,
    /// The operator after it: `&&`, `||`, `|`, `&` or none.
    pub(crate) joint: &'static str,
    /// It reads from or writes to a file.
    pub(crate) is_redirected: bool,
}

pub(crate) fn statements(text: &str) -> Vec<Statement> {
    let (mut all, mut next) = (Vec::<Statement>::new(), Statement::default());
    let (mut rest, mut line, mut document) = (text, 1, None::<String>);
    while !rest.is_empty() {
        let tokens = ["\\\n", "&&", "||", ";;", "()", "|", "&", ";", "\n", "(", ")", " ", "\t"];
        let token = tokens.into_iter().find(|token| rest.starts_with(token));
        let redirection = rest.strip_prefix(['1', '2', '&']).unwrap_or(rest);
        let (mut length, mut ends) = (token.map_or(0, str::len), false);
        match token {
            _ if redirection.starts_with(['<', '>']) => {
                let after = redirection.trim_start_matches(['<', '>', '&', '-', ' ']);
                let target = &after[..word_length(after, ";&|()<>")];
                if redirection.starts_with("<<") && !redirection.starts_with("<<<") {
                    document = Some(target.replace(['"', '\'', '\\'], ""));
                }
                next.is_redirected |= !["1", "2"].contains(&target) && !target.starts_with("/dev/");
                length = rest.len() - after.len() + target.len();
            }
            Some("\\\n" | " " | "\t") => {}
            Some("()") => {
                next.words = vec!["function".to_owned(), next.words.pop().unwrap_or_default()];
                ends = true;
            }
            Some(token @ ("(" | ")" | ";;")) => {
                all.push(std::mem::take(&mut next));
                next = Statement { line, words: vec![token.to_owned()], ..Statement::default() };
                ends = true;
            }
            Some("\n") if document.is_some() => {
                let end = document.take().unwrap_or_default();
                let body = rest[1..].split_inclusive('\n').take_while(|it| it.trim() != end);
                length += body.map(str::len).sum::<usize>();
                length += rest[length..].find('\n').unwrap_or(rest.len() - length);
                ends = true;
            }
            Some(";" | "\n") => ends = true,
            Some(joint) => (next.joint, ends) = (joint, true),
            None if rest.starts_with('#') => length = rest.find('\n').unwrap_or(rest.len()),
            None => {
                length = word_length(rest, ";&|()<>");
                next.line = if next.words.is_empty() { line } else { next.line };
                next.words.push(rest[..length].to_owned());
                ends = match (next.words[0].as_str(), next.words.len()) {
                    ("case", 3) => true,
                    ("function", 2) => !rest[length..].trim_start().starts_with("()"),
                    (first, _) => KEYWORDS.contains(&first),
                };
            }
        }
        all.extend(ends.then(|| std::mem::take(&mut next)));
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
    all.push(next);
    all.retain(|statement| !statement.words.is_empty());
    all
}

/// Splits at the spaces outside quotes, which are kept.
pub(crate) fn words(text: &str) -> Vec<&str> {
    let (mut all, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (word, after) = rest.split_at(word_length(rest, ""));
        all.push(word);
        rest = after.trim_start();
    }
    all
}

fn word_length(text: &str, operators: &str) -> usize {
    let (mut closers, mut previous) = (Vec::new(), ' ');
    for (at, next) in text.char_indices() {
        match (next, closers.last().copied()) {
            (_, Some('\'')) => _ = closers.pop_if(|_| next == '\''),
            (_, Some('\n')) => _ = closers.pop_if(|_| next == '\n'),
            _ if previous == '\\' => {
                previous = ' ';
                continue;
            }
            (_, Some(closer)) if next == closer => _ = closers.pop(),
            ('(', open) if previous == '$' || open == Some(')') => closers.push(')'),
            ('(', None) if previous == '=' && !operators.is_empty() => closers.push(')'),
            ('#', Some(')')) if previous.is_whitespace() => closers.push('\n'),
            ('{', _) if previous == '$' => closers.push('}'),
            ('\'', Some('"')) => {}
            ('\'' | '"' | '`', _) => closers.push(next),
            (_, None) if " \t\n".contains(next) || operators.contains(next) => return at,
            _ => {}
        }
        previous = next;
    }
    text.len()
}

/// A word without its quotes and variables. `None` if only a running shell knows its value.
pub(crate) fn value(word: &str, variables: &Variables) -> Option<String> {
    Some(expand(word, variables)?.replace(SEPARATOR, " "))
}

/// The arguments that a word becomes.
pub(crate) fn fields(word: &str, variables: &Variables) -> Option<Vec<String>> {
    let (text, may_be_empty) = (expand(word, variables)?, word.contains(['"', '\'']));
    let all =
        text.split(SEPARATOR).filter(|it| !it.is_empty() || (may_be_empty && !word.contains('@')));
    Some(all.map(str::to_owned).collect())
}

/// For Bash's `NAME=(...)` and `NAME+=(...)`: the variable `NAME[@]`, and its value if that is known.
pub(crate) fn array(word: &str, variables: &Variables) -> Option<(String, Option<String>)> {
    let (target, items) = word.split_once('=')?;
    let items = statements(items.strip_prefix('(')?.strip_suffix(')')?);
    let name = format!("{}[@]", target.trim_end_matches('+'));
    let earlier = target.ends_with('+').then(|| format!("\"${{{name}}}\""));
    let mut words = earlier.into_iter().chain(items.into_iter().flat_map(|it| it.words));
    let value = words.try_fold(String::new(), |all, word| {
        let all = all + &fields(&word, variables)?.join(SEPARATOR) + SEPARATOR;
        (all.len() <= VALUE_BYTES_MAX).then_some(all)
    });
    Some((name, value.map(|all| all.trim_matches('\0').to_owned())))
}

/// Replaces the variables of a text in which quotes mean nothing.
pub(crate) fn substitute(text: &str, variables: &Variables) -> Option<String> {
    value(&format!("\"{}\"", text.replace('"', "\\\"")), variables)
}

fn expand(word: &str, variables: &Variables) -> Option<String> {
    let (mut text, mut quote, mut chars) = (String::new(), None, word.chars().peekable());
    while let Some(next) = chars.next() {
        match (next, quote) {
            _ if text.len() > VALUE_BYTES_MAX => return None,
            (_, Some(open)) if next == open => quote = None,
            (_, Some('\'')) => text.push(next),
            ('\'' | '"', None) => quote = Some(next),
            ('\\', _) => {
                let escaped = chars.next_if(|it| quote.is_none() || "\"\\$`\n".contains(*it));
                text.extend(escaped.or(Some(next)).filter(|it| *it != '\n'));
            }
            ('`', _) => return None,
            ('$', None) => text += &parameter(&mut chars, variables)?.replace(' ', SEPARATOR),
            ('$', _) => text += &parameter(&mut chars, variables)?,
            _ => text.push(next),
        }
    }
    Some(text)
}

/// The value of what follows a `$`.
fn parameter(chars: &mut Peekable<Chars<'_>>, variables: &Variables) -> Option<String> {
    let mut depth = i32::from(chars.next_if_eq(&'{').is_some());
    let name = match chars.next_if(|it| "@*#".contains(*it)) {
        Some(special) => special.to_string().replace('*', "@"),
        None => std::iter::from_fn(|| chars.next_if(|it| it.is_ascii_alphanumeric() || *it == '_'))
            .collect(),
    };
    if name.is_empty() {
        return (depth == 0 && chars.peek().is_none_or(|it| !"(?!".contains(*it)))
            .then(|| "$".to_owned());
    }
    let mut modifier = String::new();
    while depth > 0 {
        let next = chars.next()?;
        depth += i32::from(next == '{') - i32::from(next == '}');
        modifier.extend((depth > 0).then_some(next));
    }
    if modifier == "[@]" {
        return variables.get(&format!("{name}[@]")).cloned();
    }
    let set =
        variables.get(&name).filter(|it| !it.is_empty() || !modifier.starts_with(':')).cloned();
    let (operator, word) = modifier.trim_start_matches(':').split_at_checked(1).unwrap_or_default();
    match operator {
        _ if word.matches('{').count() > DEFAULTS_MAX => None,
        "" => Some(set.unwrap_or_default()),
        "-" | "=" => set.or_else(|| value(word, variables)),
        "+" => value(if set.is_some() { word } else { "" }, variables),
        "?" => set,
        "#" | "%" => trimmed(&set.unwrap_or_default(), operator, &value(word, variables)?),
        _ => None,
    }
}

/// Removes a match from the start (`#`) or the end (`%`): the longest if `word` repeats the operator.
fn trimmed(text: &str, operator: &str, word: &str) -> Option<String> {
    if text.len().max(word.len()) > MATCHED_BYTES_MAX {
        return None;
    }
    let pattern = glob::Pattern::new(word.strip_prefix(operator).unwrap_or(word)).ok()?;
    let splits = (0..=text.len()).filter_map(|at| text.split_at_checked(at));
    let rests = splits.filter_map(|(start, end)| match operator {
        "#" => pattern.matches(start).then_some(end),
        _ => pattern.matches(end).then_some(start),
    });
    let rest = match word.starts_with(operator) {
        true => rests.min_by_key(|it| it.len()),
        false => rests.max_by_key(|it| it.len()),
    };
    Some(rest.unwrap_or(text).to_owned())
}
