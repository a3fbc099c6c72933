//! Follows a command through shells, scripts and wrappers to the programs that it would start.
//!
//! | construct | result |
//! |---|---|
//! | variables, arrays, `cd`, `source`, functions, `exec "$@"` | followed |
//! | `if`, `case`, `&&` and `\|\|` that compare texts | decided with the known variables |
//! | a loop with `sleep`, `wait-for-it` and the like | left to `depends_on`; a migration in it runs once |
//! | any other condition or loop, a pipe, a redirection, `&` | named, and does not run |

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::diagnostics::{Origin, Report};
use crate::formats::normalized;
use crate::formats::script::{self, SEPARATOR, Statement, Variables};
use crate::formats::shell::Word;
use crate::plan::launch::Step;

/// Scripts and functions can call themselves.
const DEPTH_MAX: usize = 24;
const STATEMENTS_MAX: usize = 10_000;
const OPENERS: [&str; 6] = ["if", "while", "until", "for", "case", "{"];
const CLOSERS: [&str; 4] = ["fi", "done", "esac", "}"];
const SOURCE_NAMES: [&str; 7] =
    ["-lock.", "yarn.lock", "bun.lock", "package.json", "requirements", ".sh", ".env"];
const IDLE: &str = ": echo printf true trap umask ulimit pwd ls chgrp chmod chown wait then do";
const WAITING: &str = "sleep nc pg_isready mysqladmin dockerize";
/// After a waiting program's own arguments, the command begins with one of these.
const STARTERS: &str = "-- sh bash node npm npx yarn pnpm python python3 gunicorn uvicorn flask";

/// The name in the project and the text of the image's file at a path.
pub(super) type Scripts<'a> = &'a dyn Fn(&Path) -> Option<(String, String)>;

pub(super) struct Command {
    /// Its `directory` is empty.
    pub(super) step: Step,
    /// In the image.
    pub(super) directory: PathBuf,
    pub(super) origin: Origin,
    /// The script would continue after its failure.
    pub(super) may_fail: bool,
}

/// What a child process cannot change for its parent.
#[derive(Clone, Default)]
struct State {
    directory: PathBuf,
    variables: Variables,
    exported: BTreeSet<String>,
    functions: BTreeMap<String, Vec<Statement>>,
    /// `None` for a command line.
    script: Option<String>,
    is_strict: bool,
    may_fail: bool,
    has_ended: bool,
}

impl State {
    fn enter(&mut self, directory: PathBuf) {
        self.variables.insert("PWD".to_owned(), directory.display().to_string());
        self.directory = directory;
    }
}

struct Shell<'a> {
    scripts: Scripts<'a>,
    environment: &'a Variables,
    report: &'a mut Report,
    state: State,
    origin: Origin,
    commands: Vec<Command>,
    depth: usize,
    count: usize,
}

pub(super) fn is_among(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|it| it == word)
}

pub(super) fn commands(
    (words, origin): (&[String], &Origin),
    directory: &Path,
    environment: &Variables,
    scripts: Scripts<'_>,
    report: &mut Report,
) -> Vec<Command> {
    let (variables, exported) = (environment.clone(), environment.keys().cloned().collect());
    let mut state = State { variables, exported, ..State::default() };
    state.enter(directory.to_owned());
    let (origin, commands) = (origin.clone(), Vec::new());
    let mut shell =
        Shell { scripts, environment, report, state, origin, commands, depth: 0, count: 0 };
    shell.start(&Vec::from_iter(words.iter().cloned().map(fixed)));
    shell.commands
}

fn fixed(text: String) -> Word {
    Word { text, is_expanded: false }
}

impl Shell<'_> {
    /// Returns whether the last statement succeeds, if that is known. Programs are taken to succeed.
    fn block(&mut self, statements: &[Statement]) -> Option<bool> {
        (self.depth, self.count) = (self.depth + 1, self.count + statements.len());
        if self.depth > DEPTH_MAX || self.count > STATEMENTS_MAX {
            self.skip("the rest of the script", "it is too long or calls itself");
            self.state.has_ended = true;
        }
        let (mut status, mut joint, mut outer) = (Some(true), "", Vec::new());
        let mut units = units(statements).into_iter().peekable();
        while let Some(unit) = units.next().filter(|_| !self.state.has_ended) {
            let (first, after) = (&unit[0], unit[unit.len() - 1].joint);
            if let Some(name) = &self.state.script {
                self.origin = Origin::line(name, first.line);
            }
            let (inner, inherited) =
                (unit.get(1..unit.len() - 1).unwrap_or_default(), self.state.may_fail);
            let continues = after.is_empty() && !self.state.is_strict && units.peek().is_some();
            self.state.may_fail |= after == "||" || continues;
            match (first.words[0].as_str(), joint, status) {
                (_, "&&", Some(false)) | (_, "||", Some(true)) | ("!", ..) => {}
                ("(", ..) => outer.push(self.state.directory.clone()),
                (")", ..) => outer.pop().into_iter().for_each(|it| self.state.enter(it)),
                (_, "&&" | "||", None) => self.skip(&shown(first), "its condition needs a shell"),
                ("function", ..) => {
                    let body = units.next().unwrap_or_default().to_vec();
                    self.state.functions.insert(first.words[1..].concat(), body);
                }
                ("{", ..) => status = self.block(inner),
                ("if", ..) => self.branch(inner),
                ("case", ..) => self.case(first, inner),
                ("while" | "until" | "for", ..) => self.repeat(unit),
                _ if after == "|" => {}
                _ if joint == "|" || after == "&" || first.is_redirected => {
                    self.skip(&shown(first), "a pipe, a redirection or `&` needs a shell");
                }
                _ => status = self.simple(first),
            }
            (joint, self.state.may_fail) = (after, inherited);
        }
        self.depth -= 1;
        status
    }

    /// `inner` is between `if` and `fi`.
    fn branch(&mut self, inner: &[Statement]) {
        let units = units(inner);
        let parts = units.split(|unit| is_among("then elif else", &unit[0].words[0]));
        for pair in Vec::from_iter(parts.map(|part| part.concat())).chunks(2) {
            let holds = if pair.len() == 1 { Some(true) } else { self.condition(&pair[0]) };
            match holds {
                Some(false) => continue,
                Some(true) => _ = self.block(&pair[pair.len() - 1]),
                None => self.skip("`if`", "its condition needs a shell"),
            }
            break;
        }
    }

    fn condition(&self, statements: &[Statement]) -> Option<bool> {
        let (mut holds, mut joint, mut is_negated) = (true, "", false);
        for statement in statements {
            if statement.words[0] == "!" {
                is_negated = true;
                continue;
            } else if !matches!((joint, holds), ("&&", false) | ("||", true)) {
                holds = self.test(statement)? != is_negated;
            }
            (joint, is_negated) = (statement.joint, false);
        }
        Some(holds)
    }

    fn test(&self, statement: &Statement) -> Option<bool> {
        let own = statement.words.iter().filter(|word| !is_among("[ [[ ]] ] test !", word));
        let values: Vec<_> =
            own.map(|it| script::value(it, &self.state.variables)).collect::<Option<_>>()?;
        let holds = match Vec::from_iter(values.iter().map(String::as_str))[..] {
            [left, "=" | "==" | "-eq", right] if !right.contains('*') => left == right,
            [left, "!=" | "-ne", right] if !right.contains('*') => left != right,
            [left, "-gt", right] => left.parse::<i64>().ok()? > right.parse::<i64>().ok()?,
            ["-z", text] => text.is_empty(),
            ["-n", text] | [text] if statement.words.len() > 1 => !text.is_empty(),
            ["-f" | "-e", path] if (self.scripts)(&self.path(path)).is_some() => true,
            // Any other missing file may be on a volume, or be written by an earlier command.
            ["-f" | "-e", path] if SOURCE_NAMES.iter().any(|name| path.contains(name)) => false,
            _ => return None,
        };
        Some(holds != statement.words.iter().any(|word| word == "!"))
    }

    fn case(&mut self, head: &Statement, inner: &[Statement]) {
        let value = |word: &String| script::value(word, &self.state.variables);
        let Some(subject) = head.words.get(1).and_then(value) else {
            return self.skip("`case`", "its condition needs a shell");
        };
        let fits = |it: &Statement| {
            let pattern = value(&it.words[0]).and_then(|it| glob::Pattern::new(&it).ok());
            pattern.is_some_and(|pattern| pattern.matches(&subject))
        };
        let body = units(inner).split(|unit| unit[0].words[0] == ";;").find_map(|arm| {
            let arm = arm.concat();
            let end = arm.iter().position(|it| it.words[0] == ")")?;
            arm[..end].iter().any(fits).then(|| arm[end + 1..].to_vec())
        });
        self.block(&body.unwrap_or_default());
    }

    fn repeat(&mut self, unit: &[Statement]) {
        if unit.iter().all(|it| it.words[0] != "sleep") {
            return self.skip("the loop", "it needs a shell");
        }
        self.report.choose("left to depends_on", "a loop that waits", &self.origin);
        self.state.may_fail = false;
        // In `until WAIT && PROGRAM`, the program runs once the wait is over.
        let mut is_after_wait = false;
        for statement in unit {
            let (program, mut words) = (&statement.words[0], statement.words.iter());
            if (is_after_wait && is_among(STARTERS, program))
                || words.any(|it| it.contains("migrate") || is_among("upgrade deploy", it))
            {
                self.simple(statement);
            }
            is_after_wait =
                statement.joint == "&&" && (is_after_wait || is_among(WAITING, program));
        }
    }

    fn simple(&mut self, statement: &Statement) -> Option<bool> {
        let variables = &mut self.state.variables;
        if (statement.words.len() == 1 || is_among("declare local readonly", &statement.words[0]))
            && let Some((name, value)) = script::array(statement.words.last()?, variables)
        {
            variables.remove(&name);
            variables.extend(value.map(|value| (name, value)));
            return Some(true);
        }
        let mut words = Vec::new();
        for word in &statement.words {
            let fields = match assignment(word) {
                Some(_) => script::value(word, &self.state.variables).map(|text| vec![text]),
                None => script::fields(word, &self.state.variables),
            };
            match fields {
                Some(fields) => words.extend(fields.into_iter().map(fixed)),
                None => words.push(Word { text: word.clone(), is_expanded: true }),
            }
        }
        let texts = Vec::from_iter(words.iter().map(|word| word.text.as_str()));
        match texts[..] {
            ["[" | "[[" | "test", ..] => return self.test(statement),
            ["exit", ..] => self.state.has_ended = true,
            ["set", "--", ..] => self.set_arguments(&texts[2..]),
            ["set", ..] => {
                let is_strict =
                    |it: &&str| *it == "errexit" || (it.starts_with('-') && it.contains('e'));
                self.state.is_strict =
                    !texts.contains(&"+e") && (self.state.is_strict || texts.iter().any(is_strict));
            }
            ["shift"] => {
                let all = self.state.variables.get("@").cloned().unwrap_or_default();
                self.set_arguments(&Vec::from_iter(all.split(SEPARATOR).skip(1)));
            }
            ["cd", path] if !words[1].is_expanded => self.state.enter(self.path(path)),
            // A task cannot lose a variable of its service or image.
            ["unset", ref names @ ..]
                if names.iter().all(|it| !self.environment.contains_key(*it)) =>
            {
                self.state.variables.retain(|name, _| !names.contains(&name.as_str()));
            }
            ["export", ..] => words[1..].iter().for_each(|word| self.export(word)),
            ["local" | "readonly", ..] => words[1..].iter().for_each(|word| self.assign(word)),
            ["." | "source", path, ..] if path.ends_with("/activate") => {}
            ["." | "source", path, ..] => match (self.scripts)(&self.path(path)) {
                Some((name, text)) => {
                    let outer = self.state.script.replace(name);
                    self.block(&script::statements(&text));
                    self.state.script = outer;
                }
                None => self.skip(&shown(statement), "the image lacks that file"),
            },
            _ if texts.iter().all(|it| assignment(it).is_some()) => {
                words.iter().for_each(|word| self.assign(word));
            }
            _ => {
                let outer = self.state.clone();
                self.start(&words);
                self.state = State { has_ended: texts[0] == "exec" && texts.len() > 1, ..outer };
            }
        }
        Some(true)
    }

    /// Starts a child process, which may change the state.
    fn start(&mut self, mut words: &[Word]) {
        while let Some(first) = words.first() {
            let texts = Vec::from_iter(words.iter().map(|word| word.text.as_str()));
            let program = first.text.rsplit('/').next().unwrap_or_default();
            let options = texts[1..].iter().take_while(|word| word.starts_with('-')).count();
            let has = |letter: char| {
                texts[1..=options].iter().any(|it| !it.starts_with("--") && it.contains(letter))
            };
            let (is_shell, script) =
                (is_among("sh bash dash ash", program), self.script(&first.text));
            let is_own =
                script.is_some() && !texts.contains(&"--") && !texts.concat().contains(':');
            let waits = program.starts_with("wait") && !program.starts_with("waitress") && !is_own;
            let length = if assignment(&first.text).is_some() {
                self.export(first);
                1
            } else if let Some(body) = self.state.functions.get(program).cloned() {
                return self.call(&body, &texts[1..]);
            } else if is_shell && has('c') {
                (self.state.script, self.state.is_strict) = (None, has('e'));
                let body = script::statements(texts.get(options + 1).unwrap_or(&""));
                return self.call(&body, texts.get(options + 3..).unwrap_or_default());
            } else if is_shell || is_among("exec env tini dumb-init nohup time --", program) {
                1 + options
            } else if is_among("gosu su-exec", program) {
                2
            } else if is_among(IDLE, program) {
                return;
            } else if waits || is_among(WAITING, program) || texts.contains(&"wait_for_db") {
                self.report.choose("left to depends_on", program, &self.origin);
                1 + texts[1..]
                    .iter()
                    .take_while(|it| !is_among(STARTERS, it) && !it.ends_with(".sh"))
                    .count()
            } else if let Some((name, text)) = script {
                self.state.script = Some(name);
                self.state.is_strict = text.lines().take(1).any(|line| line.contains(" -e"));
                return self.call(&script::statements(&text), &texts[1..]);
            } else {
                return self.record(words);
            };
            words = words.get(length..).unwrap_or_default();
        }
    }

    fn record(&mut self, words: &[Word]) {
        let State { variables, exported, directory, may_fail, .. } = self.state.clone();
        let changed = variables.into_iter().filter(|(name, value)| {
            exported.contains(name) && self.environment.get(name) != Some(value)
        });
        let variables = changed.map(|(name, value)| (name, fixed(value))).collect();
        let step = Step { words: words.to_vec(), variables, ..Step::default() };
        self.commands.push(Command { step, directory, origin: self.origin.clone(), may_fail });
    }

    /// The shell script that a command's first word names.
    fn script(&self, word: &str) -> Option<(String, String)> {
        let search = self.state.variables.get("PATH").into_iter().flat_map(|it| it.split(':'));
        let mut directories = [".", "/usr/local/bin", "/usr/bin", "/bin"].into_iter().chain(search);
        let (name, text) =
            directories.find_map(|it| (self.scripts)(&normalized(&self.path(it).join(word))))?;
        let first = text.lines().next().filter(|line| line.starts_with("#!"));
        first.map_or(name.ends_with(".sh"), |line| line.contains("sh")).then_some((name, text))
    }

    fn call(&mut self, body: &[Statement], arguments: &[&str]) {
        self.set_arguments(arguments);
        self.block(body);
    }

    fn set_arguments(&mut self, arguments: &[&str]) {
        let variables = &mut self.state.variables;
        variables.retain(|name, _| name.parse::<usize>().is_err());
        variables
            .extend((1_usize..).zip(arguments).map(|(at, it)| (at.to_string(), (*it).to_owned())));
        variables.insert("@".to_owned(), arguments.join(SEPARATOR));
        variables.insert("#".to_owned(), arguments.len().to_string());
    }

    fn export(&mut self, word: &Word) {
        self.assign(word);
        self.state.exported.extend(word.text.split('=').next().map(str::to_owned));
    }

    fn assign(&mut self, word: &Word) {
        let (name, value) = assignment(&word.text).unwrap_or_default();
        if word.is_expanded {
            self.skip(&format!("the assignment `{name}=`"), "its value needs a shell");
        } else if !name.is_empty() {
            self.state.variables.insert(name.to_owned(), value.to_owned());
        }
    }

    fn path(&self, path: &str) -> PathBuf {
        normalized(&self.state.directory.join(path))
    }

    fn skip(&mut self, subject: &str, reason: &str) {
        self.report.skip(&self.origin, format!("{subject} does not run: {reason}"));
    }
}

/// Each simple statement, and each compound one from its first keyword to its last.
fn units(statements: &[Statement]) -> Vec<&[Statement]> {
    let mut depth = 0_usize;
    let ends = |statement: &Statement| {
        let first = statement.words[0].as_str();
        depth += usize::from(OPENERS.contains(&first));
        depth = depth.saturating_sub(usize::from(CLOSERS.contains(&first)));
        depth == 0
    };
    statements.split_inclusive(ends).collect()
}

fn assignment(word: &str) -> Option<(&str, &str)> {
    let is_name = |name: &str| name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    word.split_once('=').filter(|(name, _)| !name.is_empty() && is_name(name))
}

/// Without the words that may be passwords.
fn shown(statement: &Statement) -> String {
    let words = statement.words.iter().skip_while(|word| assignment(word).is_some());
    let count = if is_among(IDLE, &statement.words[0]) { 1 } else { usize::MAX };
    let step = Step { words: words.take(count).cloned().map(fixed).collect(), ..Step::default() };
    format!("`{}`", step.shown())
}
