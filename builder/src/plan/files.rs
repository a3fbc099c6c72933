//! Selects the files of a project that go into its image.
//!
//! | file | in the image |
//! |---|---|
//! | env files, credentials of tools, version control | no |
//! | a compose file, or a secret's or env file that it names | no |
//! | a private key, or one with a token, key or backup of Skep's; code with one is an error | only if `.dockerignore` has `!` and its exact path |
//! | installed packages, caches and editors' backups | no |
//! | matched by `.dockerignore`, with Docker's rules | no |
//! | ignored by git, and not a build's output | only if `.dockerignore` has `!` and a pattern for it |
//! | a SQLite database that git ignores | also for a Rust server with a volume, under `skep up` |
//! | a link | as a copy, if its target would be; one that leaves the project is an error |

mod outputs;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::unreadable;
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::{Entry, Facts, Kind};
use crate::formats::dockerignore::Rules;
use crate::formats::names::{self, DOCKERIGNORE, INDEX};

/// An image holds no more.
const ENTRIES_MAX: usize = 100_000;
/// Links can multiply a few ignored directories into any number of paths.
const VISITS_MAX: usize = 4 * ENTRIES_MAX;
/// How many git-ignored paths a note names. One pattern can match thousands.
const NAMED_MAX: usize = 20;

/// The files and directories of an image: by its name there, each one's path in the [`Facts`].
pub(crate) type Selection = BTreeMap<PathBuf, PathBuf>;

/// What the selected directory holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Sources,
    /// A build has written to it, so git's rules say nothing about its files.
    Output,
}

pub(super) struct Selector<'a> {
    facts: &'a Facts,
    /// The directory that goes into the image, in the facts.
    root: &'a Path,
    content: Content,
    rules: Cow<'a, Rules>,
    /// By canonical path.
    private: BTreeMap<PathBuf, Origin>,
    /// Also the databases that git ignores.
    pub(super) keeps_databases: bool,
}

enum Verdict {
    Keep,
    /// Left out, although a path below it may be kept.
    Search,
    Omit(Reason),
}

enum Reason {
    /// Not worth a mention.
    Clutter,
    Private(Origin),
    Secret(&'static str),
    Ignored(Origin),
    Local(Origin),
}

/// A directory to list, by its name in the image and by the real directories that lead to it.
struct Pending {
    name: PathBuf,
    chain: Vec<PathBuf>,
}

impl<'a> Selector<'a> {
    /// Selects `root` in `facts`, by the rules of `project`. The two differ for a site outside it.
    pub(super) fn new(
        facts: &'a Facts,
        project: &'a Facts,
        root: &'a Path,
        content: Content,
    ) -> Result<Self> {
        let mut rules = Cow::Borrowed(project.dockerignore.as_ref().map_err(Error::clone)?);
        // A Dockerfile's project often ignores the directory that its bundler writes.
        if rules.ignoring(&root.join(INDEX)).is_some() {
            rules.to_mut().allow(root);
        }
        let private = project.compose_secrets.clone();
        Ok(Self { facts, root, content, rules, private, keeps_databases: false })
    }

    /// Whether an image of the whole project may have a path below `directory`.
    pub(super) fn may_need(facts: &Facts, directory: &Path, content: Content) -> bool {
        let rules = facts.dockerignore.as_ref().map(Cow::Borrowed).unwrap_or_default();
        let (root, private) = (Path::new(""), BTreeMap::new());
        let content = if facts.is_linked(directory) { content } else { Content::Sources };
        let selector = Selector { facts, root, content, rules, private, keeps_databases: false };
        !matches!(selector.judge(directory, directory, &[]), Ok((Verdict::Omit(_), _)))
    }

    /// Leaves out these canonical paths, unless they contain the root.
    pub(super) fn keep_private(&mut self, paths: &[PathBuf], origin: &Origin) {
        for path in paths {
            self.private.entry(path.clone()).or_insert_with(|| origin.clone());
        }
    }

    pub(super) fn select(&self, report: &mut Report) -> Result<Selection> {
        unreadable::check_compose_files(self.facts, report)?;
        let (mut entries, mut local, mut visits) = (BTreeMap::new(), Vec::new(), 0);
        let mut pending = vec![Pending { name: PathBuf::new(), chain: vec![self.root.to_owned()] }];
        while let Some(Pending { name: parent, chain }) = pending.pop() {
            let directory = chain.last().map_or(self.root, PathBuf::as_path);
            if self.content == Content::Sources {
                unreadable::check_gitignores(self.facts, directory)?;
            }
            for child in self.children(directory)? {
                let name = parent.join(child);
                let named = self.root.join(&name);
                let (verdict, real) = self.judge(&named, &directory.join(child), &chain)?;
                let is_kept = matches!(verdict, Verdict::Keep);
                if let Verdict::Omit(reason) = verdict {
                    unreadable::check_omitted(self.facts, &real, report)?;
                    explain(reason, &named, &mut local, report)?;
                } else if self.facts.has_directory(&real) {
                    let chain = [&chain, std::slice::from_ref(&real)].concat();
                    pending.push(Pending { name: name.clone(), chain });
                }
                entries.extend(is_kept.then_some((name, real)));
                visits += 1;
            }
            if entries.len() > ENTRIES_MAX || visits > VISITS_MAX {
                let root = self.facts.root.join(self.root);
                return Err(Error::new(format!(
                    "{} has more than {ENTRIES_MAX} files",
                    root.display()
                ))
                .hint("list the unused ones in .dockerignore"));
            }
        }
        note_local(local, report);
        if let Some(failure) = &self.facts.git_failure {
            report.note(warnings::git_failed(failure));
        }
        Ok(entries)
    }

    fn children(&self, directory: &Path) -> Result<&'a [std::ffi::OsString]> {
        match self.facts.entry(directory).map(|entry| &entry.kind) {
            Some(Kind::Directory { names: Some(names), .. }) => {
                names.as_deref().map_err(Error::clone)
            }
            _ => {
                let path = self.facts.root.join(directory);
                Err(Error::new(format!(
                    "{} is not a directory of the project's sources",
                    path.display()
                ))
                .hint("check the build's target, or replace a link to it with a copy"))
            }
        }
    }

    /// `named` is the path by which `path` was reached. Also returns the path without a last link.
    fn judge(&self, named: &Path, path: &Path, chain: &[PathBuf]) -> Result<(Verdict, PathBuf)> {
        let Some(entry) = self.facts.entry(path) else {
            return Ok((Verdict::Omit(Reason::Clutter), path.to_owned()));
        };
        let rule = path.parent().and_then(|it| self.only_databases_in(it));
        if let Some(origin) = rule.filter(|_| !is_database(path, entry)) {
            return Ok((Verdict::Omit(Reason::Local(origin.clone())), path.to_owned()));
        }
        let has_exceptions = self.rules.exceptions().next().is_some();
        let is_listable = matches!(entry.kind, Kind::Directory { names: None | Some(Ok(_)), .. });
        let verdict = match (self.exclusion(path, entry), self.rules.ignoring(named)) {
            (Some(reason), _) => Verdict::Omit(reason),
            (_, Some(_)) if has_exceptions && is_listable && entry.link.is_none() => {
                Verdict::Search
            }
            (_, Some(origin)) => Verdict::Omit(Reason::Ignored(origin)),
            (None, None) => {
                let real = self.follow(named, path, entry, chain)?;
                return Ok((self.judge_target(&real, named), real));
            }
        };
        Ok((verdict, path.to_owned()))
    }

    fn follow(
        &self,
        named: &Path,
        path: &Path,
        entry: &Entry,
        chain: &[PathBuf],
    ) -> Result<PathBuf> {
        let Some(target) = &entry.link else { return Ok(path.to_owned()) };
        let inside = target.strip_prefix(&self.facts.root).ok();
        let inside = inside.filter(|it| !chain.iter().any(|parent| parent.starts_with(it)));
        inside.map(Path::to_owned).ok_or_else(|| invalid_link(&self.facts.root.join(named), target))
    }

    /// Git's rule for a directory, if that is searched for nothing but databases.
    fn only_databases_in(&self, directory: &Path) -> Option<&'a Origin> {
        let is_searched = self.keeps_databases
            && names::is_for_databases(directory)
            && !self.rules.exceptions().any(|it| it.starts_with(directory));
        is_searched.then_some(())?;
        outputs::local_rule(self.facts, self.root, directory, |it| self.rules.asks_for(it))
    }

    fn judge_target(&self, real: &Path, named: &Path) -> Verdict {
        let Some(entry) = self.facts.entry(real) else { return Verdict::Omit(Reason::Clutter) };
        let ignored = || self.rules.ignoring(real).map(Reason::Ignored);
        if real != named
            && let Some(reason) = self.exclusion(real, entry).or_else(ignored)
        {
            return Verdict::Omit(reason);
        }

        let local = outputs::local_rule(self.facts, self.root, real, |it| self.rules.asks_for(it));
        let is_listed = matches!(entry.kind, Kind::Directory { names: Some(Ok(_)), .. });
        let is_searched = || {
            self.facts.has_directory(real) && self.rules.exceptions().any(|it| it.starts_with(real))
                || (is_listed && self.only_databases_in(real).is_some())
        };
        let is_kept = self.keeps_databases && is_database(real, entry);
        match local.filter(|_| self.content == Content::Sources && !is_kept) {
            None => match entry.kind {
                Kind::File { secret: Some(kind), .. }
                    if !self.rules.exceptions().any(|it| it == real) =>
                {
                    Verdict::Omit(Reason::Secret(kind))
                }
                _ => Verdict::Keep,
            },
            Some(_) if is_searched() => Verdict::Search,
            Some(origin) => Verdict::Omit(Reason::Local(origin.clone())),
        }
    }

    /// Why `path` is in no image, whatever the ignore files say.
    fn exclusion(&self, path: &Path, entry: &Entry) -> Option<Reason> {
        let name =
            |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if names::is_clutter(&name(path))
            || matches!(entry.kind, Kind::Other(_) | Kind::Directory { is_generated: true, .. })
        {
            return Some(Reason::Clutter);
        }
        let mut parts = path.ancestors().take_while(|part| !self.root.starts_with(part));
        let origin = parts.find_map(|part| {
            let named = self.private.get(&self.facts.root.join(part)).cloned();
            named.or_else(|| names::is_private(&name(part)).then_some(Origin::Default))
        });
        origin.map(Reason::Private)
    }
}

fn is_database(path: &Path, entry: &Entry) -> bool {
    let is_file = entry.link.is_none() && matches!(entry.kind, Kind::File { .. });
    is_file && names::is_database(&path.to_string_lossy())
}

fn explain(
    reason: Reason,
    path: &Path,
    local: &mut Vec<String>,
    report: &mut Report,
) -> Result<()> {
    let (is_code, path) = (names::is_code(path), path.display());
    match reason {
        Reason::Clutter => {}
        Reason::Private(origin) => report.choose("private", path, &origin),
        Reason::Ignored(origin) => report.choose("ignored", path, &origin),
        Reason::Local(origin) => {
            report.choose("ignored", &path, &origin);
            local.push(path.to_string());
        }
        // Without that file, the app would be another.
        Reason::Secret(kind) if is_code => {
            return Err(Error::new(format!("{path} contains a secret ({kind}), which no image may have"))
                .hint(format!("move it to a service's `secrets`; if it is an example, add `!{path}` to {DOCKERIGNORE}")));
        }
        Reason::Secret(kind) => {
            report.choose("private", &path, &Origin::file(path.to_string()));
            report.note(warnings::private_file(kind, &path));
        }
    }
    Ok(())
}

fn note_local(mut names: Vec<String>, report: &mut Report) {
    if names.is_empty() {
        return;
    }
    names.sort();
    if names.len() > NAMED_MAX {
        let more = names.split_off(NAMED_MAX).len();
        names.push(format!("and {more} more"));
    }
    report.note(warnings::ignored_files(names.join(", ")));
}

pub(crate) fn invalid_link(link: &Path, target: &Path) -> Error {
    let (link, target) = (link.display(), target.display());
    Error::new(format!("{link} links to {target}, which contains it or is outside the project"))
        .hint("replace the link with a copy, or list it in .dockerignore")
}
