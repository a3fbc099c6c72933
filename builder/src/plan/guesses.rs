//! Records what a plan has guessed about an app, so that its first deploy can check the result.
//!
//! An entry point is a guess unless the target, the Procfile, the `start` script or Wrangler's settings
//! name it. A Dockerfile that is not followed still shows steps that the app may need.

use std::collections::BTreeSet;

use super::kind::{App, Kind};
use super::project::{Project, Web};
use super::{Service, javascript, python};
use crate::diagnostics::{Origin, Report};
use crate::facts::Facts;
use crate::formats::dockerfile::default_name;

/// A directory of examples can have any number of apps.
const ALTERNATIVES_MAX: usize = 8;

pub(super) fn record(project: &Project<'_>, (kind, origin): (&Kind, &Origin), report: &mut Report) {
    let (Kind::App(app), facts) = (kind, project.facts) else { return };
    if *origin != Origin::Target && !is_declared(project, app) {
        report.guesses.entry = Some(format!("{kind} ({origin})"));
        report.guesses.alternatives = alternatives(facts, app);
    }
    report.guesses.is_app = true;
    let migrates = |it: &Service| it.command.iter().any(|word| word.contains("migrate"));
    report.guesses.needs_migrations = !project.request.services.iter().any(migrates)
        && matches!(app, App::Python(entry) if python::has_django(facts, &entry.root));
    let name = default_name(|name| facts.has_file(name));
    let Some(name) = name.filter(|_| project.request.start.is_none_or(|it| it.is_in_place)) else {
        return;
    };
    report.guesses.skipped.push(format!("{name}: Skep does not run its commands"));
}

pub(super) fn is_declared(project: &Project<'_>, app: &App) -> bool {
    let facts = project.facts;
    let names = |line: &Web| matches!(line, Some((Ok(it), _)) if it.app == *app);
    names(&project.web)
        || project.request.start.is_some_and(|start| !start.launch.command.is_empty())
        || names(&javascript::script_server(facts, javascript::start_script(facts)))
        || project.wrangler.as_ref().is_some_and(|wrangler| wrangler.main(facts).is_some())
}

fn alternatives(facts: &Facts, app: &App) -> Vec<String> {
    let (targets, chosen) = match app {
        App::Python(entry) if entry.launcher.is_empty() => {
            (python::targets(facts, &entry.root), entry.app.clone().unwrap_or_default())
        }
        App::Python(entry) => {
            (python::targets(facts, &entry.root), entry.launcher.join(" ").replace(" /app/", " "))
        }
        App::JavaScript(file) => (javascript::targets(facts), file.clone()),
    };
    let mut seen = BTreeSet::from([chosen]);
    targets.into_iter().filter(|it| seen.insert(it.clone())).take(ALTERNATIVES_MAX).collect()
}
