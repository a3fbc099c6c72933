//! Plans for small projects, which are written to a directory and read as a build reads them.

mod assumed;
mod build_scripts;
mod choices;
mod components;
mod dangers;
mod dockerfiles;
mod entry_scripts;
mod files;
mod go;
mod guesses;
mod kinds;
mod nginx;
mod packages;
mod prebuilt;
mod processes;
mod settings;
mod sites;
mod stages;
mod tools;

use std::fs;

use tempfile::TempDir;

use super::dockerfile::assumed::{self as assumption, Assumed};
use super::dockerfile::files::{Context, of_context};
use super::dockerfile::start::{self, Invocation};
use super::stack::commands::{apply, invocation};
use super::*;
use crate::facts::{LocalDisk, Purpose};

/// `files` has the form `NAME>TEXT|NAME>TEXT`. `¦` in a text stands for `|`.
fn project(files: &str) -> TempDir {
    let project = tempfile::tempdir().unwrap();
    add(project.path(), files);
    project
}

fn add(directory: &Path, files: &str) {
    for (name, text) in files.split('|').filter_map(|file| file.split_once('>')) {
        let path = directory.join(name.trim());
        fs::create_dir_all(path.with_file_name("")).unwrap();
        fs::write(path, text.replace('¦', "|")).unwrap();
    }
}

fn read(directory: &Path, target: &str) -> Facts {
    Facts::read(directory, Purpose::Build, &scope::of_project(target)).unwrap()
}

fn compose(directory: &Path) -> serde_json::Value {
    serde_json::from_str(&crate::compose_file(&directory.join("marker"), None).unwrap()).unwrap()
}

struct NoFiles;

impl skep_compose::ReadFile for NoFiles {
    fn read(&self, _: &str) -> std::io::Result<Vec<u8>> {
        Err(std::io::ErrorKind::NotFound.into())
    }
}

/// What a service starts if the project has no Dockerfile, and is built in place.
fn start_of(
    directory: &Path,
    target: &str,
    service: &Invocation,
    report: &mut Report,
) -> Result<Option<Start>> {
    let facts = read(directory, target);
    let files = of_context(&facts, Request::default(), &mut Report::default()).unwrap_or_default();
    let read = |path: &Path| fs::read_to_string(directory.join(path)).ok();
    let context = Context { name: "", files, arguments: [].into(), read: &read, exists: &|_| true };
    match assumption::of(&context, &facts, (target, service), report) {
        Some(Assumed::InPlace(it)) => {
            start::decide(&context, &it, &facts, service, report).map(Some)
        }
        Some(Assumed::Text(text)) => Err(Error::new(text)),
        None => Ok(None),
    }
}

/// The generated stack with its commands followed, and the start of `web`.
fn adapted(
    directory: &Path,
    target: &str,
    report: &mut Report,
) -> Result<(skep_compose::Project, Option<Start>)> {
    let text = compose(directory).to_string();
    let sources = vec![skep_compose::SourceFile { name: "generated", text: &text }];
    let options =
        skep_compose::Options { compat: skep_compose::Compat::Spec, ..Default::default() };
    let project = skep_compose::load(&sources, &options, &NoFiles).unwrap().project;
    let stack = stack::Stack {
        project: &project,
        directory: "",
        sources,
        is_generated: true,
        disk: &LocalDisk,
    };
    let (mut changed, mut web) = (project.clone(), None);
    for (name, service) in &project.services {
        let invoked = invocation(&stack, name, service);
        let Some(start) = start_of(directory, target, &invoked, report)? else { continue };
        apply(&mut changed, "shop", &invoked, Path::new(""), start.launch.clone());
        web = web.or((name == "web").then_some(start));
    }
    Ok((changed, web))
}

/// Plans a project with the services of its generated compose file.
fn plan_in(directory: &Path, target: &str) -> (Result<Plan>, Report) {
    let mut report = Report::default();
    let plan = adapted(directory, target, &mut report).and_then(|(project, start)| {
        let services = Vec::from_iter(project.services.into_iter().map(|(name, it)| Service {
            name,
            command: it.command,
            variables: it.environment.into_keys().collect(),
        }));
        let (services, start) = (services.as_slice(), start.as_ref());
        let request = Request { name: "web", target, services, start, ..Request::default() };
        Ok(decide(&read(directory, target), request, &mut report)?.0)
    });
    (plan, report)
}

/// The project's kind with its origin, or `error`.
fn kind(files: &str, target: &str) -> String {
    let (plan, report) = plan_in(project(files).path(), target);
    let row = report.choices().iter().find(|it| it[0] == "project").filter(|_| plan.is_ok());
    row.map_or("error".to_owned(), |[_, value, origin]| format!("{value} ({origin})"))
}

/// The kind, the processes and the variables, and then the messages.
fn summary(directory: &Path) -> String {
    let (plan, report) = plan_in(directory, "");
    let choices = report
        .choices()
        .iter()
        .filter(|[subject, ..]| subject != "packages" && subject != "assumed");
    let lines = choices.map(|[subject, value, origin]| format!("{subject}: {value} ({origin})"));
    let failure = plan.err().map(|error| error.message.replace(directory.to_str().unwrap(), "."));
    lines.chain(report.messages().iter().cloned()).chain(failure).map(|line| line + "\n").collect()
}

/// One paragraph for each of `lines`, which is the content of `file` among the `others`.
fn table(others: &str, file: &str, lines: &[&str]) -> String {
    let one = |line: &&str| {
        let text = summary(project(&format!("{others}|{file}>{line}")).path());
        format!("$ {}\n{text}", line.replace('\n', "\n$ "))
    };
    Vec::from_iter(lines.iter().map(one)).join("\n")
}
