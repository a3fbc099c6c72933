//! The config of a container image: `ENTRYPOINT`, `CMD`, `ENV` and `WORKDIR`.

use std::collections::BTreeMap;

use serde::Deserialize;
use skep_api::Grant;

use super::platform::Platform;
use super::{Program, invalid};
use crate::NotRunnable;

/// The defaults that an image sets for its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProcessDefaults {
    entrypoint: Vec<String>,
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    directory: String,
}

impl ProcessDefaults {
    /// Fills in what the service does not set, as Docker does.
    pub fn apply(&self, grant: &mut Grant) {
        // A service without an entrypoint of its own has the image's name as the program's.
        let image = grant.image.split('@').next();
        if !self.entrypoint.is_empty() && grant.args.first().map(String::as_str) == image {
            let own = &grant.args[1..];
            let arguments = if own.is_empty() { &self.arguments } else { own };
            grant.args = [&self.entrypoint, arguments].concat();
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
}

pub(super) fn read_config(bytes: &[u8], program: Program) -> Result<ProcessDefaults, NotRunnable> {
    let ConfigFile { architecture, os, config } =
        serde_json::from_slice(bytes).map_err(|error| invalid("config", &error))?;
    let process = config.unwrap_or_default();
    let pairs = process.env.iter().flatten().filter_map(|line| line.split_once('='));
    let mut defaults = ProcessDefaults {
        entrypoint: process.entrypoint.unwrap_or_default(),
        arguments: process.cmd.unwrap_or_default(),
        environment: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        directory: process.working_dir.unwrap_or_default(),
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
