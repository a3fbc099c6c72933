//! Names the settings of other hosts and version managers that a build does not follow.

use std::path::Path;

use skep_api::site_rules;

use super::component::wash::Wash;
use super::kind::{App, Kind};
use super::project::Project;
use super::worker::Worker;
use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::normalized;
use crate::formats::procfile::PROCFILE;

/// The interpreter's, from componentize-py.
const PYTHON: [&str; 3] = ["3", "14", "0"];
const PYTHON_FILES: [&str; 2] = [".python-version", "runtime.txt"];
const NODE_FILES: [&str; 2] = [".nvmrc", ".node-version"];
/// They can redirect requests or set headers.
const OTHER_HOSTS: [&str; 4] =
    ["netlify.toml", "vercel.json", "staticwebapp.config.json", ".htaccess"];

pub(super) fn check(
    project: &Project<'_>,
    kind: &Kind,
    worker: Option<&Worker>,
    report: &mut Report,
) {
    let facts = project.facts;
    if let Some(wrangler) = &project.wrangler {
        wrangler.check(project, kind, report);
    }
    if let Ok(Some(wash)) = Wash::find(facts) {
        wash.check(facts, !project.request.services.is_empty(), report);
        if matches!(kind, Kind::Rust) {
            wash.check_cargo(facts, report);
        }
    }
    let is_misnamed = |name: &&str| name.trim_end_matches(".txt").eq_ignore_ascii_case(PROCFILE);
    for name in facts.names("").into_iter().filter(is_misnamed).filter(|_| !facts.has(PROCFILE)) {
        report.warn(&Origin::file(name), warnings::misnamed_procfile(kind));
    }
    let app = match kind {
        Kind::App(app) => app,
        Kind::Site(_) => {
            for name in OTHER_HOSTS.into_iter().filter(|name| facts.has_file(name)) {
                report.warn(&Origin::file(name), warnings::other_host());
            }
            return;
        }
        _ => return,
    };
    let is_near = |path: &&Path| path.components().count() <= 2 && facts.has_file(path);
    let assets = worker.and_then(|it| it.settings.get("assets")?["directory"].as_str());
    let applied = [site_rules::HEADERS, site_rules::REDIRECTS]
        .map(|name| assets.map(|assets| normalized(&Path::new(assets).join(name))));
    let others = facts.paths().filter(|path| !applied.iter().flatten().any(|it| it == path));
    for path in others.filter(is_near).map(|path| path.display().to_string()) {
        if site_rules::is_rule_file(&path) {
            let text = "its rules apply only to a static site or a Worker's assets, and the app \
                        may serve the file itself";
            match facts.text(&path).filter(|it| super::hosts::protects(it)) {
                Some(rules) => {
                    report.risk(&Origin::file(path), text, &rules, warnings::UNPROTECTED)
                }
                None => report.warn(&Origin::file(path), warnings::unused_rule(text)),
            }
        }
    }
    match app {
        App::JavaScript(_) => check_node(facts, report),
        App::Python(entry) => {
            let directories = std::collections::BTreeSet::from(["", entry.root.as_str()]);
            for (line, origin) in directories.iter().flat_map(|it| wanted_pythons(facts, it)) {
                compare_python(&line, &origin, report);
            }
        }
    }
}

/// The older Python that a version manager's file names, or else a Dockerfile that is not followed.
pub(super) fn declared_python(facts: &Facts, root: &str) -> Option<u8> {
    if let Some((line, _)) = [root, ""].iter().flat_map(|it| wanted_pythons(facts, it)).next() {
        return older_python(&line[line.find("3.")?..]);
    }
    let text = |name: &str| facts.text(format!("{root}{name}")).or_else(|| facts.text(name));
    let text = text("Dockerfile").or_else(|| text("Containerfile"))?;
    older_python(text.lines().find(|it| !it.starts_with('#') && it.contains("python:"))?)
}

/// The minor version in `3.9.7`, `python:3.9-alpine3.13` or `uv:0.3.1-python3.12`, if it is older.
pub(super) fn older_python(text: &str) -> Option<u8> {
    let text = text.rsplit("python").next()?.trim_start_matches(':');
    let minor = text.strip_prefix("3.")?.split(|it: char| !it.is_ascii_digit()).next()?;
    let (minor, own) = (minor.parse::<u8>().ok()?, PYTHON[1].parse::<u8>().ok()?);
    (minor < own).then_some(minor)
}

/// The versions that the files in `directory` ask for.
fn wanted_pythons(facts: &Facts, directory: &str) -> Vec<(String, Origin)> {
    let mut all = Vec::new();
    for name in PYTHON_FILES.map(|it| format!("{directory}{it}")) {
        let text = facts.text(&name).unwrap_or_default();
        let mut lines = (1..).zip(text.lines().map(str::trim));
        let first = lines.find(|(_, it)| !it.is_empty() && !it.starts_with('#'));
        all.extend(first.map(|(number, line)| (line.to_owned(), Origin::line(&name, number))));
    }
    let name = format!("{directory}Pipfile");
    let text = facts.text(&name).unwrap_or_default();
    let file: serde_json::Value = toml::from_str(&text).unwrap_or_default();
    for key in ["python_version", "python_full_version"] {
        let version = file["requires"][key].as_str();
        all.extend(version.map(|it| (it.to_owned(), Origin::of_text(&name, &text, key))));
    }
    all
}

fn compare_python(line: &str, origin: &Origin, report: &mut Report) {
    let wanted = line.to_lowercase();
    let wanted = wanted.trim_start_matches('c').trim_start_matches("python");
    let parts = Vec::from_iter(wanted.trim_start_matches(['-', '@', ' ']).split('.'));
    let version = PYTHON.join(".");
    if PYTHON.starts_with(&parts) {
        report.choose("Python", version, origin);
    } else {
        let line = skep_api::excerpt(line);
        report.warn(origin, warnings::other_python(line, version));
    }
}

/// Nearly every project names a version, so it is listed and not warned of.
fn check_node(facts: &Facts, report: &mut Report) {
    let files = NODE_FILES.into_iter().filter(|name| facts.has_file(name)).map(Origin::file);
    let package = &facts.package;
    let engine = package.get("engines").get("node").map(|_| package.origin(&["engines", "node"]));
    for origin in files.chain(engine) {
        report.choose("no effect", "the version of Node.js; the app runs on QuickJS", &origin);
    }
}
