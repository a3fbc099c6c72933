//! Decides whether nginx serves a file.
//!
//! A file counts as served only if a request is known that nginx responds to with it. Internal
//! redirects are not followed, because a visitor can request their targets directly.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::{Captures, Regex};
use skep_api::excerpt;

use super::servers::{self, Node, Source, compiled};
use crate::formats::normalized;
use crate::formats::script::Variables;

/// A template may write the `$` of `$uri` as a variable, such as `${DOLLAR}`.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    compiled(r"\$+(?:(?:request_|document_|[A-Z_]+)?(uri)|is_args|args|query_string|(\d|\w+))")
});
/// A part of a location's path or of a pattern, with which a request may start.
static PREFIX: LazyLock<Regex> = LazyLock::new(|| compiled(r"\$?[\w@-]+(?:[/.$]+[\w@-]+)*"));

/// A path in the container, and whether it is a directory's.
type Entry = (PathBuf, bool);

#[derive(Default)]
pub(crate) struct Servers {
    pub(super) all: Vec<(Source, Node)>,
    /// The directory of each `root`, and then that of the image's own server.
    pub(crate) roots: Vec<PathBuf>,
    prefixes: BTreeSet<String>,
    present: BTreeSet<Entry>,
    /// The files that each missing entry may hide, because a `try_files` tries it before them.
    hidden: BTreeMap<Entry, Vec<PathBuf>>,
}

#[derive(Default)]
struct Request<'a> {
    uri: String,
    /// The captures, and the variables whose values are known.
    groups: Variables,
    /// The files that a condition did not find.
    missing: Vec<Entry>,
    /// The last `rewrite` that changed the path.
    rewrite: Option<&'a Node>,
}

impl Servers {
    /// Each text comes with its name.
    pub(crate) fn read(texts: &[(Source, &str, &str)], variables: &Variables, root: &Path) -> Self {
        let all = servers::read(texts, variables, root);
        let (mut roots, mut prefixes) = (Vec::new(), BTreeSet::from([String::new()]));
        for node in all.iter().flat_map(|it| it.1.all()) {
            match (node.name.as_str(), &node.words[..]) {
                ("root", [path]) => roots.push(absolute(path)),
                ("location", [_, text]) | ("rewrite", [text, ..]) => {
                    let text = text.replace('\\', "");
                    prefixes.extend(PREFIX.find_iter(&text).map(|it| format!("/{}", it.as_str())));
                }
                _ => {}
            }
        }
        roots.push(root.to_owned());
        Self { all, roots, prefixes, ..Self::default() }
    }

    /// Adds a file of the site. Fails if nginx withholds it, or an earlier file because of it.
    pub(crate) fn add(&mut self, file: &Path) -> Result<(), String> {
        let mut pending = vec![file.to_owned()];
        for (depth, path) in file.ancestors().enumerate() {
            let entry = (path.to_owned(), depth > 0);
            pending.extend(self.hidden.remove(&entry).unwrap_or_default());
            self.present.insert(entry);
        }
        for file in pending {
            for entry in self.check(&file)? {
                self.hidden.entry(entry).or_default().push(file.clone());
            }
        }
        Ok(())
    }

    /// Returns the entries that may hide the file.
    ///
    /// | These servers | Must serve the file if one of them has |
    /// |---|---|
    /// | Each one with a `root` or a local proxy | a `try_files`, an internal `rewrite` or an error status for it |
    /// | Those of commands and mounts, which may replace the image's | more than a redirect to the same path |
    /// | All | anything |
    fn check(&self, file: &Path) -> Result<BTreeSet<Entry>, String> {
        let mut names = self.roots.iter().filter_map(|it| file.strip_prefix(it).ok());
        // Another server's root may be above the first.
        let [whole, own] = [names.clone().max_by_key(|it| it.as_os_str().len()), names.next()]
            .map(|it| Path::new("/").join(it.unwrap_or(file)).display().to_string());
        if let [(_, only)] = &self.all[..]
            && let Ok(missing) = self.respond(only, &own, file)
        {
            return Ok(BTreeSet::from_iter(missing));
        }
        let of = |sources: &[Source]| {
            Vec::from_iter(self.all.iter().filter(|it| sources.contains(&it.0)).map(|it| &it.1))
        };
        let sources = [Source::Command, Source::Mount, Source::Image];
        let each = self.all.iter().filter(|it| it.1.has_files()).map(|it| (vec![&it.1], 0));
        let mut missing = BTreeSet::new();
        for (servers, limit) in each.chain([(of(&sources[..2]), 1), (of(&sources), 2)]) {
            let causes = servers.iter().filter_map(|it| self.respond(it, &own, file).err());
            let cause = causes.min_by_key(|it| row(it)).filter(|it| row(it) <= limit);
            let requests = self.requests(&own).chain(self.requests(&whole));
            let mut requests = requests.take(cause.map_or(1, |_| usize::MAX));
            let served = requests
                .find_map(|uri| servers.iter().find_map(|it| self.respond(it, &uri, file).ok()));
            // A server that rejects every request is named by its `return`.
            let cause = cause.map(|it| child(it, "return").unwrap_or(it));
            if let (None, Some(Node { place, name, words, .. })) = (&served, cause) {
                // An address, a body or a query may have a password.
                let words = words.iter().take(if name == "return" { 1 } else { usize::MAX });
                let shown = words.filter(|it| !name.ends_with("_pass") && it.rfind('=') <= Some(0));
                let value = excerpt(&String::from_iter(shown.map(|it| format!(" {it}"))));
                let file = file.display();
                return Err(if name == "server" {
                    format!("{place}: no `root` leads to {file}, but a site would publish it")
                } else {
                    format!(
                        "{place}: a site cannot apply `{name}{value}`, so {file} would be public"
                    )
                });
            }
            missing.extend(served.unwrap_or_default());
        }
        Ok(missing)
    }

    /// The path itself, and then others with its end that may lead to the same file.
    fn requests(&self, path: &str) -> impl Iterator<Item = String> {
        let pages = ["", "index.html", "/index.html"].map(|it| path.strip_suffix(it));
        let stems = pages.into_iter().flatten().chain(path.rsplit_once('.').map(|it| it.0));
        let ends = stems.flat_map(|stem| stem.match_indices('/').map(move |it| &stem[it.0..]));
        ends.chain(["", "/"])
            .flat_map(move |end| self.prefixes.iter().map(move |it| format!("{it}{end}")))
            .filter(|it| !it.is_empty())
    }

    /// The entries that the server tries before the file, or the directive that keeps it from the file.
    fn respond<'a>(
        &self,
        server: &'a Node,
        uri: &str,
        file: &Path,
    ) -> Result<Vec<Entry>, &'a Node> {
        let mut request = Request { uri: uri.to_owned(), ..Request::default() };
        // A server that rejects every request is for the hosts that the others do not have.
        let is_rejection = |it: &Node| {
            row(it) == 0 && child(server, "return").is_some_and(|own| std::ptr::eq(own, it))
        };
        request
            .run(server, &self.present)
            .map_err(|it| if is_rejection(it) { server } else { it })?;
        let (blocks, early) = (select(server, &request.uri).0, request.uri.clone());
        blocks.iter().rev().for_each(|it| _ = request.capture(it));
        if blocks.len() > 1
            && request.run(blocks[0], &self.present)? != Some("break")
            && request.uri != early
        {
            return Err(request.rewrite.unwrap_or(server));
        }
        if let Some(internal) = child(blocks[0], "internal")
            && let Some(directory) = request.uri.strip_suffix("index.html")
            && !opens_index(select(server, directory).0[0], &request.uri)
        {
            return Err(internal);
        }
        let mut roots = blocks.iter().copied().flat_map(|block| {
            block.children.iter().rev().filter(|it| it.is_root()).map(move |it| (block, it))
        });
        let (owner, root) = roots.next().ok_or(server)?;
        let directory = request.expand(&root.words[0]);
        let tried = blocks[0].children.iter().rfind(|it| it.name == "try_files");
        let prefix = match &owner.words[..] {
            [_, path] if root.name == "alias" && owner.pattern.is_none() => path.as_str(),
            // The alias of a regular expression is the whole path.
            [_, _] if root.name == "alias" && tried.is_none() => request.uri.as_str(),
            _ => "",
        };
        let (own, mut missing) = (["$uri".to_owned()], std::mem::take(&mut request.missing));
        // The last word is a new request or a status, and not a file.
        for word in tried.map_or(&own[..], |it| &it.words[..it.words.len() - 1]) {
            let name = request.expand(word);
            let name = name.strip_prefix(prefix).filter(|_| word.contains('$')).unwrap_or(&name);
            let path = format!("{directory}{name}");
            let entry = (absolute(&path), word.ends_with('/'));
            if self.present.contains(&entry) {
                if entry.0 == file && !path.ends_with('/') {
                    return Ok(missing);
                }
                break;
            }
            missing.push(entry);
        }
        let is_below = file.starts_with(absolute(&directory));
        Err(request.rewrite.or(tried).filter(|_| is_below).unwrap_or(root))
    }
}

impl<'a> Request<'a> {
    /// Runs the directives of nginx's rewrite module. Returns the flag that stopped them.
    fn run(
        &mut self,
        block: &'a Node,
        present: &BTreeSet<Entry>,
    ) -> Result<Option<&'a str>, &'a Node> {
        if let Some(proxy) = block.children.iter().find(|it| it.name.ends_with("_pass")) {
            return Err(proxy);
        }
        if let Some(root) = block.children.iter().rfind(|it| it.name == "root") {
            self.groups.insert("document_root".to_owned(), root.words[0].clone());
        }
        for it in &block.children {
            let flag = match it.name.as_str() {
                "if" if self.holds(it, present) => self.run(it, present)?,
                "if" | "set" => {
                    self.assign(it);
                    None
                }
                "break" => Some("break"),
                "return" => return Err(it),
                "rewrite" if it.pattern.is_none() && !it.keeps_path() => return Err(it),
                "rewrite" if self.capture(it) => {
                    if it.is_redirect() {
                        return Err(it);
                    }
                    self.uri = self.expand(it.words[1].split('?').next().unwrap_or_default());
                    self.rewrite = Some(it);
                    it.words.get(2).map(String::as_str)
                }
                _ => None,
            };
            if flag.is_some() {
                return Ok(flag);
            }
        }
        Ok(None)
    }

    /// Notes the fixed value of a `set`. A condition that may hold makes its variables unknown.
    fn assign(&mut self, node: &Node) {
        for it in node.all().into_iter().filter(|it| it.name == "set") {
            let (name, value) = (it.words[0].trim_start_matches('$'), it.words[1..].join(" "));
            self.groups.remove(name);
            if node.name == "set" && !value.contains('$') {
                self.groups.insert(name.to_owned(), value);
            }
        }
    }

    /// Whether a condition holds for every visitor, also if the request left out a page's ending.
    fn holds(&mut self, condition: &Node, present: &BTreeSet<Entry>) -> bool {
        match Vec::from_iter(condition.words.iter().map(String::as_str))[..] {
            ["-f" | "-e", "$request_filename"] => true,
            ["-f" | "-e", path] => {
                // The root may have variables itself.
                let entry = (absolute(&self.expand(&self.expand(path))), false);
                let is_present = present.contains(&entry);
                self.missing.extend((!is_present).then_some(entry));
                is_present
            }
            ["$uri" | "$request_uri", test, _] if condition.pattern.is_some() => {
                let short = self.uri.trim_end_matches("index.html").trim_end_matches(".html");
                [self.uri.as_str(), short]
                    .iter()
                    .all(|it| matches(condition, it) != test.starts_with('!'))
            }
            _ => false,
        }
    }

    /// Whether its pattern matches. Notes the groups.
    fn capture(&mut self, node: &Node) -> bool {
        let pattern = node.pattern.as_ref().filter(|_| matches(node, &self.uri));
        let Some((pattern, _)) = pattern else { return false };
        let found = pattern.captures(&self.uri);
        for (index, name) in pattern.capture_names().enumerate() {
            let text = found.as_ref().and_then(|it| it.get(index)).map_or("", |it| it.as_str());
            let names = name.map(str::to_owned).into_iter().chain([index.to_string()]);
            self.groups.extend(names.map(|name| (name, text.to_owned())));
        }
        true
    }

    /// An unknown variable stays, so the result names no file.
    fn expand(&self, text: &str) -> String {
        let expanded = VARIABLE.replace_all(text, |it: &Captures<'_>| match it.get(2) {
            Some(name) => self.groups.get(name.as_str()).map_or(&it[0], String::as_str).to_owned(),
            None => it.get(1).map_or_else(String::new, |_| self.uri.clone()),
        });
        expanded.into_owned()
    }
}

/// The first row of the table in [`Servers::check`] for which the directive counts.
fn row(cause: &Node) -> u8 {
    match cause.name.as_str() {
        "try_files" | "rewrite" if !cause.is_redirect() => 0,
        "return" if cause.words[0].starts_with(['4', '5']) => 0,
        "server" if !cause.all().into_iter().any(Node::is_root) => 2,
        _ => 1 + u8::from(cause.keeps_path()),
    }
}

fn child<'a>(block: &'a Node, name: &str) -> Option<&'a Node> {
    block.children.iter().find(|it| it.name == name)
}

/// Whether the block that gets a directory's request redirects it internally to this page.
fn opens_index(block: &Node, page: &str) -> bool {
    block.children.iter().all(|it| match it.name.as_str() {
        "try_files" => it.words.iter().any(|it| it == "$uri/" || it == page),
        name => !matches!(name, "return" | "rewrite") && !name.ends_with("_pass"),
    })
}

fn matches(node: &Node, uri: &str) -> bool {
    node.pattern.as_ref().is_some_and(|(pattern, exception)| {
        pattern.is_match(uri) && exception.as_ref().is_none_or(|it| !it.is_match(uri))
    })
}

fn absolute(path: &str) -> PathBuf {
    normalized(&Path::new("/usr/share/nginx").join(path))
}

/// The blocks that get a request, from the innermost, and whether that ends the search in the outer ones.
///
/// An exact path comes first. Then nginx enters the longest prefix. Unless that has `^~`, the first
/// regular expression that matches replaces it.
fn select<'a>(block: &'a Node, uri: &str) -> (Vec<&'a Node>, bool) {
    let mut level = block.children.iter().filter(|it| it.name == "location");
    if let Some(it) = level.clone().find(|it| it.words == ["=", uri]) {
        return (vec![it, block], true);
    }
    let prefixes = level.clone().filter(|it| matches!(it.words[0].as_str(), "" | "^~"));
    let longest =
        prefixes.filter(|it| uri.starts_with(&it.words[1])).max_by_key(|it| it.words[1].len());
    let mut inner = longest.map(|it| select(it, uri)).unwrap_or_default();
    if !inner.1
        && longest.is_none_or(|it| it.words[0] != "^~")
        && let Some(it) = level.find(|it| matches(it, uri))
    {
        inner = (select(it, uri).0, true);
    }
    inner.0.push(block);
    inner
}
