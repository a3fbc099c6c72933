//! The settings of Cloudflare's Wrangler.
//!
//! | setting | effect |
//! |---|---|
//! | `main` | the entry point |
//! | `vars`, if they are text | variables of the service |
//! | bindings, assets and triggers of a Worker | see [`super::worker`] |
//! | a directory of assets, without `main` | a site |
//! | one that concerns only Cloudflare's account or Wrangler itself | none |
//! | any other | a warning |

use serde_json::Value;

use super::javascript::{self, program_of};
use super::kind::{App, Kind};
use super::processes::Variable;
use super::project::Project;
use super::site::{Fallback, Site};
use super::worker::{self, NOT_FOUND_HANDLINGS, Worker};
use super::{follow, framework, guesses};
use crate::diagnostics::{Error, Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::document::{Document, Invalid};
use crate::formats::package::Package;

/// Wrangler uses the first that exists.
pub(super) const FILES: [&str; 3] = ["wrangler.json", "wrangler.jsonc", "wrangler.toml"];
const WITHOUT_EFFECT: &str = "$schema account_id compatibility_date compatibility_flags dev \
    keep_names keep_vars logpush minify name node_compat observability placement preview_urls \
    send_metrics upload_source_maps usage_model workers_dev";
const SITE_KEYS: [&[&str]; 3] =
    [&["assets", "directory"], &["pages_build_output_dir"], &["site", "bucket"]];
const NOT_FOUND: &str = "not_found_handling";

pub(super) struct Wrangler {
    name: &'static str,
    text: String,
    document: Result<Document, Invalid>,
}

impl Wrangler {
    pub(super) fn find(facts: &Facts) -> Option<Self> {
        let name = FILES.into_iter().find(|name| facts.has_file(name))?;
        let read = facts.required_text(name).map(Option::unwrap_or_default);
        let unread = |error| Invalid { origin: Origin::file(name), reason: format!("{error}") };
        let document = read.clone().map_err(unread).and_then(|text| Document::parse(name, &text));
        Some(Self { name, text: read.unwrap_or_default(), document })
    }

    /// Fails if the file is invalid and may have a setting that Skep applies: a Worker would run
    /// without its stores, or a site would publish another directory. Otherwise [`Self::check`] warns.
    pub(super) fn check_syntax(&self, facts: &Facts) -> Result<(), Error> {
        let Err(Invalid { origin, reason }) = &self.document else { return Ok(()) };
        let is_lost = |word: &str| {
            worker::SETTINGS.contains(&word)
                || SITE_KEYS.iter().any(|keys| keys[0] == word)
                || (word == "main" && self.main(facts).is_none())
        };
        let mut words = self.text.split(|it: char| !it.is_alphanumeric() && !"_-".contains(it));
        if facts.failure(self.name).is_none() && !words.any(is_lost) {
            return Ok(());
        }
        Err(Error::new(format!("{origin}: the file is invalid: {reason}"))
            .hint("correct it, or remove it if the project is not for Cloudflare"))
    }

    /// The file that `main` names, which the build script may have to write first.
    pub(super) fn main(&self, facts: &Facts) -> Option<(String, Origin)> {
        let Ok(document) = &self.document else {
            // A mistake elsewhere in the file does not hide that the project is a Worker.
            return (1..).zip(self.text.lines()).find_map(|(number, line)| {
                let (key, value) = line.split_once([':', '='])?;
                let value = value.split(['"', '\'']).nth(1)?;
                (key.trim_matches([' ', '\t', '{', '"']) == "main").then_some(())?;
                Some((javascript::source_of(facts, value)?, Origin::line(self.name, number)))
            });
        };
        let name = document.value["main"].as_str()?;
        // A framework's own server takes the place of the Worker that its adapter writes.
        let built = || framework::find(facts).is_none().then(|| program_of(facts, name))?;
        Some((javascript::source_of(facts, name).or_else(built)?, document.origin(&["main"])))
    }

    /// Whether the project's pages belong behind its Worker.
    pub(super) fn has_worker_with_assets(&self, facts: &Facts) -> bool {
        let has_assets = |it: &Document| it.value["assets"]["directory"].is_string();
        self.document.as_ref().is_ok_and(has_assets) && self.main(facts).is_some()
    }

    /// The site of a project that has no Worker.
    pub(super) fn site(&self, package: &Package) -> Option<(Site, Origin)> {
        let document = self.document.as_ref().ok().filter(|it| it.value["main"].is_null())?;
        let value = |keys: &[&str]| keys.iter().fold(&document.value, |it, key| &it[key]);
        let keys = SITE_KEYS.into_iter().find(|keys| value(keys).is_string())?;
        let fallback = match value(&["assets", NOT_FOUND]).as_str() {
            Some("single-page-application") => Fallback::Always,
            None if package.builds_site() || keys.len() == 1 => Fallback::WithoutErrorPage,
            _ => Fallback::Never,
        };
        // Only a target publishes a directory outside the project.
        let directory = Some(worker::inside(value(keys))?);
        Some((Site { directory, fallback }, document.origin(keys)))
    }

    pub(super) fn variables(&self) -> Vec<Variable> {
        let Ok(document) = &self.document else { return Vec::new() };
        let all = document.value["vars"].as_object().into_iter().flatten();
        let variable = |(name, value): (&String, &Value)| {
            let origin = document.origin(&["vars", name]);
            Some(Variable { name: name.clone(), value: value.as_str()?.to_owned(), origin })
        };
        all.filter(|(name, _)| is_variable_name(name)).filter_map(variable).collect()
    }

    /// `None` unless `kind` is a JavaScript app.
    pub(super) fn worker(&self, kind: &Kind, report: &mut Report) -> Option<Worker> {
        let document = self.document.as_ref().ok()?;
        matches!(kind, Kind::App(App::JavaScript(_))).then(|| Worker::of(document, report))
    }

    /// Names each setting that `kind` does not follow.
    pub(super) fn check(&self, project: &Project<'_>, kind: &Kind, report: &mut Report) {
        let facts = project.facts;
        for other in FILES.into_iter().filter(|name| *name != self.name && facts.has_file(name)) {
            report.warn(&Origin::file(other), warnings::second_wrangler_file(self.name));
        }
        let document = match &self.document {
            Ok(document) => document,
            Err(Invalid { origin, reason }) => {
                return report.warn(origin, warnings::invalid_wrangler_file(reason, kind));
            }
        };
        let main = self.main(facts).map(|(file, _)| App::JavaScript(file));
        let site = self.site(&facts.package).map(|(site, _)| site);
        let is_worker = self.worker(kind, report).is_some();
        let is_site = matches!(kind, Kind::Site(own) if Some(own) == site.as_ref());
        let is_open = |app| !guesses::is_declared(project, app) && framework::find(facts).is_none();
        let is_stray = matches!(kind, Kind::App(app @ App::JavaScript(_)) if is_open(app));
        let is_guessed = project.target().is_none() && (is_stray || matches!(kind, Kind::Site(_)));
        for (key, value) in document.value.as_object().into_iter().flatten() {
            let mut warn = |keys: &[&str], note| report.warn(&document.origin(keys), note);
            let members = value.as_object().into_iter().flatten();
            match (key.as_str(), kind) {
                ("main", Kind::App(app)) if Some(app) == main.as_ref() => {}
                ("main", _) => {
                    let fact = if main.is_some() { "used" } else { "a script of the project" };
                    let text = format!("`main` is not {fact}; building: {kind}");
                    let effect = if is_guessed { warnings::NO_WORKER } else { warnings::STATED };
                    report.list(&document.origin(&[key]), text, effect);
                }
                _ if is_worker && worker::SETTINGS.contains(&key.as_str()) => {}
                ("assets" | "site" | "pages_build_output_dir", _) if is_site => members
                    .filter(|(name, value)| !is_site_setting(name, value))
                    .for_each(|(name, _)| {
                        warn(&[key, name], warnings::unapplied_key(format!("{key}.{name}"), ""))
                    }),
                _ if follow::is_among(WITHOUT_EFFECT, key) => {
                    report.choose("no effect", key, &document.origin(&[key]));
                }
                _ => warn(&[key], warnings::unapplied_key(key, consequence(key, value))),
            }
        }
    }
}

fn is_site_setting(name: &str, value: &Value) -> bool {
    ["directory", "bucket"].contains(&name)
        || (name == NOT_FOUND && NOT_FOUND_HANDLINGS.iter().any(|it| value == it))
}

pub(super) fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
}

/// Names the bindings of a setting, or says what to use instead.
fn consequence(key: &str, value: &Value) -> String {
    let lists = [value, &value["bindings"], &value["producers"]];
    let entries = lists.into_iter().filter_map(Value::as_array).flatten().chain([value]);
    let names = entries.filter_map(|it| it["binding"].as_str().or_else(|| it["name"].as_str()));
    match Vec::from_iter(names.map(|name| format!("`env.{name}`"))).join(", ") {
        names if names.is_empty() => alternative(key).to_owned(),
        names => format!(", so the Worker has no {names}"),
    }
}

fn alternative(key: &str) -> &'static str {
    match key {
        "route" | "routes" => "; set `x-skep.routes` in a compose file",
        "assets" | "site" => "; to publish it, add a service with the target `static:DIRECTORY`",
        "env" => "; only the top-level settings do",
        _ => "",
    }
}
