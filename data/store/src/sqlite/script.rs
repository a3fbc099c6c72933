//! Splits a SQL script into its statements, by SQLite's rules.

/// The first words that are kept of a statement: `EXPLAIN QUERY PLAN CREATE TEMP TRIGGER`.
const HEAD_WORDS_MAX: usize = 6;
const QUOTES: [char; 5] = ['\'', '"', '`', '[', ']'];

/// The statements of a script.
#[derive(Clone)]
pub(crate) struct Statements<'a> {
    script: &'a str,
    /// The offset and the line of the first byte that was not read.
    offset: usize,
    line: usize,
}

/// One statement, without its semicolon and the comments around it.
pub(crate) struct Statement<'a> {
    pub(crate) text: &'a str,
    /// Where it begins, counted from 1.
    pub(crate) line: usize,
    head: Vec<&'a str>,
}

impl<'a> Statements<'a> {
    pub(crate) fn new(script: &'a str) -> Self {
        Self { script, offset: 0, line: 1 }
    }

    /// The next token that is neither white space nor a comment, with its offset and line.
    fn token(&mut self) -> Option<(&'a str, usize, usize)> {
        loop {
            let (offset, line) = (self.offset, self.line);
            let rest = &self.script[offset..];
            // A quote or comment that is not closed extends to the end.
            let through = |skip: usize, end: &str| {
                rest[skip..].find(end).map_or(rest.len(), |at| skip + at + end.len())
            };
            let (len, is_blank) = match rest.as_bytes() {
                [] => return None,
                [b'-', b'-', ..] => (through(2, "\n"), true),
                [b'/', b'*', ..] => (through(2, "*/"), true),
                // A doubled quote reads as the end of one token and the start of another.
                [b'\'' | b'"' | b'`', ..] => (through(1, &rest[..1]), false),
                [b'[', ..] => (through(1, "]"), false),
                [byte, ..] if is_word(*byte) => {
                    (rest.bytes().take_while(|byte| is_word(*byte)).count(), false)
                }
                [byte, ..] => (1, byte.is_ascii_whitespace()),
            };
            let token = &rest[..len];
            self.offset += len;
            self.line += token.matches('\n').count();
            if !is_blank {
                return Some((token, offset, line));
            }
        }
    }
}

impl<'a> Iterator for Statements<'a> {
    type Item = Statement<'a>;

    fn next(&mut self) -> Option<Statement<'a>> {
        let mut tokens = std::iter::from_fn(|| self.token());
        let (first, start, line) = tokens.find(|(token, ..)| *token != ";")?;
        let mut head = vec![first];
        let mut end = start + first.len();
        let mut last_two = ["", first];
        for (token, offset, _) in tokens {
            // The body of a trigger has statements of its own, and closes with `; END`.
            let closes_body = last_two[0] == ";" && last_two[1].eq_ignore_ascii_case("END");
            if token == ";" && (closes_body || !creates_trigger(&head)) {
                break;
            }
            if head.len() < HEAD_WORDS_MAX {
                head.push(token);
            }
            end = offset + token.len();
            last_two = [last_two[1], token];
        }
        Some(Statement { text: &self.script[start..end], line, head })
    }
}

impl Statement<'_> {
    /// Whether its first word is one of these.
    pub(crate) fn begins_with(&self, words: &[&str]) -> bool {
        self.head.first().is_some_and(|first| is_any(first, words))
    }

    /// Whether it has consecutive tokens of which each, without its quotes, is in its list.
    pub(crate) fn contains(&self, sequence: &[&[&str]]) -> bool {
        let mut tokens = Statements::new(self.text);
        let mut matched = 0;
        while matched < sequence.len() {
            let Some((token, ..)) = tokens.token() else { return false };
            let word = token.trim_matches(QUOTES);
            matched = match is_any(word, sequence[matched]) {
                true => matched + 1,
                false => usize::from(is_any(word, sequence[0])),
            };
        }
        true
    }

    /// The name of the pragma that it is.
    pub(crate) fn pragma(&self) -> Option<&str> {
        let ([_, _, ".", name, ..] | [_, name, ..]) = self.head[..] else { return None };
        self.begins_with(&["PRAGMA"]).then(|| name.trim_matches(QUOTES))
    }

    /// Whether it gives a table this name.
    pub(crate) fn renames_table_to(&self, name: &str) -> bool {
        self.begins_with(&["ALTER"]) && self.contains(&[&["RENAME"], &["TO"], &[name]])
    }

    pub(crate) fn reads_data_version(&self) -> bool {
        self.pragma().is_some_and(|name| is_any(name, &["data_version"]))
    }

    /// Whether it inserts, updates or deletes, or may do so after `WITH`.
    pub(crate) fn may_change_rows(&self) -> bool {
        self.begins_with(&["INSERT", "REPLACE", "UPDATE", "DELETE", "WITH"])
    }

    /// Whether it is `CREATE TABLE` or `CREATE INDEX` with `IF NOT EXISTS`.
    pub(crate) fn creates_if_absent(&self) -> bool {
        let mut words = self.head.iter().filter(|word| !is_any(word, &["UNIQUE"]));
        let wanted: [&[&str]; 4] = [&["CREATE"], &["TABLE", "INDEX"], &["IF"], &["NOT"]];
        wanted.iter().all(|wanted| words.next().is_some_and(|word| is_any(word, wanted)))
    }

    /// Whether it begins or ends a transaction, or does not work inside one.
    pub(crate) fn needs_autocommit(&self) -> bool {
        let is_foreign_keys = |word: &&str| is_any(word, &["foreign_keys"]);
        self.begins_with(&["BEGIN", "COMMIT", "END", "ROLLBACK", "VACUUM", "ATTACH", "DETACH"])
            || (self.begins_with(&["PRAGMA"]) && self.head.iter().any(is_foreign_keys))
    }
}

fn creates_trigger(head: &[&str]) -> bool {
    let is_modifier = |word: &str| is_any(word, &["EXPLAIN", "QUERY", "PLAN", "TEMP", "TEMPORARY"]);
    let mut words = head.iter().filter(|word| !is_modifier(word));
    ["CREATE", "TRIGGER"].iter().all(|wanted| words.next().is_some_and(|it| is_any(it, &[*wanted])))
}

pub(super) fn is_any(word: &str, words: &[&str]) -> bool {
    words.iter().any(|other| other.eq_ignore_ascii_case(word))
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_$".contains(&byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_semicolon_outside_quotes_comments_and_triggers_ends_a_statement() {
        let trigger = "create temp trigger t after insert on a begin\n\
                       select case when 1 then 2 end; delete from b; /* ; */ end";
        let quoted = "SELECT 'it''s;', \"a;\", `b;`, [c;], é-1/2";
        let script =
            format!("-- one;\n;{quoted}; /* two;\n */ {trigger};;\nDROP TRIGGER t; END -- done");
        let found = Vec::from_iter(Statements::new(&script).map(|it| (it.line, it.text)));
        assert_eq!(found, [(2, quoted), (3, trigger), (5, "DROP TRIGGER t"), (5, "END")]);
        for (script, count) in [("", 0), (" ; -- a", 0), ("/*/", 0), ("SELECT 'a; b; c", 1)] {
            assert_eq!(Statements::new(script).count(), count, "{script}");
        }
    }
}
