//! The settings of Apache and Caddy that a site stands for. Both sets are closed.

use super::is_listed;

/// In lower case. These do not decide whether a visitor gets a file.
const OF_APACHE: &str = "<ifmodule </ifmodule> <files </files> <filesmatch </filesmatch> addcharset \
    adddefaultcharset addencoding addoutputfilterbytype errordocument expires* fileetag \
    header rewritebase rewriteengine serversignature";
const OPTIONS: &str = "-indexes -multiviews +followsymlinks followsymlinks";

/// The number and the first word of a line outside the set.
pub(crate) type Unknown = (usize, String);

fn lines(text: &str) -> impl Iterator<Item = (usize, Vec<&str>)> {
    // A backslash joins the next line, even to a comment.
    let is_code = |line: &str| !line.trim_start().starts_with('#') || line.ends_with('\\');
    let all = (1..).zip(text.lines()).filter(move |it| is_code(it.1) && !it.1.trim().is_empty());
    all.map(|(number, line)| (number, line.split_whitespace().collect()))
}

/// A rewrite is in the set if it changes nothing, or applies only to a path that has no file.
pub(crate) fn of_apache(text: &str) -> Result<(), Unknown> {
    let mut is_for_missing = false;
    for (number, words) in lines(text) {
        let name = words[0].to_lowercase();
        let is_known = match (name.as_str(), &words[1..]) {
            (_, [.., last]) if last.ends_with('\\') => false,
            ("rewritecond", [subject, test]) => {
                is_for_missing |= *subject == "%{REQUEST_FILENAME}" && *test == "!-f";
                true
            }
            ("rewriterule", rest) => {
                std::mem::take(&mut is_for_missing) || matches!(rest, [_, "-", "[L]"])
            }
            // Such a type selects a program that runs the file.
            ("addtype", [kind, ..]) => !["x-httpd", "php", "server-parsed"]
                .iter()
                .any(|it| kind.to_lowercase().contains(it)),
            ("options", all) => all.iter().all(|it| is_listed(OPTIONS, &it.to_lowercase())),
            ("directoryindex", ["index.html", ..]) | ("require", ["all", "granted"]) => true,
            _ => is_listed(OF_APACHE, &name),
        };
        // The condition may be in a section that does not apply.
        is_for_missing &= name == "rewritecond";
        is_known.then_some(()).ok_or_else(|| (number, words[0].to_owned()))?;
    }
    Ok(())
}

/// The root of a Caddyfile that has one site on a port, with nothing but a file server.
pub(crate) fn of_caddy(text: &str) -> Result<String, Unknown> {
    let (mut root, mut has_address, mut has_files) = (None, false, false);
    for (number, words) in lines(text) {
        let is_known = match words[..] {
            [address] | [address, "{"] if address.starts_with(':') => {
                !std::mem::replace(&mut has_address, true)
            }
            ["{" | "}" | "log"] | ["admin" | "auto_https" | "persist_config", "off"] => true,
            [.., "{"] => false,
            _ if words.iter().any(|it| it.contains("{$") || it.ends_with('\\')) => false,
            ["root", "*", path] | ["root", path] => root.replace(path.to_owned()).is_none(),
            ["file_server"] => !std::mem::replace(&mut has_files, true),
            ["encode" | "header", ..] | ["try_files", "{path}", ..] => true,
            _ => false,
        };
        is_known.then_some(()).ok_or_else(|| (number, words[0].to_owned()))?;
    }
    root.filter(|_| has_files).ok_or((1, "a site without `root` and `file_server`".to_owned()))
}
