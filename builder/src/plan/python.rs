//! Finds a Python project's app. The first row that applies decides.
//!
//! | the project has | app |
//! |---|---|
//! | a target `MODULE:NAME` or `MODULE:FACTORY()` | that one |
//! | a target `MODULE` or `FILE.py` | the one in that file, if any |
//! | a target that is a command line | the one that the program serves |
//! | a usual file with `app`, `application` or a factory | the first; Django's `wsgi.py` comes first |
//! | a usual file or a script of its own that starts a server | the one that it serves |
//! | only one such app, deeper in its packages | that one |
//! | other Python files, and nothing of another language | none: the image runs commands |
//!
//! [`python_program`] decides whether an app that was found needs the program around it.
//!
//! If one subdirectory has Django's `manage.py`, and no app is outside it, the rows apply there.

use std::fmt;
use std::path::Path;

use skep_api::OrderBy;

use super::kind::App;
use super::{launch, processes, python_program, requirements};
use crate::diagnostics::{Error, Origin, Result};
use crate::facts::Facts;
use crate::formats::python::binds;

pub(super) const MODULES: [&str; 6] = ["wsgi", "asgi", "app", "main", "server", "application"];
const NAMES: [&str; 4] = ["application", "app", "create_app()", "make_app()"];
/// The directories on the interpreter's `sys.path`.
const ROOTS: [&str; 2] = ["", "src/"];
const EXTRAS: [&str; 4] = ["docs", "examples", "test", "tests"];
/// The modules that Python no longer has, and for which `adaptations.py` knows a package.
const REMOVED: &str = "asynchat asyncore cgi distutils imghdr imp pipes pkg_resources telnetlib";
/// With these, a program starts a server that `skep/launch.py` replaces.
const SERVER_CALLS: [&str; 9] = [
    "app().run(",
    "app.run(",
    "application.run(",
    "make_server(",
    "run_simple(",
    "serve(app",
    "uvicorn.Server(",
    "uvicorn.run(",
    "waitress.serve(",
];
/// It may be a bot, whose `app.run()` serves nothing.
const SERVER_PACKAGES: [&str; 7] =
    ["bottle", "flask", "hypercorn", "uvicorn", "waitress", "werkzeug", "wsgiref"];
const OTHER_LANGUAGES: [&str; 4] = ["package.json", "Cargo.toml", "go.mod", "index.html"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) app: Option<String>,
    /// A command that creates the app and starts a server. `app` is served only if that fails.
    pub(crate) launcher: Vec<String>,
    /// Whether `app` is incomplete without the launcher, and so is never served in its place.
    pub(crate) needs_launcher: bool,
    /// The working directory within the project: empty, or a path and a slash.
    pub(crate) root: String,
    pub(crate) server: ServerOptions,
}

/// What a server's command line asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerOptions {
    pub(crate) workers: Option<u32>,
    pub(crate) timeout_seconds: Option<u32>,
    /// When Django serves its static files: `debug` or `always`.
    pub(crate) static_files: Option<&'static str>,
}

impl Entry {
    pub(super) fn new(app: Option<String>, root: String) -> Self {
        let server = ServerOptions::default();
        Self { app, launcher: Vec::new(), needs_launcher: false, root, server }
    }

    /// The app's file, relative to the project.
    pub(super) fn file(&self, facts: &Facts) -> Option<String> {
        module_file(facts, &self.root, self.app.as_ref()?.split(':').next()?)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.app.as_ref().filter(|_| !self.needs_launcher) {
            Some(app) if !self.root.is_empty() => write!(f, "Python app `{app}` in {}", self.root),
            Some(app) => write!(f, "Python app `{app}`"),
            None if !self.launcher.is_empty() => {
                let words = self.launcher.iter().take_while(|word| !word.starts_with("--"));
                let words = Vec::from_iter(words.map(String::as_str).take(3));
                write!(f, "Python app that `{}` serves", words.join(" "))
            }
            None => f.write_str("Python scripts, with no WSGI or ASGI app"),
        }
    }
}

pub(super) fn detect(facts: &Facts, entry: Option<&str>) -> Result<Option<(Entry, Origin)>> {
    if let Some(launched) = entry.and_then(|line| command_line(facts, line)) {
        return Ok(Some((launched, Origin::Target)));
    }
    let found = in_any_directory(facts, entry)?;
    Ok(found.map(|(found, origin)| (python_program::complete(facts, found, entry), origin)))
}

fn in_any_directory(facts: &Facts, entry: Option<&str>) -> Result<Option<(Entry, Origin)>> {
    let outer = detect_in(facts, String::new(), entry);
    let Some(root) = django_directory(facts) else { return outer };
    let file = outer.as_ref().ok().and_then(|found| found.as_ref()?.0.file(facts));
    if file.is_some_and(|file| !file.starts_with(&root)) {
        return outer;
    }
    let entry = entry.map(|it| it.trim_start_matches("./").strip_prefix(&root).unwrap_or(it));
    match detect_in(facts, root, entry) {
        Ok(Some(inner)) => Ok(Some(inner)),
        _ => outer,
    }
}

/// The app of a target that is a server's command line, or a script of the project.
fn command_line(facts: &Facts, line: &str) -> Option<Entry> {
    let is_script = requirements::own_scripts(facts, "").contains_key(line)
        && module_file(facts, "", line).is_none_or(|_| find_app(facts, "", line).is_none());
    let is_line = line.split([':', '(']).next()?.contains(' ') && !facts.has_file(line);
    let server = (is_script || is_line).then(|| launch::server(facts, "", line))?.ok()?;
    let is_plain = launch::steps(facts, "", line).is_ok_and(|steps| steps.len() == 1)
        && !server.unused.iter().any(|it| processes::is_guard(it));
    match server.app {
        App::Python(entry) if is_plain && server.variables.is_empty() => Some(entry),
        _ => None,
    }
}

/// Flask's apps often have a `manage.py` too.
pub(super) fn has_django(facts: &Facts, root: &str) -> bool {
    let file = format!("{root}manage.py");
    let text = facts.text(&file).unwrap_or_default().to_lowercase();
    facts.has_file(file) && (text.trim().is_empty() || text.contains("django"))
}

/// Whether Django's settings may have `STATIC_ROOT`. Heroku's package sets it.
pub(super) fn has_static_root(facts: &Facts, root: &str) -> bool {
    let sets = |text: String| text.contains("STATIC_ROOT") || text.contains("heroku.settings(");
    has_django(facts, root) && sources(facts).any(sets)
}

/// The removed modules that the project's code needs. An import that is not indented has no fallback.
pub(super) fn removed_imports(facts: &Facts, root: &str) -> Vec<&'static str> {
    let paths = source_paths(facts).filter(|path| !path.ends_with("setup.py"));
    let texts: Vec<String> = paths.filter_map(|path| facts.text(path)).collect();
    let imported: Vec<&str> =
        texts.iter().flat_map(|text| text.lines()).filter_map(imported_package).collect();
    let is_missing = |name: &str| module_file(facts, root, name).is_none();
    REMOVED.split(' ').filter(|name| imported.contains(name) && is_missing(name)).collect()
}

fn imported_package(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("import ").or_else(|| line.strip_prefix("from "))?;
    rest.split([' ', '.', ',', ';', '#']).next()
}

/// The text of each Python file, except tests and examples.
pub(super) fn sources(facts: &Facts) -> impl Iterator<Item = String> {
    source_paths(facts).filter_map(|path| facts.text(path))
}

pub(super) fn source_paths(facts: &Facts) -> impl Iterator<Item = &Path> {
    let is_extra = |path: &Path| {
        let mut names = path.iter().filter_map(|name| name.to_str());
        names.any(|it| EXTRAS.contains(&it.trim_end_matches(".py")) || it.starts_with("test_"))
    };
    let code = facts.paths().filter(|path| path.extension().is_some_and(|end| end == "py"));
    code.filter(move |path| !is_extra(path))
}

pub(super) fn starts_server(facts: &Facts, file: &str) -> bool {
    let text = facts.text(file).unwrap_or_default();
    has_server_call(&text) && SERVER_PACKAGES.iter().any(|name| text.contains(name))
}

pub(super) fn has_server_package(facts: &Facts) -> bool {
    sources(facts).any(|text| SERVER_PACKAGES.iter().any(|name| text.contains(name)))
}

pub(super) fn has_server_call(text: &str) -> bool {
    SERVER_CALLS.iter().any(|call| text.contains(call))
}

/// The command of a usual file, or of the project's only script, that starts a server.
fn usual_launcher(facts: &Facts, root: &str) -> Option<Vec<String>> {
    let mut files = MODULES.iter().chain(&["run"]).map(|name| format!("{name}.py"));
    if let Some(file) = files.find(|file| starts_server(facts, &format!("{root}{file}"))) {
        return Some(vec!["python".to_owned(), file]);
    }
    let mut scripts = requirements::own_scripts(facts, root);
    let (name, function) = scripts.pop_first().filter(|_| scripts.is_empty())?;
    let file = module_file(facts, root, function.split(':').next()?)?;
    starts_server(facts, &file).then(|| vec![name])
}

/// The only subdirectory with `manage.py`, and a slash, unless the project has that file itself.
pub(super) fn django_directory(facts: &Facts) -> Option<String> {
    let mut found = facts.names("");
    found.retain(|name| facts.has_file(format!("{name}/manage.py")) && !EXTRAS.contains(name));
    // Another framework's `manage.py` in a package is one of its modules.
    found.retain(|name| {
        let has = |file: &str| facts.has_file(format!("{name}/{file}"));
        has_django(facts, &format!("{name}/")) || !has("__init__.py") || has("requirements.txt")
    });
    (found.len() == 1 && !facts.has_file("manage.py")).then(|| format!("{}/", found[0]))
}

pub(super) fn detect_in(
    facts: &Facts,
    root: String,
    entry: Option<&str>,
) -> Result<Option<(Entry, Origin)>> {
    let names = facts.names(&root);
    let sign = names.iter().find(|name| name.ends_with(".py") || **name == "pyproject.toml");
    let sign = sign.filter(|_| !OTHER_LANGUAGES.iter().any(|file| names.contains(file)));
    let Some(target) = entry else {
        let found = candidates(facts, &root).iter().find_map(|it| find_app(facts, &root, it));
        let is_last_resort = sign.is_some() && usual_launcher(facts, &root).is_none();
        let found = found.or_else(|| is_last_resort.then(|| only_deep_app(facts, &root))?);
        let found = found.map(|(app, origin)| (Some(app), origin));
        let found = found.or_else(|| Some((None, Origin::file(format!("{root}{}", sign?)))));
        return Ok(found.map(|(app, origin)| {
            let launcher = app.is_none().then(|| usual_launcher(facts, &root)).flatten();
            (Entry { launcher: launcher.unwrap_or_default(), ..Entry::new(app, root) }, origin)
        }));
    };
    let (file, name) = target.split_once(':').unwrap_or((target, ""));
    let module = module_name(file);
    let exists = module_file(facts, &root, &module).is_some();
    if !exists && sign.is_none() && !file.ends_with(".py") {
        return Ok(None);
    }
    let script = module_file(facts, &root, &module).filter(|it| starts_server(facts, it));
    let app = match exists {
        true if name.is_empty() => find_app(facts, &root, &module).map(|(app, _)| app),
        true if is_app(name) => Some(format!("{module}:{name}")),
        _ => {
            let message = format!("the target `{target}` is not an app or a file of this project");
            let hint = "write it like `main:app`, `shop:create_app()` or `job.py`";
            return Err(Error::new(message).hint(hint));
        }
    };
    let script = script.filter(|_| app.is_none());
    let launcher = script.map(|file| vec!["python".to_owned(), format!("/app/{file}")]);
    let entry = Entry { launcher: launcher.unwrap_or_default(), ..Entry::new(app, root) };
    Ok(Some((entry, Origin::Target)))
}

/// The project's only app in a usual file at any depth.
fn only_deep_app(facts: &Facts, root: &str) -> Option<(String, Origin)> {
    let files = source_paths(facts).filter_map(|it| it.to_str()?.strip_prefix(root));
    let modules = files.map(|file| module_name(file.strip_prefix("src/").unwrap_or(file)));
    let usual = modules.filter(|it| it.rsplit('.').next().is_some_and(|it| MODULES.contains(&it)));
    let mut apps = usual.filter_map(|module| find_app(facts, root, &module));
    apps.next().filter(|_| apps.next().is_none())
}

fn candidates(facts: &Facts, root: &str) -> Vec<String> {
    let mut modules = Vec::from(MODULES.map(str::to_owned));
    for package in ROOTS.iter().flat_map(|below| facts.names(format!("{root}{below}"))) {
        if package != "src" && !EXTRAS.contains(&package) && !package.contains('.') {
            modules.extend(MODULES.map(|module| format!("{package}.{module}")));
            modules.push(package.to_owned());
        }
    }
    if has_django(facts, root) {
        modules.order_by_key(|module| !module.ends_with("wsgi"));
    }
    let scripts = facts.names(root).into_iter().filter_map(|name| name.strip_suffix(".py"));
    modules.extend(scripts.filter(|name| !name.contains("test")).map(str::to_owned));
    modules
}

/// The build target of each app under a usual name, and of each top-level program that may serve one.
pub(super) fn targets(facts: &Facts, root: &str) -> Vec<String> {
    let modules = candidates(facts, root);
    let apps = modules.iter().filter_map(|module| Some(find_app(facts, root, module)?.0));
    let mut programs = facts.names(root);
    programs.retain(|name| name.ends_with(".py") && starts_server(facts, &format!("{root}{name}")));
    let programs = programs.into_iter().map(|name| format!("python {root}{name}"));
    apps.chain(programs).chain(requirements::own_scripts(facts, "").into_keys()).collect()
}

/// `MODULE:NAME` for the app that a module defines under a usual name.
pub(super) fn find_app(facts: &Facts, root: &str, module: &str) -> Option<(String, Origin)> {
    let file = module_file(facts, root, module)?;
    let text = facts.text(&file)?;
    NAMES.into_iter().find_map(|name| {
        let index = text.lines().position(|line| binds(line, name.trim_end_matches("()")))?;
        Some((format!("{module}:{name}"), Origin::line(&file, index + 1)))
    })
}

/// Whether a text is a name, or a call of one. The interpreter checks that the arguments are literals.
pub(super) fn is_app(text: &str) -> bool {
    let call = text.strip_suffix(')').and_then(|text| text.split_once('('));
    let text = call.map_or(text, |(name, _)| name);
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '.')
}

/// Also accepts a file's path.
pub(super) fn module_name(text: &str) -> String {
    text.trim_start_matches("./").trim_end_matches(".py").replace('/', ".")
}

/// The file that the interpreter imports with `root` as its working directory.
pub(super) fn module_file(facts: &Facts, root: &str, module: &str) -> Option<String> {
    if module.split('.').any(str::is_empty) {
        return None;
    }
    let path = module.replace('.', "/");
    let files = |below: &str| {
        [format!("{root}{below}{path}/__init__.py"), format!("{root}{below}{path}.py")]
    };
    ROOTS.into_iter().flat_map(files).find(|file| facts.has_file(file))
}
