//! Runs the build script of `package.json`, with the packages that the project has locked.

mod app;
mod download;
mod install;
mod manager;

use std::path::PathBuf;

pub(super) use self::app::{Built, build_app, copy_again};
pub(super) use self::install::{
    for_app as install_for_app, for_development as install_for_development,
};
use self::manager::{INSTALL, Runner};
use super::inputs::Step;
use super::tools::execute;
use super::{Job, Unchanged};
use crate::diagnostics::{Error, Result};
use crate::facts::Facts;
use crate::plan::packages::Packages;

/// Installs the packages unless they are current, and runs the build script.
pub(super) async fn build(job: &Job<'_>, name: &str, packages: &Packages) -> Result<()> {
    let runner = install::for_build(job, packages).await?;
    let output = execute(runner.command(job).args(["run", name]), INSTALL).await?;
    let script = format!("`{} run {name}`", runner.manager.program());
    if output.status.success() { Ok(()) } else { Err(job.failure(&script, &output)) }
}

/// Builds a project whose script writes a component, and returns its path.
pub(super) async fn component(
    job: &Job<'_>,
    facts: &Facts,
    packages: &Packages,
) -> Result<PathBuf> {
    let is_module = !job.target.is_empty() && facts.has_file(format!("{}.js", job.target));
    let file = match is_module {
        true => format!("{}.wasm", job.target),
        false => job.target_or("app.wasm").to_owned(),
    };
    // Without a lock file, the script may use tools from anywhere.
    let runner = match packages.lock {
        Some(_) => install::for_build(job, packages).await?,
        None if job.unchanged == Unchanged::Rebuild && facts.has("node_modules") => {
            install::for_build(job, packages).await?
        }
        None => {
            let found = Runner::find(job, &packages.manager, job.context).await;
            found.unwrap_or_else(Runner::npm)
        }
    };
    let component = job.context.join(&file);
    let step = Step::new(job, "npm run build", job.context, &component);
    step.run(job.name, job.files, write_component(job, facts, &runner, &file)).await?;
    Ok(component)
}

async fn write_component(job: &Job<'_>, facts: &Facts, runner: &Runner, file: &str) -> Result<()> {
    let is_affected = |name: &str| name.ends_with("/componentize-js") || name.ends_with("/jco");
    if facts.package.build_dependencies().any(|(name, _)| is_affected(name)) {
        (job.note)(
            "Warning: with componentize-js, `request.formData()` corrupts uploaded files, a \
             module's top level runs at build time, and every edit compiles the engine again. To \
             avoid this, use `export default { fetch }`, as `skep new --lang js` does",
        );
    }
    let (mut command, program) = (runner.command(job), runner.manager.program());
    let output = execute(command.args(["run", "build"]).env("SKEP_OUTPUT", file), INSTALL).await?;
    let component = job.context.join(file);
    match output.status.code() {
        Some(0) if component.is_file() => Ok(()),
        Some(0) => Err(Error::new(format!(
            "`{program} run build` did not write {}",
            component.display()
        ))
        .hint(
            "set `build.target` or --target to the script's output file, or to `static:DIRECTORY`",
        )),
        _ if !job.context.join("node_modules").exists() => {
            Err(job.failure(program, &output).hint(job.install_hint(&format!("{program} install"))))
        }
        _ => Err(job.failure(program, &output)),
    }
}
