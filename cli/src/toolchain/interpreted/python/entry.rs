//! Finds a Python project's app. The first row that applies decides.
//!
//! | the project has | app |
//! |---|---|
//! | a target `MODULE:NAME` or `MODULE:FACTORY()` | that one |
//! | a target `MODULE` or `FILE.py` | the one in that file, if any |
//! | a `Procfile` whose `web` line has `MODULE:NAME` | that one |
//! | a usual file with `app`, `application` or a factory | the first; Django's `wsgi.py` comes first |
//! | other Python files, and nothing of another language | none: the image runs commands |
//!
//! If one subdirectory has Django's `manage.py`, and no app is outside it, the rows apply there.

use std::path::Path;
use std::{fmt, fs};

use crate::error::{CliError, CliResult};

const MODULES: [&str; 6] = ["wsgi", "asgi", "app", "main", "server", "application"];
const NAMES: [&str; 4] = ["application", "app", "create_app()", "make_app()"];
/// The directories on the interpreter's `sys.path`.
const ROOTS: [&str; 2] = ["", "src/"];
const EXTRAS: [&str; 4] = ["docs", "examples", "test", "tests"];
const OTHER_LANGUAGES: [&str; 4] = ["package.json", "Cargo.toml", "go.mod", "index.html"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) app: Option<String>,
    /// The working directory within the project: empty, or a name and a slash.
    pub(crate) root: String,
}

impl Entry {
    pub(crate) fn file(&self, project: &Path) -> Option<String> {
        let file = module_file(&project.join(&self.root), self.app.as_ref()?.split(':').next()?)?;
        Some(format!("{}{file}", self.root))
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.app {
            Some(app) if !self.root.is_empty() => write!(f, "Python app `{app}` in {}", self.root),
            Some(app) => write!(f, "Python app `{app}`"),
            None => f.write_str("Python scripts, with no WSGI or ASGI app"),
        }
    }
}

pub(crate) fn detect(project: &Path, entry: Option<&str>) -> CliResult<Option<Entry>> {
    let outer = detect_in(project, String::new(), entry);
    let Some(root) = django_directory(project) else { return outer };
    let file = outer.as_ref().ok().and_then(|found| found.as_ref()?.file(project));
    if file.is_some_and(|file| !file.starts_with(&root)) {
        return outer;
    }
    let entry = entry.map(|it| it.trim_start_matches("./").strip_prefix(&root).unwrap_or(it));
    match detect_in(project, root, entry) {
        Ok(Some(inner)) => Ok(Some(inner)),
        _ => outer,
    }
}

fn django_directory(project: &Path) -> Option<String> {
    let is_django = |name: &str| project.join(name).join("manage.py").is_file();
    let mut found = names(project);
    found.retain(|name| is_django(name) && !EXTRAS.contains(&name.as_str()));
    (found.len() == 1 && !is_django("")).then(|| format!("{}/", found[0]))
}

fn detect_in(top: &Path, root: String, entry: Option<&str>) -> CliResult<Option<Entry>> {
    let project = &top.join(&root);
    let is_python =
        names(project).iter().any(|name| name.ends_with(".py") || name == "pyproject.toml")
            && !OTHER_LANGUAGES.iter().any(|file| project.join(file).exists());
    let Some(target) = entry else {
        let app = from_procfile(top, project)
            .or_else(|| candidates(project).iter().find_map(|module| find_app(project, module)));
        return Ok((app.is_some() || is_python).then_some(Entry { app, root }));
    };
    let (file, name) = target.split_once(':').unwrap_or((target, ""));
    let module = file.trim_start_matches("./").trim_end_matches(".py").replace('/', ".");
    if source(project, &module).is_none() && !is_python && !file.ends_with(".py") {
        return Ok(None);
    }
    let app = match source(project, &module) {
        Some(_) if name.is_empty() => find_app(project, &module),
        Some(_) if is_name(name.trim_end_matches("()")) => Some(format!("{module}:{name}")),
        _ => {
            let message = format!("the target `{target}` is not an app or a file of this project");
            let hint = "write it like `main:app`, `shop:create_app()` or `job.py`";
            return Err(CliError::new(message).hint(hint));
        }
    };
    Ok(Some(Entry { app, root }))
}

fn from_procfile(top: &Path, project: &Path) -> Option<String> {
    let text = read_text(&top.join("Procfile")).or_else(|| read_text(&project.join("Procfile")))?;
    let command = text.lines().find_map(|line| line.strip_prefix("web:"))?;
    let app = command.split([' ', '"', '\'']).find(|word| {
        word.split_once(':').is_some_and(|(module, _)| source(project, module).is_some())
    })?;
    Some(if command.contains("--factory") { format!("{app}()") } else { app.to_owned() })
}

fn candidates(project: &Path) -> Vec<String> {
    let mut modules = Vec::from(MODULES.map(str::to_owned));
    for package in ROOTS.iter().flat_map(|root| names(&project.join(root))) {
        let is_extra = package == "src" || EXTRAS.contains(&package.as_str());
        if !is_extra && !package.contains('.') {
            modules.extend(MODULES.map(|module| format!("{package}.{module}")));
            modules.push(package);
        }
    }
    if project.join("manage.py").exists() {
        modules.sort_by_key(|module| !module.ends_with("wsgi"));
    }
    let scripts = names(project);
    modules.extend(
        scripts
            .iter()
            .filter_map(|name| name.strip_suffix(".py"))
            .filter(|name| !name.contains("test"))
            .map(str::to_owned),
    );
    modules
}

fn find_app(project: &Path, module: &str) -> Option<String> {
    let text = source(project, module)?;
    let is_bound = |name: &str| text.lines().any(|line| binds(line, name));
    let name = NAMES.into_iter().find(|name| is_bound(name.trim_end_matches("()")))?;
    Some(format!("{module}:{name}"))
}

/// Whether a line assigns, defines or imports `name` at the top level.
fn binds(line: &str, name: &str) -> bool {
    let line = line.split('#').next().unwrap_or(line);
    if let Some((_, items)) =
        line.strip_prefix("from ").and_then(|rest| rest.split_once(" import "))
    {
        return items.split(',').any(|item| item.split_whitespace().next_back() == Some(name));
    }
    match line.trim_start_matches("async ").strip_prefix("def ") {
        Some(function) => function.split('(').next() == Some(name),
        None => {
            line.strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with(['=', ':']))
        }
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '.')
}

fn source(project: &Path, module: &str) -> Option<String> {
    read_text(&project.join(module_file(project, module)?))
}

fn read_text(file: &Path) -> Option<String> {
    let bytes = fs::read(file).ok()?;
    Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

fn module_file(project: &Path, module: &str) -> Option<String> {
    if module.split('.').any(str::is_empty) {
        return None;
    }
    let path = module.replace('.', "/");
    let files = |root: &str| [format!("{root}{path}/__init__.py"), format!("{root}{path}.py")];
    ROOTS.into_iter().flat_map(files).find(|file| project.join(file).is_file())
}

/// A directory's entries, sorted.
pub(super) fn names(directory: &Path) -> Vec<String> {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let mut names: Vec<_> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_and_the_target_select_the_app() {
        for (files, target, expected) in [
            ("app.py>app = Flask()", None, "app:app"),
            ("app.py>\u{feff}from shop import app", None, "app:app"),
            ("Procfile>\u{feff}web: gunicorn w:api|w.py>", None, "w:api"),
            ("hello.py>async def app(scope):", None, "hello:app"),
            ("app/__init__.py>|app/main.py>app: Api = Api()", None, "app.main:app"),
            ("src/shop/__init__.py>def create_app():", None, "shop:create_app()"),
            ("wsgi.py>from shop import app as application", None, "wsgi:application"),
            ("manage.py>|app.py>app = 1|s/wsgi.py>application = 1", None, "s.wsgi:application"),
            ("Procfile>web: gunicorn -b :80 'w:api'|w.py>|app.py>app = 1", None, "w:api"),
            ("b/manage.py>|b/s/wsgi.py>application = 1", None, "s.wsgi:application"),
            ("b/manage.py>|b/s/asgi.py>", Some("s.asgi:application"), "s.asgi:application"),
            ("b/manage.py>|b/s/asgi.py>app = 1", Some("b/s/asgi.py"), "s.asgi:app"),
            ("b/manage.py>|b/s/wsgi.py>application = 1|app.py>app = 1", None, "app:app"),
            ("job.py>apple = 1\n  app = 1", None, "scripts"),
            ("job.py>|package.json>", None, "other"),
            ("job.py>|package.json>", Some("server.js"), "other"),
            ("job.py>|app.py>app = 1", Some("job.py"), "scripts"),
            ("a/b.py>", Some("a/b.py:make()"), "a.b:make()"),
            ("app.py>", Some("typo:app"), "error"),
            ("app.py>", Some("app:make(1)"), "error"),
        ] {
            let project = tempfile::tempdir().unwrap();
            for (name, text) in files.split('|').filter_map(|file| file.split_once('>')) {
                super::super::write(&project.path().join(name), text).unwrap();
            }
            let entry = detect(project.path(), target);
            let found = match &entry {
                Ok(Some(entry)) => entry.app.as_deref().unwrap_or("scripts"),
                Ok(None) => "other",
                Err(_) => "error",
            };
            assert_eq!(found, expected, "{files}");
        }
    }
}
