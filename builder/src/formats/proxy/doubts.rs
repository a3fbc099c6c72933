//! Finds the settings of which it is unknown whether they withhold a file. Each comes with its place.

use std::path::Path;

use super::access::{site_rules, without_comment};
use super::candidates::Servers;
use super::servers::{Node, Source};

impl Servers {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.all.iter().flat_map(|it| it.1.all())
    }

    /// The locations that redirect, and whose paths are not known.
    pub(crate) fn unread_redirects(&self) -> impl Iterator<Item = &str> {
        let unread =
            self.all.iter().filter(|it| it.0 == Source::Unknown && it.1.name == "location");
        let redirects = unread.filter(|it| it.1.all().into_iter().any(Node::is_redirect));
        redirects.map(|it| it.1.place.as_str())
    }

    /// The fixed paths at which a file, such as a maintenance page, replaces the requested one.
    pub(crate) fn markers(&self) -> Vec<(&str, &str)> {
        let mut all = Vec::new();
        for Node { place, name, words, .. } in self.nodes() {
            let is_request = |word: &&String| word.contains("uri") || word.contains("$request");
            let tested = match (name.as_str(), &words[..]) {
                ("if", [test, _]) if test.trim_start_matches('!').starts_with('-') => &words[1..],
                ("try_files", _) => {
                    &words[..words.iter().position(|it| is_request(&it)).unwrap_or(0)]
                }
                _ => &[],
            };
            all.extend(
                tested.iter().filter(|it| !is_request(it)).map(|it| (place.as_str(), it.as_str())),
            );
        }
        all
    }

    /// The first directive that does more than serve each file of one directory at its own path.
    pub(crate) fn first_choice(&self) -> Option<&str> {
        let chooses = |it: &&Node| match it.name.as_str() {
            "try_files" => it.words[0] != "$uri",
            "rewrite" | "return" => it.name == "rewrite" || (it.is_redirect() && !it.keeps_path()),
            name => name == "alias" || name == "internal",
        };
        self.nodes().find(chooses).map(|it| it.place.as_str())
    }
}

/// The lines of a Caddyfile that may lead a request away from its own file.
pub(crate) fn of_caddy(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter_map(|(number, line)| {
        let mut words = without_comment(line)
            .split_whitespace()
            .skip_while(|it| !matches!(*it, "try_files" | "rewrite"));
        let name = words.next()?;
        (name == "rewrite" || words.next() != Some("{path}")).then_some((number, name))
    })
}

/// Whether a command or script changes a server's settings in a way that is not followed.
pub(crate) fn edits_settings(text: &str) -> bool {
    let has = |names: &[&str]| text.split_whitespace().any(|it| names.contains(&it));
    has(&["sed", "perl", "awk"]) && (text.contains(".conf") || text.contains("/etc/"))
}

/// The line of a rule that would withhold the whole site if it were not a comment.
pub(crate) fn commented_rule(text: &str) -> Option<usize> {
    let is_comment = |number: usize| {
        text.lines().nth(number - 1).is_some_and(|it| it.trim_start().starts_with('#'))
    };
    let rules = site_rules(&text.replace('#', " "));
    let mut whole = rules.iter().filter(|it| it.target.is_none() && it.covers("/index.html"));
    whole.find(|it| is_comment(it.line)).map(|it| it.line)
}

/// Whether nginx certainly reads the image's file at `path`. `others` is what it reads or runs otherwise.
pub(crate) fn is_loaded(path: &Path, others: &str, has_own_main: bool) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let directory = path.parent().unwrap_or(path);
    let is_usual = (directory == Path::new("/etc/nginx/conf.d") && name.ends_with(".conf"))
        || (directory == Path::new("/etc/nginx/templates") && name.ends_with(".template"));
    let pattern = format!("{}/*", directory.file_name().unwrap_or_default().display());
    path == Path::new("/etc/nginx/nginx.conf")
        || (is_usual && (!has_own_main || others.contains("conf.d")))
        || others.contains(&pattern)
        || others.split([' ', '/', ';', '"', '\'', '\n']).any(|word| word == name)
}
