//! Plans for small projects, which are written to a directory and read as a build reads them.

mod build_scripts;
mod choices;
mod components;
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

use super::*;
use crate::facts::Purpose;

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

/// Plans a project with the services of its generated compose file.
fn plan_in(directory: &Path, target: &str) -> (Result<Plan>, Report) {
    let service = |(name, service): (&String, &serde_json::Value)| Service {
        name: name.clone(),
        command: Vec::new(),
        variables: service["environment"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|it| it.0.clone())
            .collect(),
    };
    let services =
        Vec::from_iter(compose(directory)["services"].as_object().unwrap().iter().map(service));
    let (request, mut report) = (
        Request { name: "web", target, services: &services, ..Request::default() },
        Report::default(),
    );
    (decide(&read(directory, target), request, &mut report).map(|(plan, _)| plan), report)
}

/// The project's kind with its origin, or `error`.
fn kind(files: &str, target: &str) -> String {
    match plan_in(project(files).path(), target) {
        (Ok(_), report) => format!("{} ({})", report.choices()[0][1], report.choices()[0][2]),
        (Err(_), _) => "error".to_owned(),
    }
}

/// The kind, the processes and the variables, and then the messages.
fn summary(directory: &Path) -> String {
    let (plan, report) = plan_in(directory, "");
    let choices = report.choices().iter().filter(|[subject, ..]| subject != "packages");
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
