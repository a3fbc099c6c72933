//! The programs that `sh -c SCRIPT` names, for the audit log. No other word of the script may get there,
//! because it can be a secret. A program that a variable or a file names is not found.

const SHELLS: [&str; 3] = ["sh", "bash", "dash"];
/// Words that a program follows.
const PREFIXES: [&str; 12] =
    ["!", "{", "do", "elif", "else", "eval", "exec", "if", "then", "time", "until", "while"];
/// Words that begin a command without a program.
const KEYWORDS: [&str; 6] = ["}", "case", "done", "esac", "fi", "for"];

/// Each program once, in the order of the script.
pub(super) fn of_script(args: &[String]) -> Vec<String> {
    let [shell, flag, script, ..] = args else { return Vec::new() };
    if flag != "-c" || !SHELLS.contains(&shell.rsplit('/').next().unwrap_or_default()) {
        return Vec::new();
    }
    let (mut programs, mut is_first, mut has_document) = (Vec::<String>::new(), true, false);
    let (mut rest, mut previous) = (script.chars().peekable(), ' ');
    while rest.peek().is_some() {
        let (word, end) = next_word(&mut rest);
        let name = word.split_whitespace().next().unwrap_or_default();
        if is_first && !name.is_empty() && !name.contains('=') && !PREFIXES.contains(&name) {
            is_first = false;
            let is_known = KEYWORDS.contains(&name) || programs.iter().any(|it| it == name);
            if !is_known && !name.contains('$') {
                programs.push(name.to_owned());
            }
        }
        let follows = |sign: char| word.is_empty() && previous == sign;
        has_document |= end == '<' && follows('<');
        match end {
            '\n' if has_document => break,
            '&' if follows('>') || follows('<') => {}
            // The values of an array, or arithmetic.
            '(' if word.ends_with('=') || follows('(') => is_first = false,
            ';' | '|' | '&' | '(' | '\n' => is_first = true,
            ')' | '<' | '>' => is_first = false,
            _ => {}
        }
        previous = end;
    }
    programs
}

/// A word without its quotes, which may be empty, and the character that ends it.
fn next_word(rest: &mut impl Iterator<Item = char>) -> (String, char) {
    let (mut word, mut quote, mut escapes) = (String::new(), None, true);
    while let Some(next) = rest.next() {
        match (quote, next) {
            (_, '\\') if escapes => word.extend(rest.next()),
            (Some(open), _) if open == next => (quote, escapes) = (None, true),
            (None, '\'' | '"') => {
                (quote, escapes) = (Some(next), next == '"' || word.ends_with('$'))
            }
            (None, '#') if word.is_empty() => {
                return (word, rest.find(|it| *it == '\n').unwrap_or(' '));
            }
            (None, ' ' | '\t' | '\n' | ';' | '|' | '&' | '(' | ')' | '<' | '>') => {
                return (word, next);
            }
            _ => word.push(next),
        }
    }
    (word, ' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_programs_of_a_script_are_named() {
        for (script, programs) in [
            (r#"eval "$1"; cat /x | grep secret && cat y"#, "cat grep"),
            ("A=secret ./run 2>&1 secret >secret & wait", "./run wait"),
            (r#"echo 'a; secret' "b\"; secret" $'c\'; secret' d\;secret"#, "echo"),
            ("for x in secret; do if true; then rm $x; fi; done", "true rm"),
            ("x=$(date) y=(secret secret); echo $((secret)) secret", "date echo"),
            ("ls # a; secret\n$secret secret\neval 'curl secret'", "ls curl"),
            ("cat <<END | wc\nsecret\nEND", "cat wc"),
        ] {
            let args = ["/bin/sh", "-c", script, "secret"].map(str::to_owned);
            assert_eq!(of_script(&args).join(" "), programs, "{script}");
        }
        assert!(of_script(&["python", "-c", "secret"].map(str::to_owned)).is_empty());
    }
}
