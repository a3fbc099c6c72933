//! Notices when a Python project's dependencies change.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::diagnostics::{Error, Result};
use crate::formats::{decode, digest_of, normalized};
use crate::plan::requirements::{GROUPS, LOCKS};

/// With these, pip and uv name an index, or a file that may.
const INDEX_VARIABLES: [&str; 13] = [
    "PIP_CONFIG_FILE",
    "PIP_EXTRA_INDEX_URL",
    "PIP_FIND_LINKS",
    "PIP_INDEX_URL",
    "PIP_NO_INDEX",
    "UV_CONFIG_FILE",
    "UV_DEFAULT_INDEX",
    "UV_EXCLUDE_NEWER",
    "UV_EXTRA_INDEX_URL",
    "UV_FIND_LINKS",
    "UV_INDEX",
    "UV_INDEX_STRATEGY",
    "UV_INDEX_URL",
];
/// Below the directories of the user's and the system's settings.
const INDEX_FILES: [&str; 4] = ["pip.conf", ".pip/pip.conf", "pip/pip.conf", "uv/uv.toml"];

/// Hashes the manifests, the files and local packages that they refer to, and the machine's indexes.
pub(super) fn cache_key(project: &Path, manifest: Option<&str>, settings: &str) -> Result<String> {
    let mut inputs = settings.as_bytes().to_vec();
    if manifest.is_some() {
        inputs.extend(index_settings(project, |name| env::var_os(name)));
    }
    let shared = ["Pipfile", "pyproject.toml", "setup.cfg", "setup.py", "uv.toml", GROUPS]
        .into_iter()
        .chain(LOCKS);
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
        let bytes = fs::read(&path).map_err(|error| Error::io("read", &path, &error))?;
        inputs.extend(path.strip_prefix(project).unwrap_or(&path).as_os_str().as_encoded_bytes());
        inputs.extend(digest_of(&bytes).0);
        let directory = path.parent().unwrap_or(project);
        let text = decode(&bytes).replace("\\\n", "");
        let extension = path.extension().and_then(|extension| extension.to_str());
        if matches!(extension, Some("txt" | "in" | "pip" | "lock" | "toml")) {
            for (name, _) in text.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
                inputs.extend(digest_of(env::var(name).unwrap_or_default().as_bytes()).0);
            }
        }
        let named: Vec<&str> = match extension {
            Some("txt" | "in" | "pip") => text.lines().filter_map(local_path).collect(),
            Some("lock") => text.lines().filter_map(locked_path).collect(),
            Some("toml" | "cfg") => declared_paths(&text),
            _ if path.ends_with("setup.py") || path.ends_with("Pipfile") => declared_paths(&text),
            // It may be an included file, or any file of a local package.
            None => text.lines().filter(|it| it.starts_with('-')).filter_map(local_path).collect(),
            _ => Vec::new(),
        };
        // An included file is relative to this one, and a package to the project.
        let named = named.into_iter().flat_map(|to| [directory.join(to), project.join(to)]);
        pending.extend(named.filter(|to| !project.starts_with(normalized(to))));
    }
    Ok(digest_of(&inputs).hex()[..32].to_owned())
}

/// The settings outside the project that decide where a package comes from.
fn index_settings(project: &Path, variable: impl Fn(&str) -> Option<OsString>) -> Vec<u8> {
    let path = |name: &str| PathBuf::from(variable(name).unwrap_or_default());
    let (home, own) = (path("HOME"), path("XDG_CONFIG_HOME"));
    let user = if own.is_absolute() { own } else { home.join(".config") };
    let bases =
        [home.join("Library/Application Support"), home, user, "/etc".into(), "/etc/xdg".into()];
    let files = bases.iter().flat_map(|base| INDEX_FILES.map(|name| base.join(name)));
    let outer = project.ancestors().skip(1).map(|directory| directory.join("uv.toml"));
    let files = files.chain(outer).chain(["PIP_CONFIG_FILE", "UV_CONFIG_FILE"].map(path));
    let values = INDEX_VARIABLES.map(|name| path(name).into_os_string().into_encoded_bytes());
    Vec::from_iter(values.into_iter().chain(files.filter_map(|file| fs::read(file).ok()))).join(&0)
}

/// The path in a line of a requirements file.
fn local_path(line: &str) -> Option<&str> {
    let line = line.split('#').next()?.trim();
    let indexes = ["--index-url", "--extra-index-url", "-i"];
    if let Some(index) = indexes.into_iter().find_map(|option| line.strip_prefix(option)) {
        // One outside the project can be huge.
        let path = index.trim_start_matches([' ', '\t', '=']).trim_start_matches("file:");
        return Some(path).filter(|it| !it.starts_with('/'));
    }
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
        word.strip_prefix("file:///${PROJECT_ROOT}/")
            .and_then(|path| path.split('#').next())
            .or(word.strip_prefix("file:"))
            .or((word.ends_with(".txt") || word.ends_with(".in")).then_some(word))
    });
    let tables = text.lines().filter_map(|line| {
        let table = line.split_once('{')?.1;
        table.split_once("path").or(table.split_once("file = ").filter(|it| it.1.contains('/')))
    });
    files.chain(tables.filter_map(|(_, rest)| rest.split(['"', '\'']).nth(1))).collect()
}

/// The source of a package in `uv.lock`, which may be a path.
fn locked_path(line: &str) -> Option<&str> {
    line.strip_prefix("source = {")?.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::perform::tools::write;

    #[test]
    fn the_machines_indexes_are_settings() {
        let home = tempfile::tempdir().unwrap();
        let settings = |set: &str| {
            let variable = |name: &str| ["HOME", set].contains(&name).then(|| home.path().into());
            index_settings(&home.path().join("projects/shop"), variable)
        };
        assert_eq!(settings("EDITOR"), settings(""));
        assert_ne!(settings("PIP_EXTRA_INDEX_URL"), settings(""));
        assert_ne!(settings("PIP_EXTRA_INDEX_URL"), settings("PIP_INDEX_URL"));
        for file in [".config/pip/pip.conf", ".config/uv/uv.toml", "projects/uv.toml"] {
            let before = settings("");
            write(&home.path().join(file), b"index").unwrap();
            assert_ne!(settings(""), before, "{file}");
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
            ("more/base.txt", "-r indexes", true),
            ("more/indexes", "-i file:own", true),
            ("own/shop/index.html", "", true),
            ("pyproject.toml", "a = { file = ['deps.txt'] }\nb = { path = 'b' }", true),
            ("deps.txt", "flask", true),
            ("b/code.py", "", true),
            ("pyproject.toml", "a = ['-e file:///${PROJECT_ROOT}/c#egg=c']", true),
            ("c/code.py", "", true),
            ("Pipfile", "d = {path = './d'}\ne = {file = './e'}", true),
            ("d/code.py", "", true),
            ("e/code.py", "", true),
        ] {
            let before = key();
            write(&project.path().join(file), text.as_bytes()).unwrap();
            assert_eq!(key() != before, changes, "{file}");
        }
    }
}
