//! What a file's name says about it. Every list of a project's files uses these rules.

use std::path::Path;

use skep_api::SecretFormat;

pub(crate) const INDEX: &str = "index.html";
pub(crate) const DOCKERIGNORE: &str = ".dockerignore";
/// Of several, the first decides.
pub(crate) const NPM_LOCKS: [&str; 6] = [
    "npm-shrinkwrap.json",
    "package-lock.json",
    "pnpm-lock.yaml",
    "yarn.lock",
    "bun.lock",
    "bun.lockb",
];

const PRIVATE: [&str; 16] = [
    ".aws",
    ".docker",
    ".envrc",
    ".git",
    ".git-credentials",
    ".gnupg",
    ".hg",
    ".kube",
    ".netrc",
    ".npmrc",
    ".pypirc",
    ".ssh",
    ".svn",
    ".wrangler",
    ".yarnrc",
    ".yarnrc.yml",
];
const CLUTTER: [&str; 4] = [DOCKERIGNORE, ".DS_Store", ".coverage", ".idea"];
const GENERATED: [&str; 12] = [
    ".astro",
    ".hypothesis",
    ".nox",
    ".nuxt",
    ".parcel-cache",
    ".react-router",
    ".svelte-kit",
    ".tox",
    ".turbo",
    ".venv",
    "__pycache__",
    "node_modules",
];
/// The extensions of programs and pages.
const CODE: [&str; 10] = ["cjs", "css", "htm", "html", "js", "jsx", "mjs", "py", "ts", "tsx"];

/// Whether the name suggests a secret.
pub(crate) fn is_private(name: &str) -> bool {
    PRIVATE.contains(&name)
        || is_env_file(name)
        || name.ends_with(".env")
        || name.starts_with(".dev.vars")
        || is_compose_file(name)
}

/// Whether an editor or another tool keeps the file for itself.
pub(crate) fn is_clutter(name: &str) -> bool {
    CLUTTER.contains(&name) || ["~", "#", ".swp"].iter().any(|suffix| name.ends_with(suffix))
}

/// Whether a directory of this name holds installed packages or a cache.
pub(crate) fn is_generated(name: &str) -> bool {
    GENERATED.contains(&name)
}

/// Whether the name is that of a SQLite database, or of its journal.
pub(crate) fn is_database(name: &str) -> bool {
    let journal = ["-journal", "-shm", "-wal"].iter().find_map(|end| name.strip_suffix(end));
    [".db", ".db3", ".sqlite", ".sqlite3"].iter().any(|end| journal.unwrap_or(name).ends_with(end))
}

/// Whether projects often keep their SQLite databases in this directory.
pub(crate) fn is_for_databases(directory: &Path) -> bool {
    ["data", "database", "db", "sqlite", "storage"].iter().any(|it| directory == Path::new(it))
}

pub(crate) fn is_compose_file(name: &str) -> bool {
    name.trim_start_matches("docker-").starts_with("compose.") && is_yaml(name)
}

pub(crate) fn is_yaml(name: &str) -> bool {
    name.ends_with(".yaml") || name.ends_with(".yml")
}

pub(crate) fn is_env_file(name: &str) -> bool {
    name == ".env" || name.starts_with(".env.")
}

/// Whether the file is a part of a program or a page.
pub(crate) fn is_code(path: &Path) -> bool {
    path.extension().is_some_and(|own| CODE.iter().any(|it| own == *it))
}

/// The kind of secret that a text has: one of Skep's own, or a private key that is not only quoted.
pub(crate) fn secret_in(text: &str) -> Option<&'static str> {
    let first = text.lines().find(|line| !line.is_empty() && !line.starts_with('#'));
    let is_key =
        first.is_some_and(|it| it.starts_with("-----BEGIN ")) && text.contains(" PRIVATE KEY");
    is_key.then_some("private key").or_else(|| Some(SecretFormat::find(text)?.name))
}

/// The names of the project in a directory, as in an image's: its own, its manifest's and its repository's.
pub(crate) fn of_project(directory: &Path, text: impl Fn(&str) -> String) -> Vec<String> {
    let package: serde_json::Value =
        serde_json::from_str(&text("package.json")).unwrap_or_default();
    let python: serde_json::Value = toml::from_str(&text("pyproject.toml")).unwrap_or_default();
    let git = text(".git/config");
    let remotes = git.lines().filter_map(|line| line.trim().strip_prefix("url = "));
    let stated = [&package["name"], &python["project"]["name"], &python["tool"]["poetry"]["name"]];
    let all =
        stated.into_iter().filter_map(|it| it.as_str()).chain(remotes).chain(directory.to_str());
    let last =
        all.filter_map(|it| it.trim_end_matches('/').trim_end_matches(".git").rsplit('/').next());
    last.filter(|it| !it.is_empty()).map(|it| it.to_lowercase().replace('_', "-")).collect()
}
