//! The programs that `sh -c SCRIPT` names, for the audit log. Any word of a script can be a secret, even
//! the first, so the result has only words of a fixed list. It is a hint: a program can run others.

/// Stands for programs that are not in [`KNOWN`].
const OTHER: &str = "?";
/// The usual commands of the tasks' shell.
#[rustfmt::skip]
const KNOWN: &[&str] = &[
    "awk", "base64", "basename", "bash", "cat", "cd", "chmod", "chown", "cmp", "cp", "curl", "cut",
    "dash", "date", "dirname", "echo", "egrep", "envsubst", "export", "expr", "false", "fgrep", "find",
    "gosu", "grep", "head", "hostname", "id", "kill", "ln", "ls", "md5sum", "mkdir", "mktemp", "mv",
    "nc", "node", "nohup", "npm", "npx", "nproc", "od", "pg_isready", "pnpm", "poetry", "printenv",
    "printf", "pwd", "python", "python3", "read", "readlink", "realpath", "rm", "rmdir", "sed", "seq",
    "set", "sh", "sha1sum", "sha256sum", "sleep", "sort", "source", "stat", "tail", "tee", "test",
    "timeout", "touch", "tr", "true", "uniq", "unset", "uv", "wc", "wget", "which", "whoami", "xargs",
    "yarn", "yes",
];
const SHELLS: &[&str] = &["sh", "bash", "dash"];
/// Words that a program follows.
#[rustfmt::skip]
const PREFIXES: &[&str] = &[
    "!", "{", "command", "do", "elif", "else", "env", "eval", "exec", "if", "then", "time", "until", "while",
];
/// Words that begin a command without a program.
const KEYWORDS: &[&str] = &["}", "[", "[[", "case", "done", "esac", "fi", "for"];
/// With this, the web UI restores the variables of a user's earlier lines.
const RESTORE: &str = r#"eval "$1""#;

/// Each program once, in the order of the script.
pub(super) fn of_script(args: &[String]) -> Vec<&'static str> {
    let [shell, flag, script, ..] = args else { return Vec::new() };
    if flag != "-c" || !SHELLS.contains(&file_name(shell)) {
        return Vec::new();
    }
    let mut rest = script.strip_prefix(RESTORE).unwrap_or(script).chars().peekable();
    // `outer` has `is_first` from before each open parenthesis.
    let (mut programs, mut outer) = (Vec::new(), Vec::new());
    let (mut is_first, mut is_redirected) = (true, false);
    while rest.peek().is_some() {
        let (word, end) = next_word(&mut rest);
        let is_descriptor = matches!(end, '<' | '>') && word.parse::<u8>().is_ok();
        let is_target = !word.is_empty() && std::mem::take(&mut is_redirected);
        let is_name = !(word.is_empty() || is_descriptor || is_target || word.contains('='));
        if is_first && is_name && !PREFIXES.contains(&word.as_str()) {
            is_first = false;
            let name = KNOWN.iter().copied().find(|it| *it == file_name(&word)).unwrap_or(OTHER);
            if !KEYWORDS.contains(&word.as_str()) && !programs.contains(&name) {
                programs.push(name);
            }
        }
        match end {
            '<' | '>' => is_redirected = true,
            '&' if is_redirected => {}
            ';' | '|' | '&' | '\n' => is_first = true,
            '(' => outer.push(std::mem::replace(&mut is_first, true)),
            ')' => is_first = outer.pop().unwrap_or(true),
            _ => {}
        }
    }
    programs
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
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
    fn only_known_programs_of_a_script_are_named() {
        for (script, programs) in [
            (r#"eval "$1"; cat /x | /bin/grep secret && cat y"#, "cat grep"),
            (r#"eval "$1"; sk-secret"#, "?"),
            ("A=secret ./secret 2>&1 rm >rm & ls; $secret", "? ls"),
            (r#"echo 'a; rm' "b\"; rm" $'c\'; rm' d\;rm # a; rm"#, "echo"),
            ("for x in rm; do if true; then ls $x; fi; done", "true ls"),
            ("A=$(true) rm x; echo $(date) cat", "true rm echo date"),
            ("2>/dev/null rm x; command mv x y; env A=1 cp y x", "rm mv cp"),
            ("case $x in a|secret) rm x;; esac; [[ a || secret ]]; A=(\nsecret\n)", "? rm"),
            ("cat <<END\nsecret\nEND\nrm x", "cat ? rm"),
        ] {
            let args = ["/bin/sh", "-c", script, "secret"].map(str::to_owned);
            assert_eq!(of_script(&args).join(" "), programs, "{script}");
        }
        assert!(of_script(&["python", "-c", "ls"].map(str::to_owned)).is_empty());
    }
}
