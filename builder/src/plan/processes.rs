//! The services that a project declares. Their commands are read like any other service's.
//!
//! | a Procfile's line | becomes |
//! |---|---|
//! | `web` | the command of the service `web` |
//! | `release` | a migration |
//! | one that is named like a worker, or is the project's only program | a service with that command |
//! | any other, which may be a one-off task such as `reset` | a warning |

use super::follow::is_among;
use super::javascript::{self, Options};
use super::kind::{App, Kind};
use super::launch::{self, Server, Step};
use super::project::{Project, RELEASE, WEB};
use super::python::Entry;
use super::worker::Worker;
use super::{Request, framework, python_command};
use crate::diagnostics::{Origin, Report, warnings};

/// The service of a program that serves nothing.
pub(super) const WORKER: &str = "worker";

/// A name that ends in one of these words, or has it as a part, stands for a program that keeps running.
pub(super) const WORKER_WORDS: [&str; 7] =
    [WORKER, "clock", "scheduler", "consumer", "queue", "beat", "bot"];

/// The options, settings and hooks of a server, and the wrappers, that check clients or supply variables.
const GUARDS: &str = "--ca-certs --cert-reqs --ssl-ca --ssl-ca-certs --ssl-cert-reqs --verify-mode \
    ca_certs cert_reqs raw_env ssl_context on_starting when_ready pre_fork post_fork post_worker_init pre_request \
    aws-vault berglas chamber doppler envconsul infisical op sops";

#[derive(Default)]
pub(super) struct Processes {
    /// Only other processes run.
    pub(super) lacks_web: bool,
    pub(super) others: Vec<Process>,
    /// What Wrangler's settings declare.
    pub(super) worker: Option<Worker>,
    pub(super) variables: Vec<Variable>,
}

pub(super) struct Process {
    pub(super) name: String,
    pub(super) words: Vec<String>,
    pub(super) role: Role,
    /// The commands of its steps that a task can run.
    commands: Vec<Vec<String>>,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Migration,
    Worker,
    /// The only program, which may also end.
    Script,
    /// It runs only as a service of the user's own compose file.
    Optional,
}

pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) origin: Origin,
}

impl Processes {
    pub(super) fn of(project: &Project<'_>, kind: &Kind, report: &mut Report) -> Self {
        let (facts, procfile, mut all) = (project.facts, &project.procfile, Self::default());
        let consequence =
            if project.web.is_none() { format!("; building: {kind}") } else { String::new() };
        procfile.warn_of_invalid_lines(&consequence, report);
        let lines = Vec::from_iter(procfile.processes().filter(|(line, _)| line.name != WEB));
        let Kind::App(app) = kind else {
            for (line, origin) in lines {
                let reason = "only a Python or JavaScript app has commands";
                let text = format!("`{}` does not run: {reason}; building: {kind}", line.name);
                let effect =
                    if line.name == RELEASE { warnings::NOT_RUN } else { warnings::SKIPPED };
                report.unknown(&origin, text, effect);
            }
            return all;
        };
        if let (Some(wrangler), App::JavaScript(_)) = (&project.wrangler, app) {
            // The check of the settings reports on it.
            all.worker = wrangler.worker(kind, &mut Report::default());
            all.variables = wrangler.variables();
        }
        let has_web = procfile.processes().any(|(line, _)| line.name == WEB);
        for (line, origin) in &lines {
            let steps =
                launch::steps(facts, &procfile.directory, &line.command).unwrap_or_default();
            let commands = Vec::from_iter(steps.iter().filter_map(|it| command(project, app, it)));
            let file = commands.last().and_then(|it| it.get(1));
            let is_entry = !has_web && file.is_some() && file == entry_file(project, app).as_ref();
            let is_server = file.is_some_and(|it| is_entry && facts.is_server_source(it));
            // With arguments, the same file may have another role.
            if is_server && commands.last().is_some_and(|it| it.len() == 2) {
                report.warn(origin, warnings::renamed_server(&line.name));
                continue;
            }
            let is_only = (is_entry && !is_server)
                || (!has_web && matches!(app, App::Python(Entry { app: None, .. })));
            let is_alone = lines.iter().all(|it| [&line.name, RELEASE].contains(&&*it.0.name));
            let role = match line.name.as_str() {
                RELEASE => Role::Migration,
                name if is_worker(name) || (is_alone && is_only) => Role::Worker,
                _ => Role::Optional,
            };
            all.lacks_web |= is_only && role == Role::Worker;
            let (name, words, origin) = (line.name.clone(), procfile.words(line), origin.clone());
            all.others.push(Process { name, words, role, commands, origin });
        }
        if let App::JavaScript(file) = app
            && (lines.is_empty() && !has_web && project.wrangler.is_none())
            && javascript::serves_nothing(facts, file)
        {
            let has_script = facts.package.script("start").is_some();
            let line = if has_script { ["npm", "start"] } else { ["node", file] };
            let (name, words) = (WORKER.to_owned(), line.map(str::to_owned).into());
            let (commands, origin) = (Vec::new(), Origin::file(file));
            all.others.push(Process { name, words, role: Role::Script, commands, origin });
            all.lacks_web = true;
        }
        all
    }

    /// The file and arguments of each process, for a JavaScript app's image.
    pub(super) fn scripts(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        let all = self.others.iter().flat_map(|process| &process.commands);
        all.enumerate().map(|(at, words)| (format!("Procfile:{at}"), words[1..].to_vec()))
    }

    /// Reports each process and variable, with a warning if the stack's `services` lack it.
    pub(super) fn compare(
        &self,
        Request { services, start, .. }: Request<'_>,
        report: &mut Report,
    ) {
        for Process { name, words, role, commands, origin } in &self.others {
            let own = services.iter().find(|it| it.name == *name || commands.contains(&it.command));
            let text = match (own, role) {
                (Some(_), _) => {
                    let subject = if *role == Role::Migration { "migration" } else { "service" };
                    let line = if words[0] == "sh" { words[2].clone() } else { words.join(" ") };
                    report.choose(subject, format!("{name}: {line}"), origin);
                    continue;
                }
                (_, Role::Script) => continue,
                _ if services.is_empty() => "runs only in a service with its command".to_owned(),
                (_, Role::Optional) => format!(
                    "does not run, because it may be a one-off task; \
                     to keep it running, call it `{name}-worker`"
                ),
                // The plan of its command has named the reason.
                _ if start.is_some_and(|it| it.is_generated) => continue,
                _ => "does not run, because no service has its name or command".to_owned(),
            };
            // A service with a command of its own does not use the Procfile.
            let is_used = !services.is_empty() && start.is_none_or(|it| it.is_assumed);
            let is_needed = is_used && *role == Role::Migration;
            let effect = if is_needed { warnings::NO_RELEASE } else { warnings::SKIPPED };
            report.unknown(origin, format!("`{name}` {text}"), effect);
        }
        self.worker.iter().flat_map(|it| &it.crons).for_each(|it| it.compare(services, report));
        for Variable { name, origin, .. } in &self.variables {
            if services.iter().any(|service| service.variables.contains(name)) {
                report.choose("variable", name, origin);
            } else {
                report.warn(origin, warnings::unset_variable(name));
            }
        }
    }
}

pub(super) fn is_worker(name: &str) -> bool {
    name.split(['-', '_', '.', '/']).any(|word| {
        let word = word.trim_end_matches(|it: char| it == 's' || it.is_ascii_digit());
        WORKER_WORDS.iter().any(|known| word.ends_with(known))
    })
}

fn command(project: &Project<'_>, app: &App, step: &Step) -> Option<Vec<String>> {
    let found = match app {
        App::Python(entry) => python_command::command(project.facts, &entry.root, step),
        App::JavaScript(_) => javascript::command(project.facts, step),
    };
    Some(found.ok()?.0)
}

fn entry_file(project: &Project<'_>, app: &App) -> Option<String> {
    match app {
        App::Python(entry) => entry.file(project.facts),
        App::JavaScript(file) => Some(file.clone()),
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

/// How a JavaScript server is started. Names all that `kind` does not follow of the program that does so.
pub(super) fn options(project: &Project<'_>, kind: &Kind, report: &mut Report) -> Options {
    let (facts, mut options) = (project.facts, Options::default());
    let is_followed = |server: &Server| matches!(kind, Kind::App(app) if *app == server.app);
    let has_script = matches!(kind, Kind::App(App::JavaScript(_)))
        && project.wrangler.as_ref().is_none_or(|wrangler| wrangler.main(facts).is_none())
        && project.request.start.is_none_or(|it| !(it.is_in_place && it.has_command))
        && !project.web.as_ref().is_some_and(|(it, _)| it.as_ref().is_ok_and(is_followed));
    let script = javascript::start_script(facts);
    let start = javascript::script_server(facts, script).filter(|_| has_script);
    for (name, found) in [(project.web_name(), &project.web), (script, &start)] {
        let Some((server, origin)) = found else { continue };
        match server {
            Ok(server) if is_followed(server) => {
                let Server { skipped, unused, .. } = server;
                if let Some(step) = skipped {
                    report.unknown(origin, format!("{step} does not run"), warnings::SKIPPED);
                }
                list_unused(unused, origin, report);
                options.clone_from(&server.options);
            }
            _ if project.target().is_some() => {
                report.choose("replaced by the target", name, origin)
            }
            Ok(_) => report.warn(origin, warnings::unused_key(name, kind)),
            Err(reason) => {
                let text = format!("`{name}` is not understood: {reason}; building: {kind}");
                // A site, a compiled project and a framework have only one program.
                let is_open = matches!(kind, Kind::App(_)) && framework::find(facts).is_none();
                let is_command = is_open && std::ptr::eq(found, &project.web);
                let effect =
                    if is_command { warnings::GUESSED_APP } else { warnings::GUESSED_KIND };
                report.list(origin, text, effect);
            }
        }
    }
    options
}

pub(super) fn list_unused(options: &[String], origin: &Origin, report: &mut Report) {
    let verb = if options.len() == 1 { "has" } else { "have" };
    if !options.is_empty() {
        let text = format!("`{}` {verb} no effect in Skep", options.join("`, `"));
        let guards = options.iter().any(|it| is_guard(it));
        let effect = if guards { warnings::UNGUARDED } else { warnings::UNUSED_OPTION };
        report.list(origin, text, effect);
    }
}

/// A file's setting has the form `FILE:NAME`.
pub(super) fn is_guard(name: &str) -> bool {
    is_among(GUARDS, name.rsplit(':').next().unwrap_or(name))
}
