//! Runs the build script of `package.json`, with the packages that the project has locked.

mod app;
mod calls;
mod download;
mod install;
mod manager;

use std::ffi::OsString;

pub(super) use self::app::{Built, Server, build_app, copy_again};
pub(super) use self::calls::{Calls, install_and_generate};
pub(super) use self::install::{
    for_app as install_for_app, for_development as install_for_development, lock_packages,
};
use self::manager::{INSTALL, Runner};
use super::component::{build_and_find, toolchain};
use super::tools::execute;
use super::{Job, Unchanged};
use crate::diagnostics::{Error, Result, warnings};
use crate::facts::Facts;
use crate::plan::packages::Packages;

/// Installs the packages unless they are current, and runs the build script.
pub(super) async fn build(job: &Job<'_>, name: &str, packages: &Packages) -> Result<()> {
    let runner = install::for_build(job, packages).await?;
    calls::generate(job, &runner).await?;
    let (mut command, script) = calls::script(job, &runner, name).await;
    let output = execute(&mut command, INSTALL).await?;
    if output.status.success() { Ok(()) } else { Err(job.failure(&script, &output)) }
}

/// Installs the packages unless they are current. Returns the `PATH` of a downloaded manager.
pub(super) async fn for_commands(job: &Job<'_>, packages: &Packages) -> Result<Option<OsString>> {
    Ok(install::for_build(job, packages).await?.path)
}

/// Builds a project whose script writes a component.
pub(super) async fn component(
    job: &Job<'_>,
    facts: &Facts,
    packages: &Packages,
) -> Result<Vec<u8>> {
    let is_module = !job.target.is_empty() && facts.has_file(format!("{}.js", job.target));
    let file = match is_module {
        true => format!("{}.wasm", job.target),
        false => job.target_or("app.wasm").to_owned(),
    };
    let has =
        |name: &str| job.context.ancestors().any(|it| it.join("node_modules").join(name).exists());
    let lacks_jco = facts.package.build_dependencies().any(|(name, _)| is_jco(name) && !has(name))
        && !facts.has("node_modules")
        && toolchain::is_installed(job, "npm")
        && !toolchain::is_installed(job, "jco");
    // Without a lock file, the script may use tools from anywhere.
    let runner = match packages.lock {
        Some(_) => install::for_build(job, packages).await?,
        None if lacks_jco || (job.unchanged == Unchanged::Rebuild && facts.has("node_modules")) => {
            install::for_build(job, packages).await?
        }
        None => {
            let found = Runner::find(job, &packages.manager, job.context).await;
            found.unwrap_or_else(Runner::npm)
        }
    };
    toolchain::fetch_wit(job, facts).await;
    let named = (!job.target.is_empty()).then_some(file.as_str());
    let build = Box::pin(write_component(job, facts, &runner, &file));
    Box::pin(build_and_find(job, "npm run build", named, build)).await
}

fn is_jco(package: &str) -> bool {
    package.ends_with("/componentize-js") || package.ends_with("/jco")
}

async fn write_component(job: &Job<'_>, facts: &Facts, runner: &Runner, file: &str) -> Result<()> {
    if facts.package.build_dependencies().any(|(name, _)| is_jco(name)) {
        (job.note)(&warnings::componentize_js());
    }
    let (mut command, program) = (runner.command(job), runner.manager.program());
    let output = execute(command.args(["run", "build"]).env("SKEP_OUTPUT", file), INSTALL).await?;
    if output.status.success() {
        return Ok(());
    }
    let lacks_packages = !job.context.join("node_modules").exists();
    let install = lacks_packages.then(|| job.install_hint(&format!("{program} install")));
    let hint = toolchain::hint(job, facts, "prebuild build postbuild").await.or(install);
    Err(Error { hint, ..job.failure(program, &output) })
}
