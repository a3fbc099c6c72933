//! Stops a site that has a rule which Skep does not reproduce, until the user accepts that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use skep_api::OrderBy;
use skep_api::site_rules::{self, SiteRules};

use super::files::Selection;
use super::site::{DIRECTORIES, Location};
use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::hosts::Format;
use crate::formats::proxy::site::{Settings, Texts};
use crate::formats::proxy::{Finding, is_listed};

/// The usual names of nginx's settings, and of their directories.
const NGINX_STEMS: &str = "app default server site vhost";
const NGINX_DIRECTORIES: &str = "conf.d sites-available sites-enabled";
/// Azure's earlier file of rules. Apps have other files of that name.
const OF_AZURE: &str = "routes.json";

/// What a container's settings mean for the files of its site.
#[derive(Default)]
pub(crate) struct PathRules {
    pub(super) findings: Vec<Finding>,
    /// The files of the site's directory that the container does not have among its pages.
    pub(super) omitted: Vec<PathBuf>,
}

impl PathRules {
    /// Lists those that cover one of the `files`, and returns the others.
    pub(super) fn check(&self, files: &[&Path], report: &mut Report) -> Self {
        let files = files.iter().filter(|it| is_visible(it)).map(|it| it.to_string_lossy());
        let (files, mut rest) = (Vec::from_iter(files), Vec::new());
        for finding in &self.findings {
            match files.iter().find(|it| finding.covers(it)) {
                _ if finding.paths.is_none() => stop(finding.clone(), report),
                // The key must not depend on a file's name, which a bundler changes.
                Some(file) => {
                    let effect = warnings::MAY_PUBLISH
                        .with_fix(format!("{}; one of them is {file}", warnings::PROTECT));
                    report.risk(&finding.origin, &finding.text, &finding.source, effect);
                }
                None => rest.push(finding.clone()),
            }
        }
        Self { findings: rest, omitted: Vec::new() }
    }
}

pub(super) fn stop(finding: Finding, report: &mut Report) {
    report.risk(&finding.origin, &finding.text, &finding.source, warnings::MAY_PUBLISH);
}

/// Whether a site serves the file at this relative path.
pub(super) fn is_visible(file: &Path) -> bool {
    let path = file.to_string_lossy();
    !site_rules::is_rule_file(&path)
        && path.split('/').all(|it| !it.starts_with('.') || it == ".well-known")
}

/// Whether the text of a `_headers` or `_redirects` has a password, a role or a forced rule.
pub(super) fn protects(text: &str) -> bool {
    let is_forced = |it: &str| it.strip_suffix('!').is_some_and(|it| it.parse::<u16>().is_ok());
    let has_password = SiteRules::parse(text.as_bytes(), b"").protects(std::iter::empty());
    has_password || text.split_whitespace().any(|it| is_forced(it) || it.starts_with("Role="))
}

/// Checks the rule files of a project whose site is not built yet.
pub(crate) fn check_sources(project: &Facts, report: &mut Report) {
    for (path, text) in rule_files(&[project]) {
        let read = Format::of(path).map(|it| it.read(&path.to_string_lossy(), text.as_deref()));
        read.and_then(Result::err).into_iter().for_each(|it| stop(it, report));
    }
}

/// Checks the rule files in every directory, and leaves them out because they may hold passwords.
/// `of_container` is what remains of a Dockerfile's settings, if one was read.
pub(super) fn check(
    project: &Facts,
    location: Location<'_>,
    of_container: Option<&PathRules>,
    selection: &mut Selection,
    report: &mut Report,
) {
    let Location { facts, root, .. } = location;
    let is_nginx = |path: &Path| of_container.is_none() && may_be_nginx(path);
    selection.retain(|name, path| {
        let is_rule_file = facts.has_file(&path) && (Format::of(path).is_some() || is_nginx(path));
        !is_rule_file && of_container.is_none_or(|it| !it.omitted.contains(name))
    });
    let files = selection.iter().filter(|it| facts.has_file(it.1));
    let files = Vec::from_iter(files.map(|it| it.0.as_path()));
    let applied = [site_rules::HEADERS, site_rules::REDIRECTS].map(|it| facts.text(root.join(it)));
    let mut findings = of_container.map_or_else(Vec::new, |it| it.findings.clone());
    for (path, text) in rule_files(&[project, facts]) {
        let name = path.display().to_string();
        let finding =
            |it: &str| Finding::new(Origin::file(&name), it, text.as_deref().unwrap_or(""));
        let mut roots = Vec::new();
        if let Some(format) = Format::of(path) {
            match format.read(&name, text.as_deref()) {
                Ok(own) => roots.extend(own.into_iter().map(PathBuf::from)),
                Err(unknown) => findings.push(unknown),
            }
            if format.has_api() && files.iter().any(|it| is_function(it)) {
                findings.push(finding("the code in `api/` does not run, and would be published"));
            }
            // Without its build, the site would consist of the sources.
            let is_unbuilt = |it: &PathBuf| {
                DIRECTORIES[2..].iter().any(|output| it.ends_with(output)) && !project.has(it)
            };
            if location.name == "."
                && matches!(format, Format::Keys(_))
                && roots.iter().any(is_unbuilt)
            {
                findings.push(finding("it publishes only a directory that is not built yet"));
            }
        } else if path.ends_with(OF_AZURE) {
            let has_roles = text.as_deref().is_some_and(|it| it.contains("allowedRoles"));
            findings
                .extend(has_roles.then(|| finding("`allowedRoles` is not reproduced by a site")));
        } else if is_nginx(path) {
            let settings = Settings::read(&name, text.as_deref().unwrap_or("}"), &Texts::new());
            findings.extend(settings.findings);
            roots.extend(settings.roots.first().map(|it| it.0.clone()));
            let others = settings.roots.into_iter().filter(|it| !roots.contains(&it.0));
            findings.extend(others.map(|it| it.1));
        } else if site_rules::is_rule_file(&name)
            && !applied.contains(&text)
            && text.as_deref().is_some_and(protects)
        {
            findings.push(finding(
                "its protection does not apply, because it is not at the site's root",
            ));
        }
        // The path is one of another machine, so only its end can be compared.
        let is_inner = |it: &PathBuf| {
            let mut directories = files.iter().flat_map(|it| it.ancestors().skip(1));
            !it.ends_with(location.name.trim_start_matches("./"))
                && directories.any(|inner| inner.parent().is_some() && it.ends_with(inner))
        };
        if roots.iter().any(is_inner) {
            findings.push(finding("it publishes only one directory of the site"));
        }
    }
    PathRules { findings, omitted: Vec::new() }.check(&files, report);
}

fn is_function(file: &Path) -> bool {
    let extension = file.extension().unwrap_or_default().to_string_lossy();
    file.starts_with("api") && is_listed("cjs go js mjs py rb rs ts tsx", &extension)
}

/// Other `.conf` files may be downloads.
fn may_be_nginx(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_hinted = path.to_string_lossy().contains("nginx")
        || path.iter().any(|it| is_listed(NGINX_DIRECTORIES, &it.to_string_lossy()));
    let (stem, rest) = name.split_once(".conf").unwrap_or((&name, "none"));
    matches!(rest, "" | ".template" | ".tmpl" | ".erb" | ".j2")
        && (is_hinted || is_listed(NGINX_STEMS, stem))
}

/// The path and text of each, without the copies that a bundler has made.
fn rule_files<'a>(all: &[&'a Facts]) -> Vec<(&'a Path, Option<String>)> {
    let is_wanted = |path: &Path| {
        Format::of(path).is_some()
            || may_be_nginx(path)
            || path.ends_with(OF_AZURE)
            || site_rules::is_rule_file(&path.to_string_lossy())
    };
    let mut files = Vec::new();
    for facts in all {
        let paths = facts.paths().filter(|it| is_wanted(it) && !facts.has_directory(it));
        files.extend(paths.map(|path| (path, facts.text(path))));
    }
    files.order_by_key(|it| DIRECTORIES[2..].iter().any(|output| it.0.starts_with(output)));
    let mut seen = BTreeSet::new();
    files.retain(|it| seen.insert((it.0.file_name(), it.1.clone())));
    files
}
