//! Env files as Docker Compose reads them (`.env`, `env_file`): quotes, escapes, trailing comments,
//! and variables in values.

use std::collections::BTreeMap;

use crate::load::text_of;
use crate::template::substitute;
use crate::{ComposeError, Dialect};

/// The total size of a file's values. Each line can double earlier ones, so thirty could exhaust
/// memory; a real file has a few KB.
const VALUES_BYTES_MAX: usize = 4 << 20;
/// How many variables a file may set. Real files have up to a few hundred.
const VARIABLES_MAX: usize = 50_000;

/// The size of an env file so far.
#[derive(Default)]
pub(crate) struct Size {
    variables: usize,
    bytes: usize,
}

impl Size {
    /// Counts a variable whose value has `bytes` bytes.
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), String> {
        self.variables += 1;
        self.bytes += bytes;
        if self.variables > VARIABLES_MAX || self.bytes > VALUES_BYTES_MAX {
            return Err(format!(
                "an env file may have at most {VARIABLES_MAX} variables, with values of at most \
                 {VALUES_BYTES_MAX} bytes in total"
            ));
        }
        Ok(())
    }
}

/// Parses a file's variables. `outer` supplies interpolation and bare names, but does not override
/// the file.
pub(crate) fn parse(
    text: &str,
    outer: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, ComposeError> {
    let mut reader = Reader {
        text: text.strip_prefix('\u{feff}').unwrap_or(text),
        at: 0,
        outer,
        out: BTreeMap::new(),
    };
    let mut size = Size::default();
    while reader.skip_to_statement() {
        let start = reader.at;
        reader.statement().and_then(|bytes| size.add(bytes)).map_err(|why| {
            let line = reader.text[..start].matches('\n').count() + 1;
            ComposeError::new(format!("line {line}: {why}")).on_line(line)
        })?;
    }
    Ok(reader.out)
}

/// Parses a file's content; errors name the file.
pub(crate) fn read(
    bytes: &[u8],
    path: &str,
    outer: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, ComposeError> {
    parse(&text_of(bytes, path)?, outer).map_err(|error| {
        let message = format!("failed to read {path}: {}", error.message);
        ComposeError { message, ..error }.in_file(path)
    })
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    outer: &'a BTreeMap<String, String>,
    out: BTreeMap<String, String>,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips blanks and comments; false at the end.
    fn skip_to_statement(&mut self) -> bool {
        loop {
            let rest = self.rest();
            let blank = rest.len() - rest.trim_start().len();
            self.at += blank;
            let rest = self.rest();
            if !rest.starts_with('#') {
                return !rest.is_empty();
            }
            self.at += rest.find('\n').unwrap_or(rest.len());
        }
    }

    /// Reads `NAME=value` or a bare `NAME`; returns how many bytes the value has.
    fn statement(&mut self) -> Result<usize, String> {
        if let Some(rest) = self.rest().strip_prefix("export")
            && rest.starts_with([' ', '\t'])
        {
            self.at = self.text.len() - rest.trim_start_matches([' ', '\t']).len();
        }
        let rest = self.rest();
        let end = rest.find(['=', ':', '\n']).unwrap_or(rest.len());
        let name = rest[..end].trim_end();
        let wrong = |c: &char| !(c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']'));
        if name.contains([' ', '\t']) {
            return Err("key cannot contain a space".to_owned());
        }
        if let Some(c) = name.chars().find(wrong) {
            return Err(format!(
                "unexpected character {:?} in variable name {name:?}",
                c.to_string()
            ));
        }
        self.at += end;
        if !self.rest().starts_with(['=', ':']) {
            let own = self.outer.get(name).cloned();
            let bytes = own.as_ref().map_or(0, String::len);
            if let Some(value) = own {
                self.out.insert(name.to_owned(), value);
            }
            return Ok(bytes);
        }
        self.at += 1;
        let value = self.value()?;
        let bytes = value.len();
        self.out.insert(name.to_owned(), value);
        Ok(bytes)
    }

    fn value(&mut self) -> Result<String, String> {
        let rest = self.rest();
        self.at += rest.len() - rest.trim_start_matches([' ', '\t', '\r']).len();
        let rest = self.rest();
        match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote),
            _ => {
                let line = &rest[..rest.find('\n').unwrap_or(rest.len())];
                self.at += line.len();
                self.expand(without_comment(line).trim_end())
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let body = &self.rest()[1..];
        let end = end_of_quoted(body, quote).ok_or_else(|| {
            let line = self.rest().lines().next().unwrap_or_default();
            format!("unterminated quoted value {line}")
        })?;
        self.at += 1 + end + 1;
        match quote {
            '"' => self.expand(&unescape(&body[..end])),
            _ => Ok(body[..end].replace("\\'", "'")),
        }
    }

    fn expand(&self, text: &str) -> Result<String, String> {
        let lookup = |name: &str| self.outer.get(name).or_else(|| self.out.get(name));
        substitute(text, &lookup, Dialect::Spec).map_err(|error| error.to_string())
    }
}

/// A `#` starts a comment after a blank, or where the value is empty.
fn without_comment(line: &str) -> &str {
    let starts = |at: &usize| *at == 0 || line[..*at].ends_with([' ', '\t']);
    let at = line.match_indices('#').map(|(at, _)| at).find(starts);
    &line[..at.unwrap_or(line.len())]
}

fn end_of_quoted(body: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in body.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            c if c == quote => return Some(at),
            _ => {}
        }
    }
    None
}

/// Expands escapes in double quotes. An escaped dollar starts no variable, and unknown escapes are
/// kept.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(c) = octal(rest) {
            out.push(c);
            rest = &rest[4..];
            continue;
        }
        let Some(c) = rest.chars().next() else {
            out.push('\\');
            break;
        };
        match c {
            'a' => out.push('\u{7}'),
            'b' => out.push('\u{8}'),
            'f' => out.push('\u{c}'),
            'n' => out.push('\n'),
            'r' => out.push('\r'),
            't' => out.push('\t'),
            'v' => out.push('\u{b}'),
            '$' => out.push_str("$$"),
            '"' | '\\' => out.push(c),
            _ => {
                out.push('\\');
                out.push(c);
            }
        }
        rest = &rest[c.len_utf8()..];
    }
    out.push_str(rest);
    out
}

/// `0` and three octal digits.
fn octal(text: &str) -> Option<char> {
    let digits = text.strip_prefix('0')?.get(..3)?;
    let all = digits.bytes().all(|b| (b'0'..=b'7').contains(&b));
    u8::from_str_radix(digits, 8).ok().filter(|_| all).map(char::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_double_are_refused() {
        let mut text = "A0=0123456789\n".to_owned();
        for line in 1..40 {
            text.push_str(&format!("A{line}=$A{0}$A{0}\n", line - 1));
        }
        assert!(parse(&text, &BTreeMap::new()).is_err());
    }

    #[test]
    fn mistakes_are_reported_with_their_line() {
        let message = |text: &str| parse(text, &BTreeMap::new()).expect_err("wrong").message;
        assert_eq!(message("A=1\n\nB C=2"), "line 3: key cannot contain a space");
        assert_eq!(message("A=\"x\ny"), "line 1: unterminated quoted value \"x");
        assert_eq!(message("A!=1"), "line 1: unexpected character \"!\" in variable name \"A!\"");
        let required = "line 1: required variable B is missing a value: set it";
        assert_eq!(message("A=${B:?set it}"), required);
    }
}
