//! Finds the file that decides a Python project's dependencies.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::diagnostics::{Error, Origin, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::document::Document;

/// What a Dockerfile installs with pip, unless that is requirements.txt.
pub(super) const OF_DOCKERFILE: &str = "Dockerfile.requirements.txt";
/// The groups and extras that a Dockerfile installs with another tool, for `groups.py`.
pub(crate) const GROUPS: &str = "Dockerfile.groups.txt";
/// The first that declares dependencies is used.
const MANIFESTS: [&str; 18] = [
    OF_DOCKERFILE,
    "requirements.txt",
    "uv.lock",
    "requirements/production.txt",
    "requirements/prod.txt",
    "requirements-production.txt",
    "requirements-prod.txt",
    "poetry.lock",
    "pdm.lock",
    "Pipfile.lock",
    "pylock.toml",
    PYPROJECT,
    "setup.cfg",
    "setup.py",
    "requirements/requirements.txt",
    "requirements/base.txt",
    "requirements/common.txt",
    "requirements.in",
];
pub(crate) const LOCKS: [&str; 5] =
    ["uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock", "pylock.toml"];
const PYPROJECT: &str = "pyproject.toml";
/// Each with the command that makes it usable.
const OTHER_FORMATS: [(&str, &str); 2] = [
    ("Pipfile", "pipenv lock"),
    ("environment.yml", "pip list --format=freeze > requirements.txt"),
];
/// A requirements file with one of these in its name is for the developer's machine.
const TOOL_WORDS: [&str; 4] = ["dev", "doc", "lint", "test"];
/// Scripts, and the packages of other names that bring them.
const SCRIPTS: [(&str, &str); 4] = [
    ("alembic", "flask-migrate"),
    ("django-admin", "django"),
    ("pybabel", "flask-babel"),
    ("yoyo", "yoyo-migrations"),
];
/// A manifest may mention these, but a command that starts with one means the system's program.
const SYSTEM_PROGRAMS: [&str; 8] = ["bash", "make", "node", "npm", "pip", "sh", "source", "yarn"];

pub(crate) struct Requirements {
    /// In the project: empty, or a path and a slash.
    pub(crate) directory: String,
    pub(crate) manifest: Option<String>,
    /// Used, with a warning, if the versions of another tool's lock file cannot be installed.
    pub(crate) fallback: Option<String>,
}

impl Requirements {
    /// Looks in the app's directory `root`, and then in the project's.
    pub(super) fn of(facts: &Facts, root: &str, report: &mut Report) -> Result<Self> {
        let (directory, found) = match find(facts, root)? {
            found if found.is_empty() => ("", find(facts, "")?),
            found => (root, found),
        };
        let manifest = found.first().cloned();
        let origin = |name: &str| Origin::file(format!("{directory}{name}"));
        let Some(name) = found.first() else {
            report.choose("packages", "none", &Origin::Default);
            return Ok(Self { directory: String::new(), manifest, fallback: None });
        };
        report.choose("packages", format!("from {name}"), &origin(name));
        for lock in found[1..].iter().filter(|other| LOCKS.contains(&other.as_str())) {
            report.warn(&origin(lock), warnings::second_python_lock(name));
        }
        if let Some(missing) = missing_from_lock(facts, directory, name) {
            report.warn(&origin(name), warnings::incomplete_lock(missing));
        }
        let fallback = found.iter().find(|other| !LOCKS.contains(&other.as_str())).cloned();
        let fallback = fallback.filter(|_| LOCKS[1..].contains(&name.as_str()));
        Ok(Self { directory: directory.to_owned(), manifest, fallback })
    }
}

/// Fails if the project has dependencies only in a format that Skep cannot install, or in several lists.
fn find(facts: &Facts, directory: &str) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for name in MANIFESTS.into_iter().filter(|name| facts.has_file(format!("{directory}{name}"))) {
        match declares_dependencies(facts, directory, name) {
            Ok(true) => found.push(name.to_owned()),
            Err(error) if found.is_empty() => return Err(error),
            _ => {}
        }
    }
    if !found.is_empty() {
        return Ok(found);
    }
    let names = facts.names(directory);
    if let Some((name, command)) = OTHER_FORMATS.iter().find(|(name, _)| names.contains(name)) {
        return Err(Error::new(format!("Skep cannot install the dependencies in {name}"))
            .hint(format!("run `{command}`")));
    }
    let mut others = requirements_files(facts, directory);
    others.retain(|name| !TOOL_WORDS.iter().any(|word| name.contains(word)));
    let [first, second, ..] = &others[..] else { return Ok(others) };
    let hint =
        format!("create requirements.txt with the line `-r {first}`, or empty to install nothing");
    Err(Error::new(format!("the project has {first} and {second}, but no requirements.txt"))
        .hint(hint))
}

fn requirements_files(facts: &Facts, directory: &str) -> Vec<String> {
    let nested = facts.names(format!("{directory}requirements"));
    let nested = nested.into_iter().map(|name| format!("requirements/{name}"));
    let all = facts.names(directory).into_iter().map(str::to_owned).chain(nested);
    let is_list = |name: &String| {
        (name.ends_with(".txt") || name.ends_with(".in") || name == "requirements")
            && facts.has_file(format!("{directory}{name}"))
    };
    all.filter(|name| name.to_lowercase().contains("requirement") && is_list(name)).collect()
}

fn declares_dependencies(facts: &Facts, directory: &str, name: &str) -> Result<bool> {
    let path = format!("{directory}{name}");
    let text = || facts.required_text(&path).map(Option::unwrap_or_default);
    match name {
        "setup.cfg" | "setup.py" => Ok(text()?.contains("install_requires")),
        "poetry.lock" | "pdm.lock" => Ok(facts.has_file(format!("{directory}{PYPROJECT}"))),
        PYPROJECT => {
            let tables = Document::parse(&path, &text()?)
                .map_err(|it| Error::new(format!("{} is not valid: {}", it.origin, it.reason)))?
                .value;
            let has_entries =
                |it: &Value| !it.is_null() && !it.as_array().is_some_and(Vec::is_empty);
            let mut dynamic = tables["project"]["dynamic"].as_array().into_iter().flatten();
            Ok(has_entries(&tables["project"]["dependencies"])
                || has_entries(&tables["tool"]["poetry"]["dependencies"])
                || dynamic.any(|key| key == "dependencies"))
        }
        _ => Ok(true),
    }
}

/// A dependency that was added after uv, PDM or Pipenv wrote the lock file. Poetry checks that itself.
fn missing_from_lock(facts: &Facts, directory: &str, lock: &str) -> Option<String> {
    let read =
        |name: &str| toml::from_str::<Value>(&facts.text(format!("{directory}{name}"))?).ok();
    if lock == "Pipfile.lock" {
        let locked: Value =
            serde_json::from_str(&facts.text(format!("{directory}{lock}"))?).ok()?;
        let names = |table: &Value| {
            BTreeSet::from_iter(
                table.as_object().into_iter().flatten().flat_map(|it| package_names(it.0)),
            )
        };
        return names(&read("Pipfile")?["packages"])
            .difference(&names(&locked["default"]))
            .next()
            .cloned();
    }
    let locked = read(Some(lock).filter(|it| ["uv.lock", "pdm.lock"].contains(it))?)?;
    let packages = locked["package"].as_array()?.iter().filter_map(|it| it["name"].as_str());
    let packages = BTreeSet::from_iter(packages.flat_map(package_names));
    let project = read(PYPROJECT)?;
    let wanted = project["project"]["dependencies"].as_array()?.iter().filter_map(Value::as_str);
    // One with a marker may apply to no supported platform.
    let mut names = wanted.filter(|it| !it.contains(';')).filter_map(|it| package_names(it).next());
    names.find(|name| !packages.contains(name))
}

/// The words of a text that could be packages' names, normalised.
pub(super) fn package_names(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"-_.".contains(it));
    words.filter(|word| !word.is_empty()).map(|word| word.to_lowercase().replace(['_', '.'], "-"))
}

/// Whether the project or a dependency probably has the console script `name`.
pub(super) fn has_script(facts: &Facts, root: &str, name: &str) -> bool {
    let others = SCRIPTS.iter().filter(|(script, _)| *script == name).map(|it| it.1.to_owned());
    let wanted = Vec::from_iter(package_names(name).chain(others));
    let mentions = |directory: &str| {
        let files =
            MANIFESTS.map(str::to_owned).into_iter().chain(requirements_files(facts, directory));
        let mut texts = files.filter_map(|file| facts.text(format!("{directory}{file}")));
        texts.any(|text| package_names(&text).any(|word| wanted.contains(&word)))
    };
    !SYSTEM_PROGRAMS.contains(&name)
        && ([root, ""].into_iter().any(mentions) || own_scripts(facts, root).contains_key(name))
}

/// The directories in which `steps/skep_project.py` looks for the project's package.
fn package_directories(root: &str) -> [&str; 3] {
    [root, "", "src/"]
}

pub(super) fn tables(facts: &Facts, directory: &str) -> Value {
    toml::from_str(&facts.text(format!("{directory}{PYPROJECT}")).unwrap_or_default())
        .unwrap_or_default()
}

pub(super) fn has_metadata(facts: &Facts, root: &str) -> bool {
    package_directories(root).into_iter().any(|directory| {
        let tables = tables(facts, directory);
        [&tables["project"], &tables["tool"]["poetry"]].iter().any(|it| it["name"].is_string())
            || facts.has_file(format!("{directory}setup.py"))
            || facts
                .text(format!("{directory}setup.cfg"))
                .is_some_and(|it| it.contains("[metadata]"))
    })
}

/// The project's console scripts, each with its `MODULE:FUNCTION`.
pub(super) fn own_scripts(facts: &Facts, root: &str) -> BTreeMap<String, String> {
    let mut scripts = BTreeMap::new();
    for directory in package_directories(root) {
        let tables = tables(facts, directory);
        let listed = [&tables["project"], &tables["tool"]["poetry"]].map(|it| &it["scripts"]);
        for (name, function) in listed.into_iter().filter_map(Value::as_object).flatten() {
            scripts.insert(name.clone(), function.as_str().unwrap_or_default().to_owned());
        }
        for file in ["setup.cfg", "setup.py"] {
            let text = facts.text(format!("{directory}{file}")).unwrap_or_default();
            let list = text.split_once("console_scripts").unwrap_or_default().1;
            let items = list.split(']').next().unwrap_or_default().split(['"', '\'', '\n']);
            let pairs = items.filter_map(|it| it.split_once('=')).filter(|it| it.1.contains(':'));
            scripts.extend(pairs.map(|(name, it)| (name.trim().to_owned(), it.trim().to_owned())));
        }
    }
    scripts
}
