//! Builds a Python module with componentize-py, and chooses its WIT world.
//!
//! | the project has | world |
//! |---|---|
//! | a command line whose WIT exists, and no SDK | that command's |
//! | a `wit` directory | the one in it |
//! | a class `Run` | a command, which can import Spin's SDK |
//! | a handler class of Spin's SDK | the SDK's world for that trigger |

use std::env;
use std::io::Write;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use super::Job;
use super::inputs::Step;
use super::tools::{execute, read};
use crate::diagnostics::{Error, Result, warnings};
use crate::formats::python::{HANDLERS, SDK, has_class};

const TOOL: &str = "componentize-py";
const INSTALL: &str =
    "python3 -m venv .venv && .venv/bin/pip install componentize-py==0.25.1 spin-sdk==5.0.0";

#[derive(Debug, PartialEq, Eq)]
enum World {
    Named,
    Own,
    Command {
        is_async: bool,
    },
    Sdk(&'static str),
    /// Another SDK may supply one.
    Default,
}

pub(super) async fn build(job: &Job<'_>, options: &[[String; 2]]) -> Result<PathBuf> {
    let module = job.target_or("app");
    let component = job.context.join(format!("{module}.wasm"));
    let mut step = Step::new(job, TOOL, job.context, &component);
    step.packages.extend(environment(job.context));
    step.run(job.name, job.files, componentize(job, module, &component, options)).await?;
    Ok(component)
}

/// The virtual environment whose packages a build in `directory` uses.
pub(super) fn environment(directory: &Path) -> Option<PathBuf> {
    let of_tool = || {
        let tool = env::split_paths(&env::var_os("PATH")?).find(|bin| bin.join(TOOL).is_file())?;
        let prefix = tool.join(TOOL).canonicalize().ok()?.parent()?.parent()?.to_owned();
        prefix.join("pyvenv.cfg").is_file().then_some(prefix)
    };
    let active = || env::var_os("VIRTUAL_ENV").map(PathBuf::from).filter(|path| path.is_dir());
    own_environment(directory).or_else(active).or_else(of_tool)
}

/// Has a command use the project's own virtual environment, if there is one.
pub(super) fn activate(command: &mut Command, directory: &Path) {
    let Some(environment) = own_environment(directory) else { return };
    let mut path = environment.join("bin").into_os_string();
    if let Some(rest) = env::var_os("PATH") {
        path.push(":");
        path.push(rest);
    }
    command.env("PATH", path).env("VIRTUAL_ENV", environment);
}

fn own_environment(directory: &Path) -> Option<PathBuf> {
    [".venv", "venv"]
        .map(|name| directory.join(name))
        .into_iter()
        .find(|path| path.join("bin").is_dir())
}

async fn componentize(
    job: &Job<'_>,
    module: &str,
    component: &Path,
    options: &[[String; 2]],
) -> Result<()> {
    let source = read(&job.context.join(format!("{module}.py")))?;
    let source = String::from_utf8_lossy(&source);
    (job.note)(&warnings::componentize_py());
    let is_installed = environment(job.context).map(|environment| contains_sdk(&environment));
    let has_sdk = is_installed == Some(true) || source.contains(SDK);
    let mut paths = options.iter().filter(|[name, _]| name == "-d" || name == "--wit-path");
    let is_named = !options.is_empty() && paths.all(|[_, path]| job.context.join(path).exists());
    let world = match job.context.join("wit").is_dir() {
        _ if is_named && !has_sdk => World::Named,
        true => World::Own,
        false => choose_world(&source, has_sdk),
    };
    let mut command = job.command(TOOL);
    activate(&mut command, job.context);
    let mut wit = tempfile::Builder::new().suffix(".wit").tempfile()?;
    match world {
        World::Named => _ = command.args(options.as_flattened()),
        World::Own => _ = command.args(["--wit-path", "wit"]),
        World::Sdk(name) => _ = command.args(["--world", name]),
        World::Command { is_async } => {
            wit.write_all(command_world(is_async, has_sdk).as_bytes())?;
            command.arg("--wit-path").arg(wit.path()).args(["--world", "skep:command/command"]);
        }
        World::Default => {}
    }
    command.args(["--quiet", "componentize", "--output"]).arg(component);
    if has_sdk && matches!(world, World::Command { .. }) {
        command.arg("--module-worlds").arg(format!("{SDK}=platform"));
    }
    let install = job.install_hint(INSTALL);
    let output = execute(command.args(["--", module]), &install).await?;
    if output.status.success() {
        return Ok(());
    }
    let hint = match world {
        _ if has_sdk && is_installed == Some(false) => Some(install),
        World::Own if has_sdk => Some(
            "Spin's SDK brings its own WIT; remove either it or the `wit` directory".to_owned(),
        ),
        _ => None,
    };
    Err(Error { hint, ..job.failure(TOOL, &output) })
}

fn contains_sdk(environment: &Path) -> bool {
    let mut versions = environment.join("lib").read_dir().into_iter().flatten().flatten();
    versions.any(|version| version.path().join("site-packages").join(SDK).is_dir())
}

fn choose_world(source: &str, has_sdk: bool) -> World {
    let has = |class: &str| has_class(source, class);
    match HANDLERS.iter().find(|(class, _)| has(class)) {
        Some((_, world)) if has_sdk => World::Sdk(world),
        _ if has("Run") => World::Command { is_async: source.contains("async def run(") },
        _ if has_sdk => World::Sdk(HANDLERS[0].1),
        _ => World::Default,
    }
}

/// The SDK declares `wasi:cli` itself.
fn command_world(is_async: bool, has_sdk: bool) -> String {
    let (version, function) = if is_async { ("0.3.0", "async func") } else { ("0.2.0", "func") };
    let world =
        format!("package skep:command;\nworld command {{ export wasi:cli/run@{version}; }}\n");
    if has_sdk {
        return world;
    }
    format!(
        "{world}package wasi:cli@{version} {{ interface run {{ run: {function}() -> result; }} }}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_modules_class_selects_the_world() {
        for (source, has_sdk, world) in [
            ("class HttpHandler(http.Handler):", true, World::Sdk("http-trigger")),
            ("class RedisHandler(exports.RedisHandler):", true, World::Sdk("redis-trigger")),
            ("from web import IncomingHandler", true, World::Sdk("spin-http")),
            ("# class Run\nclass Runner:\n  Run = 1", true, World::Sdk("http-trigger")),
            ("class Run:\n  async def run(self):", true, World::Command { is_async: true }),
            ("class Run:\n  def run(self):", false, World::Command { is_async: false }),
            ("class IncomingHandler:", false, World::Default),
        ] {
            assert_eq!(choose_world(source, has_sdk), world, "{source}");
        }
    }
}
