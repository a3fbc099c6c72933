//! Records what a plan has guessed about an app, so that its first deploy can check the result.
//!
//! An entry point is a guess unless the target, the Procfile, the `start` script or Wrangler's settings
//! name it. A Dockerfile that is not followed still shows steps that the app may need.

use std::collections::BTreeSet;

use super::kind::{App, Kind};
use super::processes::Processes;
use super::project::{Project, Web};
use super::{javascript, launch, python, python_command};
use crate::diagnostics::{Effect, Origin, Report};
use crate::facts::Facts;
use crate::formats::dockerfile::default_name;

/// A directory of examples can have any number of apps.
const ALTERNATIVES_MAX: usize = 8;
const UNMIGRATED: Effect = Effect::new(
    "the database may lack the app's tables",
    "put it in a `release` line of a Procfile, or in a service with `before_update`",
);

pub(super) fn record(
    project: &Project<'_>,
    (kind, origin): (&Kind, &Origin),
    processes: &Processes,
    report: &mut Report,
) {
    let (Kind::App(app), facts) = (kind, project.facts) else { return };
    if *origin != Origin::Target && !is_declared(project, app) {
        report.guesses.entry = Some(format!("{kind} ({origin})"));
        report.guesses.alternatives = alternatives(facts, app);
    }
    let name = default_name(|name| facts.has_file(name));
    let Some(name) = name.filter(|_| project.request.start.is_none()) else { return };
    let mut words = project.request.services.iter().flat_map(|service| &service.command);
    if processes.migrations.is_empty()
        && !words.any(|word| word.contains("migrate") || word.contains("upgrade"))
        && let Some((step, origin)) = migration(facts, name)
    {
        report.unknown(&origin, format!("the migration `{step}` does not run"), UNMIGRATED);
    }
    report.guesses.skipped.push(format!("{name}: Skep does not run its commands"));
}

pub(super) fn is_declared(project: &Project<'_>, app: &App) -> bool {
    let facts = project.facts;
    let names =
        |line: &Web| matches!(line, Some((Ok(it), _)) if it.app == *app && it.doubt.is_none());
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

/// The first migration in the Dockerfile, or in a shell script that it names.
fn migration(facts: &Facts, name: &str) -> Option<(String, Origin)> {
    let dockerfile = facts.text(name)?;
    let lines = dockerfile.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| line.split([' ', '"', '\'']));
    let scripts = words.filter(|word| word.ends_with(".sh"));
    // A path in the container often ends with that in the project.
    let scripts = scripts.flat_map(|path| [path, path.rsplit('/').next().unwrap_or(path)]);
    [name].into_iter().chain(scripts).find_map(|file| {
        let text = facts.text(file)?;
        let (step, number) =
            text.lines().zip(1..).find_map(|(line, at)| Some((migration_in(facts, line)?, at)))?;
        Some((step, Origin::line(file.trim_start_matches("./"), number)))
    })
}

fn migration_in(facts: &Facts, line: &str) -> Option<String> {
    let line = line.trim_matches([' ', '\t', '\\', '&']);
    let command = ["RUN ", "CMD ", "ENTRYPOINT "].into_iter().find_map(|it| line.strip_prefix(it));
    let command = command.unwrap_or(line);
    let quoted = |words: Vec<String>| format!("'{}'", words.join("' '"));
    let command = serde_json::from_str(command).map_or_else(|_| command.to_owned(), quoted);
    let steps = launch::steps(facts, "", &command).ok()?;
    steps.into_iter().find(python_command::is_migration).map(|step| step.shown())
}
