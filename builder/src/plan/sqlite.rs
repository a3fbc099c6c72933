//! A volume for the SQLite databases that an app opens beside its code. They are moved there
//! (`skep/relocations.py`, `adapters/rust/relocation.c`), so the volume hides no file of the image.

use std::path::Path;

use serde_json::{Value, json};

use super::Request;
use super::component::CARGO;
use super::dockerfile::start::Launch;
use super::files::Selection;
use super::python::{self, Entry};
use crate::diagnostics::{Origin, Report, warnings};
use crate::facts::Facts;
use crate::formats::names;
use crate::formats::package::PACKAGE;

pub(super) const NAME: &str = "sqlite";
pub(super) const DIRECTORY: &str = "/var/lib/sqlite";
pub(super) const VARIABLE: &str = skep_api::variables::SKEP_SQLITE_DIRECTORY;
/// A line that opens or names a database has one of these.
const WORDS: [&str; 8] = [
    ":///",
    "SqliteDatabase(",
    "SqliteExtDatabase(",
    "backends.sqlite3",
    "import sqlite3 as",
    "sqlite.connect(",
    "sqlite3 import",
    "sqlite3.connect(",
];
/// With these, the app creates its tables itself.
const MIGRATION_DIRECTORIES: [&str; 2] = ["alembic", "migrations"];

/// Gives every service of a generated compose file the volume, if the app needs it.
pub(super) fn add_volume(facts: &Facts, compose: &mut Value) {
    // Flask-SQLAlchemy takes a relative path from there.
    let has_instance = !compose["volumes"].is_null();
    let is_elsewhere = |line: &str| {
        let url = line.split_once(":///").map(|(_, path)| path);
        // The code may put an absolute path after a fourth slash.
        let path = url.map(|it| it.trim_start_matches('/'));
        let is_beside = path.is_some_and(|it| it.starts_with(['"', '\'', '{', '%']));
        let is_in_app = url != path && path.is_some_and(|it| it.starts_with("app/"));
        line.contains(":memory:")
            || (url != path && !is_beside && !is_in_app)
            || (has_instance && (!(is_beside || is_in_app) || line.contains("instance")))
    };
    let opens = |line: &str| {
        !line.trim_start().starts_with('#')
            && line.to_lowercase().contains(NAME)
            && WORDS.iter().any(|word| line.contains(word))
            && !is_elsewhere(line)
    };
    if python::sources(facts).any(|text| text.lines().any(opens)) {
        mount_volume(compose);
    }
}

/// The same for a Rust server. The lock file lists sqlx's SQLite driver even if it is not used.
pub(super) fn add_volume_for_rust(facts: &Facts, compose: &mut Value) {
    let manifests = facts.paths().filter(|it| it.ends_with(CARGO)).filter_map(|it| facts.text(it));
    let text = String::from_iter(manifests).replace('\'', "\"");
    if ["rusqlite", "-sqlite", "\"sqlite\""].iter().any(|it| text.contains(it)) {
        mount_volume(compose);
    }
}

/// Whether it is a JavaScript project with a driver for SQLite. A workspace's members count too.
pub(crate) fn is_of_javascript(facts: &Facts) -> bool {
    let names_driver = |path: &Path| {
        let text = facts.text(path).unwrap_or_default();
        match path.extension().and_then(|it| it.to_str()) {
            _ if path.ends_with(PACKAGE) => text.contains("sqlite3\":"),
            Some("cjs" | "js" | "mjs" | "mts" | "ts") => text.contains("node:sqlite"),
            _ => false,
        }
    };
    facts.paths().any(names_driver)
}

pub(super) fn mount_volume(compose: &mut Value) {
    compose["volumes"][NAME] = json!({});
    for service in compose["services"].as_object_mut().into_iter().flat_map(|all| all.values_mut())
    {
        let mut mounts = service["volumes"].as_array().cloned().unwrap_or_default();
        mounts.push(format!("{NAME}:{DIRECTORY}").into());
        service["volumes"] = mounts.into();
        service["environment"][VARIABLE] = DIRECTORY.into();
    }
}

/// Asks for the volume if a service may need the databases that its migrations write.
pub(super) fn share(facts: &Facts, launch: &mut Launch) {
    let mut compose = json!({});
    add_volume(facts, &mut compose);
    if compose["volumes"].is_null() || launch.variables.contains_key(VARIABLE) {
        return;
    }
    launch.shared = Some(DIRECTORY);
    let migrations = launch.migrations.iter_mut().map(|it| &mut it.variables);
    for variables in migrations.chain([&mut launch.variables]) {
        variables.insert(VARIABLE.to_owned(), DIRECTORY.to_owned());
    }
}

pub(super) fn has_volume(request: Request<'_>) -> bool {
    request.services.iter().any(|it| it.variables.contains(VARIABLE))
}

/// Names the databases among `files` that git ignores.
pub(super) fn note_local(facts: &Facts, files: &Selection, report: &mut Report) {
    for (name, path) in files {
        let is_local = facts.entry(path).is_some_and(|it| it.ignored.is_some() && !it.is_tracked);
        let name = name.display().to_string();
        let is_journal = name.rsplit('.').next().is_some_and(|it| it.contains('-'));
        if is_local && names::is_database(&name) && !is_journal {
            report.note(warnings::copied_database(&name));
        }
    }
}

/// Leaves out the databases that the developer's own runs have created. Without the volume, an app can
/// only read the image's file, so that stays.
pub(super) fn omit_local(
    facts: &Facts,
    entry: &Entry,
    request: Request<'_>,
    files: &mut Selection,
    report: &mut Report,
) {
    let has = |name: &&str| facts.has_directory(format!("{}{name}", entry.root));
    let creates_tables = MIGRATION_DIRECTORIES.iter().any(has)
        || python::has_django(facts, &entry.root)
        || python::sources(facts).any(|text| {
            text.contains(".create_all(") || text.to_lowercase().contains("create table")
        });
    let is_asked_for = |path: &Path| {
        facts.entry(path).is_some_and(|it| it.is_tracked)
            || facts.dockerignore.as_ref().is_ok_and(|rules| rules.asks_for(path))
    };
    files.retain(|name, path| {
        let name = name.display().to_string();
        if !names::is_database(&name) || !facts.has_file(&path) || is_asked_for(path) {
            return true;
        }
        let origin = Origin::file(&name);
        if creates_tables && has_volume(request) {
            report.choose("private", &name, &origin);
            report.note(warnings::omitted_database(&name));
            return false;
        }
        let text = "this database is not committed, but goes into the image";
        report.list(&origin, text, warnings::LOCAL_DATABASE);
        true
    });
}
