//! Turns `ENTRYPOINT` and `CMD`, or a service's own, into what tasks can run.
//!
//! | program | becomes |
//! |---|---|
//! | the last, if it is an HTTP server | the image's entry point; the service has no command |
//! | any other last one | the service's command |
//! | an earlier one | a migration or a step in each task; see `steps` |
//! | one that a task cannot run | an unknown item; an error if it is the last of a service without ports |

mod steps;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skep_api::OrderBy;

use self::steps::{Program, Script};
use super::files::{self, Context};
use super::member::STANDALONE;
use super::{Base, HOME, Layout, native, packages, supervisor};
use crate::diagnostics::{Error, Origin, Report, Result};
use crate::facts::Facts;
use crate::formats::script::Word;
use crate::plan::follow::{self, Command, Members, Reading, Scripts, Usage, World, is_among};
use crate::plan::kind::{self, App, Kind};
use crate::plan::launch::{Server, Step, option};
use crate::plan::project::{self, Project};
use crate::plan::python::{self, Entry};
use crate::plan::{Request, processes, python_command, sqlite};

/// The first words of a command that an interpreter cannot run as it is.
const INDIRECT: &str = "sh bash ash dash npm yarn pnpm nodemon poetry pipenv uv";

/// With these, a Python program listens on a socket of its own.
const OWN_SERVERS: [&str; 4] = ["run_app(", "TCPSite(", "tornado", "serve_forever("];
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
    pub directory: String,
    pub variables: BTreeMap<String, String>,
    /// The targets of its volumes, configs and secrets.
    pub mounts: Vec<String>,
    /// The name, text and target of each mounted file that may configure a web server. `None` is
    /// unreadable. An app's mounted shell scripts are among them, each named by its target.
    pub settings: Vec<(String, Option<String>, PathBuf)>,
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
    pub has_dockerfile: bool,
}

/// What the plan of the project takes from the command.
#[derive(Default)]
pub(crate) struct Start {
    pub(crate) launch: Launch,
    /// The commands of the entry script that run in each task.
    steps: Vec<Vec<String>>,
    /// The Dockerfile installs the project's `devDependencies`.
    pub(in crate::plan) has_development: bool,
    /// In the form of a Procfile's `web` line.
    pub(crate) line: Option<(String, Origin)>,
    pub(in crate::plan) app: Option<(App, Origin)>,
    /// The commands before a JavaScript server that the build runs.
    pub(in crate::plan) generators: Vec<serde_json::Value>,
    /// The build script that a Dockerfile runs, which is empty if it runs none.
    pub(crate) script: Option<String>,
    /// The Go program that the command starts.
    pub(crate) go: Option<super::go::Build>,
    /// The file name of the program that it starts, which may be one of several Cargo targets.
    pub(crate) binary: Option<String>,
}

impl Start {
    /// The file and arguments of each migration and step, for a JavaScript app's image.
    pub(in crate::plan) fn scripts(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        let all = self.launch.migrations.iter().map(|it| &it.command).chain(&self.steps);
        all.enumerate().map(|(index, it)| (format!("Dockerfile:{index}"), it[1..].to_vec()))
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
    let ((words, origin), mut start) = (stage.words(context, service), Start::default());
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
        let text = format!("{MODE} is not set, so it is `development`, as this file assumes");
        report.warn(&origin, text);
        environment.insert(MODE.to_owned(), "development".to_owned());
    }
    start.has_development = packages::has_development(&stage.files, &layout.root);
    let scripts = |path: &Path| planner.script_at(context, path);
    let members = context.members(&layout.files);
    let has_members = layout.base == Base::Node && start.launch.has_dockerfile;
    let world = World {
        directory: &files::absolute(&stage.directory, &service.directory),
        environment: Some(&environment),
        scripts: &scripts,
        package: (layout.base == Base::Node).then_some((facts, &layout.root)),
        members: has_members.then_some(&members as Members<'_>),
        build: None,
        has_bash: stage.has_bash(),
    };
    let mut reading = follow::read(&words, &origin, world)?;
    if service.name.is_empty() && reading.doubt.is_none() {
        // The services of this image can set any variable.
        reading.doubt =
            follow::read(&words, &origin, World { environment: None, ..world })?.doubt_of_steps();
    }
    start.launch.variables = environment;
    if let Base::Node | Base::Python = layout.base {
        let script = planner.split((words, &origin), reading, &start.launch, &scripts, report);
        planner.interpreted(script, origin, &mut start, report)?;
        if start.app.is_some() || planner.usual_app().is_some() {
            start.launch.env_file = planner.env_file(context, report);
        }
        return Ok(start);
    }
    if layout.base == Base::Compiled {
        start.launch.env_file = planner.env_file(context, report);
    }
    let (go, arguments) = super::go::started(layout, &reading.commands).unzip();
    let started = reading.commands.last().map(|it| it.step.program());
    start.binary = started.map(|it| layout.copies.original(it).to_owned());
    native::take_arguments(layout, service, reading.commands, &mut start.launch, report);
    start.go = go;
    if let Some(arguments) = arguments.flatten() {
        start.launch.command = arguments;
    }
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
    /// The text of one of the container's files, unless a mount hides it.
    fn script_at(&self, context: &Context<'_>, path: &Path) -> Option<(String, String)> {
        let Invocation { settings, mounts, .. } = self.service;
        if let Some((name, text, _)) = settings.iter().find(|it| Path::new(&it.0) == path) {
            return Some((name.clone(), text.clone()?));
        }
        // A mount of the whole project has the files that the build has.
        let is_hidden =
            mounts.iter().any(|it| path.starts_with(it) && !self.layout.root.starts_with(it));
        context.text(&self.layout.files, path).filter(|_| !is_hidden)
    }

    /// Finds the main program: a server, or else the last program that the script starts for its own sake.
    fn split(
        &self,
        (words, origin): (Vec<String>, &Origin),
        reading: Reading,
        launch: &Launch,
        scripts: Scripts<'_>,
        report: &mut Report,
    ) -> Script {
        let commands = reading.commands.into_iter().filter(|it| !it.step.is_afterwards);
        let mut all = Vec::from_iter(commands.map(|mut command| {
            let mut pattern =
                Vec::from_iter(command.step.words.iter().map_while(Word::known).map(str::to_owned));
            pattern.iter_mut().take(1).for_each(|it| command.step.program().clone_into(it));
            supervisor::remove(&mut command, &launch.variables, scripts, report);
            Program { command: self.in_project(command), pattern }
        }));
        let is_python = |it: &Program| {
            python_command::is_server(it.command.step.program()) || it.command.step.has("runserver")
        };
        // A server never returns, so a script does not reach what follows it.
        let first = all.iter().position(|it| is_python(it) && it.command.is_certain);
        all.truncate(first.map_or(usize::MAX, |at| at + 1));
        let is_server = |it: &Program| {
            let app = project::of_command(self.facts, &line_of(&it.command.step)).map(|it| it.app);
            is_python(it)
                || matches!(app, Ok(App::JavaScript(file)) if self.facts.is_server_source(&file))
        };
        // One that precedes another server on every path is a step.
        let last = all.iter().rposition(is_server).filter(|_| reading.doubt.is_some());
        let last = last.map(|at| all.remove(at));
        let is_other = |it: &mut Program| last.is_some() && !it.command.is_certain && is_server(it);
        let mut mains = Vec::from_iter(all.extract_if(.., is_other));
        mains.extend(last);
        mains.reverse();
        mains.order_by_key(|it| it.command.step.has("runserver"));
        let is_own = |it: &Program| {
            let Command { step, usage, is_repeated, .. } = &it.command;
            let is_auxiliary = step.program() == "tsc"
                || step.only_waits()
                || (*is_repeated && step.program() == "sleep");
            !is_auxiliary && !matches!(usage, Usage::Examined | Usage::Awaited)
        };
        if let Some(at) = all.iter().rposition(is_own).filter(|_| mains.is_empty()) {
            mains.push(all.remove(at));
        }
        let is_empty = mains.is_empty() && !words.is_empty() && self.service.is_reached;
        let lack = || (origin.clone(), "its lack of a server".to_owned());
        let doubt = reading.doubt.or(is_empty.then(lack));
        Script { words, doubt, wrapper: reading.wrapper, earlier: all, mains }
    }

    /// Replaces the image's paths with the project's.
    fn in_project(&self, mut command: Command) -> Command {
        let Layout { root, stage, source, files: all, .. } = self.layout;
        let directory = if command.directory.starts_with(root) { &command.directory } else { root };
        let serves = |it: &&str| python_command::is_server(it) || is_among("run dev", it);
        let is_server = command.step.texts().iter().any(serves);
        let is_node = command.step.program() == "node";
        for (at, word) in
            command.step.words.iter_mut().filter(|it| !it.text.starts_with('-')).enumerate()
        {
            let path = files::absolute(&command.directory, &word.text);
            let mut written = stage.outputs.iter().rev().filter_map(|it| it.source_of(&path));
            let built =
                written.find_map(|it| Some(it.strip_prefix(source.as_ref()?).ok()?.to_owned()));
            // In a workspace, Next.js repeats the member's path there.
            let is_next = |it: &Path| it.starts_with(STANDALONE) && it.ends_with("server.js");
            let built = built.map(|it| match is_next(&it) {
                true => root.join(STANDALONE).join("server.js"),
                false => root.join(it),
            });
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
                let exists = (is_node && at == 1) || files::below(all, &path).next().is_some();
                (is_moved && exists).then(|| path.clone())
            });
            if let Some(relative) = real.as_ref().and_then(|it| it.strip_prefix(directory).ok()) {
                let is_top = relative == Path::new("");
                word.text = if is_top { ".".to_owned() } else { relative.display().to_string() };
            }
        }
        let inner = directory.strip_prefix(root).unwrap_or(directory).join("");
        command.step.directory = inner.display().to_string();
        command
    }

    fn interpreted(
        &self,
        script: Script,
        mut origin: Origin,
        start: &mut Start,
        report: &mut Report,
    ) -> Result<()> {
        // An earlier step may be the build.
        start.script.take_if(|name| name.is_empty() && !script.earlier.is_empty());
        let (inherited, mut app) = (start.launch.variables.clone(), None);
        let main = script.mains.first().map(|it| &it.command);
        if let Some(main) = main {
            origin.clone_from(&main.origin);
            app = self.take_main(main, script.doubt.is_some(), start, report)?;
        }
        let app = app.or_else(|| self.usual_app());
        let is_certain = self.prepare(app.as_ref(), &script, &inherited, start, report);
        // A job may do harm without its guard, unlike a program that keeps running.
        let (name, command) = (&self.service.name, start.launch.command.join(" "));
        let mut words = processes::WORKER_WORDS.iter().chain(&["celery"]);
        let stays =
            self.service.is_reached || words.any(|it| name.contains(it) || command.contains(it));
        if let Some(main) =
            main.filter(|_| !(is_certain || stays || name.is_empty() || command.is_empty()))
        {
            let shown = main.step.shown();
            let text = format!("{origin}: Skep cannot decide whether the script starts `{shown}`");
            let hint = "remove the commands that a task cannot run, or make it the `entrypoint`";
            return Err(Error::new(text).hint(hint));
        }
        start.app = app.filter(|_| !script.words.is_empty()).map(|app| (app, origin));
        Ok(())
    }

    /// Makes it the image's entry point or the service's command, and returns its app.
    fn take_main(
        &self,
        main: &Command,
        has_doubt: bool,
        start: &mut Start,
        report: &mut Report,
    ) -> Result<Option<App>> {
        let Command { mut step, origin, is_repeated, .. } = main.clone();
        step.variables.retain(|it| !it.1.is_expanded);
        let mut known = start.launch.variables.clone();
        known.extend(step.split_variables().0);
        self.name_app(&mut step, &known);
        let line = line_of(&step);
        let server = project::of_command(self.facts, &line);
        let mut app = server.as_ref().ok().map(|server| server.app.clone());
        start.launch.variables.extend(
            server.as_ref().map_or_else(|_| step.split_variables().0, |it| it.variables.clone()),
        );
        let is_own = !self.service.command.is_empty() || !self.service.entrypoint.is_empty();
        let mut plain = step.clone();
        plain.words.retain(|it| !(has_doubt && it.is_expanded && step.words[0] != *it));
        let is_job = is_repeated && !self.service.is_reached;
        match (server, self.command(&plain, &step.directory)) {
            (Ok(server), command)
                if command.is_err() || (!is_job && self.serves(&server, is_own)) =>
            {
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
        Ok(app)
    }

    /// Gives a plan what `flask run` and `runserver` would find out by themselves.
    fn name_app(&self, step: &mut Step, variables: &BTreeMap<String, String>) {
        let fixed = |name: &str, text: String| (name.to_owned(), Word::fixed(text));
        if let Some(app) = variables.get("FLASK_APP") {
            let app = app.strip_prefix(&format!("{}/", self.layout.home)).unwrap_or(app);
            let app = app.trim_end_matches("/__init__.py");
            let file = python::module_file(self.facts, &step.directory, &python::module_name(app));
            let source = file.and_then(|file| self.facts.text(file)).unwrap_or_default();
            let mut names = source.lines().filter_map(|line| Some(line.split_once(" = Flask(")?.0));
            let name = names.find(|name| python::is_app(name) && *name != "app");
            let text = name.map_or_else(|| app.to_owned(), |name| format!("{app}:{name}"));
            step.variables.retain(|it| it.0 != "FLASK_APP");
            step.variables.push(fixed("FLASK_APP", text));
        }
        let settings = option(&step.texts(), "--settings").map(str::to_owned);
        if let Some(settings) = settings.filter(|_| step.has("runserver")) {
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
        let read = |file| Some((file, context.text(&stage.files, &root.join(file))?));
        let (file, (name, text)) = read(".env").or_else(|| read(files::VIPER_ENV))?;
        let home =
            if self.layout.base == Base::Compiled { root.as_path() } else { Path::new(home) };
        let target = home.join(file).display().to_string();
        let is_hidden = self.service.mounts.iter().any(|it| Path::new(&target).starts_with(it));
        if text.trim().is_empty() || is_hidden {
            return None;
        } else if self.service.name.is_empty() || name.starts_with('/') {
            let text = "no image has an env file; pass it to the service as a secret";
            report.warn(&Origin::file(name), text);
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
    let variables = step.variables.iter().map(|(name, value)| format!("{name}={}", value.quoted()));
    let words = Vec::from_iter(variables.chain(step.words.iter().map(Word::quoted)));
    format!("cd {} && {}", Word::fixed(format!("./{}", step.directory)).quoted(), words.join(" "))
}
