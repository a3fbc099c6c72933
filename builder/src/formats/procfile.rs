//! A `Procfile`: lines of `NAME: COMMAND`, and comments that start with `#`.

pub(crate) const PROCFILE: &str = "Procfile";
/// A stack's name is added to it, and the result is a label in DNS.
const NAME_CHARS_MAX: usize = 40;
/// Far above any command that a person writes.
const LINE_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) number: usize,
    /// The process, or why the line does not define one.
    pub(crate) process: Result<Process, String>,
    /// The first character that was [replaced](with_usual_spaces).
    pub(crate) unusual_space: Option<char>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Process {
    /// In lower case.
    pub(crate) name: String,
    pub(crate) command: String,
}

/// Of two lines with the same name, the later one counts, as on Heroku.
pub(crate) fn parse(text: &str) -> Vec<Line> {
    let mut later = std::collections::BTreeMap::new();
    let texts = Vec::from_iter((1..).zip(text.lines().map(with_usual_spaces)));
    let is_used = |text: &str| !text.is_empty() && !text.starts_with('#');
    let texts = texts.into_iter().rev().filter(|(_, (text, _))| is_used(text));
    let lines = texts.map(|(number, (text, unusual_space))| {
        let process = process(&text).and_then(|process| {
            match *later.entry(process.name.clone()).or_insert(number) {
                last if last == number => Ok(process),
                last => Err(format!("line {last} defines `{}` again", process.name)),
            }
        });
        Line { number, process, unusual_space }
    });
    let mut lines = Vec::from_iter(lines);
    lines.reverse();
    lines
}

/// Whether it looks like a space or like nothing, although a shell takes it for part of a word.
pub(super) fn is_unusual_space(character: char) -> bool {
    (character.is_whitespace() && !character.is_ascii())
        || matches!(character, '\u{200b}' | '\u{2060}' | '\u{feff}')
}

/// Trims a line, and corrects the spaces that come with text from a web page or a word processor.
/// Outside quotes, each becomes an ordinary one, or is removed if it has no width. Returns the first.
fn with_usual_spaces(line: &str) -> (String, Option<char>) {
    let (mut text, mut first, mut quote, mut is_escaped) = (String::new(), None, None, false);
    for next in line.trim().chars() {
        if quote.is_none() && !is_escaped && is_unusual_space(next) {
            first.get_or_insert(next);
            text.extend(next.is_whitespace().then_some(' '));
            continue;
        }
        match (next, quote) {
            _ if is_escaped => {}
            ('\'' | '"', None) => quote = Some(next),
            (_, Some(open)) if next == open => quote = None,
            _ => {}
        }
        is_escaped = !is_escaped && next == '\\' && quote != Some('\'');
        text.push(next);
    }
    (text.trim().to_owned(), first)
}

fn process(line: &str) -> Result<Process, String> {
    let is_name = |name: &str| {
        name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.len() <= NAME_CHARS_MAX
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    };
    // Heroku's older parser does not require the colon.
    let usual = line
        .split_once([' ', '\t'])
        .filter(|(name, _)| ["web", "worker", "release"].contains(name));
    let parts = line.split_once(':').filter(|(name, _)| is_name(name.trim())).or(usual);
    match parts.map(|(name, command)| (name.trim(), command.trim())) {
        _ if line.contains(['\u{fffd}', '\0']) => Err("it is not UTF-8 or UTF-16".to_owned()),
        _ if line.len() > LINE_BYTES_MAX => Err(format!("it has over {LINE_BYTES_MAX} bytes")),
        Some((name, "")) if is_name(name) => Err(format!("`{name}` has no command")),
        Some((name, command)) if is_name(name) => {
            Ok(Process { name: name.to_lowercase(), command: command.to_owned() })
        }
        _ => Err("it is not of the form `NAME: COMMAND`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_process_or_has_a_reason() {
        let text = "# web: old\nweb: a\n\n  Web :b --bind :80\nworker:\ngunicorn -b :80\njob:\tc\n";
        let shown = |line: Line| match line.process {
            Ok(Process { name, command }) => format!("{} {name}={command}", line.number),
            Err(reason) => format!("{} {reason}", line.number),
        };
        let expected = [
            "2 line 4 defines `web` again",
            "4 web=b --bind :80",
            "5 `worker` has no command",
            "6 it is not of the form `NAME: COMMAND`",
            "7 job=c",
        ];
        assert_eq!(Vec::from_iter(parse(text).into_iter().map(shown)), expected);
    }

    #[test]
    fn an_unusual_space_separates_words_unless_it_is_quoted() {
        for (text, command, space) in [
            ("web:\u{a0}node\u{202f}a.js", "node a.js", Some('\u{a0}')),
            ("\u{200b}web: node a\u{200b}.js", "node a.js", Some('\u{200b}')),
            ("web: a '\u{a0}' \"\\\"\u{a0}\"", "a '\u{a0}' \"\\\"\u{a0}\"", None),
        ] {
            let line = parse(text).remove(0);
            assert_eq!(
                (line.process.unwrap().command.as_str(), line.unusual_space),
                (command, space)
            );
        }
    }
}
