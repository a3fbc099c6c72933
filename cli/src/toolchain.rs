//! Builds a component with its language's own tools. Their output goes to standard error.

mod cargo;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use tokio::process::Command;

use crate::error::{CliError, CliResult};
use crate::out;

pub(crate) const INSTALL_RUST_TARGET: &str = "rustup target add wasm32-wasip2";
pub(crate) const INSTALL_PYTHON_TOOLS: &str =
    "python3 -m venv .venv && .venv/bin/pip install componentize-py==0.25.1";
pub(crate) const INSTALL_JS_TOOLS: &str = "npm install";

/// One component to build.
pub(crate) struct Job<'a> {
    /// The service or image, for messages and to choose among Cargo targets.
    pub(crate) name: &'a str,
    /// The absolute path of a project directory or a `.wasm` file.
    pub(crate) context: &'a Path,
    /// The Cargo target, Python module or output file of `npm run build`; empty for the default.
    pub(crate) target: &'a str,
    /// Environment variables for the tools. Those without a value are inherited.
    pub(crate) variables: &'a BTreeMap<String, Option<String>>,
}

impl Job<'_> {
    /// Builds the component and returns its path.
    pub(crate) async fn run(&self) -> CliResult<PathBuf> {
        let found =
            self.context.metadata().map_err(|error| CliError::io("open", self.context, &error))?;
        if found.is_file() && self.context.extension() == Some("wasm".as_ref()) {
            return Ok(self.context.to_owned());
        }
        out::note(&format!("Building {}", self.name));
        let has = |file: &str| self.context.join(file).is_file();
        if has("Cargo.toml") {
            cargo::build(self).await
        } else if has(&format!("{}.py", self.target_or("app"))) {
            self.python().await
        } else if has("package.json") {
            self.javascript().await
        } else {
            Err(CliError::new(format!("cannot build {}: no project in {}", self.name, self.context.display())).hint(
                "name a `.wasm` file or a directory with Cargo.toml, app.py or package.json; Skep does not \
                 build Dockerfiles",
            ))
        }
    }

    async fn python(&self) -> CliResult<PathBuf> {
        let environment = self.context.join(".venv");
        let local = environment.join("bin/componentize-py");
        let mut command =
            self.command(if local.is_file() { local } else { "componentize-py".into() });
        if environment.is_dir() {
            command.env("VIRTUAL_ENV", environment);
        }
        // Without WIT files, an SDK among the project's packages supplies the world.
        if self.context.join("wit").is_dir() {
            command.args(["--wit-path", "wit"]);
        }
        let module = self.target_or("app");
        let component = self.context.join(format!("{module}.wasm"));
        command.args(["--quiet", "componentize", "--output"]).arg(&component).args(["--", module]);
        let output = execute(&mut command, &self.install_hint(INSTALL_PYTHON_TOOLS)).await?;
        if output.status.success() {
            Ok(component)
        } else {
            Err(self.failure("componentize-py", &output))
        }
    }

    async fn javascript(&self) -> CliResult<PathBuf> {
        let install = "install Node.js and npm from https://nodejs.org, or with `apt install npm`";
        let output = execute(self.command("npm").args(["run", "build"]), install).await?;
        let component = self.context.join(self.target_or("app.wasm"));
        match output.status.code() {
            Some(0) if component.is_file() => Ok(component),
            Some(0) => {
                Err(CliError::new(format!("`npm run build` did not write {}", component.display()))
                    .hint("set `build.target` or --target to the script's output file"))
            }
            _ if !self.context.join("node_modules").exists() => {
                Err(self.failure("npm", &output).hint(self.install_hint(INSTALL_JS_TOOLS)))
            }
            _ => Err(self.failure("npm", &output)),
        }
    }

    fn target_or<'a>(&'a self, default: &'a str) -> &'a str {
        if self.target.is_empty() { default } else { self.target }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(self.context)
            .envs(self.variables.iter().filter_map(|(name, value)| Some((name, value.as_ref()?))))
            .stdin(Stdio::null())
            .stdout(io::stderr())
            .kill_on_drop(true);
        command
    }

    fn install_hint(&self, command: &str) -> String {
        format!("install the build tools: run `{command}` in {}", self.context.display())
    }

    fn failure(&self, tool: &str, output: &Output) -> CliError {
        CliError::new(format!("{} does not build: {tool} failed ({})", self.name, output.status))
    }
}

async fn execute(command: &mut Command, install_hint: &str) -> CliResult<Output> {
    // tokio's `Command::output` would capture standard error and so hide compiler errors.
    let child = command.spawn().map_err(|error| {
        CliError::io("cannot run", command.as_std().get_program().as_ref(), &error)
            .hint(install_hint)
    })?;
    Ok(child.wait_with_output().await?)
}
