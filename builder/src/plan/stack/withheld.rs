//! The settings that a server reads, and that no image has because they may hold passwords: files, and the shell's variables.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::diagnostics::Report;
use crate::facts::Facts;
use crate::formats::names;
use crate::plan::Request;
use crate::plan::dockerfile::HOME;
use crate::plan::follow::is_among;
use crate::plan::kind::{self, App, Kind};
use crate::plan::project::Project;
use crate::plan::rust::{self, environment::Setting};

/// Those of the files that count as settings if git ignores them.
const EXTENSIONS: [&str; 5] = ["ini", "json", "toml", "yaml", "yml"];
/// What is not a part of the server.
const OTHER_CODE: [&str; 6] = ["build.rs", "examples", "target", "tests", "vendor", "xtask"];
/// The variables that describe this machine or its tools, and the beginnings of further ones.
const OF_MACHINE: &str = "CI HOME HOSTNAME LANG LOGNAME PATH PWD SHELL TERM TMPDIR USER";
const OF_TOOLS: &str = "CARGO_ LC_ NODE_EXTRA NODE_OPTIONS NODE_PATH NPM_ PYTHON SKEP_ SSH_A SSL_CERT_ VIRTUAL_ENV XDG_";
const SETTINGS_WORDS: &str = "env config settings database";
/// The calls that give a prefix to config, envy, figment and Viper, in capitals.
const PREFIX_CALLS: [&str; 3] = ["WITH_PREFIX", "PREFIXED", "SETENVPREFIX"];

pub(crate) struct Language {
    extensions: &'static str,
    manifest: &'static str,
    /// The project's directory in a task, without the last slash.
    home: &'static str,
    /// A project with one of these libraries reads `defaults` without naming them.
    libraries: &'static [&'static str],
    defaults: &'static [&'static str],
}

/// A variable that a server gets from this machine.
pub struct Inherited {
    pub name: String,
    /// `None` if a service cannot have the value.
    pub value: Option<String>,
    /// The value in the generated compose file. A service with any other has it from an override file.
    pub replaces: Option<String>,
    /// For messages: `the shell's` or `Cargo's`.
    pub source: &'static str,
}

pub(super) const GO: Language = Language {
    extensions: "go",
    home: "",
    manifest: "go.mod",
    libraries: &["dotenv", "gotenv", "viper"],
    defaults: &[".env", "app.env"],
};
pub(super) const RUST: Language = Language {
    extensions: "rs",
    home: "",
    manifest: "Cargo.toml",
    libraries: &["dotenv"],
    defaults: &[".env"],
};

/// A framework or the command may load its env files, so it needs no library.
pub(in crate::plan) const PYTHON: Language =
    Language { extensions: "py", home: HOME, manifest: "", libraries: &[], defaults: &[".env"] };
pub(in crate::plan) const JAVASCRIPT: Language = Language {
    extensions: "cjs js jsx mjs mts ts tsx",
    defaults: &[".env", ".env.local", ".env.production", ".env.production.local"],
    ..PYTHON
};

pub(crate) fn language(facts: &Facts) -> Option<&'static Language> {
    let project = Project::new(facts, Request::default());
    match kind::decide(&project, &mut Report::default()).ok()?.map(|it| it.0) {
        _ if rust::names_tokio(facts) => Some(&RUST),
        _ if facts.has_file(GO.manifest) => Some(&GO),
        Some(Kind::App(App::Python(_))) => Some(&PYTHON),
        Some(Kind::App(_) | Kind::NpmComponent) | None => Some(&JAVASCRIPT),
        _ => None,
    }
}

impl Language {
    fn has(&self, path: &Path) -> bool {
        path.extension().is_some_and(|it| is_among(self.extensions, &it.to_string_lossy()))
    }

    fn is_interpreted(&self) -> bool {
        self.libraries.is_empty()
    }
}

/// The texts of the server's own files, joined.
fn text_of(facts: &Facts, is_wanted: &dyn Fn(&Path) -> bool) -> String {
    let is_own = |path: &&Path| {
        !path.to_string_lossy().ends_with("_test.go")
            && !OTHER_CODE.iter().any(|it| path.starts_with(it))
    };
    let paths = facts.paths().filter(is_own).filter(|it| is_wanted(it));
    String::from_iter(paths.filter_map(|it| facts.text(it)))
}

fn code_of(facts: &Facts, language: &Language) -> String {
    text_of(facts, &|it| language.has(it)).replace(['`', '\''], "\"")
}

/// Those of `wanted` that are words of an interpreted app's files about its settings, or of those that list variables.
fn words(facts: &Facts, language: &Language, wanted: &BTreeSet<String>) -> BTreeSet<String> {
    let lists = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        names::is_env_file(&name) || is_among("Procfile package.json config.json", &name)
    };
    let mut all = BTreeSet::new();
    for path in facts.paths().filter(|it| language.has(it) || lists(it)) {
        let mut text = facts.text(path).unwrap_or_default();
        // These libraries read variables that the code has in lower case, or not at all.
        if text.contains("BaseSettings") {
            text = text.to_uppercase();
        } else if ["dj_database_url", "env.db("].iter().any(|it| text.contains(it)) {
            text += " DATABASE_URL";
        }
        let mentions = |lower: String| SETTINGS_WORDS.split(' ').any(|it| lower.contains(it));
        if lists(path) || mentions(text.to_ascii_lowercase()) {
            let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
            let capitals =
                words.filter(|it| it.starts_with(|first: char| first.is_ascii_uppercase()));
            all.extend(capitals.filter_map(|it| wanted.get(it).cloned()));
        }
    }
    all
}

/// Those of `names` that the code has as a string, or whose first word it gives a library as the prefix.
fn variables(facts: &Facts, language: &Language, mut names: BTreeSet<String>) -> BTreeSet<String> {
    names.retain(|name| {
        name.starts_with(|it: char| it.is_ascii_uppercase()) && !is_of_machine(name)
    });
    if language.is_interpreted() {
        return words(facts, language, &names);
    }
    let code = code_of(facts, language);
    let upper = code.to_uppercase().replace("_\")", "\")");
    names.retain(|name| {
        let has_prefix = name.split_once('_').is_some_and(|(first, _)| {
            code.contains(&format!("\"{first}_\""))
                || PREFIX_CALLS.iter().any(|call| upper.contains(&format!("{call}(\"{first}\")")))
        });
        // The second is a tag of a Go struct.
        let forms = [format!("\"{name}\""), format!(":\"{name},"), format!("${{{name}}}")];
        has_prefix || forms.iter().any(|it| code.contains(it))
    });
    names
}

fn is_of_machine(name: &str) -> bool {
    is_among(OF_MACHINE, name) || OF_TOOLS.split(' ').any(|it| name.starts_with(it))
}

/// The variables that the code or the project's own `[env]` names, with the values that it would get on
/// this machine. `directory` is the project's, as the shell names it.
pub(crate) fn inherited(
    (facts, directory): (&Facts, &Path),
    language: &Language,
    exported: &BTreeMap<String, Option<String>>,
    settings: &BTreeMap<String, Setting>,
) -> Vec<Inherited> {
    let mut own: BTreeMap<String, String> = rust::variables(facts).into_iter().collect();
    own.retain(|name, _| settings.contains_key(name) && !is_of_machine(name));
    let known = exported.keys().chain(settings.keys()).cloned().collect();
    let named = variables(facts, language, known);
    let names = BTreeSet::from_iter(named.into_iter().chain(own.keys().cloned()));
    let choose = |name: String| {
        let (setting, replaces) = (settings.get(&name), own.get(&name).cloned());
        let (source, value, project) = match exported.get(&name) {
            Some(value) if !setting.is_some_and(|it| it.is_forced) => {
                ("the shell's", value.as_ref(), directory)
            }
            _ if replaces.is_some() => return None,
            _ => ("Cargo's", Some(&setting?.value), facts.root.as_path()),
        };
        let value = value.and_then(|it| in_task(it, &project.to_string_lossy(), language.home));
        Some(Inherited { name, value, replaces, source })
    };
    names.into_iter().filter_map(choose).collect()
}

/// An exported value for a task, in which the project is at `home`. A service would take `{{` for a template.
pub(crate) fn in_task(value: &str, directory: &str, home: &str) -> Option<String> {
    let start = format!("{}/", directory.trim_end_matches('/'));
    // After a host's name or another directory, it is a part of another path.
    let own = value.split_once(&start).filter(|it| !it.0.ends_with(char::is_alphanumeric));
    let moved = own.map_or(value.to_owned(), |(before, rest)| format!("{before}{home}/{rest}"));
    (!value.contains("{{")).then_some(moved)
}

/// The env files of an interpreted app, which its code, its scripts or its `command` may name. Any other
/// withheld file stays out, because such an app often serves its own directory.
pub(in crate::plan) fn env_files<'a>(
    facts: &'a Facts,
    language: &Language,
    command: &str,
) -> Vec<&'a str> {
    let is_script = |it: &Path| it.ends_with("Procfile") || it.extension() == Some("sh".as_ref());
    let code = LazyCell::new(|| {
        let lines = format!("{} {command} ", text_of(facts, &is_script));
        code_of(facts, language) + &lines.replace([' ', '\n', '=', ';', '\''], "\"")
    });
    let is_read = |file: &&str| {
        let (directory, name) = file.rsplit_once('/').unwrap_or(("", file));
        let has_code = || facts.names(directory).iter().any(|it| language.has(it.as_ref()));
        let is_usual = language.defaults.contains(&name) && (directory.is_empty() || has_code());
        (names::is_env_file(name) || name.ends_with(".env"))
            && !directory.split('/').any(|it| is_among("public static www", it))
            && (is_usual || is_named(file, &code))
    };
    let all = facts.paths().filter_map(Path::to_str).filter(|it| it.contains(".env"));
    all.filter(|it| is_withheld(facts, it.as_ref())).filter(is_read).collect()
}

/// The name of the secret with a file of the project.
pub(in crate::plan) fn secret_name(file: &str) -> String {
    let name = file.strip_prefix('.').map_or(file.to_owned(), |it| format!("dot{it}"));
    name.replace(|it: char| !it.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
}

/// Gives the files to the generated services as secrets, at their own paths.
pub(super) fn add_secrets(facts: &Facts, language: &Language, compose: &mut Value) {
    let code = code_of(facts, language);
    let manifests = text_of(facts, &|it| it.ends_with(language.manifest));
    let has_library = language.libraries.iter().any(|name| manifests.contains(name));
    let is_read =
        |it: &&str| (has_library && language.defaults.contains(it)) || is_named(it, &code);
    let mut secrets = Vec::new();
    let all = facts.paths().filter(|it| is_withheld(facts, it));
    for file in all.filter_map(Path::to_str).filter(is_read) {
        compose["secrets"][secret_name(file)] = json!({ "file": file });
        secrets.push(json!({ "source": secret_name(file), "target": format!("/{file}") }));
    }
    let services = compose["services"].as_object_mut().filter(|_| !secrets.is_empty());
    for service in services.into_iter().flat_map(|it| it.values_mut()) {
        service["secrets"] = secrets.clone().into();
    }
}

fn is_withheld(facts: &Facts, path: &Path) -> bool {
    let Some(entry) = facts.entry(path).filter(|it| it.link.is_none()) else { return false };
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_setting = EXTENSIONS.iter().any(|it| path.extension() == Some(it.as_ref()));
    let is_ignored = is_setting && entry.ignored.is_some() && !entry.is_tracked;
    let is_env = names::is_env_file(&name) || name.ends_with(".env");
    // A secret cannot be empty.
    let is_empty = facts.text(path).is_some_and(|it| it.trim().is_empty());
    (is_env || is_ignored || facts.is_key(path)) && facts.has_file(path) && !is_empty
}

/// Whether the code has the file's path, with or without a setting's extension, its name for Viper,
/// or the start of `.env.NAME`.
fn is_named(file: &str, code: &str) -> bool {
    let has =
        |starts: &[&str], end: &str| starts.iter().any(|it| code.contains(&format!("{it}{end}")));
    let stem = file.rsplit_once('.').filter(|it| EXTENSIONS.contains(&it.1)).map(|it| it.0);
    let name = Path::new(file).file_stem().unwrap_or_default().to_string_lossy();
    has(&["\"", "/"], &format!("{file}\""))
        || stem.is_some_and(|it| has(&["\"", "\"./"], &format!("{it}\"")))
        || (!file.ends_with(".env") && code.contains(&format!("ConfigName(\"{name}\")")))
        || (file.starts_with(".env.")
            && ["\".env.\"", "\".env.{"].iter().any(|it| code.contains(it)))
}
