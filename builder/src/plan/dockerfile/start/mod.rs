//! Turns `ENTRYPOINT` and `CMD`, or a service's own, into what tasks can run.
//!
//! | program | becomes |
//! |---|---|
//! | the last, if it is an HTTP server | the image's entry point; the service has no command |
//! | any other last one | the service's command |
//! | an earlier one | a migration, as in a Procfile's `release` line |
//! | one that a task cannot run | a warning; an error if it is the last of a service without ports |

mod entry;
mod steps;

use std::collections::BTreeMap;
use std::path::Path;

use super::files::{self, Context};
use super::shell::{Command, is_among};
use super::{Base, HOME, Layout, health, native, run, supervisor};
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::facts::Facts;
use crate::formats::shell::Word;
use crate::plan::kind::{self, App, Kind};
use crate::plan::launch::{self, Server, Step};
use crate::plan::project::{self, Project};
use crate::plan::python::{self, Entry};
use crate::plan::{Request, processes, python_command, sqlite};

/// The first words of a command that an interpreter cannot run as it is.
const INDIRECT: &str = "sh bash ash dash npm yarn pnpm nodemon poetry pipenv uv";

/// With these, a Python program listens on a socket of its own.
const OWN_SERVERS: [&str; 4] = ["run_app(", "TCPSite(", "tornado", "serve_forever("];
/// The directories that a Python task creates at its start, separated by colons.
const DIRECTORIES: &str = skep_api::variables::SKEP_CREATE_DIRECTORIES;
const MODE: &str = "NODE_ENV";

/// How a compose file starts a service.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    pub name: String,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    /// The file sets these two to nothing, which discards the image's.
    pub clears_entrypoint: bool,
    pub clears_command: bool,
    /// The `test` of its health check.
    pub health: Vec<String>,
    pub directory: String,
    pub variables: BTreeMap<String, String>,
    /// The targets of its volumes, configs and secrets.
    pub mounts: Vec<String>,
    /// The name and text of each mounted file that may configure a web server. `None` is unreadable.
    /// An app's mounted shell scripts are among them, each named by its target.
    pub settings: Vec<(String, Option<String>)>,
    /// It has ports or routes.
    pub is_reached: bool,
    /// Skep wrote the compose file.
    pub is_generated: bool,
    /// The service exists, and its last image followed a Dockerfile.
    pub had_dockerfile: bool,
}

/// What replaces a service's `entrypoint` and `command`.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// Empty for a server.
    pub command: Vec<String>,
    /// They replace the service's own.
    pub variables: BTreeMap<String, String>,
    /// The commands that run before it, in order.
    pub migrations: Vec<Launch>,
    /// The directory that needs a volume, for the SQLite files that the migrations write.
    pub shared: Option<&'static str>,
    /// The `.env` that the Dockerfile copies, which becomes a secret: its path in the context, and in a task.
    pub env_file: Option<(String, String)>,
    /// What replaces the `test` of the service's health check.
    pub health: Option<Vec<String>>,
    pub has_dockerfile: bool,
}

/// What the plan of the project takes from the command.
#[derive(Default)]
pub(crate) struct Start {
    pub(crate) launch: Launch,
    /// What replaces the test of `HEALTHCHECK`.
    pub(super) health: Option<Vec<String>>,
    /// In the form of a Procfile's `web` line.
    pub(crate) line: Option<(String, Origin)>,
    pub(in crate::plan) app: Option<(App, Origin)>,
    /// The commands before a JavaScript server that the build runs.
    pub(in crate::plan) generators: Vec<serde_json::Value>,
    /// The build script that a Dockerfile runs, which is empty if it runs none.
    pub(crate) script: Option<String>,
}

impl Start {
    /// The file and arguments of each migration, for a JavaScript app's image.
    pub(in crate::plan) fn scripts(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        let all = self.launch.migrations.iter().enumerate();
        all.map(|(index, it)| (format!("Dockerfile:{index}"), it.command[1..].to_vec()))
    }
}

impl Invocation {
    /// Whether its volume has databases under the paths of a project without a Dockerfile.
    pub(crate) fn keeps_sqlite(&self) -> bool {
        self.variables.contains_key(sqlite::VARIABLE)
    }

    /// Whether its command needs to be followed even without a Dockerfile.
    pub(crate) fn is_indirect(&self) -> bool {
        let words = Vec::from_iter(self.entrypoint.iter().chain(&self.command).map(String::as_str));
        let program = words.first().and_then(|it| it.rsplit('/').next()).unwrap_or_default();
        let is_job = program == "npm" && !self.is_reached && !words.contains(&"start");
        (is_among(INDIRECT, program) && !is_job)
            || program.ends_with(".sh")
            || words.iter().take(3).any(|it| python_command::is_server(it) || *it == "runserver")
    }
}

/// The layout of an interpreted app without a Dockerfile.
pub(crate) fn plain_layout(context: &Context<'_>, facts: &Facts) -> Option<Layout> {
    let base = match kind::decide(&Project::new(facts, Request::default()), &mut Report::default())
    {
        Ok(Some((Kind::App(App::Python(_)), _))) => Base::Python,
        Ok(Some((Kind::App(App::JavaScript(_)) | Kind::Site(_), _)) | None) => Base::Node,
        _ => return None,
    };
    let files = files::moved(&context.files, Path::new("/"), Path::new(HOME));
    Some(Layout { files, ..Layout::plain(base) })
}

struct Planner<'a> {
    layout: &'a Layout,
    /// Those of the layout's root.
    facts: &'a Facts,
    service: &'a Invocation,
}

pub(crate) fn decide(
    context: &Context<'_>,
    layout: &Layout,
    facts: &Facts,
    service: &Invocation,
    report: &mut Report,
) -> Result<Start> {
    let (stage, planner) = (&layout.stage, Planner { layout, facts, service });
    let ((words, origin), mut start) = (planner.words(context), Start::default());
    start.launch.has_dockerfile = layout.origin != Origin::Default;
    start.script = (layout.origin != Origin::Default)
        .then(|| layout.script.iter().map(|it| it.name.as_str()).collect());
    let mut environment = stage.environment.clone();
    environment.extend(service.variables.clone());
    if start.script.is_some()
        && layout.base == Base::Node
        && !environment.contains_key(MODE)
        && let Some(origin) = default_mode(facts)
    {
        report.warn(
            &origin,
            format!("{MODE} is not set, so it is `development`, as this file assumes"),
        );
        environment.insert(MODE.to_owned(), "development".to_owned());
    }
    let scripts = |path: &Path| context.text(&layout.files, path);
    let (mut commands, has_main) =
        planner.read((&words, &origin), &environment, &scripts, report)?;
    start.launch.variables = environment;
    if let Base::Node | Base::Python = layout.base {
        for command in &mut commands {
            supervisor::remove(command, &start.launch.variables, &scripts, report);
        }
        start.launch.variables.extend(planner.take_directories(&mut commands));
        let steps = commands.into_iter().flat_map(|command| planner.in_project(command));
        let mut steps = Vec::from_iter(steps);
        // A script of package.json may start one too.
        for step in &mut steps {
            supervisor::remove(step, &start.launch.variables, &scripts, report);
        }
        if has_main {
            planner.interpreted(steps, &mut start, report)?;
        } else if !steps.is_empty() {
            let inherited = start.launch.variables.clone();
            start.script.take_if(|name| name.is_empty());
            planner.prepare((None, origin), steps, &inherited, &mut start, report);
        }
        if start.app.is_some() || planner.usual_app().is_some() {
            start.launch.env_file = planner.env_file(context, report);
        }
        health::adapt(context, layout, service, &mut start, report);
        return Ok(start);
    }
    if layout.base == Base::Compiled {
        native::check(context, &layout.target.0, service.is_reached || stage.is_exposed)?;
    }
    if service.is_reached && facts.has_file(layout.target.0.join("go.mod")) {
        report.warn(&origin, "Go builds a WASI preview 1 module, which cannot listen on a port");
    }
    if !has_main {
        for it in commands.drain(..) {
            report.skip(&it.origin, format!("`{}` does not run", it.step.shown()));
        }
    }
    native::take_arguments(layout, service, commands, &mut start.launch, report);
    Ok(start)
}

/// The file that takes a missing `NODE_ENV` for development, and so chooses a database. A container
/// has none, whereas the interpreter's default is production.
fn default_mode(facts: &Facts) -> Option<Origin> {
    let assumes =
        |text: String| ["NODE_ENV || 'dev", "NODE_ENV || \"dev"].iter().any(|it| text.contains(it));
    let path = facts.paths().find(|path| facts.text(path).is_some_and(assumes))?;
    Some(Origin::file(path.display().to_string()))
}

impl Planner<'_> {
    /// The container's entry point and command.
    fn words(&self, context: &Context<'_>) -> (Vec<String>, Origin) {
        let (stage, service) = (&self.layout.stage, self.service);
        let own = Origin::file(format!("the command of {}", service.name));
        let (first, rest, origin) = if service.clears_entrypoint || !service.entrypoint.is_empty() {
            (&service.entrypoint, &service.command, own)
        } else if service.clears_command || !service.command.is_empty() {
            (&stage.entrypoint, &service.command, own)
        } else {
            (&stage.entrypoint, &stage.command, context.origin(stage.command_line))
        };
        (first.iter().skip_while(|it| it.is_empty()).chain(rest).cloned().collect(), origin)
    }

    /// Replaces the image's paths with the project's, and follows the scripts of package.json.
    fn in_project(&self, mut command: Command) -> Vec<Command> {
        let Layout { root, stage, script, files: all, .. } = self.layout;
        let directory = if command.directory.starts_with(root) { &command.directory } else { root };
        let is_server = command
            .step
            .texts()
            .iter()
            .any(|it| python_command::is_server(it) || is_among("run dev", it));
        let is_node = command.step.program() == "node";
        for (at, word) in
            command.step.words.iter_mut().filter(|it| !it.text.starts_with('-')).enumerate()
        {
            let path = files::absolute(&command.directory, &word.text);
            let own = stage
                .outputs
                .iter()
                .filter(|it| script.as_ref().is_some_and(|own| own.origin == it.script.origin));
            let built = own
                .rev()
                .find_map(|it| Some(root.join(&it.from).join(path.strip_prefix(&it.to).ok()?)));
            let built = built.filter(|_| {
                is_node
                    && at == 1
                    && !stage.files.contains_key(&path)
                    && !word.text.ends_with("/config")
            });
            // A program's own arguments stay absolute, unless the project has moved.
            let is_planned = at <= 1 || is_server || *root != Path::new(&self.layout.home);
            let is_moved =
                (word.text.starts_with('/') && is_planned) || *directory != command.directory;
            let real = built.or_else(|| {
                (is_moved && files::below(all, &path).next().is_some()).then(|| path.clone())
            });
            if let Some(relative) = real.as_ref().and_then(|it| it.strip_prefix(directory).ok()) {
                word.text = if relative == Path::new("") {
                    ".".to_owned()
                } else {
                    relative.display().to_string()
                };
            }
        }
        let inner = directory.strip_prefix(root).unwrap_or(directory).join("");
        command.step.directory = inner.display().to_string();
        let Ok(steps) = launch::steps(self.facts, "", &line_of(&command.step)) else {
            return vec![command];
        };
        let steps = steps.into_iter().filter(|it| !launch::has_no_effect(it) && !it.is_afterwards);
        let steps = Vec::from_iter(steps);
        let Command { directory, origin, may_fail, .. } = command;
        // Each may be the condition of the next.
        let may_fail = may_fail && steps.len() == 1;
        steps
            .into_iter()
            .enumerate()
            .map(|(at, step)| Command {
                is_continuation: at > 0,
                step,
                directory: directory.clone(),
                origin: origin.clone(),
                may_fail,
            })
            .collect()
    }

    fn interpreted(
        &self,
        mut commands: Vec<Command>,
        start: &mut Start,
        report: &mut Report,
    ) -> Result<()> {
        // A server never returns, so a script does not reach what follows it.
        let is_server = |it: &Command| {
            python_command::is_server(it.step.program()) || it.step.texts().contains(&"runserver")
        };
        commands.truncate(commands.iter().position(is_server).map_or(usize::MAX, |at| at + 1));
        let Some(Command { mut step, origin, .. }) = commands.pop() else { return Ok(()) };
        // An earlier step may be the build.
        start.script.take_if(|name| name.is_empty() && !commands.is_empty());
        let inherited = start.launch.variables.clone();
        self.name_app(&mut step, &inherited);
        let line = line_of(&step);
        let server = project::of_command(self.facts, &line);
        let mut app = server.as_ref().ok().map(|server| server.app.clone());
        start.launch.variables.extend(
            server.as_ref().map_or_else(|_| step.split_variables().0, |it| it.variables.clone()),
        );
        let is_own = !self.service.command.is_empty() || !self.service.entrypoint.is_empty();
        match (server, self.command(&step, &step.directory)) {
            (Ok(server), command) if command.is_err() || self.serves(&server, is_own) => {
                start.line = Some((line, origin.clone()));
            }
            (_, Ok(command)) if !self.is_flask_server(&step) => {
                report.choose("command", step.shown(), &origin);
                start.launch.command = command;
                match self.layout.base {
                    Base::Python => {
                        app = Some(App::Python(Entry::new(None, step.directory.clone())))
                    }
                    _ => start.line = Some((line, origin.clone())),
                }
            }
            (_, Err(reason)) if self.has_no_substitute(&step, &reason) => {
                return Err(Error::new(format!("{origin}: {reason}"))
                    .hint("change the service's `command`, or run the service outside Skep"));
            }
            (_, Err(_)) if is_own && !self.service.is_reached && !self.service.is_indirect() => {
                // The interpreter also knows the commands of indirect dependencies.
                start.launch.command = step.texts().into_iter().map(str::to_owned).collect();
            }
            // The plan names the reason, and what it builds instead.
            _ => start.line = Some((line, origin.clone())),
        }
        self.prepare((app, origin), commands, &inherited, start, report);
        Ok(())
    }

    fn take_generators(
        &self,
        all: &mut Vec<Command>,
        report: &mut Report,
    ) -> Vec<serde_json::Value> {
        let generator = |it: &Command| crate::plan::tools::generator(self.facts, &it.step);
        all.extract_if(.., |it| generator(it).is_some())
            .inspect(|it| report.choose("run by the build", it.step.shown(), &it.origin))
            .filter_map(|it| generator(&it))
            .collect()
    }

    /// Replaces each `mkdir` with an entry of [`DIRECTORIES`].
    fn take_directories(&self, all: &mut Vec<Command>) -> Option<(String, String)> {
        let Layout { base, root, home, .. } = self.layout;
        let is_plain = |it: &Word| {
            let is_special = it.text.starts_with('-') || it.text.contains([':', '{', '~']);
            it.text == "-p" || !(it.is_expanded || is_special)
        };
        let creates = |it: &mut Command| {
            *base == Base::Python
                && it.step.program() == "mkdir"
                && it.step.words.iter().all(is_plain)
        };
        let mut paths = Vec::new();
        for command in all.extract_if(..all.len().saturating_sub(1), creates) {
            for word in command.step.words[1..].iter().filter(|it| it.text != "-p") {
                let path = files::absolute(&command.directory, &word.text);
                let inner = path.strip_prefix(root).ok().filter(|_| !word.text.starts_with('/'));
                paths.push(Path::new(home).join(inner.unwrap_or(&path)).display().to_string());
            }
        }
        (!paths.is_empty()).then(|| (DIRECTORIES.to_owned(), paths.join(":")))
    }

    /// Gives a plan what `flask run` and `runserver` would find out by themselves.
    fn name_app(&self, step: &mut Step, variables: &BTreeMap<String, String>) {
        let fixed = |name: &str, text: String| (name.to_owned(), Word { text, is_expanded: false });
        if let Some(app) = variables.get("FLASK_APP") {
            let app = app.strip_prefix(&format!("{}/", self.layout.home)).unwrap_or(app);
            let app = app.trim_end_matches("/__init__.py");
            let file = python::module_file(self.facts, &step.directory, &python::module_name(app));
            let source = file.and_then(|file| self.facts.text(file)).unwrap_or_default();
            let mut names = source.lines().filter_map(|line| Some(line.split_once(" = Flask(")?.0));
            let name = names.find(|name| python::is_app(name) && *name != "app");
            let text = name.map_or_else(|| app.to_owned(), |name| format!("{app}:{name}"));
            step.variables.insert(0, fixed("FLASK_APP", text));
        }
        let settings = run::option(&step.texts(), "--settings").map(str::to_owned);
        if let Some(settings) = settings.filter(|_| step.texts().contains(&"runserver")) {
            step.words.retain(|word| !word.text.starts_with("--settings"));
            step.variables.push(fixed("DJANGO_SETTINGS_MODULE", settings));
        }
    }

    /// Whether the project's usual entry point cannot stand in for a program that does not run.
    fn has_no_substitute(&self, step: &Step, reason: &str) -> bool {
        let Self { layout, facts, service } = self;
        // Such an image runs a tool that it installs, and not the project.
        let is_tool = layout.origin != Origin::Default
            && service.command.is_empty()
            && layout.stage.files.values().all(|it| *it == files::Source::Directory);
        let is_script =
            service.command.first().is_some_and(|it| it == "npm") && step.program() != "npm";
        let is_worker = (service.is_indirect() || is_script) && !service.is_reached;
        reason.contains("child processes")
            || ((is_tool || is_worker) && !facts.package.builds_site())
    }

    fn env_file(&self, context: &Context<'_>, report: &mut Report) -> Option<(String, String)> {
        let Layout { stage, root, home, .. } = self.layout;
        let (name, text) = context.text(&stage.files, &root.join(".env"))?;
        let target = format!("{home}/.env");
        let is_hidden = self.service.mounts.iter().any(|it| Path::new(&target).starts_with(it));
        if text.trim().is_empty() || is_hidden {
            return None;
        } else if self.service.name.is_empty() || name.starts_with('/') {
            report.warn(
                &Origin::file(name),
                "no image has an env file; pass it to the service as a secret",
            );
            return None;
        }
        report.note(format!(
            "{name} stays out of the image; the service gets it as a secret at {target}"
        ));
        Some((name, target))
    }

    fn usual_app(&self) -> Option<App> {
        if self.layout.base == Base::Python {
            return Some(App::Python(python::detect(self.facts, None).ok()??.0));
        }
        let project = Project::new(self.facts, Request::default());
        match kind::decide(&project, &mut Report::default()).ok()?? {
            (Kind::App(app @ App::JavaScript(_)), _) => Some(app),
            _ => None,
        }
    }

    /// Flask's commands are often wrapped in a script of the project.
    fn is_flask_server(&self, step: &Step) -> bool {
        let has_commands = |file: &str| {
            self.facts
                .text(format!("{}{file}", step.directory))
                .is_some_and(|it| it.contains("FlaskGroup"))
        };
        matches!(step.texts()[..], [_, file, "run", ..] if has_commands(file))
    }

    /// Whether a program that could also run as a command is an HTTP server.
    fn serves(&self, server: &Server, is_own: bool) -> bool {
        let (facts, service) = (self.facts, self.service);
        let is_reached = service.is_reached || (!is_own && self.layout.stage.is_exposed);
        let file = match &server.app {
            // Celery's dashboard listens on a socket of its own.
            App::Python(it) if it.launcher.iter().any(|it| is_among("celery flower", it)) => {
                return false;
            }
            App::Python(entry) => {
                let source = entry.file(facts).and_then(|it| facts.text(it)).unwrap_or_default();
                if OWN_SERVERS.iter().any(|call| source.contains(call)) && entry.launcher.is_empty()
                {
                    return false;
                }
                let is_script = entry.launcher.first().is_some_and(|it| it != "python")
                    || entry.launcher.contains(&"-m".to_owned());
                return is_reached || (server.skipped.is_empty() && !(is_own && is_script));
            }
            App::JavaScript(file) => file,
        };
        let has_http = facts.package.has_server()
            || facts
                .package
                .dependencies()
                .any(|(name, _)| is_among("@nestjs/core @hapi/hapi next nuxt", name))
            || facts.paths().any(|path| facts.is_server_source(path));
        let is_default = !is_own
            || service.command.last().is_some_and(|it| {
                is_among("start dev start:dev start:prod", it.rsplit(' ').next().unwrap_or(it))
            });
        let is_worker =
            processes::WORKER_WORDS.iter().any(|it| file.contains(it) || service.name.contains(it));
        let has_sockets = facts
            .text(file)
            .is_some_and(|it| ["net\"", "net'", "dgram"].iter().any(|name| it.contains(name)));
        (is_reached && (has_http || !has_sockets))
            || (facts.is_server_source(file) && server.options.arguments.is_empty() && !is_worker)
            || (is_default && (has_http || service.name.is_empty()) && !is_worker)
    }

    fn command(&self, step: &Step, root: &str) -> Result<Vec<String>, String> {
        if step.words.iter().any(|word| word.is_expanded) {
            return Err(format!("an argument of `{}` needs a shell", step.shown()));
        }
        let (mut words, _) = match self.layout.base {
            Base::Python => python_command::command(self.facts, root, step)?,
            _ => processes::javascript_command(self.facts, step)?,
        };
        relocate(&mut words, &self.layout.home);
        Ok(words)
    }
}

/// A plan names a Python script by its path below [`HOME`].
pub(crate) fn relocate(command: &mut [String], home: &str) {
    if let Some(word) = command.get_mut(1).filter(|word| word.starts_with("/app/")) {
        word.replace_range(..HOME.len(), home);
    }
}

fn line_of(step: &Step) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let word = |word: &Word| if word.is_expanded { word.text.clone() } else { quoted(&word.text) };
    let variables = step.variables.iter().map(|(name, value)| format!("{name}={}", word(value)));
    let words = Vec::from_iter(variables.chain(step.words.iter().map(word)));
    format!("cd {} && {}", quoted(&format!("./{}", step.directory)), words.join(" "))
}
