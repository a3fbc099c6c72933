//! Finds the file that declares a Python project's dependencies, and notices when they change.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::entry::names;
use crate::error::{CliError, CliResult};
use crate::toolchain::inputs::normalized;

/// The first that declares dependencies is used.
const MANIFESTS: [&str; 13] = [
    "requirements.txt",
    "uv.lock",
    "requirements/production.txt",
    "requirements/prod.txt",
    "requirements-production.txt",
    "requirements-prod.txt",
    "pyproject.toml",
    "setup.cfg",
    "setup.py",
    "requirements/requirements.txt",
    "requirements/base.txt",
    "requirements/common.txt",
    "requirements.in",
];
/// Each with the command that prints it as a requirements file.
const OTHER_FORMATS: [(&str, &str); 3] = [
    ("Pipfile", "pipenv requirements"),
    ("environment.yml", "pip list --format=freeze"),
    ("pylock.toml", "pip freeze"),
];
/// A requirements file with one of these in its name is for the developer's machine.
const TOOL_WORDS: [&str; 4] = ["dev", "doc", "lint", "test"];

/// Fails if the project has dependencies only in a file that would not be installed.
pub(super) fn find(project: &Path) -> CliResult<Option<&'static str>> {
    for name in MANIFESTS {
        let file = project.join(name);
        if file.is_file() && declares_dependencies(&file)? {
            return Ok(Some(name));
        }
    }
    if let Some((name, command)) =
        OTHER_FORMATS.iter().find(|(name, _)| project.join(name).exists())
    {
        return Err(CliError::new(format!("Skep cannot install the dependencies in {name}"))
            .hint(format!("run `{command} > requirements.txt`")));
    }
    let nested =
        names(&project.join("requirements")).into_iter().map(|name| format!("requirements/{name}"));
    let other = names(project).into_iter().chain(nested).find(|name| {
        name.to_lowercase().contains("requirement")
            && (name.ends_with(".txt") || name.ends_with(".in"))
            && !TOOL_WORDS.iter().any(|word| name.contains(word))
    });
    other.map_or(Ok(None), |name| {
        Err(CliError::new(format!("the project has {name}, but no requirements.txt")).hint(
            format!(
                "create requirements.txt with the line `-r {name}`, or empty to install nothing"
            ),
        ))
    })
}

fn declares_dependencies(file: &Path) -> CliResult<bool> {
    let text = || crate::toolchain::read(file).map(|bytes| decode(&bytes));
    if file.with_extension("").ends_with("setup") {
        return Ok(text()?.contains("install_requires"));
    } else if !file.ends_with("pyproject.toml") {
        return Ok(true);
    }
    let tables: Value = toml::from_str(&text()?)
        .map_err(|error| CliError::new(format!("{} is not valid: {error}", file.display())))?;
    let has_entries =
        |value: &Value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty);
    let mut dynamic = tables["project"]["dynamic"].as_array().into_iter().flatten();
    Ok(has_entries(&tables["project"]["dependencies"])
        || has_entries(&tables["tool"]["poetry"]["dependencies"])
        || dynamic.any(|key| key == "dependencies"))
}

/// PowerShell writes the output of `pip freeze` in UTF-16.
fn decode(bytes: &[u8]) -> String {
    skep_api::decode_text(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned())
}

/// Hashes the manifests, and the files and local packages that they refer to.
pub(super) fn cache_key(
    project: &Path,
    manifest: Option<&str>,
    settings: &str,
) -> CliResult<String> {
    let mut hash = Sha256::new();
    hash.update(settings);
    let shared = ["poetry.lock", "pyproject.toml", "setup.cfg", "setup.py", "uv.lock", "uv.toml"];
    let mut pending: Vec<PathBuf> =
        manifest.into_iter().chain(shared).map(|name| project.join(name)).collect();
    // The project's own sources are in another layer.
    let mut seen = BTreeSet::from([project.canonicalize()?]);
    while let Some(path) = pending.pop() {
        if !path.canonicalize().is_ok_and(|path| seen.insert(path)) {
            continue;
        }
        if path.is_dir() {
            let walk = ignore::Walk::new(&path).flatten().map(ignore::DirEntry::into_path);
            pending.extend(walk.filter(|file| file.is_file()).collect::<BTreeSet<_>>());
            continue;
        }
        let bytes = fs::read(&path).map_err(|error| CliError::io("read", &path, &error))?;
        hash.update(path.strip_prefix(project).unwrap_or(&path).as_os_str().as_encoded_bytes());
        hash.update(Sha256::digest(&bytes));
        let directory = path.parent().unwrap_or(project);
        let text = decode(&bytes).replace("\\\n", "");
        let named: Vec<&str> = match path.extension().and_then(|extension| extension.to_str()) {
            Some("txt" | "in" | "pip") => {
                for (name, _) in text.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
                    hash.update(Sha256::digest(std::env::var(name).unwrap_or_default()));
                }
                text.lines().filter_map(local_path).collect()
            }
            Some("lock") => text.lines().filter_map(locked_path).collect(),
            Some("toml" | "cfg") => declared_paths(&text),
            _ if path.ends_with("setup.py") => declared_paths(&text),
            _ => Vec::new(),
        };
        // An included file is relative to this one, and a package to the project.
        let named = named.into_iter().flat_map(|to| [directory.join(to), project.join(to)]);
        pending.extend(named.filter(|to| !project.starts_with(normalized(to))));
    }
    Ok(hash.finalize()[..16].iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}")))
}

/// The path in a line of a requirements file.
fn local_path(line: &str) -> Option<&str> {
    let line = line.split('#').next()?.trim();
    let options =
        ["--requirement", "--constraint", "--editable", "--find-links", "-r", "-c", "-e", "-f"];
    let value = options.into_iter().find_map(|option| line.strip_prefix(option));
    let value = value.or_else(|| line.split_once("file:").map(|(_, path)| path));
    let path = value
        .unwrap_or(line)
        .trim_start_matches([' ', '\t', '='])
        .split([' ', '\t', '[', ';'])
        .next()?;
    (value.is_some()
        || path.contains('/')
        || [".whl", ".tar.gz", ".zip"].iter().any(|end| path.ends_with(end)))
    .then_some(path)
}

/// The requirements files and local packages in a project's metadata.
fn declared_paths(text: &str) -> Vec<&str> {
    let words = text.split(['"', '\'', ' ', ',', '\n']);
    let files = words.filter_map(|word| {
        word.strip_prefix("file:")
            .or((word.ends_with(".txt") || word.ends_with(".in")).then_some(word))
    });
    let tables = text.lines().filter_map(|line| line.split_once('{')?.1.split_once("path"));
    files.chain(tables.filter_map(|(_, rest)| rest.split(['"', '\'']).nth(1))).collect()
}

/// The source of a package in `uv.lock`, which may be a path.
fn locked_path(line: &str) -> Option<&str> {
    line.strip_prefix("source = {")?.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::super::write;
    use super::*;

    #[test]
    fn dependencies_are_installed_or_refused() {
        for (files, expected) in [
            ("requirements/base.txt>|requirements/production.txt>", "requirements/production.txt"),
            ("pyproject.toml># No dependencies|requirements/base.txt>", "requirements/base.txt"),
            ("pyproject.toml>project.dynamic = ['dependencies']", "pyproject.toml"),
            ("pyproject.toml>[tool.poetry.dependencies]", "pyproject.toml"),
            ("setup.cfg>[flake8]|setup.py>setup(install_requires=[])", "setup.py"),
            ("requirements-dev.txt>", "none"),
            ("requirements/web.txt>", "error"),
            ("pyproject.toml>[project", "error"),
            ("Pipfile>", "error"),
        ] {
            let project = tempfile::tempdir().unwrap();
            for (name, text) in files.split('|').filter_map(|file| file.split_once('>')) {
                write(&project.path().join(name), text).unwrap();
            }
            let found = find(project.path()).map_or("error", |name| name.unwrap_or("none"));
            assert_eq!(found, expected, "{files}");
        }
    }

    #[test]
    fn only_a_change_of_dependencies_changes_the_key() {
        let project = tempfile::tempdir().unwrap();
        let key = || cache_key(project.path(), Some("requirements.txt"), "").unwrap();
        for (file, text, changes) in [
            ("requirements.txt", "-r more/base.txt # all\n-e .\n./lib[extra]\nshop", true),
            ("more/base.txt", "flask\n-r ../requirements.txt", true),
            ("lib/code.py", "", true),
            ("app.py", "", false),
            ("shop/views.py", "", false),
            ("uv.lock", "source = { editable = \"shop\" }", true),
            ("shop/views.py", "edited", true),
            ("more/base.txt", "-f \\\n wheels", true),
            ("wheels/a.whl", "", true),
            ("pyproject.toml", "a = { file = ['deps.txt'] }\nb = { path = 'b' }", true),
            ("deps.txt", "flask", true),
            ("b/code.py", "", true),
        ] {
            let before = key();
            write(&project.path().join(file), text).unwrap();
            assert_eq!(key() != before, changes, "{file}");
        }
    }
}
