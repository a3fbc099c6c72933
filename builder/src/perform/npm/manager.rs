//! Runs npm, pnpm, Yarn or Bun. One that is not installed in a fitting version comes from npm's registry.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Output, Stdio};

use tokio::process::Command;

use super::download;
use crate::diagnostics::{Error, Result, warnings};
use crate::perform::Job;
use crate::perform::tools::{execute, read, write};
use crate::plan::packages::{Manager, Needs, Packages, Tool};

pub(super) const INSTALL: &str =
    "install Node.js and npm from https://nodejs.org, or with `apt install npm`";
/// How each manager reports a lock file that does not fit package.json.
const OUTDATED: [&str; 5] = [
    "ERR_PNPM_OUTDATED_LOCKFILE",
    "ERR_PNPM_LOCKFILE_CONFIG_MISMATCH",
    "lockfile needs to be updated",
    "YN0028",
    "lockfile had changes",
];
const NO_SCRIPTS: &str = "--ignore-scripts";
/// Failures of projects that an older Node.js installs: the manager's words, the option that avoids
/// the failure, and its cause.
const REMEDIES: [(&str, &str, &str); 3] = [
    ("code ERESOLVE", "--legacy-peer-deps", "peer dependencies conflict"),
    ("engine \"node\" is incompatible", "--ignore-engines", "a package asks for another Node.js"),
    ("gyp ERR!", NO_SCRIPTS, "a native addon does not compile on this machine"),
];

pub(super) struct Runner {
    pub(super) manager: Manager,
    /// A `PATH` that starts with the downloaded manager, so that scripts find it too.
    pub(super) path: Option<OsString>,
}

/// Where packages are installed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// As the user would, with development dependencies and install scripts.
    Project,
    /// Without install scripts, which would only build native code, which a task cannot run.
    Cache,
}

pub(super) struct Failure {
    pub(super) error: Error,
    pub(super) was_killed: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, was_killed: false }
    }
}

impl Runner {
    pub(super) fn npm() -> Self {
        Self { manager: Manager::npm(), path: None }
    }

    /// `None` if the manager is neither installed nor available.
    pub(super) async fn find(job: &Job<'_>, manager: &Manager, directory: &Path) -> Option<Self> {
        if manager.tool == Tool::Npm {
            return Some(Self::npm());
        }
        let installed = Self { manager: manager.clone(), path: None };
        if installed.fits(job, directory).await {
            return Some(installed);
        }
        let warn = |error: &Error| (job.note)(&warnings::no_manager(&manager.package, error));
        let programs = download::programs(job, &manager.package, directory).await;
        let stated = job.variables.get("PATH").cloned().flatten().map(OsString::from);
        let rest = stated.or_else(|| std::env::var_os("PATH")).unwrap_or_default();
        let all = programs.inspect_err(warn).ok()?.into_iter().chain(std::env::split_paths(&rest));
        let downloaded = Self { path: Some(std::env::join_paths(all).ok()?), ..installed };
        downloaded.fits(job, directory).await.then_some(downloaded)
    }

    /// Whether it runs in `directory`, in a version that reads the lock file.
    async fn fits(&self, job: &Job<'_>, directory: &Path) -> bool {
        let mut command = self.command(job);
        // Without a network, a manager that downloads another version would wait a minute.
        command.env("npm_config_fetch_retries", "0").current_dir(directory).arg("--version");
        let Ok(output) = command.output().await else { return false };
        let version = String::from_utf8_lossy(&output.stdout);
        let major = version.trim().split('.').next().and_then(|major| major.parse().ok());
        major.is_some_and(|major| self.manager.versions.contains(&major))
    }

    pub(super) fn command(&self, job: &Job<'_>) -> Command {
        let mut command = job.command(self.manager.program());
        if let Some(path) = &self.path {
            // The project's own copy of Yarn is not in the cache.
            command.env("PATH", path).env("YARN_IGNORE_PATH", "1");
        }
        command
    }

    /// Installs the locked packages. Returns a warning if the lock file is outdated, in which case only
    /// the packages that it lacks are resolved.
    pub(super) async fn install(
        &self,
        job: &Job<'_>,
        packages: &Packages,
        (directory, place): (&Path, Place),
    ) -> Result<Option<skep_api::Note>, Failure> {
        let program = self.manager.program();
        let attempt =
            async |flag: &str| self.attempt(job, packages, (directory, place), flag).await;
        let (frozen, open) = match self.manager.tool {
            Tool::Npm => ("--no-save", "--no-save"),
            Tool::Pnpm if packages.lock.is_none() => ("", "--no-lockfile"),
            Tool::Pnpm => ("--frozen-lockfile", "--no-frozen-lockfile"),
            Tool::YarnClassic => ("--frozen-lockfile", "--pure-lockfile"),
            Tool::Yarn => ("--immutable", "--no-immutable"),
            Tool::Bun => ("--frozen-lockfile", "--no-save"),
        };
        let (mut output, mut text) = attempt(packages.lock.map_or(open, |_| frozen)).await?;
        let is_outdated = !output.status.success() && OUTDATED.iter().any(|it| text.contains(it));
        let outdated = packages.lock.filter(|_| is_outdated);
        if let Some(lock) = outdated.map(|name| directory.join(name)) {
            let original = read(&lock)?;
            (output, text) = attempt(open).await?;
            write(&lock, &original)?;
        }
        if !text.trim().is_empty() {
            (job.note)(text.trim());
        }
        if !output.status.success() {
            let error = job.failure(&format!("`{program} install`"), &output);
            return Err(Failure { error, was_killed: output.status.code().is_none() });
        }
        Ok(outdated.map(|_| warnings::outdated_lock(program)))
    }

    /// Runs the manager, and again with each of the [`REMEDIES`] that applies. Also returns what it printed.
    async fn attempt(
        &self,
        job: &Job<'_>,
        packages: &Packages,
        (directory, place): (&Path, Place),
        flag: &str,
    ) -> Result<(Output, String)> {
        let mut flags = vec![flag];
        loop {
            let mut command = self.installation(job, packages.needs, place);
            command
                .current_dir(directory)
                .args(&flags)
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let output = execute(&mut command, INSTALL).await?;
            let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat())
                .into_owned();
            let has_scripts = packages.is_patched || packages.unknown_script.is_some();
            let remedy = REMEDIES.into_iter().find(|(words, option, _)| {
                text.contains(words)
                    && !flags.contains(option)
                    && !(has_scripts && *option == NO_SCRIPTS)
            });
            let has_failed = output.status.code().is_some_and(|code| code != 0);
            let Some((_, option, cause)) = remedy.filter(|_| has_failed) else {
                return Ok((output, text));
            };
            (job.note)(&warnings::install_option(cause, option));
            flags.push(option);
        }
    }

    fn installation(&self, job: &Job<'_>, needs: Needs, place: Place) -> Command {
        let is_whole = place == Place::Project || needs != Needs::App;
        let (always, in_cache, partial): (&[&str], &[&str], _) = match self.manager.tool {
            Tool::Npm => {
                (&["--no-audit", "--no-fund"], &[NO_SCRIPTS, "--prefix=."], Some("--omit=dev"))
            }
            Tool::Pnpm => (
                &["--config.confirm-modules-purge=false", "--config.strict-dep-builds=false"],
                &[NO_SCRIPTS],
                Some("--prod"),
            ),
            Tool::YarnClassic => (&["--non-interactive"], &[NO_SCRIPTS], Some("--production")),
            Tool::Yarn => (&[], &["--mode=skip-build"], None),
            Tool::Bun => (&[], &[NO_SCRIPTS], Some("--omit=dev")),
        };
        let whole = (self.manager.tool == Tool::Npm).then_some("--include=dev");
        let mut command = self.command(job);
        // It would leave out the development dependencies.
        command.env_remove("NODE_ENV").arg("install").args(always);
        command.args(if is_whole { whole } else { partial });
        if place == Place::Cache {
            command.args(in_cache).env("YARN_IGNORE_PATH", "1");
        }
        if needs != Needs::Build {
            self.use_node_modules(&mut command);
        }
        command
    }

    /// An image has the packages as files, which Yarn's Plug'n'Play does not write.
    pub(super) fn use_node_modules(&self, command: &mut Command) {
        if self.manager.tool == Tool::Yarn {
            command.env("YARN_NODE_LINKER", "node-modules");
        }
    }
}
