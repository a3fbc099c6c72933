//! Finds the settings of which it is unknown whether they withhold a file. Each comes with its place.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::access::{site_rules, without_comment};
use super::candidates::Servers;
use super::servers::{Node, Source};
use crate::formats::script::Variables;

const MAIN: &str = "/etc/nginx/nginx.conf";

/// A site's container.
pub(crate) struct Container<'a> {
    /// What may configure its server: each text's source and name, and the text.
    pub(crate) texts: &'a [(Source, &'a str, &'a str)],
    pub(crate) variables: &'a Variables,
    pub(crate) root: &'a Path,
    /// The image's files, each with the name that its text would have.
    pub(crate) files: BTreeMap<&'a Path, &'a Path>,
    /// The files of the project, from which a build may copy.
    pub(crate) sources: Vec<&'a Path>,
    /// The site's visible files, as far as they are known.
    pub(crate) pages: Vec<PathBuf>,
    pub(crate) mounts: &'a [String],
}

impl Container<'_> {
    /// The place and the text of each doubt.
    pub(crate) fn doubts(&self, servers: &Servers) -> Vec<(String, String)> {
        let mut all = Vec::new();
        let mut add = |place: &str, text: &str| all.push((place.to_owned(), text.to_owned()));
        for place in servers.unread_redirects() {
            add(place, "Skep cannot read the pattern of this location, which redirects");
        }
        for (place, path) in servers.markers() {
            let name = path.rsplit('/').next().unwrap_or(path);
            if !name.is_empty() && self.may_have(path, name) {
                add(
                    place,
                    &format!("the container may have {name}, which changes what nginx serves"),
                );
            }
        }
        let is_edited = self.is_edited();
        for &(_, name, text) in self.texts {
            for (line, word) in of_caddy(text).filter(|_| name.contains("Caddyfile")) {
                add(&format!("{name}:{line}"), &format!("a site does not apply Caddy's `{word}`"));
            }
            if is_edited && let Some(line) = commented_rule(text) {
                add(
                    &format!("{name}:{line}"),
                    "a command edits the settings, and may switch it on",
                );
            }
        }
        if let Some(name) = self.needed_but_unused() {
            add(name, "only these settings serve the pages, and nginx may not read them");
        }
        all
    }

    /// Whether a command or script changes the settings in a way that is not followed.
    pub(crate) fn is_edited(&self) -> bool {
        self.texts.iter().map(|it| it.2).any(|text| {
            text.split_whitespace().any(|it| ["sed", "perl", "awk"].contains(&it))
                && (text.contains(".conf") || text.contains("/etc/"))
        })
    }

    fn is_mounted(&self, path: &Path) -> bool {
        self.mounts.iter().any(|it| !it.is_empty() && path.starts_with(it))
    }

    /// The check of the pages decides for a marker among them.
    fn may_have(&self, path: &str, name: &str) -> bool {
        let is_hidden = name.starts_with('.');
        let mut scripts =
            self.texts.iter().filter(|it| it.0 == Source::Command || it.1.ends_with(".sh"));
        self.files.keys().any(|it| it.ends_with(name) && (is_hidden || !it.starts_with(self.root)))
            || (is_hidden && self.sources.iter().any(|it| it.ends_with(name)))
            || scripts.any(|it| it.2.contains(name))
            || self
                .is_mounted(path.replace("$document_root", &self.root.to_string_lossy()).as_ref())
    }

    /// Checks the pages again, without the image's settings that nginx may not read. Returns one of those.
    fn needed_but_unused(&self) -> Option<&str> {
        let main = Path::new(MAIN);
        let has_own_main = self.files.contains_key(main) || self.is_mounted(main);
        let is_unused = |name: &str| {
            let others = self.texts.iter().filter(|it| it.1 != name).map(|it| it.2);
            let others = Vec::from_iter(others).join("\n");
            let copies = self.files.iter().filter(|it| *it.1 == Path::new(name));
            let is_read =
                |path: &Path| !self.is_mounted(path) && is_loaded(path, &others, has_own_main);
            copies.map(|it| is_read(it.0)).max() == Some(false)
        };
        let is_doubtful = |it: &(Source, &str, &str)| {
            it.0 == Source::Image && it.2.contains("server") && is_unused(it.1)
        };
        let (unused, read): (Vec<_>, Vec<_>) = self.texts.iter().copied().partition(is_doubtful);
        let (name, mut servers) =
            (unused.first()?.1, Servers::read(&read, self.variables, self.root));
        self.pages.iter().any(|it| servers.add(it).is_err()).then_some(name)
    }
}

impl Servers {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.all.iter().flat_map(|it| it.1.all())
    }

    /// The locations that redirect, and whose paths are not known.
    fn unread_redirects(&self) -> impl Iterator<Item = &str> {
        let unread =
            self.all.iter().filter(|it| it.0 == Source::Unknown && it.1.name == "location");
        let redirects = unread.filter(|it| it.1.all().into_iter().any(Node::is_redirect));
        redirects.map(|it| it.1.place.as_str())
    }

    /// The fixed paths at which a file, such as a maintenance page, replaces the requested one.
    fn markers(&self) -> Vec<(&str, &str)> {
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
fn of_caddy(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines()).filter_map(|(number, line)| {
        let mut words = without_comment(line)
            .split_whitespace()
            .skip_while(|it| !matches!(*it, "try_files" | "rewrite"));
        let name = words.next()?;
        (name == "rewrite" || words.next() != Some("{path}")).then_some((number, name))
    })
}

/// The line of a rule that would withhold the whole site if it were not a comment.
fn commented_rule(text: &str) -> Option<usize> {
    let is_comment = |number: usize| {
        text.lines().nth(number - 1).is_some_and(|it| it.trim_start().starts_with('#'))
    };
    let rules = site_rules(&text.replace('#', " "));
    let mut whole = rules.iter().filter(|it| it.target.is_none() && it.covers("/index.html"));
    whole.find(|it| is_comment(it.line)).map(|it| it.line)
}

/// Whether nginx certainly reads the image's file at `path`. `others` is what it reads or runs otherwise.
fn is_loaded(path: &Path, others: &str, has_own_main: bool) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let directory = path.parent().unwrap_or(path);
    let is_usual = (directory == Path::new("/etc/nginx/conf.d") && name.ends_with(".conf"))
        || (directory == Path::new("/etc/nginx/templates") && name.ends_with(".template"));
    let pattern = format!("{}/*", directory.file_name().unwrap_or_default().display());
    path == Path::new(MAIN)
        || (is_usual && (!has_own_main || others.contains("conf.d")))
        || others.contains(&pattern)
        || others.split([' ', '/', ';', '"', '\'', '\n']).any(|word| word == name)
}
