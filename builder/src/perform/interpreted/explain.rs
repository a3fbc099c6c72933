//! Adds to a plan what a build would compile, and the packages that cannot run.
//!
//! The rest of a plan needs no network and no tool, so a failure here is only a warning.

use std::path::PathBuf;

use super::versions::Versions;
use super::{CACHE, Interpreter, JAVASCRIPT, PYTHON, javascript, python};
use crate::diagnostics::{Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::package::PACKAGE;
use crate::perform::Job;
use crate::plan::{JavaScriptApp, PythonApp};

pub(in crate::perform) fn python_app(
    job: &Job<'_>,
    app: &PythonApp,
    facts: &Facts,
    report: &mut Report,
) -> Result<()> {
    let (versions, note) = (Versions::of(job)?, job.note);
    let directory = interpreter(PYTHON, report);
    let Some(manifest) = &app.requirements.manifest else { return Ok(()) };
    let rows = directory.and_then(|directory| {
        if PYTHON.installed().is_some() {
            // This restores the release's packages.
            PYTHON.component(&directory, note)?;
        }
        python::plan(&facts.root, app, &directory.join(CACHE), versions, note)
    });
    add(rows, &Origin::file(format!("{}{manifest}", app.requirements.directory)), report);
    Ok(())
}

pub(in crate::perform) fn javascript_app(app: &JavaScriptApp, facts: &Facts, report: &mut Report) {
    let directory = interpreter(JAVASCRIPT, report);
    if !app.dependencies.is_empty() {
        let rows = directory.and_then(|_| javascript::plan(&facts.root, app));
        add(rows, &Origin::file(app.packages.lock.unwrap_or(PACKAGE)), report);
    }
}

fn interpreter(interpreter: Interpreter, report: &mut Report) -> Result<PathBuf> {
    let directory = interpreter.directory()?;
    if interpreter.existing(&directory).is_none() {
        let Interpreter { language, build_minutes, .. } = interpreter;
        let cost =
            format!("the {language} interpreter: about {build_minutes} CPU minutes, with Zig");
        report.choose("compile", cost, &Origin::Default);
    }
    Ok(directory)
}

/// A row has a subject, a tab and a value.
fn add(rows: Result<String>, origin: &Origin, report: &mut Report) {
    if let Err(error) = &rows {
        report.warn(origin, warnings::incomplete_plan(error));
    }
    for (subject, value) in rows.unwrap_or_default().lines().filter_map(|it| it.split_once('\t')) {
        report.choose(subject, value, origin);
    }
}
