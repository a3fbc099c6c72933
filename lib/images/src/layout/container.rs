//! The config of a container image: `ENTRYPOINT`, `CMD`, `ENV`, `WORKDIR`, `HEALTHCHECK` and `VOLUME`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use skep_api::{CollectMap, Grant, Healthcheck, WorkloadKind};

use super::platform::Platform;
use super::{Program, SOURCES_DIRECTORY, invalid};
use crate::NotRunnable;
use crate::name::excerpt;

/// The defaults that an image sets for its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProcessDefaults {
    entrypoint: Vec<String>,
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    directory: String,
    /// Parsed on use, so that an image with an invalid one still runs.
    healthcheck: Value,
    volumes: Vec<String>,
    is_interpreter: bool,
    has_config: bool,
    pub(crate) fills_volumes: bool,
}

impl ProcessDefaults {
    pub(super) fn add_interpreter(&mut self) {
        // Frameworks spool uploads to temporary files, which the in-memory `/tmp` cannot hold.
        self.volumes.push("/var/tmp".to_owned());
        self.is_interpreter = true;
        if self.directory.is_empty() {
            SOURCES_DIRECTORY.clone_into(&mut self.directory);
        }
    }

    /// Whether the image has an interpreter and an app's sources.
    pub fn is_interpreter(&self) -> bool {
        self.is_interpreter
    }

    /// Whether `directory` is that of an interpreted app, or one above it.
    pub fn has_sources_in(&self, directory: &str) -> bool {
        self.is_interpreter && std::path::Path::new(&self.directory).starts_with(directory)
    }

    /// Whether a Dockerfile gave the image its settings. `None` for a site or an app, which have none.
    pub fn has_dockerfile(&self) -> Option<bool> {
        (self.is_interpreter || self.has_config).then_some(self.has_config)
    }

    /// Whether it has an interpreter of 0.5.0 or earlier, which relies on a read-only image.
    pub fn predates_layers(&self) -> bool {
        self.is_interpreter && !self.fills_volumes
    }

    /// Whether its variables name an [entry script](skep_api::EntryScript).
    pub fn has_entry_script(&self) -> bool {
        self.environment.contains_key(skep_api::variables::SKEP_ENTRY_SCRIPT)
    }

    /// What the image's interpreter is to a task: a command if the service states one, and otherwise
    /// an HTTP handler. `None` for other images.
    pub fn interpreter_kind(&self, grant: &Grant) -> Option<WorkloadKind> {
        let has_command = grant.args.iter().map(String::as_str).ne(grant.image.split('@').next());
        let kind = if has_command { WorkloadKind::Command } else { WorkloadKind::Http };
        self.is_interpreter.then_some(kind)
    }

    /// Fills in what the service does not set, as Docker does.
    pub fn apply(&self, grant: &mut Grant) {
        // A service without an entrypoint of its own has the image's name as the program's.
        let image = grant.image.split('@').next();
        if !self.entrypoint.is_empty() && grant.args.first().map(String::as_str) == image {
            let own = &grant.args[1..];
            let arguments = if own.is_empty() { &self.arguments } else { own };
            grant.args = [&self.entrypoint, arguments].concat();
        }
        if self.is_interpreter && grant.args.first().map(String::as_str) != image {
            grant.args.insert(0, image.unwrap_or_default().to_owned());
        }
        let mut environment = self.environment.clone();
        for (name, _) in &grant.env {
            environment.remove(name);
        }
        grant.env.extend(environment);
        if matches!(grant.cwd.as_str(), "" | "/") && self.directory.starts_with('/') {
            grant.cwd.clone_from(&self.directory);
        }
    }

    /// The image's `HEALTHCHECK` as a service would state it, or why it cannot be read. Without one,
    /// this is the default value.
    pub fn healthcheck(&self, kind: WorkloadKind) -> Result<Healthcheck, String> {
        // Docker reads `null` as a missing field.
        let mut check = self.healthcheck.clone();
        if let Some(fields) = check.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let check = Option::<HealthConfig>::deserialize(&check);
        let check = check.map_err(|error| excerpt(&error.to_string()))?.unwrap_or_default();
        let mut test = check.test.unwrap_or_default();
        // In a service, `CMD` gives arguments to the command itself. In an image, it names a program.
        if kind == WorkloadKind::Command && test.len() > 1 && test[0] == "CMD" {
            if test[1].rsplit('/').next() == self.program().rsplit('/').next() {
                test.remove(1);
            } else {
                let quoted =
                    test[1..].iter().map(|word| format!("'{}'", word.replace('\'', r#"'"'"'"#)));
                test = vec!["CMD-SHELL".to_owned(), Vec::from_iter(quoted).join(" ")];
            }
        }
        Ok(Healthcheck {
            test,
            interval: Duration::from_nanos(check.interval),
            timeout: Duration::from_nanos(check.timeout),
            retries: check.retries,
            start_period: Duration::from_nanos(check.start_period),
            start_interval: Duration::from_nanos(check.start_interval),
        })
    }

    /// The absolute path of each `VOLUME`.
    pub fn volumes(&self) -> &[String] {
        &self.volumes
    }

    /// The first word of the entrypoint.
    pub(crate) fn program(&self) -> &str {
        self.entrypoint.first().map_or("", |program| program.trim_end_matches("#_start"))
    }

    /// The paths at which the program is looked for, in order.
    pub(crate) fn program_paths(&self) -> Vec<String> {
        let program = self.program();
        if program.starts_with('/') {
            return vec![program.to_owned()];
        }
        let search = self.environment.get("PATH").into_iter().flat_map(|path| path.split(':'));
        let directories = [self.directory.as_str(), ""].into_iter().chain(search);
        directories.take(SEARCHED_MAX).map(|directory| format!("{directory}/{program}")).collect()
    }
}

/// How many directories are searched for the program. Docker's default `PATH` has six.
const SEARCHED_MAX: usize = 32;

#[derive(Deserialize, Default)]
#[serde(default)]
struct ConfigFile {
    architecture: String,
    os: String,
    config: Option<Process>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase")]
struct Process {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    healthcheck: Option<Value>,
    volumes: Option<Value>,
}

/// Durations are in nanoseconds.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
struct HealthConfig {
    test: Option<Vec<String>>,
    interval: u64,
    timeout: u64,
    retries: u32,
    start_period: u64,
    start_interval: u64,
}

pub(super) fn read_config(bytes: &[u8], program: Program) -> Result<ProcessDefaults, NotRunnable> {
    let ConfigFile { architecture, os, config } =
        serde_json::from_slice(bytes).map_err(|error| invalid("config", &error))?;
    let (has_config, process) = (config.is_some(), config.unwrap_or_default());
    let pairs = process.env.iter().flatten().filter_map(|line| line.split_once('='));
    let volumes = process.volumes.iter().filter_map(Value::as_object).flat_map(|set| set.keys());
    let mut defaults = ProcessDefaults {
        entrypoint: process.entrypoint.unwrap_or_default(),
        arguments: process.cmd.unwrap_or_default(),
        environment: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect_map(),
        directory: process.working_dir.unwrap_or_default(),
        is_interpreter: false,
        has_config,
        fills_volumes: true,
        healthcheck: process.healthcheck.unwrap_or_default(),
        volumes: volumes.map(|path| format!("/{}", path.trim_start_matches('/'))).collect(),
    };
    if defaults.entrypoint.is_empty() && !defaults.arguments.is_empty() {
        defaults.entrypoint.push(defaults.arguments.remove(0));
    }
    if program == Program::Entrypoint {
        if !(Platform { architecture, os }).is_wasm() && !defaults.program().ends_with(".wasm") {
            return Err(NotRunnable::Container);
        }
        if defaults.program().is_empty() {
            let reason = "it has no `ENTRYPOINT` or `CMD` that names its WebAssembly file";
            return Err(NotRunnable::Config(reason.to_owned()));
        }
    }
    Ok(defaults)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_health_check_names_the_command_itself_or_another_program() {
        for (test, expected) in [
            (r#"["CMD", "/a.wasm", "check"]"#, Some("CMD check")),
            (r#"["CMD", "curl", "localhost"]"#, Some("CMD-SHELL 'curl' 'localhost'")),
            ("null", Some("")),
            ("7", None),
        ] {
            let config = format!(
                r#"{{"config": {{"Cmd": ["a.wasm"], "Volumes": {{"data": {{}}}},
                "Healthcheck": {{"Test": {test}, "Retries": null, "Interval": 2000000000}}}}}}"#
            );
            let defaults = read_config(config.as_bytes(), Program::Entrypoint).unwrap();
            let check = defaults.healthcheck(WorkloadKind::Command).ok();
            let found = check.map(|check| (check.test.join(" "), check.interval.as_secs()));
            assert_eq!(found, expected.map(|test| (test.to_owned(), 2)));
            assert_eq!(defaults.volumes(), ["/data"]);
        }
    }

    #[test]
    fn a_command_or_an_entrypoint_becomes_the_arguments_of_an_interpreter() {
        let mut defaults = ProcessDefaults::default();
        defaults.add_interpreter();
        for (given, kind, expected) in [
            ("web:1", WorkloadKind::Http, "web:1"),
            ("web:1 job.py", WorkloadKind::Command, "web:1 job.py"),
            ("job.py", WorkloadKind::Command, "web:1 job.py"),
        ] {
            let args = given.split(' ').map(Into::into).collect();
            let mut grant = Grant { image: "web:1@sha256:00".into(), args, ..Grant::default() };
            assert_eq!(defaults.interpreter_kind(&grant), Some(kind));
            assert_eq!(ProcessDefaults::default().interpreter_kind(&grant), None);
            defaults.apply(&mut grant);
            assert_eq!((grant.args.join(" ").as_str(), grant.cwd.as_str()), (expected, "/app"));
        }
    }

    #[test]
    fn the_service_overrides_the_image() {
        let config = br#"{"os": "wasi", "config": {"Entrypoint": ["a.wasm", "-v"], "Cmd": ["x"],
            "Env": ["A=image", "B=b=1"], "WorkingDir": "/srv"}}"#;
        let defaults = read_config(config, Program::Entrypoint).unwrap();
        for (given, expected) in
            [("web:1", "a.wasm -v x"), ("web:1 y", "a.wasm -v y"), ("other", "other")]
        {
            let mut grant = Grant {
                image: "web:1@sha256:00".into(),
                args: given.split(' ').map(Into::into).collect(),
                env: vec![("A".into(), "service".into())],
                ..Grant::default()
            };
            defaults.apply(&mut grant);
            assert_eq!((grant.args.join(" ").as_str(), grant.cwd.as_str()), (expected, "/srv"));
            assert_eq!(grant.env, [("A".into(), "service".into()), ("B".into(), "b=1".into())]);
        }
    }
}
