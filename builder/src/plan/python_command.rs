//! What a command line means for a Python project: the app that a server would load, or a command
//! that a task can run.

use std::collections::BTreeSet;

use super::follow::is_among;
use super::kind::App;
use super::launch::{self, Server, Step, value};
use super::python::{self, Entry};
use super::{processes, python_program, requirements};
use crate::facts::Facts;
use crate::formats::python::statements;

/// Skep takes their place. Their first plain argument is the app.
pub(super) const SERVERS: [&str; 6] =
    ["daphne", "granian", "gunicorn", "hypercorn", "uvicorn", "waitress-serve"];
/// Programs and Django commands that need child processes or parallel threads.
const NEED_THREADS: [&str; 9] = [
    "dramatiq",
    "huey_consumer",
    "huey_consumer.py",
    "qcluster",
    "rq",
    "rqworker",
    "run_huey",
    "rundramatiq",
    "streamlit",
];
const DIRECTORY_OPTIONS: [&str; 4] = ["--pythonpath", "--chdir", "--app-dir", "--working-dir"];
/// gunicorn reads it without being told to.
const GUNICORN_SETTINGS: &str = "gunicorn.conf.py";
const FACTORY_OPTIONS: [&str; 2] = ["--factory", "--call"];
/// Skep chooses the address, finds the protocol from the app's signature, and keeps its output.
const REPLACED_OPTIONS: &str = "--bind --error-logfile --host --interface --listen --log-file \
    --noreload --port --reload --worker-class -b -h -k -p";
const WORKERS_OPTIONS: [&str; 2] = ["--workers", "-w"];
/// Only gunicorn has these.
const TIMEOUT_OPTIONS: [&str; 2] = ["--timeout", "-t"];
/// With these, one of gunicorn's workers serves several WSGI requests at once.
const CONCURRENT_WSGI_CLASSES: [&str; 3] = ["eventlet", "gevent", "gthread"];
/// Their values can look like modules.
const NAME_OPTIONS: [&str; 4] = ["-c", "--config", "-n", "--name"];

/// The words after the interpreter and its options.
struct Invocation<'a> {
    form: Form,
    /// The module, file, code or script, and its arguments.
    words: Vec<&'a str>,
    unused: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Module,
    Code,
    File,
    /// A dependency's console script, or not Python at all.
    Script,
}

impl<'a> Invocation<'a> {
    fn of(step: &'a Step) -> Option<Self> {
        let mut words = step.texts();
        if step.program().trim_end_matches(|it: char| it.is_ascii_digit() || it == '.') != "python"
        {
            let is_file = words[0].ends_with(".py") && !NEED_THREADS.contains(&words[0]);
            words[0] = if is_file { words[0] } else { step.program() };
            return Some(Self {
                form: if is_file { Form::File } else { Form::Script },
                words,
                unused: Vec::new(),
            });
        }
        let is_start = |at: &usize| {
            ["-m", "-c"].contains(&words[*at])
                || !(words[*at].starts_with('-') || ["-W", "-X"].contains(&words[at - 1]))
        };
        let at = (1..words.len()).find(is_start)?;
        let options = words[1..at].iter().copied().filter(|word| !["-u", "-B"].contains(word));
        let unused = launch::option_names(options);
        let (form, rest) = match words[at] {
            "-m" => (Form::Module, &words[at + 1..]),
            "-c" => (Form::Code, &words[at + 1..]),
            _ => (Form::File, &words[at..]),
        };
        (!rest.is_empty()).then(|| Self { form, words: rest.to_vec(), unused })
    }
}

/// `None` if the step is not Python.
pub(super) fn served(facts: &Facts, step: &Step) -> Option<Result<Server, String>> {
    let Invocation { form, words, unused } = Invocation::of(step)?;
    let server = match (form, words.as_slice()) {
        (Form::Script | Form::Module, [name, rest @ ..]) if SERVERS.contains(name) => {
            from_arguments(facts, step, rest).map(|mut server| {
                let named = launch::option(rest, "-c --config");
                let file = named.or((*name == "gunicorn").then_some(GUNICORN_SETTINGS));
                server.unused.extend(file.and_then(|it| unused_settings(facts, step, it)));
                Server { is_dedicated: true, ..server }
            })
        }
        (Form::Script | Form::Module, ["flask", rest @ ..]) if rest.contains(&"run") => {
            let given = launch::option(rest, "--app -A");
            let variable = step.variables.iter().rfind(|(name, _)| name == "FLASK_APP");
            let in_file = flask_app(facts, &step.directory);
            let app =
                given.or(variable.map(|(_, value)| value.text.as_str())).or(in_file.as_deref());
            from_target(facts, &step.directory, app, rest, &["run", "--app", "-A"])
        }
        (Form::Script, ["fastapi", "run" | "dev", rest @ ..]) => {
            let file = rest.iter().copied().find(|word| word.ends_with(".py"));
            let usual = fastapi_app(facts, &step.directory);
            from_target(facts, &step.directory, file.or(usual.as_deref()), rest, file.as_slice())
        }
        (Form::File, [file, "runserver", rest @ ..]) => runserver(facts, step, file, rest),
        (Form::File | Form::Module, [name, rest @ ..]) => {
            let target = name.strip_prefix("/app/").unwrap_or(name);
            let found = python::detect_in(facts, step.directory.clone(), Some(target));
            let found = found.ok().flatten().map(|it| it.0);
            let builds = found.as_ref().is_some_and(|it| python_program::builds_app(facts, it));
            let sets_up = builds && python::has_server_package(facts);
            if sets_up || starts_server(facts, &step.directory, form, target) {
                return Some(launched(facts, step, found.and_then(|it| it.app)));
            }
            from_target(facts, &step.directory, Some(target), rest, &[]).map(|mut server| {
                server.skipped = Some(format!("the `__main__` block of {name}"));
                server
            })
        }
        (Form::Script, [name, rest @ ..]) if may_serve(facts, step, name, rest) => {
            let found = python::detect(facts, None).ok().flatten().map(|(entry, _)| entry);
            // The usual app must be importable from the script's directory.
            if found.as_ref().is_some_and(|it| it.app.is_some() && it.root != step.directory) {
                return None;
            }
            launched(facts, step, found.and_then(|entry| entry.app))
        }
        _ => return None,
    };
    Some(server.map(|server| Server { unused: [unused, server.unused].concat(), ..server }))
}

/// A server's file of settings, with those in it that guard the app.
fn unused_settings(facts: &Facts, step: &Step, name: &str) -> Option<String> {
    let module = name.strip_prefix("python:").map(|it| it.replace('.', "/") + ".py");
    let file = launch::in_project(&step.directory, module.as_deref().unwrap_or(name));
    // A Dockerfile may have copied it elsewhere.
    let moved = |(_, last): (_, &str)| facts.text(facts.paths().find(|it| it.ends_with(last))?);
    let mut all = statements(&facts.text(file).or_else(|| moved(name.rsplit_once('/')?))?);
    all.retain(|it| !python_program::only_reports(&it.code) && !it.code.ends_with("None"));
    let firsts = all.iter().filter_map(|it| it.code.split([' ', '=', '.']).next());
    let names = BTreeSet::from_iter(firsts.chain(all.iter().map(|it| it.block.as_str())));
    let guards = names.into_iter().filter(|it| processes::is_guard(it));
    let text = guards.fold(name.to_owned(), |text, it| format!("{text}:{it}"));
    (text != name || name == GUNICORN_SETTINGS).then_some(text)
}

/// Django's own server also serves the static files.
fn runserver(facts: &Facts, step: &Step, file: &str, words: &[&str]) -> Result<Server, String> {
    let options = Vec::from_iter(words.iter().copied().filter(|word| word.starts_with('-')));
    let directory = file.rsplit_once('/').map_or(".", |(directory, _)| directory);
    let root = launch::subdirectory(facts, &step.directory, directory)?;
    let mut server = from_target(facts, &root, None, &options, &["--insecure", "--nostatic"])?;
    if let (App::Python(entry), false) = (&mut server.app, options.contains(&"--nostatic")) {
        entry.server.static_files =
            Some(if options.contains(&"--insecure") { "always" } else { "debug" });
    }
    Ok(server)
}

/// Whether a file, a module or a package's `__main__` starts a server.
fn starts_server(facts: &Facts, root: &str, form: Form, name: &str) -> bool {
    let module = python::module_name(name);
    let main = python::module_file(facts, root, &format!("{module}.__main__"));
    match main.or_else(|| python::module_file(facts, root, &module)) {
        Some(file) => python::starts_server(facts, &file),
        None => form == Form::Module && may_be_server(facts, root, &module),
    }
}

/// A wrapper is followed by the server's own command.
fn may_serve(facts: &Facts, step: &Step, name: &str, arguments: &[&str]) -> bool {
    may_be_server(facts, &step.directory, name) && !arguments.iter().any(|word| is_server(word))
}

fn may_be_server(facts: &Facts, root: &str, name: &str) -> bool {
    !NEED_THREADS.contains(&name) && name != "uwsgi" && requirements::has_script(facts, root, name)
}

/// A program that creates its app and starts a server itself. `app` is one in the sources.
fn launched(facts: &Facts, step: &Step, app: Option<String>) -> Result<Server, String> {
    let mut step = step.clone();
    for word in step.words.iter_mut().filter(|word| word.is_expanded) {
        // The server is replaced, so any port will do.
        match word.text.split_once('$') {
            Some((start, name)) if name.trim_start_matches('{').starts_with("PORT") => {
                word.text = format!("{start}80");
            }
            _ => return Err(format!("`{}` needs a shell", skep_api::excerpt(&word.text))),
        }
    }
    let (launcher, unused) = command(facts, &step.directory, &step)?;
    let mut entry = Entry { launcher, ..Entry::new(app, step.directory) };
    entry.needs_launcher = python_program::builds_app(facts, &entry);
    Ok(Server::new(App::Python(entry), unused))
}

/// Whether a step brings a database's tables up to date. Such a command can run in a task of its own.
pub(super) fn is_migration(step: &Step) -> bool {
    let Some(Invocation { words, .. }) = Invocation::of(step) else { return false };
    match words.as_slice() {
        [name, "migrate", ..] => name.ends_with("manage.py") || name.starts_with("django"),
        ["alembic" | "aerich", rest @ ..] => rest.contains(&"upgrade"),
        [name, rest @ ..] if *name == "flask" || name.ends_with("manage.py") => {
            rest.windows(2).any(|pair| pair == ["db", "upgrade"])
        }
        _ => false,
    }
}

pub(super) fn is_server(program: &str) -> bool {
    SERVERS.contains(&program)
}

/// `FLASK_APP` in `.flaskenv`.
fn flask_app(facts: &Facts, directory: &str) -> Option<String> {
    let text = facts.text(format!("{directory}.flaskenv"))?;
    let mut assignments = text.lines().rev().filter_map(|line| line.split_once('='));
    let (_, app) =
        assignments.find(|(name, _)| name.trim_start_matches("export ").trim() == "FLASK_APP")?;
    Some(app.trim().trim_matches(['"', '\'']).to_owned())
}

/// The app that FastAPI's command takes without an argument.
fn fastapi_app(facts: &Facts, directory: &str) -> Option<String> {
    let settings = requirements::tables(facts, directory);
    let mut usual = ["", "app/"]
        .into_iter()
        .flat_map(|it| ["main", "app", "api"].map(|name| format!("{it}{name}.py")));
    let named = settings["tool"]["fastapi"]["entrypoint"].as_str().map(str::to_owned);
    named.or_else(|| usual.find(|file| facts.has_file(format!("{directory}{file}"))))
}

/// The app that `target` names in `root`, or the usual one there.
fn from_target(
    facts: &Facts,
    root: &str,
    target: Option<&str>,
    arguments: &[&str],
    used: &[&str],
) -> Result<Server, String> {
    let found = python::detect_in(facts, root.to_owned(), target).ok().flatten();
    let Some((entry, _)) = found.filter(|(entry, _)| entry.app.is_some()) else {
        let name = skep_api::excerpt(target.unwrap_or("the project"));
        return Err(format!("no WSGI or ASGI app was found in {name}"));
    };
    Ok(Server::new(App::Python(entry), unused_options(arguments, used)))
}

fn unused_options(arguments: &[&str], used: &[&str]) -> Vec<String> {
    let mut names = launch::option_names(arguments.iter().copied());
    names.retain(|name| !is_among(REPLACED_OPTIONS, name) && !used.contains(&name.as_str()));
    names
}

/// Reads the arguments of one of the [`SERVERS`].
fn from_arguments(facts: &Facts, step: &Step, words: &[&str]) -> Result<Server, String> {
    let name = |at: usize| words[at].split('=').next().unwrap_or_default();
    let values = |options: &'static [&str]| {
        (0..words.len())
            .filter(move |at| options.contains(&name(*at)))
            .filter_map(|at| value(words, at))
    };
    let directory = match values(&DIRECTORY_OPTIONS[1..]).next() {
        Some(path) => launch::subdirectory(facts, &step.directory, path)?,
        None => step.directory.clone(),
    };
    // A task has one directory to work in and to import from, so it is the one with the app.
    let paths = values(&DIRECTORY_OPTIONS[..1]).flat_map(|list| list.split(','));
    let roots = paths.filter_map(|path| launch::subdirectory(facts, &directory, path).ok());
    let roots = Vec::from_iter(roots.chain([directory.clone()]));
    let is_value = |at: usize| {
        at > 0 && DIRECTORY_OPTIONS.iter().chain(&NAME_OPTIONS).any(|it| *it == words[at - 1])
    };
    let is_factory = words.iter().any(|word| FACTORY_OPTIONS.contains(word));
    let plain = (0..words.len()).filter(|at| !is_value(*at));
    let app = |word| roots.iter().find_map(|root| reference(facts, root, word, is_factory));
    let apps = plain.filter_map(|at| Some((at, app(words[at])?)));
    let Some((at, mut entry)) = apps.max_by_key(|(at, _)| words[*at].contains(':')) else {
        return Err(format!(
            "`{}` names no app of the project, as `MODULE:NAME` or `MODULE:FACTORY()`",
            step.program()
        ));
    };
    let others = [&words[..at], &words[at + 1..]].concat();
    let has_unused_path = roots.iter().any(|root| *root != directory && *root != entry.root);
    let mut used =
        [&DIRECTORY_OPTIONS[usize::from(has_unused_path)..], &FACTORY_OPTIONS, &["-e", "--env"]]
            .concat();
    entry.server.workers = number(words, WORKERS_OPTIONS, &mut used).filter(|count| *count > 0);
    if step.texts().iter().any(|word| word.ends_with("gunicorn")) {
        entry.server.timeout_seconds = number(words, TIMEOUT_OPTIONS, &mut used);
    }
    let mut server = Server::new(App::Python(entry), unused_options(&others, &used));
    let is_concurrent = |class: &&str| CONCURRENT_WSGI_CLASSES.iter().any(|it| class.contains(it));
    if let Some(class) = values(&["-k", "--worker-class"]).find(is_concurrent) {
        server.unused.push(format!("--worker-class {}", skep_api::excerpt(class)));
    }
    for (name, value) in values(&["-e", "--env"]).filter_map(|it| it.split_once('=')) {
        match value.contains('$') {
            true => server.unused.push(format!("{name}=")),
            false => server.variables.push((name.to_owned(), value.to_owned())),
        }
    }
    Ok(server)
}

/// The last value of an option, which counts as `used` if it is a number. A task reads
/// `WEB_CONCURRENCY` by itself.
fn number<'a>(words: &[&'a str], [long, short]: [&str; 2], used: &mut Vec<&'a str>) -> Option<u32> {
    let given = |at: usize| {
        let name = words[at].split('=').next()?;
        let attached = || name.strip_prefix(short).filter(|it| it.parse::<u32>().is_ok());
        Some((name, if [long, short].contains(&name) { value(words, at)? } else { attached()? }))
    };
    let (name, text) = (0..words.len()).rev().find_map(given)?;
    let number = text.parse().ok();
    let is_default = short == "-w" && text.trim_matches(['$', '{', '}']) == "WEB_CONCURRENCY";
    if number.is_some() || is_default {
        used.push(name);
    }
    number
}

/// The app that a word names as `MODULE[:NAME]`.
fn reference(facts: &Facts, root: &str, word: &str, is_factory: bool) -> Option<Entry> {
    // Hypercorn accepts the protocol as a prefix.
    let bare = word.strip_prefix("asgi:").or(word.strip_prefix("wsgi:"));
    let word = bare
        .filter(|rest| rest.split('(').next().is_some_and(|it| it.contains(':')))
        .unwrap_or(word);
    let (module, name) = word.split_once(':').unwrap_or((word, ""));
    let module = python::module_name(module);
    // The settings of a Django project are importable only from its own directory.
    let django = python::django_directory(facts).filter(|_| root.is_empty());
    let inner = django.and_then(|root| {
        let short = module.strip_prefix(&root.replace('/', "."));
        let is_outside = || python::module_file(facts, "", &module).is_some();
        let short = short.or((!is_outside()).then_some(&module))?;
        python::module_file(facts, &root, short).map(|_| (root, short.to_owned()))
    });
    let (root, module) = inner.unwrap_or((root.to_owned(), module.clone()));
    python::module_file(facts, &root, &module)?;
    let app = match name {
        "" => python::find_app(facts, &root, &module)?.0,
        _ if !python::is_app(name) || name.contains('$') => return None,
        _ if is_factory && !name.ends_with(')') => format!("{module}:{name}()"),
        _ => format!("{module}:{name}"),
    };
    Some(Entry::new(Some(app), root))
}

/// A task's command for a step, and the options that have no effect. `root` is the task's working
/// directory.
pub(super) fn command(
    facts: &Facts,
    root: &str,
    step: &Step,
) -> Result<(Vec<String>, Vec<String>), String> {
    let cannot = || format!("Skep cannot run `{}` in a Python image", step.shown());
    let Invocation { form, words, mut unused } = Invocation::of(step).ok_or_else(cannot)?;
    let (name, arguments) = (words[0], &words[1..]);
    let has_commands =
        name.ends_with("manage.py") || ["django", "django-admin", "flask"].contains(&name);
    let subcommand = arguments.first().copied().filter(|_| has_commands);
    let package = name.split('.').next().filter(|_| form == Form::Module);
    if let Some(program) =
        [Some(name), package, subcommand].into_iter().flatten().find(|it| NEED_THREADS.contains(it))
    {
        return Err(format!(
            "`{program}` needs child processes or parallel threads, which a task does not have"
        ));
    } else if SERVERS.contains(&name)
        || matches!(subcommand, Some("runserver"))
        || (name == "flask" && subcommand == Some("run"))
    {
        return Err("only `web` can serve HTTP".to_owned());
    } else if package == Some("pip") {
        return Err("a task cannot install packages; list them in requirements.txt".to_owned());
    }
    let file = launch::in_project(&step.directory, name);
    let start = match form {
        Form::Module => vec!["python".to_owned(), "-m".to_owned(), name.to_owned()],
        Form::Code => vec!["python".to_owned(), "-c".to_owned(), name.to_owned()],
        Form::File if !facts.has_file(&file) => {
            return Err(format!("{file} is not a file of the project"));
        }
        Form::File if root.is_empty() => vec!["python".to_owned(), file],
        Form::File => vec!["python".to_owned(), format!("/app/{file}")],
        Form::Script if requirements::has_script(facts, root, name) => vec![name.to_owned()],
        Form::Script => return Err(cannot()),
    };
    if !step.directory.is_empty() && step.directory != root {
        unused.push(format!("cd {}", step.directory));
    }
    Ok((start.into_iter().chain(arguments.iter().map(|it| (*it).to_owned())).collect(), unused))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_number_of_workers_counts_and_any_other_value_stays_unused() {
        for (line, expected, is_used) in [
            ("-w 4 app:app", Some(4), true),
            ("-w4 app:app", Some(4), true),
            ("--workers=2 app:app --workers 3", Some(3), true),
            ("--workers ${WEB_CONCURRENCY} app:app", None, true),
            ("--workers $(nproc) app:app", None, false),
            ("--worker-class sync app:app", None, false),
            ("app:app -w", None, false),
        ] {
            let (words, mut used) = (Vec::from_iter(line.split(' ')), Vec::new());
            assert_eq!(number(&words, WORKERS_OPTIONS, &mut used), expected, "{line}");
            assert_eq!(!used.is_empty(), is_used, "{line}");
        }
    }
}
