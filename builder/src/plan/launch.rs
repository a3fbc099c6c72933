//! Follows a command line of a Procfile or of `package.json` to the programs that it starts.

use std::path::Path;

use super::follow::{self, Command, World, is_among, is_routine};
use super::javascript::Options;
use super::kind::App;
use super::{javascript, python_command};
use crate::diagnostics::Origin;
use crate::facts::Facts;
use crate::formats::normalized;
use crate::formats::script::Word;

/// Django's commands that usually precede a migration.
const PREPARATIONS: [&str; 4] =
    ["collectstatic", "compilemessages", "makemigrations", "wait_for_db"];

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
pub(super) struct Server {
    pub(super) app: App,
    pub(super) options: Options,
    pub(super) variables: Vec<(String, String)>,
    /// The options and variables that have no effect.
    pub(super) unused: Vec<String>,
    /// The commands before the server's own.
    pub(super) earlier: Vec<Step>,
    /// What else the line would run.
    pub(super) skipped: Vec<String>,
    /// Why the line is not understood, if the app is only one that it mentions.
    pub(super) doubt: Option<String>,
    /// Whether the line names a server such as gunicorn, and not a framework's own.
    pub(super) is_dedicated: bool,
}

impl Server {
    pub(super) fn new(app: App, unused: Vec<String>) -> Self {
        let (options, variables, earlier, skipped, is_dedicated) = Default::default();
        Self { app, options, variables, unused, earlier, skipped, doubt: None, is_dedicated }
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
    let followed = commands(facts, directory, line).and_then(|all| last_server(facts, &all));
    followed.or_else(|reason| {
        let python = || python_command::mentioned_app(facts, directory, line).map(App::Python);
        let script = || javascript::mentioned_file(facts, line).map(App::JavaScript);
        let Some(app) = python().or_else(script) else { return Err(reason) };
        Ok(Server { doubt: Some(reason), ..Server::new(app, Vec::new()) })
    })
}

fn last_server(facts: &Facts, all: &[Command]) -> Result<Server, String> {
    // An earlier step that looks like a server is a migration or a build.
    let Some(at) = all.iter().rposition(|it| !has_no_effect(&it.step) && !it.step.is_afterwards)
    else {
        return Err("it starts no program".to_owned());
    };
    let step = &all[at].step;
    let served = |step: &Step| {
        javascript::served(facts, step).or_else(|| python_command::served(facts, step))
    };
    // A wrapper, such as a monitoring agent, is followed by the server's own command.
    let wrapped = || {
        let start = step.words.iter().position(|word| python_command::is_server(&word.text))?;
        let inner = Step { words: step.words[start..].to_vec(), ..step.clone() };
        Some(served(&inner)?.map(|mut server| {
            server.unused.insert(0, step.program().to_owned());
            server
        }))
    };
    let cannot = || Err(format!("Skep cannot run `{}`", step.shown()));
    let mut server = served(step).or_else(wrapped).unwrap_or_else(cannot)?;
    let (variables, unused) = step.split_variables();
    server.variables.splice(..0, variables);
    server.unused.extend(unused);
    let mut follows_unknown = false;
    for Command { step, is_certain, .. } in &all[..at] {
        follows_unknown &= step.is_chained;
        if is_built(facts, step) {
            continue;
        }
        if !is_certain || (follows_unknown && python_command::is_migration(step)) {
            server.skipped.push(format!("`{}`", step.shown()));
        } else {
            server.earlier.push(step.clone());
        }
        follows_unknown |= !is_preparation(step);
    }
    Ok(server)
}

/// Whether a line runs the step for its effect, so that it is no condition of the steps after it.
fn is_preparation(step: &Step) -> bool {
    let words = step.texts();
    python_command::is_migration(step)
        || is_routine(step)
        || words.iter().any(|word| PREPARATIONS.contains(word))
        || words.windows(2).any(|pair| matches!(pair, ["db", "init" | "migrate"]))
}

/// Skep compiles TypeScript itself.
pub(super) fn has_no_effect(step: &Step) -> bool {
    step.program() == "tsc"
}

/// Whether it has no effect, or is a step of the script `build`.
pub(super) fn is_built(facts: &Facts, step: &Step) -> bool {
    let build = facts.package.script("build").and_then(|it| steps(facts, "", it).ok());
    has_no_effect(step) || build.iter().flatten().any(|it| it.texts() == step.texts())
}

/// The programs that `line` runs one after another, or why it needs a shell.
pub(super) fn steps(facts: &Facts, directory: &str, line: &str) -> Result<Vec<Step>, String> {
    let step = |it: Command| match it.is_certain {
        true => Ok(it.step),
        false => Err(format!("the condition of `{}` needs a shell", it.step.shown())),
    };
    commands(facts, directory, line)?.into_iter().map(step).collect()
}

fn commands(facts: &Facts, directory: &str, line: &str) -> Result<Vec<Command>, String> {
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
    reading.obstacle.map_or(Ok(()), Err)?;
    for Command { step, directory, .. } in &mut reading.commands {
        step.directory = subdirectory(facts, "", &directory.to_string_lossy())?;
    }
    Ok(reading.commands)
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
