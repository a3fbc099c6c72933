//! What Skep gives a Cloudflare Worker in place of Cloudflare's services.
//!
//! | Wrangler's setting | becomes |
//! |---|---|
//! | `vars` that cannot be in the environment | values in the image |
//! | `assets` | files in the image, which the interpreter serves |
//! | `kv_namespaces` | a table in the default store |
//! | `d1_databases` | a store each, named after its database |
//! | `triggers.crons` | a scheduled job each |

use serde_json::{Map, Value, json};
use skep_api::Note;
use skep_api::Schedule;

use super::Service;
use super::wrangler::is_variable_name;
use crate::diagnostics::{Origin, Report, warnings};
use crate::formats::document::Document;
use crate::formats::normalized;

/// The settings that [`Worker::of`] follows or warns of.
pub(super) const SETTINGS: [&str; 5] =
    ["assets", "d1_databases", "kv_namespaces", "triggers", "vars"];
/// The first word of the command that runs the `scheduled` handler.
const SCHEDULED: &str = "scheduled";
const HTML_HANDLINGS: [&str; 4] =
    ["auto-trailing-slash", "force-trailing-slash", "drop-trailing-slash", "none"];
pub(super) const NOT_FOUND_HANDLINGS: [&str; 3] = ["single-page-application", "404-page", "none"];

#[derive(Default)]
pub(super) struct Worker {
    /// As `Settings` in the interpreter's cloudflare/worker.js describes.
    pub(super) settings: Map<String, Value>,
    pub(super) stores: Vec<String>,
    pub(super) crons: Vec<Cron>,
}

pub(super) struct Cron {
    pub(super) name: String,
    pub(super) command: Vec<String>,
    /// In Skep's form.
    pub(super) schedule: String,
    origin: Origin,
}

impl Cron {
    /// Reports the job, with a warning if the stack's `services` lack it.
    pub(super) fn compare(&self, services: &[Service], report: &mut Report) {
        let Self { name, command, schedule, origin } = self;
        if services.iter().any(|it| it.command == *command) {
            return report.choose("scheduled job", format!("{name}: {schedule}"), origin);
        }
        report.warn(origin, warnings::unscheduled_cron(format!("{command:?}"), schedule));
    }
}

impl Worker {
    pub(super) fn of(document: &Document, report: &mut Report) -> Self {
        let mut reader = Reader { document, report, worker: Self::default() };
        reader.variables();
        reader.assets();
        reader.namespaces();
        reader.databases();
        reader.triggers();
        reader.worker
    }
}

struct Reader<'a> {
    document: &'a Document,
    report: &'a mut Report,
    worker: Worker,
}

impl<'a> Reader<'a> {
    fn warn(&mut self, keys: &[&str], note: impl FnOnce(String) -> Note) {
        self.report.warn(&self.document.origin(keys), note(keys.join(".")));
    }

    fn set(&mut self, name: &str, value: Value) {
        if value != json!([]) && value != json!({}) {
            self.worker.settings.insert(name.to_owned(), value);
        }
    }

    fn mapping(&mut self, key: &str) -> Vec<(&'a String, &'a Value)> {
        let value = &self.document.value[key];
        if !value.is_null() && !value.is_object() {
            self.warn(&[key], warnings::not_a_mapping);
        }
        value.as_object().into_iter().flatten().collect()
    }

    /// The entries of a list of bindings, each with its name.
    fn bindings(&mut self, key: &str) -> Vec<(&'a str, &'a Value)> {
        let value = &self.document.value[key];
        let entries = value.as_array().into_iter().flatten();
        let named = Vec::from_iter(entries.filter_map(|it| {
            Some((it["binding"].as_str().filter(|name| is_variable_name(name))?, it))
        }));
        if !value.is_null() && value.as_array().is_none_or(|all| all.len() != named.len()) {
            self.warn(&[key], warnings::invalid_bindings);
        }
        named
    }

    fn variables(&mut self) {
        let mut others = Map::new();
        for (name, value) in self.mapping("vars") {
            if !value.is_string() || !is_variable_name(name) {
                self.report.choose("value", name, &self.document.origin(&["vars", name]));
                others.insert(name.clone(), value.clone());
            }
        }
        self.set("vars", others.into());
    }

    fn assets(&mut self) {
        let mut assets = Map::new();
        for (name, value) in self.mapping("assets") {
            let is_among = |all: &[&str]| all.iter().any(|it| value == it);
            let is_followed = match name.as_str() {
                "directory" => inside(value).is_some(),
                "binding" => value.is_string(),
                "html_handling" => is_among(&HTML_HANDLINGS),
                "not_found_handling" => is_among(&NOT_FOUND_HANDLINGS),
                "run_worker_first" => {
                    value.is_boolean()
                        || value.as_array().is_some_and(|all| all.iter().all(Value::is_string))
                }
                _ => false,
            };
            if is_followed {
                assets.insert(name.clone(), value.clone());
            } else if name == "run_worker_first" {
                // The Worker may guard its assets.
                let text = format!("`assets.{name}` does not apply in Skep with the value {value}");
                self.report.list(
                    &self.document.origin(&["assets", name]),
                    text,
                    warnings::UNPROTECTED,
                );
            } else {
                let detail = format!(" with the value {value}");
                self.warn(&["assets", name], |key| warnings::unapplied_key(key, detail));
            }
        }
        if let Some(directory) = assets.get("directory").and_then(inside) {
            let origin = self.document.origin(&["assets", "directory"]);
            self.report.choose("assets", &directory, &origin);
            assets.insert("directory".to_owned(), directory.into());
            assets.insert("takes_navigation".to_owned(), self.assets_take_navigation().into());
        }
        self.set("assets", assets.into());
    }

    /// Whether a browser's request for an unknown page gets the fallback without the Worker.
    fn assets_take_navigation(&self) -> bool {
        let settings = &self.document.value;
        let flags = settings["compatibility_flags"].as_array();
        let has = |flag: &str| flags.is_some_and(|all| all.iter().any(|it| it == flag));
        let is_recent = settings["compatibility_date"].as_str() >= Some("2025-04-01");
        has("assets_navigation_prefers_asset_serving")
            || (is_recent && !has("assets_navigation_has_no_effect"))
    }

    fn namespaces(&mut self) {
        let mut namespaces = Vec::new();
        for (name, entry) in self.bindings("kv_namespaces") {
            let namespace = entry["id"].as_str().unwrap_or(name);
            namespaces.push(json!({ "binding": name, "namespace": namespace }));
            let origin = self.document.origin(&["kv_namespaces"]);
            self.report.choose("binding", format!("{name}: the store default"), &origin);
        }
        self.set("kv", namespaces.into());
    }

    fn databases(&mut self) {
        let mut databases = Vec::new();
        for (binding, entry) in self.bindings("d1_databases") {
            let name = entry["database_name"].as_str().filter(|it| !it.is_empty());
            let store =
                name.unwrap_or(binding).replace(|it: char| !it.is_ascii_alphanumeric(), "_");
            let store = store.trim_matches('_').to_ascii_lowercase();
            let origin = self.document.origin(&["d1_databases"]);
            self.report.choose("binding", format!("{binding}: the store {store}"), &origin);
            let directory = &entry["migrations_dir"];
            if !directory.is_null() && inside(directory).is_none() {
                let text = format!("the migrations in {directory} are not in the project");
                let fix = "move them into the project, and correct `migrations_dir`".to_owned();
                self.report.list(&origin, text, warnings::UNMIGRATED.with_fix(fix));
            }
            if !entry["migrations_pattern"].is_null() {
                self.warn(&["d1_databases", "migrations_pattern"], |key| {
                    warnings::unapplied_key(key, "")
                });
            }
            let migrations = inside(directory).or(directory.as_str().map(str::to_owned));
            databases.push(json!({
                "binding": binding,
                "store": store,
                "migrations": migrations.as_deref().unwrap_or("migrations"),
                "table": entry["migrations_table"].as_str().unwrap_or("d1_migrations"),
            }));
            self.worker.stores.push(store);
        }
        self.set("d1", databases.into());
    }

    fn triggers(&mut self) {
        for (name, value) in self.mapping("triggers") {
            let keys = ["triggers", name];
            let Some(crons) = value.as_array().filter(|_| name == "crons") else {
                self.warn(&keys, |key| warnings::unapplied_key(key, ""));
                continue;
            };
            for (number, cron) in (1..).zip(crons) {
                let Some((text, schedule)) = cron.as_str().and_then(|it| Some((it, schedule(it)?)))
                else {
                    self.warn(&keys, |key| warnings::invalid_cron(key, cron));
                    continue;
                };
                self.worker.crons.push(Cron {
                    name: format!("cron-{number}"),
                    command: vec![SCHEDULED.to_owned(), text.to_owned()],
                    schedule,
                    origin: self.document.origin(&keys),
                });
            }
        }
    }
}

/// A directory of the project, in its normal form.
pub(super) fn inside(value: &Value) -> Option<String> {
    let path = normalized(value.as_str()?.as_ref());
    let text = path.to_str().filter(|_| path.is_relative() && !path.starts_with(".."))?;
    Some(if text.is_empty() { "." } else { text }.to_owned())
}

/// Cloudflare counts weekdays from 1 for Sunday, and Skep from 0.
fn schedule(cron: &str) -> Option<String> {
    let [minute, hour, day, month, weekdays] = cron.split_whitespace().collect::<Vec<_>>()[..]
    else {
        return None;
    };
    if day.contains(['L', 'W', 'l', 'w']) || weekdays.contains(['L', 'l', '#']) {
        return None;
    }
    let shifted = |day: &str| match day.parse::<u8>() {
        Ok(number) => (1..=7).contains(&number).then(|| (number - 1).to_string()),
        Err(_) => Some(day.to_owned()),
    };
    let entries = weekdays.split(',').map(|entry| {
        let (range, step) = entry.split_at(entry.find('/').unwrap_or(entry.len()));
        Some(range.split('-').map(shifted).collect::<Option<Vec<_>>>()?.join("-") + step)
    });
    let weekdays = entries.collect::<Option<Vec<_>>>()?.join(",");
    let text = [minute, hour, day, month, &weekdays].join(" ");
    Schedule::parse(&text).is_ok().then_some(text)
}
