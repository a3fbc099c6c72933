//! Decides where the programs before a service's main one run. The first row that applies decides.
//!
//! | the script | runs |
//! |---|---|
//! | depends on the result of a program that no task has | not at all; its certain steps are migrations |
//! | is outside the reader's grammar | in each task's shell |
//! | has a step that may write files for the server | the same, without the migrations before that step |
//! | is any other | not at all; its steps are migrations |

use std::path::Path;

use serde_json::json;
use skep_api::variables::SKEP_CREATE_DIRECTORIES;

use super::{Launch, Planner, Start};
use crate::diagnostics::{Effect, Origin, Report};
use crate::formats::script::Variables;
use crate::plan::dockerfile::{Base, files};
use crate::plan::follow::{self, Command, Usage, is_among};
use crate::plan::kind::App;
use crate::plan::launch::{self, Step};
use crate::plan::{processes, python_command, sqlite, tools};

const SKEP_ENTRY_SCRIPT: &str = "SKEP_ENTRY_SCRIPT";
/// The shell's utilities and builtins.
const OFFERED: &str = ": awk base64 basename cat chmod chown cmp command cp curl cut date dirname echo egrep \
    env envsubst expr fgrep find grep hash head hostname id kill ln ls md5sum mkdir mktemp mv pg_isready \
    printenv printf pwd readlink realpath rm rmdir sed seq sha1sum sha256sum sleep sort stat tail tee \
    timeout touch tr true type uniq wait wc wget which whoami xargs yes";
/// A task has no users, modes or limits of its own.
const IDLE: &str = "chgrp chmod chown ulimit";
/// With one of these in a word, a step works on a database, and need not run in each task.
const ONCE: &str = "migrat upgrade seed loaddata fixture superuser reset";
const NOT_RUN: Effect = Effect::new(
    "the app starts without that step",
    "if it needs the step, run it elsewhere, or with `skep service run` if it is Python or JavaScript",
);
const NO_SCRIPT: Effect = Effect::new(
    "the script does not run, except for the steps that it always reaches",
    "remove that command from the script, or replace it with Python or JavaScript",
);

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
    InShell,
    /// With the reason.
    Missing(String),
}

/// A container's command, split at its main program.
pub(super) struct Script {
    pub(super) words: Vec<String>,
    pub(super) doubt: Option<(Origin, String)>,
    pub(super) earlier: Vec<Program>,
    /// The main program, and the other servers that the script may start instead.
    pub(super) mains: Vec<Program>,
}

impl Planner<'_> {
    fn ability(&self, app: Option<&App>, Program { command, pattern }: &Program) -> Ability {
        let Command { step, usage, is_certain, is_background, .. } = command;
        let (program, words) = (step.program(), step.texts());
        let root = if let Some(App::Python(entry)) = app { entry.root.as_str() } else { "" };
        let is_python = self.layout.base == Base::Python;
        let is_interpreter =
            if is_python { program.starts_with("python") } else { program == "node" };
        let is_idle = is_among(IDLE, program)
            || step.only_waits()
            || words.last().is_some_and(|it| it.ends_with("/activate"));
        let generator = tools::generator(self.facts, step).filter(|_| *is_certain && !is_python);
        if self.is_built(app, step) {
            return Ability::Built;
        } else if let Some(generator) = generator {
            return Ability::Generator(generator);
        } else if let Some(paths) = self.directories(command).filter(|_| is_python) {
            return Ability::Directories(paths);
        } else if (is_idle && *usage != Usage::Examined)
            || (program == "ls" && *usage == Usage::Ignored)
        {
            return Ability::Idle;
        } else if *is_background {
            return Ability::Missing("a task has no background jobs".to_owned());
        } else if words.contains(&"flush") {
            return Ability::Missing("it would empty the database at each start".to_owned());
        }
        let mut known = step.clone();
        known.words.retain(|it| !it.is_expanded);
        match self.command(step, root) {
            Ok(words) => Ability::Command(words),
            _ if is_among(OFFERED, program)
                || (program == "nc" && words.concat().contains("-z")) =>
            {
                Ability::InShell
            }
            _ if is_interpreter
                && words[1..]
                    .iter()
                    .take(1)
                    .all(|it| is_among("- -e -p --eval -v -V --version", it)) =>
            {
                Ability::InShell
            }
            _ if !pattern.is_empty() && self.command(&known, root).is_ok() => Ability::InShell,
            Err(reason) => Ability::Missing(reason),
        }
    }

    fn directories(
        &self,
        Command { step, directory, is_certain, usage, .. }: &Command,
    ) -> Option<Vec<String>> {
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
        let build = self
            .facts
            .package
            .script("build")
            .and_then(|it| launch::steps(self.facts, "", it).ok());
        (app.is_some_and(|app| processes::is_done_by_build(self.facts, app, step))
            && !self.fills_volume(step))
            || matches!(words[..], ["npm" | "yarn" | "pnpm", "install" | "ci" | "i", ..] | ["yarn"]
                if words.iter().skip(2).all(|it| it.starts_with('-')))
            || launch::has_no_effect(step)
            || build.iter().flatten().any(|it| it.texts() == words)
    }

    fn fills_volume(&self, step: &Step) -> bool {
        step.texts().contains(&"collectstatic")
            && self.service.mounts.iter().any(|it| it.contains("static"))
    }

    /// Whether its results outlast its task.
    fn is_migration(&self, step: &Step) -> bool {
        let has_file = ["better-sqlite3", "sqlite3"].iter().any(|it| self.facts.package.lists(it))
            || self.service.variables.values().any(|it| it.starts_with("file:"));
        let text = step.texts().join(" ").to_lowercase();
        let is_named = ONCE.split(' ').any(|it| text.contains(it))
            || text.split(|it: char| !it.is_ascii_alphabetic()).any(|it| it.ends_with("db"));
        let is_lost = self.layout.base == Base::Node && has_file && self.service.mounts.is_empty();
        (is_named && !is_lost) || self.fills_volume(step)
    }

    /// The first program that keeps the shell from running the script, with the reason.
    fn obstacle(&self, script: &Script, all: &[Ability], is_job: bool) -> Option<(Origin, String)> {
        let acts = |it: &Ability| matches!(it, Ability::Command(_) | Ability::InShell);
        let missing = script.earlier.iter().zip(all).enumerate().find(|(at, (it, ability))| {
            let Command { step, usage, .. } = &it.command;
            let guards = matches!(usage, Usage::Fatal | Usage::Chained)
                && !(follow::is_routine(step) || step.texts().contains(&"flush"))
                && all[at + 1..].iter().any(acts);
            matches!(ability, Ability::Missing(_))
                && (*usage == Usage::Examined || guards || it.pattern.is_empty())
        });
        if let Some((_, (Program { command, .. }, _))) = missing {
            let text = format!(
                "the script depends on `{}`, which a task cannot run",
                command.step.shown()
            );
            return Some((command.origin.clone(), text));
        }
        let Program { command, pattern } = script.mains.first()?;
        // In a job, the shell starts the program itself.
        let is_replaced = is_job
            && self.layout.base == Base::Node
            && pattern.first().is_none_or(|it| it != "node");
        let is_piped = !is_job && (command.is_background || command.usage == Usage::Examined);
        let text = format!("the shell cannot start `{}` in this way", command.step.shown());
        (is_replaced || is_piped).then(|| (command.origin.clone(), text))
    }

    /// Plans the programs that precede the `app`, and returns whether the task's shell runs the script.
    pub(super) fn prepare(
        &self,
        app: Option<&App>,
        script: &Script,
        inherited: &Variables,
        start: &mut Start,
        report: &mut Report,
    ) -> bool {
        let all = Vec::from_iter(script.earlier.iter().map(|it| self.ability(app, it)));
        let acts = |it: &Ability| matches!(it, Ability::Command(_) | Ability::InShell);
        let stays = |(it, ability): (&Program, &Ability)| match ability {
            Ability::Command(_) => {
                self.service.name.is_empty() || !self.is_migration(&it.command.step)
            }
            _ => acts(ability),
        };
        let first =
            script.earlier.iter().zip(&all).position(stays).filter(|_| script.doubt.is_none());
        let is_repeated = |at: &usize| {
            let (before, after) = script.earlier.split_at(*at);
            before.iter().any(|it| {
                after
                    .iter()
                    .chain(&script.mains)
                    .any(|later| later.pattern.starts_with(&it.pattern))
            })
        };
        let needs_shell = app.is_some() && (script.doubt.is_some() || first.is_some());
        let obstacle =
            self.obstacle(script, &all, !start.launch.command.is_empty()).filter(|_| needs_shell);
        obstacle.iter().for_each(|(origin, text)| report.unknown(origin, text, NO_SCRIPT));
        let has_shell = needs_shell && obstacle.is_none();
        let once =
            if has_shell { first.filter(|at| !is_repeated(at)).unwrap_or(0) } else { all.len() };
        let (mut skipped, mut guard) = (Vec::new(), None::<Usage>);
        for (at, (Program { command, pattern }, ability)) in
            script.earlier.iter().zip(&all).enumerate()
        {
            let (Command { step, origin, usage, is_certain, .. }, shown) =
                (command, command.step.shown());
            guard.take_if(|it| *it == Usage::Chained && !step.is_chained);
            let can_migrate =
                *is_certain && guard.is_none() && app.is_some() && !self.service.name.is_empty();
            match ability {
                Ability::Command(_) | Ability::InShell if at >= once => {
                    report.choose("run in each task", shown, origin);
                    start.steps.extend(if let Ability::Command(words) = ability {
                        Some(words.clone())
                    } else {
                        None
                    });
                    continue;
                }
                Ability::Command(words) if can_migrate => {
                    report.choose("migration", shown, origin);
                    self.add_migration(
                        command,
                        words.clone(),
                        inherited,
                        &mut start.launch.migrations,
                    );
                }
                Ability::Idle
                    if is_among("pg_isready ls", step.program())
                        || step.texts().contains(&"-z") =>
                {
                    continue;
                }
                Ability::Built | Ability::Idle => report.choose("replaced by Skep", shown, origin),
                Ability::Generator(generator) => {
                    report.choose("run by the build", shown, origin);
                    start.generators.push(generator.clone());
                }
                Ability::Directories(paths) => {
                    let all = start
                        .launch
                        .variables
                        .entry(SKEP_CREATE_DIRECTORIES.to_owned())
                        .or_default();
                    *all = format!("{all}:{}", paths.join(":")).trim_start_matches(':').to_owned();
                }
                _ => {
                    let is_guard =
                        *is_certain && *usage != Usage::Ignored && !follow::is_routine(step);
                    guard =
                        guard.or((is_guard && !step.texts().contains(&"flush")).then_some(*usage));
                    let reason = if let Ability::Missing(it) = ability {
                        format!(": {it}")
                    } else {
                        String::new()
                    };
                    report.unknown(
                        origin,
                        format!("`{shown}` does not run{reason}"),
                        tools::advice(step).unwrap_or(NOT_RUN),
                    );
                }
            }
            skipped.push(pattern.clone());
        }
        if self.layout.base == Base::Python
            && all.iter().any(|it| matches!(it, Ability::Command(_)))
            && !self.service.name.is_empty()
        {
            sqlite::share(self.facts, &mut start.launch);
        }
        if let Some(app) = app.filter(|_| has_shell) {
            self.declare(app, script, &skipped, &mut start.launch, report);
        }
        has_shell
    }

    /// Gives the service the variable with which its tasks start in the shell.
    fn declare(
        &self,
        app: &App,
        script: &Script,
        skipped: &[Vec<String>],
        launch: &mut Launch,
        report: &mut Report,
    ) {
        let (origin, subject) =
            script.doubt.clone().unwrap_or((Origin::Default, "its steps".to_owned()));
        report.choose("entry script", format!("runs in each task, because of {subject}"), &origin);
        let is_file = |word: &str| {
            word.starts_with('/') && files::is_file(&self.layout.files, Path::new(word))
        };
        let words = script
            .words
            .iter()
            .map(|it| if is_file(it) { self.in_task(Path::new(it)) } else { it.clone() });
        let (words, mut server) = (Vec::from_iter(words), Vec::new());
        if launch.command.is_empty() {
            server.extend(
                script.mains.iter().map(|it| it.pattern.clone()).filter(|it| !it.is_empty()),
            );
            match app {
                App::JavaScript(file) => server.push(vec!["node".to_owned(), file.clone()]),
                App::Python(_) => {
                    server.extend(python_command::SERVERS.map(|it| vec![it.to_owned()]))
                }
            }
        } else {
            launch.command.clone_from(&words);
        }
        let directory =
            self.in_task(&files::absolute(&self.layout.stage.directory, &self.service.directory));
        let value = json!({
            "command": words, "directory": directory, "server": server, "task_command": launch.command,
            "skipped": skipped,
        });
        // A service would take two braces for a template.
        launch
            .variables
            .insert(SKEP_ENTRY_SCRIPT.to_owned(), value.to_string().replace("{{", "{\\u007b"));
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
        let variables = inherited.clone().into_iter().chain(it.step.split_variables().0).collect();
        all.push(Launch { command, variables, ..Launch::default() });
    }
}
