//! Finds a project's default files and name, by the rules of Docker Compose.

use std::collections::BTreeMap;

use crate::load::ReadFile;
use crate::{ComposeError, path, spec};

const FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// A directory's compose files: those in `COMPOSE_FILE`, or the first standard name plus a standard
/// override file. Empty if there are none. A file counts even if it cannot be read.
pub fn files(
    dir: &str,
    env: &BTreeMap<String, String>,
    read_file: &dyn ReadFile,
) -> Result<Vec<String>, ComposeError> {
    if let Some(named) = named_files(dir, env, read_file)? {
        return Ok(named);
    }
    let find = |names: &[&str]| {
        let there = |name: &&&str| read_file.has_entry(&path::absolute(dir, name));
        names.iter().find(there).map(|name| (*name).to_owned())
    };
    let Some(file) = find(&FILES) else { return Ok(Vec::new()) };
    Ok([Some(file), find(&OVERRIDES)].into_iter().flatten().collect())
}

/// The files in `COMPOSE_FILE`, which the directory's `.env` can set.
pub fn named_files(
    dir: &str,
    env: &BTreeMap<String, String>,
    read_file: &dyn ReadFile,
) -> Result<Option<Vec<String>>, ComposeError> {
    let env = spec::with_env_files(env.clone(), dir, &[], read_file)?;
    let separator = env.get("COMPOSE_PATH_SEPARATOR").map_or(":", String::as_str);
    let named = env.get("COMPOSE_FILE").filter(|named| !named.is_empty());
    Ok(named.map(|named| named.split(separator).map(str::to_owned).collect()))
}

/// Whether a directory has a compose file with a standard name.
pub fn has_standard_file(dir: &str, read_file: &dyn ReadFile) -> bool {
    FILES.iter().any(|name| read_file.has_entry(&path::absolute(dir, name)))
}

/// A project's name: the given one, else `COMPOSE_PROJECT_NAME`, else the file's.
pub fn name(
    given: Option<&str>,
    env: &BTreeMap<String, String>,
    dir: &str,
    in_file: &str,
    read_file: &dyn ReadFile,
) -> Result<Option<String>, ComposeError> {
    let said = |name: &&str| !name.is_empty();
    if let Some(name) = given.filter(said) {
        return Ok(Some(name.to_owned()));
    }
    let env = spec::with_env_files(env.clone(), dir, &[], read_file)?;
    let from_env = env.get("COMPOSE_PROJECT_NAME").map(String::as_str);
    Ok(from_env.filter(said).or(Some(in_file).filter(said)).map(str::to_owned))
}

/// The fallback project name: the directory's name, reduced to lower-case letters, digits, `-` and
/// `_`.
pub fn name_of_folder(dir: &str) -> String {
    normalized(dir.trim_end_matches('/').rsplit('/').next().unwrap_or_default())
}

fn normalized(text: &str) -> String {
    let kept = |c: &char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
    let small: String = text.to_lowercase().chars().filter(kept).collect();
    small.trim_start_matches(['-', '_']).to_owned()
}
