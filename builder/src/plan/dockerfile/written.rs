//! The `RUN` lines that decide what a web server serves: those that write its settings, and file modes.

use crate::formats::script::{self, Variables};

/// The target and the text, if the script does nothing but write a fixed text to one file.
pub(super) fn file(script: &str, variables: &Variables) -> Option<(String, String)> {
    let [statement] = &script::statements(script)[..] else { return None };
    let [(target, false)] = &statement.files[..] else { return None };
    // The statement does not keep the kind of its redirection.
    (!script.contains(">>") && !script.contains("2>")).then_some(())?;
    let words = statement.words.iter().map(|it| script::arguments(it, variables));
    let words = words.collect::<Option<Vec<_>>>()?.concat();
    let words = Vec::from_iter(words.iter().map(String::as_str));
    let text = match (&words[..], &statement.input) {
        (["cat"], Some(text)) if !script.contains("<<<") => {
            let opener = script.split_once("<<")?.1.trim_start_matches(['-', ' ']);
            let plain = text.replace("\\$", "");
            match opener.starts_with(['\'', '"']) {
                true => text.clone(),
                false => (!plain.contains(['$', '`', '\\'])).then(|| text.replace("\\$", "$"))?,
            }
        }
        (["printf", "%s\\n", lines @ ..], None) => lines.join("\n"),
        (["printf", text], None) if !text.contains('%') => unescaped(text)?,
        (["echo", "-e", text] | ["echo", text], None) => unescaped(text)?,
        _ => return None,
    };
    Some((script::value(target, variables)?, text))
}

/// `None` for an escape whose meaning depends on the shell.
fn unescaped(text: &str) -> Option<String> {
    let text = text.replace("\\n", "\n").replace("\\t", "\t");
    text.split('\\').skip(1).all(|it| it.starts_with(['.', '/'])).then_some(text)
}

/// Whether a mode of `chmod` may keep other users, such as a web server's, from reading a file.
pub(super) fn hides(mode: &str) -> bool {
    match u32::from_str_radix(mode, 8) {
        Ok(bits) => bits & 4 == 0,
        Err(_) => mode.split(',').any(|change| {
            let (users, rest) = change.split_at(change.find(['+', '-', '=']).unwrap_or(0));
            (users.is_empty() || users.contains(['o', 'a'])) && !rest.starts_with('+')
        }),
    }
}
