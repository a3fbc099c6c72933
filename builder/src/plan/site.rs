//! What a static site publishes.

use std::fmt;
use std::path::{Path, PathBuf};

use ignore::gitignore::GitignoreBuilder;
use skep_api::site_rules::{self, Action, Found, SiteRules};

use super::files::{Content, Selection, Selector};
use super::{Request, hosts, wrangler};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::proxy::Finding;

/// Where a site is looked for. Bundlers read the first two, and write one of the others.
pub(crate) const DIRECTORIES: [&str; 6] = [".", "public", "dist", "build", "out", "_site"];
pub(crate) const HINT: &str =
    "name the site's directory with `build.target` or --target, such as `static:www`";
/// Lists the files that Wrangler does not publish, in the form of `.gitignore`.
const ASSETS_IGNORE: &str = ".assetsignore";
const FUNCTIONS: &str = "functions";
const WORKER: &str = "_worker.js";
/// An editor or its user adds these to a file of rules, whose passwords would then be served.
const COPY_SUFFIXES: [&str; 5] = [".bak", ".old", ".orig", ".txt", " copy"];
/// Reaches `api/src/index.js`. Deeper files tend to be the examples of a copied library.
const SERVER_DEPTH_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Site {
    /// Relative to the project. `None` is wherever the bundler writes it.
    pub(crate) directory: Option<String>,
    pub(crate) fallback: Fallback,
}

/// When an unknown page gets `index.html`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    Never,
    Always,
    WithoutErrorPage,
}

/// A site's directory, once any build script has run.
#[derive(Clone, Copy)]
pub(crate) struct Location<'a> {
    /// As the user named it.
    pub(crate) name: &'a str,
    /// The project's, unless the site is outside it.
    pub(crate) facts: &'a Facts,
    /// The directory in those facts.
    pub(crate) root: &'a Path,
    pub(crate) content: Content,
}

impl Site {
    pub(super) fn plain(directory: &str) -> Self {
        Self { directory: Some(directory.to_owned()), fallback: Fallback::Never }
    }

    /// The same site, with its directory and its fallback decided.
    pub(crate) fn at(&self, location: Location<'_>) -> Self {
        let has_error_page = location.facts.has_file(location.root.join("404.html"));
        let fallback = match self.fallback {
            Fallback::WithoutErrorPage if has_error_page => Fallback::Never,
            Fallback::WithoutErrorPage => Fallback::Always,
            decided => decided,
        };
        Self { directory: Some(location.name.to_owned()), fallback }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind =
            if self.fallback == Fallback::Always { "single-page app" } else { "static site" };
        match &self.directory {
            Some(directory) => write!(f, "{kind} in {}/", directory.trim_end_matches('/')),
            None => write!(f, "{kind} from the build script"),
        }
    }
}

pub(crate) fn select(
    project: &Facts,
    location: Location<'_>,
    request: Request<'_>,
    report: &mut Report,
) -> Result<Selection> {
    let Location { name, facts, root, content } = location;
    let mut selector = Selector::new(facts, project, root, content)?;
    selector.keep_private(request.private, &Origin::file("the compose file"));
    // The sources of other services must not be served.
    selector.keep_private(request.contexts, &Origin::file("the compose file"));
    // These may hold passwords and variables.
    let paths = wrangler::FILES.map(|name| project.root.join(name));
    selector.keep_private(&paths, &Origin::Default);
    let mut selection = selector.select(report)?;
    omit_ignored_assets(location, &mut selection, report);
    omit_functions(project, location, &mut selection, report);
    hosts::check(project, location, request.path_rules, &mut selection, report);
    if !selection.values().any(|path| facts.has_file(path)) {
        let root = facts.root.join(root);
        let message = format!("cannot build {}: {} has no files", request.name, root.display());
        return Err(Error::new(message).hint(HINT));
    }
    if request.target.is_empty() && content == Content::Sources && !DIRECTORIES[2..].contains(&name)
    {
        check_guess(project, location, &selection)?;
    }
    check_rules(project, location, &mut selection, report)?;
    check_effects(project, location, &selection, report);
    Ok(selection)
}

fn omit_ignored_assets(location: Location<'_>, selection: &mut Selection, report: &mut Report) {
    let file = location.root.join(ASSETS_IGNORE);
    let Some(text) = location.facts.text(&file) else { return };
    let (mut rules, origin) = (GitignoreBuilder::new(""), Origin::file(file.display().to_string()));
    for line in text.lines() {
        if let Err(error) = rules.case_insensitive(true).and_then(|it| it.add_line(None, line)) {
            report.list(&origin, format!("a line is not used: {error}"), warnings::UNPROTECTED);
        }
    }
    let Ok(rules) = rules.build() else { return };
    selection.retain(|name, path| {
        let is_directory = location.facts.has_directory(path);
        let mut parts = name.ancestors().filter(|part| part.parent().is_some());
        let is_kept = site_rules::is_rule_file(&name.to_string_lossy())
            || !parts.any(|part| rules.matched(part, is_directory || part != name).is_ignore());
        if !is_kept {
            report.choose("ignored", location.root.join(name).display(), &origin);
        }
        is_kept
    });
}

/// Cloudflare Pages runs these as code, which may guard the site's pages.
fn omit_functions(
    project: &Facts,
    location: Location<'_>,
    selection: &mut Selection,
    report: &mut Report,
) {
    let is_handler =
        |path: &Path| project.text(path).is_some_and(|text| text.contains("onRequest"));
    let has_functions = project.paths().any(|path| path.starts_with(FUNCTIONS) && is_handler(path));
    let worker = location.root.join(WORKER);
    let functions = has_functions.then(|| (project.root.join(FUNCTIONS), Path::new(FUNCTIONS)));
    let own =
        location.facts.has(&worker).then(|| (location.facts.root.join(&worker), worker.as_path()));
    for (path, name) in functions.into_iter().chain(own) {
        selection.retain(|_, real| !location.facts.root.join(real).starts_with(&path));
        let facts = if name == Path::new(FUNCTIONS) { project } else { location.facts };
        let code = facts.paths().filter(|it| it.starts_with(name)).filter_map(|it| facts.text(it));
        let origin = Origin::file(name.display().to_string());
        hosts::stop(
            Finding::new(origin, "this code does not run", String::from_iter(code)),
            report,
        );
    }
}

/// Fails if the directory only looks like a site, and serving it would publish a program's sources.
fn check_guess(project: &Facts, location: Location<'_>, selection: &Selection) -> Result<()> {
    let otherwise =
        format!("to publish the files as they are, use the target `static:{}`", location.name);
    if let Some(bundler) = project.package.bundler().filter(|_| !project.package.has_build()) {
        let message = format!("package.json uses {bundler}, but has no `build` script");
        return Err(Error::new(message)
            .hint(format!("add a script `build` that runs {bundler}'s build; {otherwise}")));
    }
    let mut near = selection.keys().filter(|it| it.components().count() <= SERVER_DEPTH_MAX);
    let Some(file) = near.find(|name| location.facts.is_server_source(location.root.join(name)))
    else {
        return Ok(());
    };
    let file = location.facts.root.join(location.root).join(file);
    let message =
        format!("{} belongs to a server, and a static site would publish it", file.display());
    Err(Error::new(message).hint(format!(
        "name a Python or JavaScript entry point with `build.target` or --target, or list the \
         server in .dockerignore; {otherwise}"
    )))
}

/// Reports each line of `_headers` and `_redirects`.
fn check_rules(
    project: &Facts,
    location: Location<'_>,
    selection: &mut Selection,
    report: &mut Report,
) -> Result<()> {
    let Location { facts, root, .. } = location;
    for name in [site_rules::HEADERS, site_rules::REDIRECTS] {
        // They are never served, so ignoring them would only remove their protection.
        let own = facts.resolve(root.join(name)).filter(|path| facts.has_file(path));
        if own.is_none() && project.has_file(name) {
            let text = format!(
                "the file does not apply, because it is not in {}/; move it there",
                location.name
            );
            report.warn(&Origin::file(name), warnings::unused_rule(text));
        }
        selection.extend(own.map(|path| (PathBuf::from(name), path)));
    }
    selection.retain(|name, _| {
        let text = name.to_string_lossy();
        let is_copy = COPY_SUFFIXES
            .iter()
            .filter_map(|it| text.strip_suffix(it))
            .any(site_rules::is_rule_file);
        if is_copy {
            let (path, problem) = (root.join(name), "the file is neither applied nor served");
            let origin = Origin::file(path.display().to_string());
            match facts.text(&path).filter(|it| !hosts::protects(it)) {
                Some(_) => report.warn(&origin, warnings::unused_rule(problem)),
                None => hosts::stop(Finding::new(origin, problem, ""), report),
            }
        }
        !is_copy
    });
    for (name, path) in selection.iter() {
        let name = name.to_string_lossy();
        if !site_rules::is_rule_file(&name) || facts.required_text(path)?.is_none() {
            continue;
        }
        for line in site_rules::explain(&name, facts.bytes(path).unwrap_or_default()) {
            let origin = Origin::line(root.join(&*name).display().to_string(), line.number);
            match line.problem {
                None => report.choose("site rule", "applies", &origin),
                Some(problem) => report.warn(&origin, warnings::unused_rule(problem)),
            }
        }
    }
    Ok(())
}

/// Names valid rules that probably do not do what their author expects.
fn check_effects(
    project: &Facts,
    location: Location<'_>,
    selection: &Selection,
    report: &mut Report,
) {
    let path = |name: &str| location.root.join(name);
    let bytes = |name: &str| location.facts.bytes(path(name)).unwrap_or_default();
    let origin = |name: &str| Origin::file(path(name).display().to_string());
    let rules = SiteRules::parse(bytes(site_rules::HEADERS), bytes(site_rules::REDIRECTS));
    let files = selection.iter().filter(|(_, real)| location.facts.has_file(real));
    let files = Vec::from_iter(
        files.filter_map(|(name, _)| name.to_str()).filter(|it| !site_rules::is_rule_file(it)),
    );
    if rules.protects(std::iter::empty())
        && !files.iter().any(|it| rules.users(&site_rules::spellings(it)).is_some())
    {
        let text =
            "its passwords protect no file of the site; to protect a directory, write `/staff/*`";
        report.list(&origin(site_rules::HEADERS), text, warnings::UNPROTECTED);
    }
    // On Cloudflare, a redirect also applies to a path that has a file.
    let is_shadowing = |file: &&&str| {
        let request = site_rules::Request::new("", file, None);
        matches!(rules.action(&request, Found::Nothing), Some(Action::Redirect(..)))
            && rules.action(&request, Found::Content).is_none()
    };
    if wrangler::FILES.iter().any(|name| project.has_file(name))
        && let Some(file) = files.iter().find(is_shadowing)
    {
        let text = format!(
            "{file} is served instead of its redirect; to redirect it, add `!` to the status, as in `302!`"
        );
        let rules = location.facts.text(path(site_rules::REDIRECTS)).unwrap_or_default();
        hosts::stop(Finding::new(origin(site_rules::REDIRECTS), &text, rules), report);
    }
}
