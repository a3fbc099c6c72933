//! Decides where the programs before a service's main one run. The first row that applies decides.
//!
//! | the script | runs |
//! |---|---|
//! | depends on the result of a program that no task has | not at all; its certain steps are migrations |
//! | is outside the reader's grammar | in each task's shell |
//! | has a step that may write files for the server | the same, without the migrations before that step |
//! | is any other | not at all; its steps are migrations |

use std::path::Path;

use skep_api::variables::{SKEP_COMPANION, SKEP_CREATE_DIRECTORIES, SKEP_ENTRY_SCRIPT};
use skep_api::{CollectMap, EntryScript};

use super::{Invocation, Launch, PORT, Planner, Start};
use crate::diagnostics::{Effect, Origin, Report, warnings};
use crate::formats::script::{self, Expansion, Variables};
use crate::plan::dockerfile::{Base, files, skipped};
use crate::plan::follow::{self, Command, Usage, is_among};
use crate::plan::kind::App;
use crate::plan::launch::{self, Step};
use crate::plan::{javascript, python, python_command, sqlite, tools, translations};

/// The shell's utilities and builtins.
const OFFERED: &str = ": awk base64 basename cat chmod chown cmp command cp curl cut date dirname echo egrep \
    env envsubst expr fgrep find grep hash head hostname id kill ln ls md5sum mkdir mktemp mv pg_isready \
    printenv printf pwd readlink realpath rm rmdir sed seq sha1sum sha256sum sleep sort stat tail tee \
    timeout touch tr true type uniq wait wc wget which whoami xargs yes";
/// A task has no users, modes or limits of its own.
const IDLE: &str = "chgrp chmod chown ulimit";
/// With one of these in a word, a step works on a database, and need not run in each task.
const ONCE: &str = "migrat upgrade seed loaddata fixture superuser reset";

/// A command in the project's terms.
#[derive(Clone)]
pub(super) struct Program {
    pub(super) command: Command,
    /// The known start of the words that the shell sees.
    pub(super) pattern: Vec<String>,
}

#[derive(Clone, PartialEq, Eq)]
enum Ability {
    /// The build does its work.
    Built,
    Generator(serde_json::Value),
    /// `mkdir` of these paths, which a Python task creates at its start.
    Directories(Vec<String>),
    /// It has no effect on the app.
    Idle,
    /// It can be a task's command.
    Command(Vec<String>),
    /// It can be the command of a service beside this one.
    Beside(Vec<String>),
    InShell,
    /// With the reason.
    Missing(String),
}

/// A container's command, split at its main program.
pub(super) struct Script {
    pub(super) words: Vec<String>,
    pub(super) doubt: Option<(Origin, String)>,
    pub(super) wrapper: Option<(Origin, String)>,
    pub(super) earlier: Vec<Program>,
    /// The main program, and the other servers that the script may start instead.
    pub(super) mains: Vec<Program>,
}

impl Script {
    /// If the reader knows all that it does, each of its steps is judged by itself. It knows background jobs.
    fn effect_of_skipping(&self) -> Effect {
        let mut commands = self.earlier.iter().chain(&self.mains).map(|it| &it.command);
        let is_known = self.doubt.is_none() || commands.any(|it| it.is_background || it.is_beside);
        if is_known { warnings::SPLIT_SCRIPT } else { warnings::NO_SCRIPT }
    }
}

impl Ability {
    fn acts(&self) -> bool {
        matches!(self, Self::Command(_) | Self::InShell)
    }
}

/// Whether the commands after it depend on its success.
fn is_guard(Command { step, usage, .. }: &Command) -> bool {
    matches!(usage, Usage::Fatal | Usage::Chained)
        && !follow::is_routine(step)
        && !step.has("flush")
}

/// Stops at an argument that an unset variable would shorten. `commands` were read without any variables.
pub(super) fn require_variables(commands: &[Command], known: &Variables, report: &mut Report) {
    let is_kept = |it: &&Command| it.is_certain && !python_command::is_server(it.step.program());
    for Command { step, origin, .. } in commands.iter().filter(is_kept) {
        let open = step.words.iter().filter(|it| it.is_expanded);
        for expansion in open.flat_map(|word| script::expansions(&word.text)) {
            if let Expansion::Variable { name, modifier: "", .. } = expansion
                && !known.contains_key(name)
            {
                let text = format!("`{}` gets no value for `${name}`", step.program());
                report.unknown(origin, text, warnings::UNSET);
            }
        }
    }
}

impl Planner<'_> {
    fn ability(&self, app: Option<&App>, Program { command, pattern }: &Program) -> Ability {
        let Command { step, usage, is_certain, is_background, is_beside, .. } = command;
        let (program, words) = (step.program(), step.texts());
        let root = if let Some(App::Python(entry)) = app { entry.root.as_str() } else { "" };
        let is_python = self.layout.base == Base::Python;
        let is_idle = is_among(IDLE, program) || step.only_waits() || step.activates();
        let generator = tools::generator(self.facts, step)
            .filter(|_| (*is_certain || *is_beside) && !is_python);
        if self.is_built(app, step) {
            return Ability::Built;
        } else if let Some(generator) = generator {
            return Ability::Generator(generator);
        } else if let Some(paths) = self.directories(command).filter(|_| is_python) {
            return Ability::Directories(paths);
        } else if (is_idle && *usage != Usage::Examined)
            || (program, *usage) == ("ls", Usage::Ignored)
        {
            return Ability::Idle;
        } else if *is_beside && self.service.is_generated {
            return self.command(step, root).map_or_else(Ability::Missing, Ability::Beside);
        } else if *is_background {
            return Ability::Missing(
                "a task has no background jobs, so it needs a service of its own".to_owned(),
            );
        } else if step.has("flush") {
            return Ability::Missing("it would empty the database at each start".to_owned());
        }
        let own = if is_python { "python python3" } else { "node" };
        let is_inline =
            words.get(1).is_none_or(|it| is_among("- -e -p --eval -v -V --version", it));
        let mut known = step.clone();
        known.words.retain(|it| !it.is_expanded);
        let is_offered = is_among(OFFERED, program)
            || (program == "nc" && words.concat().contains("-z"))
            || (is_among(own, program) && is_inline)
            || (!pattern.is_empty() && self.command(&known, root).is_ok());
        match self.command(step, root) {
            Ok(words) => Ability::Command(words),
            Err(_) if is_offered => Ability::InShell,
            Err(reason) => Ability::Missing(reason),
        }
    }

    fn directories(&self, command: &Command) -> Option<Vec<String>> {
        let Command { step, directory, is_certain, usage, .. } = command;
        let is_plain = *is_certain && (follow::is_routine(step) || *usage == Usage::Ignored);
        (step.program() == "mkdir" && is_plain).then_some(())?;
        let paths = step.words[1..].iter().filter(|it| it.text != "-p").map(|word| {
            let text = word.known().filter(|it| !it.starts_with('-') && !it.contains(':'))?;
            Some(self.in_task(&files::absolute(directory, text)))
        });
        paths.collect()
    }

    /// Where a task has a path of the image.
    fn in_task(&self, path: &Path) -> String {
        let (root, home) = (&self.layout.root, Path::new(&self.layout.home));
        let is_moved =
            root.parent().is_some() || files::below(&self.layout.files, path).next().is_some();
        let inner = path.strip_prefix(root).ok().filter(|_| is_moved).unwrap_or(path);
        files::absolute(home, &inner.to_string_lossy()).display().to_string()
    }

    fn is_built(&self, app: Option<&App>, step: &Step) -> bool {
        let words = step.texts();
        self.is_done_by_build(app, step)
            || matches!(words[..], ["npm" | "yarn" | "pnpm", "install" | "ci" | "i", ..] | ["yarn"]
                if words.iter().skip(2).all(|it| it.starts_with('-')))
            || launch::has_no_effect(step)
            || (launch::is_built(self.facts, step) && !self.writes_settings(app, step))
    }

    /// Whether Skep's build of a Python app has such a step.
    pub(super) fn is_done_by_build(&self, app: Option<&App>, step: &Step) -> bool {
        let Some(App::Python(entry)) = app.filter(|_| !self.fills_volume(step)) else {
            return false;
        };
        translations::are_compiled_by(step)
            || (step.has("collectstatic") && python::has_static_root(self.facts, &entry.root))
    }

    /// Whether it is a script that reads variables, and needs no tool. In a task, it puts no password into the image.
    fn writes_settings(&self, app: Option<&App>, step: &Step) -> bool {
        let Some(App::JavaScript(entry)) = app else { return false };
        let file = javascript::program(self.facts, step).and_then(Result::ok).map(|it| it.file);
        let text = file.and_then(|it| self.facts.text(it)).unwrap_or_default().replace('\'', "\"");
        let mut tools = self.facts.package.build_dependencies().map(|it| it.0);
        text.contains("process.env")
            && !javascript::is_output(self.facts, entry)
            && !text.contains("child_process")
            && !tools.any(|name| text.contains(&format!("\"{name}")))
    }

    fn fills_volume(&self, step: &Step) -> bool {
        step.has("collectstatic") && self.service.mounts.iter().any(|it| it.contains("static"))
    }

    /// Whether its results outlast its task.
    fn is_migration(&self, step: &Step) -> bool {
        let Invocation { variables, mounts, .. } = self.service;
        let mut packages =
            self.facts.package.dependencies().chain(self.facts.package.build_dependencies());
        let has_file = packages.any(|it| it.0.contains("sqlite") || it.0.contains("libsql"))
            || variables.values().any(|it| it.starts_with("file:"));
        let is_mounted = |value: &String| {
            mounts.iter().any(|it| {
                !it.is_empty() && value.contains(&format!("{}/", it.trim_end_matches('/')))
            })
        };
        let text = step.texts().join(" ").to_lowercase();
        let is_named = ONCE.split(' ').any(|it| text.contains(it))
            || text.split(|it: char| !it.is_ascii_alphabetic()).any(|it| it.ends_with("db"));
        // Only a Python app gets a volume for its migrations.
        let is_moved =
            variables.contains_key(sqlite::VARIABLE) || variables.values().any(is_mounted);
        let is_lost = self.layout.base == Base::Node && has_file && !is_moved;
        (is_named && !is_lost) || self.fills_volume(step) || self.service.is_release()
    }

    /// Whether Skep knows what a migration's command does, and not only its name.
    fn is_known(&self, step: &Step, words: &[String]) -> bool {
        python_command::is_migration(step)
            || self.service.is_release()
            || step.has("makemigrations")
            || self.fills_volume(step)
            || words.iter().any(|it| tools::package_of(self.facts, it).is_some())
    }

    /// The first program that keeps the shell from running the script, with the reason.
    fn obstacle(&self, script: &Script, all: &[Ability], is_job: bool) -> Option<(Origin, String)> {
        let missing =
            script.earlier.iter().enumerate().find(|(at, Program { command, pattern })| {
                let guards =
                    is_guard(command) && (is_job || all[at + 1..].iter().any(Ability::acts));
                let decides = guards || command.usage == Usage::Examined || pattern.is_empty();
                decides && matches!(all[*at], Ability::Missing(_))
            });
        let missing = missing.map(|(_, it)| (it.command.origin.clone(), it.command.step.shown()));
        if let Some((origin, name)) = missing.or_else(|| script.wrapper.clone()) {
            return Some((
                origin,
                format!("the script depends on `{name}`, which a task cannot run"),
            ));
        }
        let Program { command, pattern } = script.mains.first()?;
        // In a job, the shell starts the program itself.
        let is_node = pattern.first().is_some_and(|it| it == "node");
        let is_replaced = is_job && self.layout.base == Base::Node && !is_node;
        let is_piped = !is_job && (command.is_background || command.usage == Usage::Examined);
        let text = format!("the shell cannot start `{}` in this way", command.step.shown());
        (is_replaced || is_piped).then(|| (command.origin.clone(), text))
    }

    /// The number of programs before the first that runs in the shell, unless no shell is needed.
    fn start_of_shell(&self, script: &Script, all: &[Ability]) -> Option<usize> {
        let stays = |(it, ability): (&Program, &Ability)| {
            let is_once = !self.service.name.is_empty() && self.is_migration(&it.command.step);
            ability.acts() && !(is_once && *ability != Ability::InShell)
        };
        let first = script.earlier.iter().zip(all).position(stays);
        let (before, after) = script.earlier.split_at(script.doubt.as_ref().map(|_| 0).or(first)?);
        // The shell would skip a later command with the same words too.
        let mut later = after.iter().chain(&script.mains);
        let recurs = later.any(|it| before.iter().any(|own| it.pattern.starts_with(&own.pattern)));
        Some(if recurs { 0 } else { before.len() })
    }

    /// Plans the programs that precede the `app`. Returns whether the main one is certain to start.
    pub(super) fn prepare(
        &self,
        app: Option<&App>,
        script: &Script,
        inherited: &Variables,
        start: &mut Start,
        report: &mut Report,
    ) -> bool {
        let all = Vec::from_iter(script.earlier.iter().map(|it| self.ability(app, it)));
        let mut first = app.and(self.start_of_shell(script, &all));
        if let Some((origin, text)) =
            first.and(self.obstacle(script, &all, !start.launch.command.is_empty()))
        {
            report.unknown(&origin, text, script.effect_of_skipping());
            first = None;
        }
        let (mut skipped, mut guard) = (Vec::new(), None::<Usage>);
        let has_service = app.is_some() && !self.service.name.is_empty();
        for (at, Program { command, pattern }) in script.earlier.iter().enumerate() {
            let (Command { step, origin, is_certain, .. }, shown) = (command, command.step.shown());
            guard.take_if(|it| *it == Usage::Chained && !step.is_chained);
            match &all[at] {
                ability if ability.acts() && first.is_some_and(|first| at >= first) => {
                    report.choose("run in each task", shown, origin);
                    if let Ability::Command(words) = ability {
                        start.steps.push(words.clone());
                    }
                    continue;
                }
                Ability::Command(words) if *is_certain && guard.is_none() && has_service => {
                    if !self.is_known(step, words) {
                        let text = format!("`{shown}` is taken for a migration");
                        report.list(origin, text, warnings::GUESSED_MIGRATION);
                    }
                    report.choose("migration", shown, origin);
                    self.add_migration(
                        command,
                        words.clone(),
                        inherited,
                        &mut start.launch.migrations,
                    );
                }
                Ability::Idle if is_among("pg_isready ls", step.program()) || step.has("-z") => {
                    continue;
                }
                ability @ (Ability::Command(_) | Ability::InShell | Ability::Missing(_)) => {
                    guard = guard.or((*is_certain && is_guard(command)).then_some(command.usage));
                    self.list(command, ability, !start.launch.command.is_empty(), report);
                }
                ability => self.replace(command, ability, inherited, start, report),
            }
            skipped.push(pattern.clone());
        }
        let has_commands = all.iter().any(|it| matches!(it, Ability::Command(_)));
        let has_volume = self.is_assumed && self.service.is_generated;
        if self.layout.base == Base::Python && has_commands && has_service && !has_volume {
            sqlite::share(self.facts, &mut start.launch);
        }
        let main = script.mains.first().map(|it| &it.command);
        if let Some((first, app)) = first.zip(app) {
            self.declare(app, script, (skipped, inherited), &mut start.launch);
            self.announce(script, first, report);
        }
        first.is_some() || main.is_none_or(|it| it.is_certain && guard.is_none())
    }

    /// Names a step that does not run, and stops the build unless the app works without it.
    fn list(&self, command: &Command, ability: &Ability, is_job: bool, report: &mut Report) {
        let (Command { step, origin, .. }, shown) = (command, command.step.shown());
        let text = match ability {
            Ability::Missing(reason) => format!("`{shown}` does not run: {reason}"),
            _ => format!("`{shown}` does not run"),
        };
        // The user's own compose file may have a service for it, unless it is the server's proxy.
        let is_apart = command.is_background
            && !(self.service.is_generated && self.is_assumed)
            && !(is_job || is_among("caddy httpd nginx", step.program()));
        let is_dispensable = !self.is_assumed && skipped::is_dispensable(command);
        let effect = if is_apart || is_dispensable {
            warnings::DISPENSABLE
        } else {
            tools::effect_without(step)
        };
        let source = if self.is_assumed { String::new() } else { step.texts().join(" ") };
        report.skip(origin, &text, &source, effect);
    }

    /// Has the build, the interpreter or another service do a step's work.
    fn replace(
        &self,
        Command { step, origin, .. }: &Command,
        ability: &Ability,
        inherited: &Variables,
        start: &mut Start,
        report: &mut Report,
    ) {
        let mut variables = inherited.clone();
        variables.extend(step.split_variables().0);
        match ability {
            Ability::Generator(generator) => {
                report.choose("run by the build", step.shown(), origin);
                start.generators.push(generator.clone());
                start.take_variables(&variables);
            }
            Ability::Directories(paths) => {
                let all = start.launch.variables.entry(SKEP_CREATE_DIRECTORIES.into()).or_default();
                *all = format!("{all}:{}", paths.join(":")).trim_start_matches(':').to_owned();
            }
            Ability::Beside(command) => {
                report.list(
                    origin,
                    format!("`{}` runs as a service of its own", step.shown()),
                    warnings::APART,
                );
                variables.insert(SKEP_COMPANION.to_owned(), "1".to_owned());
                let command = command.clone();
                start.launch.companions.push(Launch { command, variables, ..Launch::default() });
            }
            _ => {
                report.choose("replaced by Skep", step.shown(), origin);
                let is_script = launch::is_built(self.facts, step);
                start.script.take_if(|name| name.is_empty() && is_script);
                start.moves_script |= is_script && !launch::has_no_effect(step);
                if start.moves_script || step.has("collectstatic") {
                    start.take_variables(&variables);
                }
            }
        }
    }

    /// Adds the `main` program of a Procfile's `release` to the migrations before it. Without one, none runs.
    pub(super) fn end_release(
        &self,
        main: Option<&Command>,
        inherited: &Variables,
        launch: &mut Launch,
    ) {
        let command = std::mem::take(&mut launch.command);
        match main.filter(|_| !command.is_empty()) {
            Some(main) if !launch.variables.contains_key(SKEP_ENTRY_SCRIPT) => {
                self.add_migration(main, command, inherited, &mut launch.migrations);
                launch.command = launch.migrations.pop().unwrap_or_default().command;
            }
            Some(_) => launch.command = command,
            None => {}
        }
    }

    /// `first` is the number of programs before those in the shell.
    fn announce(&self, script: &Script, first: usize, report: &mut Report) {
        let (origin, cause) = script.doubt.clone().unwrap_or_else(|| {
            let Command { origin, step, .. } = &script.earlier[first].command;
            (origin.clone(), format!("`{}`", step.shown()))
        });
        report.choose("entry script", format!("runs in each task, for {cause}"), &origin);
        report.note(warnings::entry_script(origin, cause));
    }

    /// Gives the service the variable with which its tasks start in the shell.
    fn declare(
        &self,
        app: &App,
        script: &Script,
        (skipped, inherited): (Vec<Vec<String>>, &Variables),
        launch: &mut Launch,
    ) {
        // The script sets its variables itself.
        let own = script.mains.iter().take(1).flat_map(|it| &it.command.step.variables);
        for (name, _) in own.filter(|it| !it.0.starts_with("SKEP_")) {
            launch.variables.remove(name);
            launch.variables.extend(inherited.get(name).map(|it| (name.clone(), it.clone())));
        }
        if self.is_assumed {
            launch.variables.entry(PORT.0.to_owned()).or_insert_with(|| PORT.1.to_owned());
        }
        let (layout, mut entry) = (self.layout, EntryScript::default());
        let moved = |word: &String| match files::is_file(&layout.files, Path::new(word)) {
            true => self.in_task(Path::new(word)),
            false => word.clone(),
        };
        entry.command = script.words.iter().map(moved).collect();
        entry.directory =
            self.in_task(&files::absolute(&layout.stage.directory, &self.service.directory));
        entry.skipped = skipped;
        if launch.command.is_empty() {
            entry.server.extend(script.mains.iter().map(|it| it.pattern.clone()));
            match app {
                App::JavaScript(file) => entry.server.push(vec!["node".to_owned(), file.clone()]),
                App::Python(_) => {
                    entry.server.extend(python_command::SERVERS.map(|it| vec![it.into()]))
                }
            }
        } else {
            launch.command.clone_from(&entry.command);
            entry.task_command.clone_from(&entry.command);
        }
        // The shell passes `npx` to the interpreter, with the command that follows it.
        for all in [&mut entry.server, &mut entry.skipped] {
            all.retain(|it| !it.is_empty());
            let own = all.iter().filter(|it| layout.base == Base::Node && it[0] != "node");
            let through = Vec::from_iter(own.map(|it| [&["npx".to_owned()], &it[..]].concat()));
            all.extend(through);
        }
        // A service would take two braces for a template.
        launch.variables.insert(SKEP_ENTRY_SCRIPT.into(), entry.encode().replace("{{", "{\\u007b"));
    }

    fn add_migration(
        &self,
        it: &Command,
        mut command: Vec<String>,
        inherited: &Variables,
        all: &mut Vec<Launch>,
    ) {
        // Its files would end with its task, so the next command runs in the same one.
        let writes = |words: &[String]| {
            let last = words
                .rsplit(|it| it == "&&" || it == ";")
                .find(|it| !it.is_empty())
                .unwrap_or_default();
            last.iter().any(|it| it == "makemigrations")
                || last.windows(2).any(|it| it[0] == "db" && is_among("init migrate", &it[1]))
        };
        let may_fail = it.usage == Usage::Ignored && !python_command::is_migration(&it.step);
        if self.layout.base == Base::Python {
            let earlier = all.pop_if(|it| writes(&it.command)).map(|it| it.command);
            if earlier.is_some() || may_fail || writes(&command) {
                let end = vec![if may_fail { ";" } else { "&&" }.to_owned()];
                command =
                    [earlier.unwrap_or_else(|| vec!["--steps".to_owned()]), command, end].concat();
            }
        }
        let variables =
            inherited.clone().into_iter().chain(it.step.split_variables().0).collect_map();
        all.push(Launch { command, variables, ..Launch::default() });
    }
}
