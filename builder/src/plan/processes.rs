//! The services that a project's Procfile declares.
//!
//! | line | becomes |
//! |---|---|
//! | `web` | the entry point of the service `web`, and a migration for each one that precedes it |
//! | `release` | a migration for each of its commands; if one cannot run, none does |
//! | one that is named like a worker, or is the project's only program | a service with that command |
//! | any other, which may be a one-off task such as `reset` | a warning |
//! | one that a task cannot run | a warning, which says what runs instead |

use super::javascript::Options;
use super::kind::{App, Kind};
use super::launch::{self, Server, Step};
use super::project::{COMMAND, Project, WEB};
use super::python::Entry;
use super::worker::Worker;
use super::{Service, javascript, python, python_command, tools, translations};
use crate::diagnostics::{Effect, Origin, Report};
use crate::facts::Facts;

const RELEASE: &str = "release";
const MIGRATE: &str = "migrate";
const UNUSED: Effect = Effect::new(
    "the program runs without that setting",
    "if it needs the setting, make it in the app's code or in the service",
);
const GUESSED: Effect = Effect::new(
    "the service may be the wrong app or lack a part, because no other program of the command runs",
    "give each program that must run its own service, with a `node` or `python` command",
);
/// A name that ends in one of these words, or has it as a part, stands for a program that keeps running.
pub(super) const WORKER_WORDS: [&str; 7] =
    ["worker", "clock", "scheduler", "consumer", "queue", "beat", "bot"];

#[derive(Default)]
pub(super) struct Processes {
    /// The variables of the service `web`, or `None` if only other processes run.
    pub(super) web: Option<Vec<Variable>>,
    /// How a JavaScript server is started.
    pub(super) options: Options,
    /// In the order in which they run.
    pub(super) migrations: Vec<Process>,
    pub(super) workers: Vec<Process>,
    /// What Wrangler's settings declare.
    pub(super) worker: Option<Worker>,
    /// They run only as services of the user's own compose file.
    optional: Vec<Process>,
}

pub(super) struct Process {
    pub(super) name: String,
    pub(super) command: Vec<String>,
    pub(super) variables: Vec<Variable>,
    origin: Origin,
}

pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) origin: Origin,
}

impl Processes {
    pub(super) fn of(project: &Project<'_>, kind: &Kind, report: &mut Report) -> Self {
        let consequence =
            if project.web.is_none() { format!("; building: {kind}") } else { String::new() };
        project.procfile.warn_of_invalid_lines(&consequence, report);
        let (variables, options) = web_settings(project, kind, report);
        let mut all = Self { web: Some(variables), options, ..Self::default() };
        // The check of the settings reports on it.
        all.worker =
            project.wrangler.as_ref().and_then(|it| it.worker(kind, &mut Report::default()));
        for (line, origin) in project.procfile.processes().filter(|(line, _)| line.name != WEB) {
            let name = line.name.as_str();
            let steps = launch::steps(project.facts, &project.procfile.directory, &line.command);
            let advice = steps.iter().flatten().find_map(tools::advice);
            let added = match kind {
                Kind::App(app) => steps.and_then(|steps| {
                    all.add(&Line { project, app, name, origin: &origin }, steps, report)
                }),
                _ => Err(format!("only a Python or JavaScript app has commands; building: {kind}")),
            };
            if let Err(reason) = added {
                let effect = advice.unwrap_or(Effect::SKIPPED);
                report.unknown(&origin, format!("`{name}` does not run: {reason}"), effect);
            }
        }
        if let (Kind::App(app), Some((Ok(server), origin))) = (kind, &project.web)
            && *app == server.app
        {
            all.add_earlier(&Line { project, app, name: MIGRATE, origin }, &server.earlier);
        }
        if let (Kind::App(app), None) = (kind, &project.web)
            && all.workers.iter().any(|worker| replaces_web(project.facts, app, worker))
        {
            all.web = None;
        }
        all
    }

    pub(super) fn only_web() -> Self {
        Self { web: Some(Vec::new()), ..Self::default() }
    }

    /// Adds the migrations that precede the server, unless `release` has them. Any other command may
    /// write files for the server, which a task of its own could not.
    fn add_earlier(&mut self, line: &Line<'_>, steps: &[Step]) {
        let is_taken = |name: &str| line.project.procfile.processes().any(|it| it.0.name == name);
        let names =
            (1..).map(|at| if at == 1 { MIGRATE.into() } else { format!("{MIGRATE}-{at}") });
        let processes = steps.iter().filter_map(|step| migration(line, step));
        for (process, name) in processes.zip(names.filter(|name| !is_taken(name))) {
            if self.migrations.iter().all(|other| other.command != process.command) {
                self.migrations.push(Process { name, ..process });
            }
        }
    }

    fn add(
        &mut self,
        line: &Line<'_>,
        mut steps: Vec<Step>,
        report: &mut Report,
    ) -> Result<(), String> {
        steps.retain(|step| {
            !launch::has_no_effect(step) && (line.name == RELEASE || !step.is_afterwards)
        });
        let last = steps.len().checked_sub(1).ok_or("it starts no program")?;
        let (mut added, mut skipped, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (at, step) in steps.iter().enumerate() {
            let shown = step.shown();
            if is_done_by_build(line.project.facts, line.app, step) {
                continue;
            } else if step.texts().iter().any(|it| ["collectstatic", "makemigrations"].contains(it))
            {
                skipped.push(format!(
                    "`{shown}` does not run, because its files would end with its task"
                ));
            } else if line.name != RELEASE && at < last {
                skipped.push(format!(
                    "`{shown}` does not run before `{}`; move it to a `{RELEASE}` line",
                    line.name
                ));
            } else {
                let (mut process, unused) = line.process(step)?;
                if !added.is_empty() {
                    process.name = format!("{}-{}", line.name, added.len() + 1);
                }
                warnings.extend(without_effect(&unused));
                added.push(process);
            }
        }
        let is_taken = |it: &Process| {
            line.project.procfile.processes().any(|(other, _)| other.name == it.name)
        };
        if let Some(process) = added.iter().skip(1).find(|process| is_taken(process)) {
            return Err(format!(
                "its next command would be `{}`, which another line defines",
                process.name
            ));
        }
        skipped.iter().for_each(|step| report.skip(line.origin, step));
        warnings.iter().for_each(|warning| report.list(line.origin, warning, UNUSED));
        let is_worker = |word: &str| {
            let word = word.trim_end_matches(|it: char| it == 's' || it.is_ascii_digit());
            WORKER_WORDS.iter().any(|known| word.ends_with(known))
        };
        let is_alone = line
            .project
            .procfile
            .processes()
            .all(|(it, _)| [line.name, RELEASE].contains(&&*it.name));
        match line.name {
            RELEASE => self.migrations.extend(added),
            name if name.split(['-', '_']).any(is_worker) => self.workers.extend(added),
            _ if is_alone
                && added.iter().all(|it| replaces_web(line.project.facts, line.app, it)) =>
            {
                self.workers.extend(added);
            }
            _ => self.optional.extend(added),
        }
        Ok(())
    }

    /// The file and arguments of each process, for a JavaScript app's image.
    pub(super) fn scripts(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        let all = self.migrations.iter().chain(&self.workers).chain(&self.optional);
        all.map(|process| (format!("Procfile:{}", process.name), process.command[1..].to_vec()))
    }

    /// Reports each process and variable, with a warning if the stack's `services` lack it.
    pub(super) fn compare(&self, services: &[Service], report: &mut Report) {
        let migrations = self.migrations.iter().map(|process| ("migration", process));
        let mut variables = Vec::from_iter(self.web.iter().flatten());
        let others = self.workers.iter().chain(&self.optional).map(|process| ("service", process));
        for (role, process) in migrations.chain(others) {
            let Process { name, command, origin, .. } = process;
            if services.iter().any(|it| it.name == *name || it.command == *command) {
                report.choose(role, format!("{name}: {}", command.join(" ")), origin);
                variables.extend(&process.variables);
            } else if services.is_empty() {
                let command = command.join(" ");
                report.warn(
                    origin,
                    format!("`{name}` runs only in a service with the command `{command}`"),
                );
            } else if self.optional.iter().any(|other| other.name == *name) {
                report.skip(
                    origin,
                    format!(
                        "`{name}` does not run, because it may be a one-off task; \
                         to keep it running, call it `{name}-worker`"
                    ),
                );
            } else {
                report.skip(
                    origin,
                    format!(
                        "`{name}` does not run, because no service has its name or command; \
                         add one, or deploy without a compose file"
                    ),
                );
            }
        }
        self.worker.iter().flat_map(|it| &it.crons).for_each(|it| it.compare(services, report));
        for Variable { name, value, origin } in variables {
            let is_default = (name == "NODE_ENV" && value == "production") || name == "PORT";
            if is_default || services.iter().any(|service| service.variables.contains(name)) {
                report.choose("variable", name, origin);
            } else {
                report.warn(
                    origin,
                    format!("`{name}` is not set; add it to the service's environment"),
                );
            }
        }
    }
}

/// A line other than `web`.
struct Line<'a> {
    project: &'a Project<'a>,
    app: &'a App,
    name: &'a str,
    origin: &'a Origin,
}

impl Line<'_> {
    /// Also returns the options that have no effect.
    fn process(&self, step: &Step) -> Result<(Process, Vec<String>), String> {
        let facts = self.project.facts;
        if let Some(word) = step.words.iter().find(|word| word.is_expanded) {
            return Err(format!("`{}` needs a shell", skep_api::excerpt(&word.text)));
        }
        let (command, unused) = match self.app {
            App::Python(entry) => python_command::command(facts, &entry.root, step)?,
            App::JavaScript(_) => javascript_command(facts, step)?,
        };
        let (variables, open) = step.split_variables();
        let variables = with_origin(&variables, self.origin);
        let process =
            Process { name: self.name.to_owned(), command, variables, origin: self.origin.clone() };
        let is_served = self.project.web.is_none() && runs_entry(facts, self.app, &process);
        let file = process.command.get(1).filter(|_| process.command.len() == 2);
        let may_serve = is_served || matches!(self.app, App::JavaScript(_));
        match file.filter(|file| may_serve && facts.is_server_source(file)) {
            Some(file) if is_served => {
                Err(format!("{file} is a server, so it runs as `{WEB}` instead"))
            }
            Some(file) if self.name != RELEASE => {
                Err(format!("{file} is a server, and only `{WEB}` can serve HTTP"))
            }
            _ => Ok((process, [unused, open].concat())),
        }
    }
}

/// A step of `web` as a migration, if it is one and can be followed in full.
fn migration(line: &Line<'_>, step: &Step) -> Option<Process> {
    let (process, unused) =
        line.process(step).ok().filter(|_| python_command::is_migration(step))?;
    unused.is_empty().then_some(process)
}

/// Whether the build does the step's work.
pub(super) fn is_done_by_build(facts: &Facts, app: &App, step: &Step) -> bool {
    let App::Python(entry) = app else { return false };
    translations::are_compiled_by(step)
        || (step.texts().contains(&"collectstatic") && python::has_static_root(facts, &entry.root))
}

pub(super) fn javascript_command(
    facts: &Facts,
    step: &Step,
) -> Result<(Vec<String>, Vec<String>), String> {
    let cannot = || Err(format!("Skep cannot run `{}` in a JavaScript image", step.shown()));
    let program = javascript::program(facts, step).unwrap_or_else(cannot)?;
    let Options { arguments, preloads, .. } = program.options;
    let preloads = preloads.into_iter().flat_map(|name| ["--import".to_owned(), name]);
    let words = ["node".to_owned()].into_iter().chain(preloads).chain([program.file]);
    Ok((words.chain(arguments).collect(), program.unused))
}

fn runs_entry(facts: &Facts, app: &App, process: &Process) -> bool {
    let file = match app {
        App::Python(entry) => entry.file(facts),
        App::JavaScript(file) => Some(file.clone()),
    };
    file.is_some() && process.command.get(1) == file.as_ref()
}

/// Whether, without a `web` line, the project has no server besides this worker.
fn replaces_web(facts: &Facts, app: &App, worker: &Process) -> bool {
    match app {
        App::Python(Entry { app: None, .. }) => true,
        // With arguments, the same file may have another role.
        _ => runs_entry(facts, app, worker) && !facts.is_server_source(&worker.command[1]),
    }
}

/// The app of a project that nothing but its workers identifies.
pub(super) fn app_of_workers(project: &Project<'_>) -> Option<(App, Origin)> {
    let (facts, procfile) = (project.facts, &project.procfile);
    procfile.processes().filter(|(line, _)| line.name != RELEASE).find_map(|(line, origin)| {
        let step = launch::steps(facts, &procfile.directory, &line.command).ok()?.pop()?;
        let app = match javascript::program(facts, &step) {
            Some(program) => App::JavaScript(program.ok()?.file),
            None => {
                python_command::command(facts, &step.directory, &step).ok()?;
                App::Python(Entry::new(None, step.directory))
            }
        };
        Some((app, origin))
    })
}

/// Names all that `kind` does not follow of the line or script that starts the server.
fn web_settings(
    project: &Project<'_>,
    kind: &Kind,
    report: &mut Report,
) -> (Vec<Variable>, Options) {
    let (facts, mut options) = (project.facts, Options::default());
    let is_javascript = matches!(kind, Kind::App(App::JavaScript(_)));
    let wrangler = project.wrangler.as_ref().filter(|_| is_javascript);
    let mut variables = wrangler.map(|wrangler| wrangler.variables()).unwrap_or_default();
    let is_worker = wrangler.is_some_and(|wrangler| wrangler.main(facts).is_some());
    let is_followed = |server: &Server| matches!(kind, Kind::App(app) if *app == server.app);
    let has_web = project.web.as_ref().is_some_and(|(it, _)| it.as_ref().is_ok_and(is_followed));
    let script = javascript::start_script(facts);
    let start =
        (is_javascript && !is_worker && !has_web).then(|| javascript::script_server(facts, script));
    for (name, found) in [(project.web_name(), &project.web), (script, &start.flatten())] {
        let Some((server, origin)) = found else { continue };
        match server {
            Ok(server) if is_followed(server) => {
                explain(project, name, server, kind, origin, report);
                // Those of a Dockerfile's command are set already.
                let is_set = name == COMMAND;
                variables
                    .extend(with_origin(&server.variables, origin).into_iter().filter(|_| !is_set));
                options.clone_from(&server.options);
                options
                    .generators
                    .extend(server.earlier.iter().filter_map(|it| tools::generator(facts, it)));
            }
            _ if project.target().is_some() => {
                report.choose("replaced by the target", name, origin)
            }
            Ok(_) => report.warn(origin, format!("`{name}` is not used; building: {kind}")),
            Err(reason) => list_guess(name, reason, kind, origin, report),
        }
    }
    (variables, options)
}

fn list_guess(name: &str, reason: &str, kind: &Kind, origin: &Origin, report: &mut Report) {
    report.list(origin, format!("`{name}` is not understood: {reason}; building: {kind}"), GUESSED);
}

fn explain(
    project: &Project<'_>,
    name: &str,
    server: &Server,
    kind: &Kind,
    origin: &Origin,
    report: &mut Report,
) {
    if let Some(reason) = &server.doubt {
        list_guess(name, reason, kind, origin, report);
    }
    let line = Line { project, app: &server.app, name: MIGRATE, origin };
    let runs = |step: &&Step| {
        is_done_by_build(project.facts, &server.app, step)
            || (name == WEB && migration(&line, step).is_some())
    };
    let is_generator = |step: &Step| {
        matches!(server.app, App::JavaScript(_)) && tools::generator(project.facts, step).is_some()
    };
    for step in server.earlier.iter().filter(|step| is_generator(step)) {
        report.choose("run by the build", step.shown(), origin);
    }
    let earlier = server.earlier.iter().filter(|step| !runs(step) && !is_generator(step));
    let earlier = earlier.map(|it| (format!("`{}`", it.shown()), tools::advice(it)));
    for (skipped, advice) in earlier.chain(server.skipped.iter().map(|it| (it.clone(), None))) {
        if let Some(effect) = advice {
            report.unknown(origin, format!("{skipped} does not run"), effect);
            continue;
        }
        report.skip(origin, format!(
            "{skipped} does not run; if it is a migration, move it to a `{RELEASE}` line of a Procfile"
        ));
    }
    without_effect(&server.unused).into_iter().for_each(|text| report.list(origin, text, UNUSED));
}

fn without_effect(options: &[String]) -> Option<String> {
    let verb = if options.len() == 1 { "has" } else { "have" };
    (!options.is_empty()).then(|| format!("`{}` {verb} no effect in Skep", options.join("`, `")))
}

fn with_origin(variables: &[(String, String)], origin: &Origin) -> Vec<Variable> {
    let all = variables.iter().cloned();
    all.map(|(name, value)| Variable { name, value, origin: origin.clone() }).collect()
}
