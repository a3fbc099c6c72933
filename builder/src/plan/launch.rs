//! Follows a command line of a Procfile or of `package.json` to the programs that it starts.

use std::path::Path;

use super::follow::{self, Command, Reading, Usage, World, is_among};
use super::javascript::Options;
use super::kind::App;
use super::{javascript, python_command};
use crate::diagnostics::Origin;
use crate::facts::Facts;
use crate::formats::normalized;
use crate::formats::script::Word;

/// One program with its arguments, without the commands that only lead to it.
#[derive(Clone, Default)]
pub(super) struct Step {
    /// The working directory in the project: empty, or a path and a slash.
    pub(super) directory: String,
    pub(super) variables: Vec<(String, Word)>,
    /// Never empty.
    pub(super) words: Vec<Word>,
    /// It belongs to a `post` script, which a program that keeps running never reaches.
    pub(super) is_afterwards: bool,
    /// It runs only if the previous step succeeds.
    pub(super) is_chained: bool,
}

/// The app that a command line serves.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) app: App,
    pub(super) options: Options,
    pub(super) variables: Vec<(String, String)>,
    /// The options and variables that have no effect.
    pub(super) unused: Vec<String>,
    /// The part of its program that does not run.
    pub(super) skipped: Option<String>,
    /// Whether the line names a server such as gunicorn, and not a framework's own.
    pub(super) is_dedicated: bool,
}

impl Server {
    pub(super) fn new(app: App, unused: Vec<String>) -> Self {
        let (options, variables, skipped, is_dedicated) = Default::default();
        Self { app, options, variables, unused, skipped, is_dedicated }
    }
}

impl Step {
    pub(super) fn texts(&self) -> Vec<&str> {
        self.words.iter().map(|word| word.text.as_str()).collect()
    }

    pub(super) fn has(&self, word: &str) -> bool {
        self.words.iter().any(|it| it.text == word)
    }

    /// The first word, without its directory.
    pub(super) fn program(&self) -> &str {
        self.words.first().and_then(|word| word.text.rsplit('/').next()).unwrap_or_default()
    }

    /// Only the start of it, since arguments may be passwords.
    pub(super) fn shown(&self) -> String {
        let is_plain = |word: &&str| !word.contains(['=', ':', ' ']) && !word.starts_with('-');
        let arguments = self.texts().into_iter().skip(1).take_while(is_plain).take(2);
        let words = Vec::from_iter([self.program()].into_iter().chain(arguments));
        skep_api::excerpt(&words.join(" "))
    }

    /// The variables with fixed values, and the names of the others.
    pub(super) fn split_variables(&self) -> (Vec<(String, String)>, Vec<String>) {
        let (open, fixed): (Vec<_>, Vec<_>) =
            self.variables.iter().partition(|it| it.1.is_expanded);
        let fixed = fixed.into_iter().map(|(name, value)| (name.clone(), value.text.clone()));
        let open = open.into_iter().filter(|(name, _)| name != "PORT");
        (fixed.collect(), open.map(|(name, _)| format!("{name}=")).collect())
    }
}

/// The server that `line` starts in `directory`, or why it is not understood.
pub(super) fn server(facts: &Facts, directory: &str, line: &str) -> Result<Server, String> {
    let Reading { commands: mut all, obstacle, .. } = read(facts, directory, line)?;
    all.retain(|it| !has_no_effect(&it.step) && !it.step.is_afterwards);
    // An earlier step that looks like a server is a migration or a build, unless it runs meanwhile.
    let last = all.last().ok_or_else(|| obstacle.unwrap_or("it starts no program".to_owned()))?;
    let beside = all.iter().filter(|it| it.is_background || it.usage == Usage::Examined);
    served(facts, &last.step).or_else(|reason| {
        beside.map(|it| served(facts, &it.step)).find(Result::is_ok).ok_or(reason)?
    })
}

fn served(facts: &Facts, step: &Step) -> Result<Server, String> {
    let direct = |step: &Step| {
        javascript::served(facts, step).or_else(|| python_command::served(facts, step))
    };
    // A wrapper, such as a monitoring agent, is followed by the server's own command.
    let wrapped = || {
        let starts = |it: &str| python_command::is_server(it) || javascript::RUNNERS.contains(&it);
        let start = step.words.iter().position(|word| starts(&word.text))?;
        let inner = Step { words: step.words[start..].to_vec(), ..step.clone() };
        Some(direct(&inner)?.map(|mut server| {
            server.unused.insert(0, step.program().to_owned());
            server
        }))
    };
    let cannot = || Err(format!("Skep cannot run `{}`", step.shown()));
    let mut server = direct(step).or_else(wrapped).unwrap_or_else(cannot)?;
    let (variables, unused) = step.split_variables();
    server.variables.splice(..0, variables);
    server.unused.extend(unused);
    Ok(server)
}

/// Skep compiles TypeScript itself.
pub(super) fn has_no_effect(step: &Step) -> bool {
    step.program() == "tsc"
}

/// Whether it is a step of the script `build`.
pub(super) fn is_built(facts: &Facts, step: &Step) -> bool {
    let build = facts.package.script("build").and_then(|it| steps(facts, "", it).ok());
    build.iter().flatten().any(|it| it.texts() == step.texts())
}

/// The programs that `line` runs one after another, or why it needs a shell.
pub(super) fn steps(facts: &Facts, directory: &str, line: &str) -> Result<Vec<Step>, String> {
    let step = |it: Command| match it.is_certain {
        true => Ok(it.step),
        false => Err(format!("the condition of `{}` needs a shell", it.step.shown())),
    };
    let reading = read(facts, directory, line)?;
    reading.obstacle.map_or_else(|| reading.commands.into_iter().map(step).collect(), Err)
}

fn read(facts: &Facts, directory: &str, line: &str) -> Result<Reading, String> {
    let root = Path::new(super::dockerfile::HOME);
    let world = World {
        directory: &normalized(&root.join(directory)),
        environment: None,
        scripts: &|_| None,
        package: Some((facts, root)),
        members: None,
        build: None,
        has_bash: true,
    };
    let words = ["sh", "-c", line].map(str::to_owned);
    let mut reading = follow::read(&words, &Origin::Default, world).map_err(|it| it.message)?;
    for Command { step, directory, .. } in &mut reading.commands {
        step.directory = subdirectory(facts, "", &directory.to_string_lossy())?;
    }
    Ok(reading)
}

/// `path` below `directory`, in the form of [`Step::directory`].
pub(super) fn subdirectory(facts: &Facts, directory: &str, path: &str) -> Result<String, String> {
    let joined = normalized(in_project(directory, path).as_ref()).display().to_string();
    match joined.as_str() {
        "" => Ok(joined),
        _ if facts.has_directory(&joined) => Ok(joined + "/"),
        _ => Err(format!("`{}` is not a directory of the project", skep_api::excerpt(path))),
    }
}

/// The path from the project's root. As on Heroku, that is `/app`.
pub(super) fn in_project(directory: &str, path: &str) -> String {
    match path.strip_prefix("/app").filter(|rest| rest.is_empty() || rest.starts_with('/')) {
        Some(rest) => rest.trim_start_matches('/').to_owned(),
        None => format!("{directory}{}", path.trim_start_matches("./")),
    }
}

/// The value of the option at that position.
pub(super) fn value<'a>(words: &[&'a str], at: usize) -> Option<&'a str> {
    words[at].split_once('=').map(|(_, value)| value).or(words.get(at + 1).copied())
}

/// The value of the first option with one of these names.
pub(super) fn option<'a>(words: &[&'a str], names: &str) -> Option<&'a str> {
    value(words, words.iter().position(|it| is_among(names, it.split('=').next().unwrap_or(it)))?)
}

/// An option's name without its value, which may be a password.
pub(super) fn option_names<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut follows_option = false;
    let names = words.into_iter().filter_map(|word| {
        let is_option = word.len() > 1 && word.starts_with('-');
        let is_value = std::mem::replace(&mut follows_option, is_option && !word.contains('='));
        (is_option || !is_value).then(|| skep_api::excerpt(word.split('=').next().unwrap_or(word)))
    });
    names.collect()
}
