//! Turns `ENTRYPOINT` and `CMD`, or a service's own, into what tasks can run.
//!
//! | program | becomes |
//! |---|---|
//! | the last, if it is an HTTP server | the image's entry point; the service has no command |
//! | any other last one | the service's command |
//! | an earlier one | a migration or a step in each task; see `steps` |
//! | one beside the main one | without a compose file, a service of its own |
//! | one that a task cannot run | an unknown item, which without a Dockerfile stops the build; an error if it is the last of a service without ports |

mod mains;
mod secrets;
mod steps;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use self::steps::Script;
use super::files::{self, Context};
use super::member::STANDALONE;
use super::{Base, HOME, Layout, assumed, for_tools, native, packages};
use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::names;
use crate::formats::script::{Variables, Word};
use crate::plan::follow::{self, Command, Members, World, is_among};
use crate::plan::kind::{self, App, Kind};
use crate::plan::launch::{Server, Step, option};
use crate::plan::project::{self, Project, RELEASE, WEB};
use crate::plan::python::{self, Entry};
use crate::plan::{Request, framework, javascript, processes, python_command, sqlite, tools};

/// The first words of a command that an interpreter cannot run as it is.
const INDIRECT: &str = "sh bash ash dash npm yarn pnpm nodemon poetry pipenv uv";

/// With these, a Python program listens on a socket of its own.
const OWN_SERVERS: [&str; 4] = ["run_app(", "TCPSite(", "tornado", "serve_forever("];
const MODE: &str = "NODE_ENV";
/// An assumed command is written for a host that sets this variable.
const PORT: (&str, &str) = ("PORT", "80");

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
    /// The programs that run beside it, each as a service of its own.
    pub companions: Vec<Launch>,
    /// A Procfile's line has nothing that a task can run.
    pub is_dropped: bool,
    /// The directory that needs a volume, for the SQLite files that the migrations write.
    pub shared: Option<&'static str>,
    /// The files such as `.env` that become secrets: each one's path in the context, and in a task.
    pub secrets: Vec<(String, String)>,
    pub has_dockerfile: bool,
}

/// What the plan of the project takes from the command.
#[derive(Default)]
pub(crate) struct Start {
    pub(crate) launch: Launch,
    /// No Dockerfile's stage is copied for the build.
    pub(crate) is_in_place: bool,
    pub(in crate::plan) has_command: bool,
    /// The project itself states the command, and no Dockerfile or compose file.
    pub(in crate::plan) is_assumed: bool,
    pub(in crate::plan) is_generated: bool,
    /// It is the service `web` of a generated compose file, and has no program of its own.
    pub(in crate::plan) must_serve: bool,
    /// The variables of the steps that the build takes over.
    pub(crate) moved: Variables,
    /// The script `build` is among those steps.
    pub(crate) moves_script: bool,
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
    /// What does not depend on the command.
    fn new(layout: &Layout, facts: &Facts, service: &Invocation, report: &mut Report) -> Self {
        let (stage, is_in_place) = (&layout.stage, layout.origin == Origin::Default);
        let mut variables = stage.environment.clone();
        variables.extend(service.variables.clone());
        if (!is_in_place && layout.base == Base::Node && !variables.contains_key(MODE))
            && let Some(origin) = default_mode(facts)
        {
            report.warn(&origin, warnings::development_mode());
            variables.insert(MODE.to_owned(), "development".to_owned());
        }
        Self {
            launch: Launch { variables, has_dockerfile: !is_in_place, ..Launch::default() },
            script: (!is_in_place)
                .then(|| layout.script.iter().map(|it| it.name.as_str()).collect()),
            // A framework's bundler has copied what its server needs of them.
            has_development: packages::has_development(&stage.files, &layout.root)
                || (is_in_place && framework::find(facts).is_none()),
            is_generated: service.is_generated,
            is_in_place,
            ..Self::default()
        }
    }

    /// Gives the steps that the build takes over these variables, except those for a container's tools.
    fn take_variables(&mut self, variables: &Variables) {
        let all = for_tools(variables).into_iter().filter(|it| !it.0.starts_with("SKEP_"));
        self.moved.extend(all.filter_map(|(name, value)| Some((name, value?))));
    }

    /// The file and arguments of each migration and step, for a JavaScript app's image.
    pub(in crate::plan) fn scripts(&self) -> impl Iterator<Item = (String, Vec<String>)> {
        let all = self.launch.migrations.iter().chain(&self.launch.companions);
        let all = all.map(|it| &it.command).chain(&self.steps);
        all.enumerate().map(|(index, it)| (format!("Dockerfile:{index}"), it[1..].to_vec()))
    }
}

impl Invocation {
    /// Whether its volume has databases under the paths of a project without a Dockerfile.
    pub(crate) fn keeps_sqlite(&self, facts: &Facts) -> bool {
        self.variables.contains_key(sqlite::VARIABLE) && !sqlite::is_of_javascript(facts)
    }

    pub(super) fn has_command(&self) -> bool {
        !(self.command.is_empty() && self.entrypoint.is_empty())
    }

    /// Whether it stands for a Procfile's line other than `web`. An override file can add other services.
    fn is_line(&self) -> bool {
        let is_own = |program: &String| program == "sh" || self.name == processes::WORKER;
        self.is_generated && self.name != WEB && self.command.first().is_some_and(is_own)
    }

    /// Whether each of its commands is a migration.
    pub(crate) fn is_release(&self) -> bool {
        self.is_line() && self.name == RELEASE
    }

    /// Whether its command needs to be followed even without a Dockerfile.
    pub(crate) fn is_indirect(&self) -> bool {
        let words = Vec::from_iter(self.entrypoint.iter().chain(&self.command).map(String::as_str));
        let program = words.first().and_then(|it| it.rsplit('/').next()).unwrap_or_default();
        let is_job = program == "npm" && !self.is_reached && !words.contains(&"start");
        (is_among(INDIRECT, program) && !is_job)
            || (self.is_line() && program == "node")
            || program.ends_with(".sh")
            || words.iter().take(3).any(|it| python_command::is_server(it) || *it == "runserver")
    }
}

struct Planner<'a> {
    layout: &'a Layout,
    /// Those of the layout's root.
    facts: &'a Facts,
    service: &'a Invocation,
    /// The project itself states the command, and no Dockerfile or compose file.
    is_assumed: bool,
}

pub(crate) fn decide(
    context: &Context<'_>,
    layout: &Layout,
    facts: &Facts,
    service: &Invocation,
    report: &mut Report,
) -> Result<Start> {
    let (stage, is_in_place) = (&layout.stage, layout.origin == Origin::Default);
    let is_assumed = (is_in_place || context.name == assumed::NAME)
        && (service.is_generated || !service.has_command());
    let planner = Planner { layout, facts, service, is_assumed };
    let (words, origin) = stage.words(context, service);
    let mut start = Start::new(layout, facts, service, report);
    (start.has_command, start.is_assumed) = (!words.is_empty(), is_assumed);
    let mut known = start.launch.variables.clone();
    if is_assumed {
        known.entry(PORT.0.to_owned()).or_insert_with(|| PORT.1.to_owned());
    }
    let scripts = |path: &Path| planner.script_at(context, path);
    let members = context.members(&layout.files);
    let has_members = layout.base == Base::Node && start.launch.has_dockerfile;
    let world = World {
        directory: &files::absolute(&stage.directory, &service.directory),
        environment: Some(&known),
        scripts: &scripts,
        package: (layout.base == Base::Node).then_some((facts, &layout.root)),
        members: has_members.then_some(&members as Members<'_>),
        build: None,
        has_bash: stage.has_bash(),
    };
    let mut reading = follow::read(&words, &origin, world)?;
    if (service.name.is_empty() || is_assumed) && reading.doubt.is_none() {
        let open = follow::read(&words, &origin, World { environment: None, ..world })?;
        match service.name.is_empty() {
            // The services of this image can set any variable.
            true => reading.doubt = open.doubt_of_steps(),
            false => steps::require_variables(&open.commands, &known, report),
        }
    }
    let named = Vec::from_iter(reading.commands.iter().flat_map(|it| it.step.texts())).join(" ");
    if let Base::Node | Base::Python = layout.base {
        let script = planner.split((words, &origin), reading, &start.launch, &scripts, report);
        planner.interpreted(script, origin, &mut start, report)?;
        let has_target = is_in_place && !layout.target.1.is_empty();
        if start.app.is_some() || has_target || planner.usual_app().is_some() {
            planner.add_secrets(context, &named, &mut start, report);
        }
        start.must_serve = is_in_place && service.is_generated && service.name == WEB;
        start.must_serve &= start.launch.command.is_empty() && layout.target.1.is_empty();
        if service.is_line() || has_target {
            // The image is that of all lines, or of the target.
            start.app = None;
            start.line.take_if(|_| service.is_line());
        }
        return Ok(start);
    }
    if layout.base == Base::Compiled {
        planner.add_secrets(context, &named, &mut start, report);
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
        // A task's shell reads an env file from its secret, so that no value becomes a setting.
        let is_secret = self.layout.base != Base::Compiled
            && path.file_name().is_some_and(|it| names::is_private(&it.to_string_lossy()));
        context.text(&self.layout.files, path).filter(|_| !is_hidden && !is_secret)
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
        let (inherited, mut app) = (start.launch.variables.clone(), None);
        let main = script.mains.first().map(|it| &it.command);
        if let Some(main) = main {
            origin.clone_from(&main.origin);
            app = self.take_main(main, script.doubt.is_some(), start, report)?;
        }
        let app = app.or_else(|| self.usual_app());
        let is_certain = self.prepare(app.as_ref(), &script, &inherited, start, report);
        if self.is_assumed && self.layout.base == Base::Python {
            start.take_variables(&start.launch.variables.clone());
        }
        // A JavaScript server has it from its interpreter.
        let lacks_port = self.layout.base == Base::Python || !start.launch.command.is_empty();
        if self.is_assumed && self.service.is_reached && start.has_command && lacks_port {
            start.launch.variables.entry(PORT.0.to_owned()).or_insert_with(|| PORT.1.to_owned());
        }
        if self.service.is_release() {
            self.end_release(main.filter(|_| is_certain), &inherited, &mut start.launch);
        }
        start.launch.is_dropped |= self.service.is_line() && start.launch.command.is_empty();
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
        let (is_own, is_line) = (self.service.has_command(), self.service.is_line());
        let mut plain = step.clone();
        plain.words.retain(|it| !(has_doubt && it.is_expanded && step.words[0] != *it));
        let is_job = is_repeated && !self.service.is_reached;
        let root = match self.usual_app().filter(|_| is_line) {
            Some(App::Python(entry)) => entry.root,
            _ => step.directory.clone(),
        };
        match (server, self.command_and_unused(&plain, &root)) {
            (_, Err(reason)) if is_line => {
                let text = format!("`{}` does not run: {reason}", self.service.name);
                report.unknown(&origin, text, tools::effect_without(&step));
            }
            (Ok(server), command)
                if command.is_err() || (!is_job && !is_line && self.serves(&server, is_own)) =>
            {
                start.line = Some((line, origin.clone()));
            }
            (_, Ok((command, unused))) if !self.is_flask_server(&step) => {
                if is_line {
                    processes::list_unused(&unused, &origin, report);
                }
                report.choose("command", step.shown(), &origin);
                start.launch.command = command;
                match self.layout.base {
                    Base::Python => app = Some(App::Python(Entry::new(None, root))),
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
        let Self { layout, facts, service, .. } = self;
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

    fn usual_app(&self) -> Option<App> {
        if self.layout.base == Base::Python && !self.service.is_line() {
            return Some(App::Python(python::detect(self.facts, None).ok()??.0));
        }
        let project = Project::new(self.facts, Request::default());
        match kind::decide(&project, &mut Report::default()).ok()?? {
            (Kind::App(app), _) if self.service.is_line() => Some(app),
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
                return is_reached || (server.skipped.is_none() && !(is_own && is_script));
            }
            App::JavaScript(file) => file,
        };
        let has_http = || {
            facts.package.has_server()
                || facts
                    .package
                    .dependencies()
                    .any(|(name, _)| is_among("@nestjs/core @hapi/hapi next nuxt", name))
                || facts.paths().any(|path| facts.is_server_source(path))
        };
        let is_default = !is_own
            || service.command.last().is_some_and(|it| {
                is_among("start dev start:dev start:prod", it.rsplit(' ').next().unwrap_or(it))
            });
        let is_worker =
            processes::WORKER_WORDS.iter().any(|it| file.contains(it) || service.name.contains(it));
        let has_sockets = facts
            .text(file)
            .is_some_and(|it| ["net\"", "net'", "dgram"].iter().any(|name| it.contains(name)));
        (is_reached && (!has_sockets || has_http()))
            || (facts.is_server_source(file) && server.options.arguments.is_empty() && !is_worker)
            || (is_default && (service.name.is_empty() || has_http()) && !is_worker)
    }

    fn command(&self, step: &Step, root: &str) -> Result<Vec<String>, String> {
        Ok(self.command_and_unused(step, root)?.0)
    }

    fn command_and_unused(
        &self,
        step: &Step,
        root: &str,
    ) -> Result<(Vec<String>, Vec<String>), String> {
        if step.words.iter().any(|word| word.is_expanded) {
            return Err(format!("an argument of `{}` needs a shell", step.shown()));
        }
        let (mut words, unused) = match self.layout.base {
            Base::Python => python_command::command(self.facts, root, step)?,
            _ => javascript::command(self.facts, step)?,
        };
        relocate(&mut words, &self.layout.home);
        Ok((words, unused))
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
