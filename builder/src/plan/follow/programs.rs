//! Child processes: wrappers, shells, scripts and programs.

use std::path::Path;

use super::{Command, End, Reader, SUCCESS, Scope, Step, Usage, is_among, runners};
use crate::diagnostics::Result;
use crate::formats::normalized;
use crate::formats::package::PACKAGE;
use crate::formats::script::{self, DIRECTORY, UNKNOWN, Word, assignment};
use crate::plan::launch::{option_names, value};

const SHELLS: &str = "sh bash dash ash ksh zsh";
/// With these, a package manager runs another package's script.
const FILTERS: &str = "--filter -F --workspace -w workspace --prefix --cwd --dir -C";
/// These succeed, and change nothing.
pub(super) const INERT: &str = ": echo printf true umask pwd sleep";
/// A script runs these for their effect on a machine, and not for their status.
const SETUP: &str = "ulimit chgrp chmod chown touch envsubst tee update-ca-certificates cron crond \
    nginx rimraf";
/// These only wait until a server responds. A name may also have underscores and end in `.sh`.
const WAITS: &str = "dockerize wait4x wait-on wait-port wait-for wait-for-it waitforit wait-for-db \
    wait-for-postgres wait-for-mysql wait-for-mongo wait-for-redis";
/// After a waiting program's own arguments, the command begins with one of these.
const STARTERS: &str = "-- sh bash node npm npx yarn pnpm python python3 gunicorn uvicorn flask";
/// A shell, Docker or a base image sets these.
const PROVIDED: &str = "HOME HOSTNAME PATH UID EUID GROUPS PPID RANDOM SRANDOM SECONDS EPOCHSECONDS \
    LINENO OLDPWD OPTIND OPTARG REPLY SHELL SHLVL SHELLOPTS TERM OSTYPE HOSTTYPE MACHTYPE FUNCNAME \
    PIPESTATUS BASH BASHPID BASH_VERSION BASH_VERSINFO BASH_SOURCE BASH_REMATCH PS1 _ LANG \
    NODE_VERSION YARN_VERSION PYTHON_VERSION VIRTUAL_ENV";

impl Reader<'_> {
    pub(super) fn start(&mut self, words: Vec<Word>, scope: Scope) -> Result<End> {
        self.child(scope, |reader, scope| {
            if let Some(name) = words.first().filter(|it| is_among("cross-env bunx", &it.text)) {
                reader.reading.wrapper.get_or_insert((reader.origin.clone(), name.text.clone()));
            }
            let mut step = unwrapped(Step { words, ..Step::default() });
            while let Some(length) = wait_length(&step.texts()) {
                let rest = step.words.split_off(length);
                reader.record(std::mem::replace(&mut step.words, rest), scope);
                step = unwrapped(step);
            }
            for (name, value) in &step.variables {
                reader.state.set(name, value.known());
                reader.state.exported.insert(name.clone());
            }
            match step.words.is_empty() {
                true => Ok(End::Status((scope.usage != Usage::Examined).then_some(true))),
                false => reader.program(step, Scope { is_exempt: false, ..scope }),
            }
        })
    }

    fn program(&mut self, step: Step, scope: Scope) -> Result<End> {
        let (words, all, program) = (&step.words, step.texts(), step.program());
        if is_among(SHELLS, program) {
            let is_option = |it: &&[&str]| it[1].starts_with('-') || it[0].ends_with('o');
            let options = &all[1..=all.windows(2).take_while(is_option).count()];
            let has_text = options.iter().any(|it| it.contains('c') && !it.starts_with("--"));
            let rest = &words[1 + options.len()..];
            let first = rest.first().and_then(Word::known);
            if let Some(text) = first.filter(|_| has_text) {
                return self.shell((None, text), (program, options), &rest[1..], scope);
            } else if wait_length(&all[1 + options.len()..]).is_some() {
                return self.start(rest.to_vec(), scope);
            } else if let Some((name, text)) = first.and_then(|it| self.find_script(it)) {
                return self.shell((Some(name), &text), (program, options), rest, scope);
            }
        } else if let Some((name, text)) = self.find_script(all[0]) {
            let usual = name.ends_with(".sh").then_some("sh");
            let line = text.lines().next().and_then(|it| it.strip_prefix("#!")).or(usual);
            let parts = line.unwrap_or_default().split([' ', '/']).filter(|it| !it.is_empty());
            let parts = Vec::from_iter(parts.skip_while(|it| !is_among(SHELLS, it)));
            if let Some((shell, options)) = parts.split_first() {
                return self.shell((Some(name), &text), (shell, options), words, scope);
            }
        }
        let scripts =
            self.world.package.iter().flat_map(|it| it.0.package.scripts().map(|it| it.0));
        if let Some(lines) = runners::lines(program, &all[1..], &Vec::from_iter(scripts)) {
            self.reading.wrapper.get_or_insert((self.origin.clone(), program.to_owned()));
            for (at, (line, is_parallel)) in lines.iter().enumerate() {
                let is_background = scope.is_background || *is_parallel;
                let is_chained = scope.is_chained || at > 0;
                let scope =
                    Scope { usage: scope.usage.inner(), is_background, is_chained, ..scope };
                self.child(scope, |it, scope| it.shell((None, line), ("sh", &[]), &[], scope))?;
            }
            return Ok(End::Status((scope.usage != Usage::Examined).then_some(true)));
        }
        match self.package_script(&step, scope)? {
            Some(end) => Ok(end),
            None => Ok(self.record(step.words, scope)),
        }
    }

    fn find_script(&self, word: &str) -> Option<(String, String)> {
        let given = self.world.environment.and_then(|it| it.get("PATH")).map(String::as_str);
        let search = self.state.known("PATH").or(given).into_iter().flat_map(|it| it.split(':'));
        let mut directories = [".", "/usr/local/bin", "/usr/bin", "/bin"].into_iter().chain(search);
        directories
            .find_map(|it| (self.world.scripts)(&normalized(&self.state.path(it).join(word))))
    }

    /// Makes the current process a new shell. `words` begin with its `$0`.
    fn shell(
        &mut self,
        (name, text): (Option<String>, &str),
        (program, options): (&str, &[&str]),
        words: &[Word],
        scope: Scope,
    ) -> Result<End> {
        let state = &mut self.state;
        state.variables.retain(|it, _| state.exported.contains(it) || it == UNKNOWN);
        state.functions.clear();
        state.options.clear();
        state.is_bash = program == "bash" || (self.world.has_bash && program != "dash");
        for name in PROVIDED.split_whitespace() {
            state.variables.entry(name.to_owned()).or_insert_with(|| UNKNOWN.to_owned());
        }
        let (own, directory) = (words.first().and_then(Word::known), state.directory.clone());
        let file = own.filter(|_| name.is_some()).map(|it| state.path(it));
        state.set(DIRECTORY, file.as_ref().and_then(|it| it.parent()?.to_str()));
        state.set("PWD", directory.to_str());
        state.set("0", own);
        state.set_arguments(words.get(1..).unwrap_or_default());
        if is_among("ksh zsh", program) {
            self.decline(&format!("`{program}`"));
        } else if self.set_options(options).is_none() {
            self.decline("an option of the shell");
        }
        self.text(name, text, scope)
    }

    /// `None` unless the step runs a script of package.json.
    fn package_script(&mut self, step: &Step, scope: Scope) -> Result<Option<End>> {
        let is_manager = is_among("npm pnpm yarn bun", step.program())
            || step.texts().starts_with(&["node", "--run"]);
        let (mut words, mut filter) = (step.words.clone(), String::new());
        let is_filter = |it: &Word| is_among(FILTERS, it.text.split('=').next().unwrap_or(""));
        let at = words.iter().take_while(|it| it.text != "--").position(is_filter);
        // Only npm takes its own options after the script's name.
        let is_own = |at: &usize| {
            *at > 0
                && (step.program() == "npm" || is_among("pnpm yarn bun run", &words[at - 1].text))
        };
        if let Some(at) = at.filter(is_own).filter(|_| self.world.members.is_some()) {
            value(&step.texts(), at).unwrap_or_default().clone_into(&mut filter);
            words.drain(at..words.len().min(at + 2 - usize::from(words[at].text.contains('='))));
        }
        let members = self.world.members.filter(|_| is_manager);
        let own = self.world.package.filter(|_| is_manager && filter.is_empty());
        let (root, scripts) = match (members.and_then(|it| it(&self.state.directory, &filter)), own)
        {
            (Some((root, package)), _) => (root, package["scripts"].clone()),
            (_, Some((facts, root))) => (root.to_owned(), facts.package.get("scripts").clone()),
            _ => return Ok(None),
        };
        let is_filler = |it: &&Word| is_among("run run-script --run -s --silent", &it.text);
        let mut rest = words.iter().skip(1).skip_while(is_filler);
        let name = rest.next().map_or("", |it| it.text.as_str());
        let inner =
            self.state.directory.strip_prefix(&root).ok().filter(|it| it.parent().is_some());
        let has = |path: &Path| own.is_some_and(|it| it.1 == root && it.0.has_file(path));
        let arguments = match inner.filter(|it| has(&it.join(PACKAGE))) {
            Some(it) => {
                Err(format!("{}/ is a project of its own; make it the build context", it.display()))
            }
            None => script_arguments(step.program(), &Vec::from_iter(rest.cloned())),
        };
        let default = (name == "start" && has("server.js".as_ref())).then_some("node server.js");
        let Some(script) = scripts[name].as_str().or(default) else { return Ok(None) };
        let arguments = match arguments {
            Ok(it) => String::from_iter(it.iter().map(|word| format!(" {}", word.quoted()))),
            Err(reason) => {
                self.reading.obstacle.get_or_insert(reason);
                return Ok(None);
            }
        };
        self.state.directory = root;
        let [before, after] = ["pre", "post"].map(|it| scripts[format!("{it}{name}")].as_str());
        let (main, mut end) = (format!("{script}{arguments}"), SUCCESS);
        for (at, text) in [before, Some(main.as_str()), after].into_iter().enumerate() {
            let Some(text) = text.filter(|_| end != End::Status(Some(false))) else { continue };
            let scope = Scope {
                usage: if at == 0 { scope.usage.inner() } else { scope.usage },
                is_undecided: scope.is_undecided || end != SUCCESS,
                is_chained: scope.is_chained || (at > 0 && before.is_some()),
                is_afterwards: scope.is_afterwards || at == 2,
                ..scope
            };
            end = self.child(scope, |it, scope| it.shell((None, text), ("sh", &[]), &[], scope))?;
        }
        Ok(Some(end))
    }

    /// A program succeeds unless its status is examined: otherwise its failure is left to the caller.
    pub(super) fn record(&mut self, words: Vec<Word>, scope: Scope) -> End {
        let mut variables = Vec::new();
        for name in self.state.exported.iter().filter(|it| self.state.variables.contains_key(*it)) {
            let given = self.world.environment.and_then(|it| it.get(name)).map(String::as_str);
            match self.state.known(name) {
                Some(value) if Some(value) != given => {
                    variables.push((name.clone(), Word::fixed(value.to_owned())));
                }
                None if given.is_none() => {
                    let word = Word { text: format!("${name}"), is_expanded: true };
                    variables.push((name.clone(), word));
                }
                _ => {}
            }
        }
        let Scope { usage, is_chained, is_afterwards, is_repeated, is_background, .. } = scope;
        let step = Step { words, variables, is_chained, is_afterwards, ..Step::default() };
        let is_examined = matches!(usage, Usage::Examined | Usage::Awaited);
        if is_examined {
            self.doubt(&format!("the status of `{}`", step.shown()));
        }
        let is_reached = !(scope.is_undecided || self.may_have_left || is_examined);
        self.reading.commands.push(Command {
            step,
            directory: self.state.directory.clone(),
            origin: self.origin.clone(),
            usage,
            is_certain: is_reached && !is_background,
            is_beside: is_reached && is_background,
            is_repeated,
            is_background,
        });
        End::Status((!is_examined).then_some(true))
    }
}

/// The words after a script's name that reach the script. npm keeps the options before `--`.
fn script_arguments(manager: &str, words: &[Word]) -> Result<Vec<Word>, String> {
    let end = words.iter().position(|word| word.text == "--").unwrap_or(words.len());
    let (mut own, rest) = (words[..end].to_vec(), words.get(end + 1..).unwrap_or_default());
    if manager == "npm" {
        own.retain(|word| !is_among("-s --silent --if-present", &word.text));
        if let Some(option) = own.iter().find(|word| word.text.starts_with('-')) {
            let name = option_names([option.text.as_str()]).concat();
            return Err(format!("Skep does not follow npm's option `{name}`"));
        }
    }
    Ok([&own, rest].concat())
}

/// Removes assignments, and programs that only start the next word.
pub(in crate::plan) fn unwrapped(mut step: Step) -> Step {
    loop {
        let all = step.texts();
        let options = all.iter().skip(1).take_while(|it| it.starts_with('-')).count();
        let length = match (step.program(), all.get(1..).unwrap_or_default()) {
            _ if all.is_empty() => return step,
            _ if assignment(all[0]).is_some() => {
                let (name, value) = all[0].split_once('=').unwrap_or_default();
                let own = (name.to_owned(), Word { text: value.to_owned(), ..step.words[0] });
                step.variables.push(own);
                1
            }
            ("npx", ["-y" | "--yes", ..]) | ("pnpm" | "yarn" | "npm", ["exec", ..]) => 2,
            ("poetry" | "pipenv" | "uv" | "pdm", ["run", ..]) | ("gosu" | "su-exec", [_, ..]) => 2,
            ("tini" | "dumb-init", _) => 1 + options,
            ("exec" | "env" | "nohup" | "time" | "command", _) if options == 0 => 1,
            ("cross-env" | "npx" | "bunx" | "--", _) => 1,
            // Options of `uv run`, which concern only the installation.
            ("--frozen" | "--locked" | "--no-dev" | "--no-sync", _) => 1,
            _ => return step,
        };
        step.words.drain(..length);
    }
}

/// Whether it only checks that a server responds. `words` may have their quotes.
pub(super) fn is_probe(words: &[impl AsRef<str>]) -> bool {
    let all = Vec::from_iter(words.iter().map(AsRef::as_ref));
    let is_command = |it: &script::Expansion<'_>| matches!(it, script::Expansion::Command(_));
    !all.iter().any(|it| script::expansions(it).iter().any(is_command))
        && (is_among("nc ncat netcat pg_isready", all[0])
            || (is_among("mysqladmin mariadb-admin", all[0]) && all.contains(&"ping")))
}

/// The number of words of a program that waits, without the command that it starts.
fn wait_length(all: &[&str]) -> Option<usize> {
    let name = all.first()?.rsplit('/').next()?.trim_end_matches(".sh").replace('_', "-");
    let own = all[1..].iter().take_while(|it| !is_among(STARTERS, it) && !it.ends_with(".sh"));
    is_among(WAITS, &name).then(|| 1 + own.count())
}

/// Whether scripts run the program for its effect, and not for its status. Without the options here, a
/// status tells whether a file or a package exists.
pub(in crate::plan) fn is_routine(step: &Step) -> bool {
    let all = step.texts();
    let has = |letter: char| all.iter().any(|it| it.starts_with('-') && it.contains(letter));
    match step.program() {
        "mkdir" => has('p'),
        "rm" | "ln" => has('f'),
        "sed" => has('i'),
        "apt" | "apt-get" | "apk" | "pip" | "pip3" => {
            all.iter().any(|it| is_among("install add update upgrade clean", it))
        }
        "dockerize" => all.windows(2).all(|it| it[0].starts_with('-') || it[1].starts_with('-')),
        program => is_among(SETUP, program) || is_among(INERT, program) || step.only_waits(),
    }
}

impl Step {
    /// Whether it enters a virtual environment, which a task does not need.
    pub(in crate::plan) fn activates(&self) -> bool {
        is_among(". source", self.program()) && self.texts().concat().ends_with("/activate")
    }

    /// Whether `depends_on` replaces it.
    pub(in crate::plan) fn only_waits(&self) -> bool {
        let all = self.texts();
        wait_length(&all).is_some()
            || is_probe(&all)
            || all.windows(2).any(|it| it[0].ends_with("manage.py") && it[1] == "wait_for_db")
    }
}
