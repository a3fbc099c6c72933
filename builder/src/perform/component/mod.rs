//! Runs a project's own commands, and finds the component that they wrote.

mod question;
pub(super) mod toolchain;
mod written;

use std::path::PathBuf;

pub use self::question::ask;
pub(super) use self::question::{choose, target_hint};
pub(super) use self::written::build_and_find;
use super::tools::{execute, read};
use super::{Job, cargo, npm};
use crate::diagnostics::{Error, Result};
use crate::facts::Facts;
use crate::plan::component::{CARGO, Commands};
use crate::plan::packages::Packages;

pub(super) async fn build(
    job: &Job<'_>,
    facts: &Facts,
    commands: &Commands,
    packages: Option<&Packages>,
) -> Result<Vec<u8>> {
    let (mut shell, line) = (job.command("/bin/sh"), &commands.line);
    cargo::keep_lines(job, &mut shell);
    let variables = commands.variables.iter().filter(|it| !job.variables.contains_key(&it.0));
    shell.arg("-c").arg(line).envs(variables.cloned());
    let mut recipe = line.clone();
    if !commands.worlds.is_empty() {
        let world = &commands.worlds[choose(job, "worlds", &commands.worlds).await?];
        recipe = line.replace("$WORLD", world);
        shell.env("WORLD", world);
    }
    if let Some(packages) = packages {
        shell.envs(npm::for_commands(job, packages).await?.map(|path| ("PATH", path)));
    }
    if let Some(output) = &commands.output {
        shell.env("SKEP_OUTPUT", output);
    }
    toolchain::fetch_wit(job, facts).await;
    let run = async {
        let output = execute(&mut shell, "install a POSIX shell").await?;
        if output.status.success() {
            return Ok(());
        }
        let hint = toolchain::hint(job, facts, line).await;
        Err(Error { hint, ..job.failure(&format!("`{recipe}`"), &output) })
    };
    match commands.output.as_deref() {
        // Cargo keeps track of its own inputs.
        Some(file) if facts.has_file(CARGO) || line.starts_with("cargo ") => {
            job.announce_as(line);
            run.await?;
            read(&written::require(line, in_target_directory(job, line, file))?)
        }
        file => Box::pin(build_and_find(job, &recipe, file, run)).await,
    }
}

/// Where Cargo has put a `file` that the project expects in `target`.
pub(super) fn in_target_directory(job: &Job<'_>, line: &str, file: &str) -> PathBuf {
    let moved = job.variable("CARGO_TARGET_DIR").filter(|_| !line.contains("--target-dir"));
    match moved.zip(file.trim_start_matches(['.', '/']).strip_prefix("target/")) {
        Some((directory, rest)) => job.context.join(directory).join(rest),
        None => job.context.join(file),
    }
}
