//! Runs the build script of `package.json`.

use std::fs;
use std::path::PathBuf;

use super::inputs::Step;
use super::package::{INCOMPLETE, Package, is_installed};
use super::{Job, execute};
use crate::error::{CliError, CliResult};
use crate::out;

const INSTALL: &str = "install Node.js and npm from https://nodejs.org, or with `apt install npm`";

/// Installs missing packages, and runs the build script.
pub(super) async fn build(job: &Job<'_>, package: &Package) -> CliResult<()> {
    if !package.build_dependencies().all(|name| is_installed(job.context, name)) {
        install(job).await?;
    }
    let output = execute(job.command("npm").args(["run", "build"]), INSTALL).await?;
    if output.status.success() { Ok(()) } else { Err(job.failure("`npm run build`", &output)) }
}

async fn install(job: &Job<'_>) -> CliResult<()> {
    let (packages, marker) = (job.context.join("node_modules"), job.context.join(INCOMPLETE));
    let failed = |error: std::io::Error| CliError::io("write", &packages, &error);
    // npm would take a half-unpacked package for a whole one.
    if marker.exists() {
        out::note("The last `npm install` was interrupted; creating node_modules again");
        fs::remove_dir_all(&packages).map_err(failed)?;
    }
    fs::create_dir_all(&marker).map_err(failed)?;
    let arguments = ["install", "--no-save", "--include=dev", "--no-audit", "--no-fund"];
    let output = execute(job.command("npm").args(arguments), INSTALL).await;
    // After an ordinary failure, npm undoes its changes.
    let was_killed = output.as_ref().is_ok_and(|output| output.status.code().is_none());
    if !was_killed && marker.exists() {
        fs::remove_dir(&marker).map_err(failed)?;
    }
    let output = output?;
    if output.status.success() { Ok(()) } else { Err(job.failure("`npm install`", &output)) }
}

/// Builds a project whose script writes a component, and returns its path.
pub(super) async fn component(job: &Job<'_>) -> CliResult<PathBuf> {
    let is_module =
        !job.target.is_empty() && job.context.join(format!("{}.js", job.target)).is_file();
    let file = match is_module {
        true => format!("{}.wasm", job.target),
        false => job.target_or("app.wasm").to_owned(),
    };
    let component = job.context.join(&file);
    let step = Step::new(job, "npm run build", job.context, &component);
    step.run(job.name, job.files, write_component(job, &file)).await?;
    Ok(component)
}

async fn write_component(job: &Job<'_>, file: &str) -> CliResult<()> {
    let is_affected = |name: &str| name.ends_with("/componentize-js") || name.ends_with("/jco");
    if Package::read(job.context)?.build_dependencies().any(is_affected) {
        out::note(
            "Warning: with componentize-js, `request.formData()` corrupts uploaded files, a \
             module's top level runs at build time, and every edit compiles the engine again. To \
             avoid this, use `export default { fetch }`, as `skep new --lang js` does",
        );
    }
    let mut npm = job.command("npm");
    let output = execute(npm.args(["run", "build"]).env("SKEP_OUTPUT", file), INSTALL).await?;
    let component = job.context.join(file);
    match output.status.code() {
        Some(0) if component.is_file() => Ok(()),
        Some(0) => Err(CliError::new(format!(
            "`npm run build` did not write {}",
            component.display()
        ))
        .hint(
            "set `build.target` or --target to the script's output file, or to `static:DIRECTORY`",
        )),
        _ if !job.context.join("node_modules").exists() => {
            Err(job.failure("npm", &output).hint(job.install_hint("npm install")))
        }
        _ => Err(job.failure("npm", &output)),
    }
}
