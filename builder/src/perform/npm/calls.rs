//! The commands of a Dockerfile that run on this machine, in a directory with their stage's files.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::process::Command;

use super::install;
use super::manager::{INSTALL, Runner};
use crate::diagnostics::{Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::normalized;
use crate::formats::package::PACKAGE;
use crate::perform::Job;
use crate::perform::tools::execute;
use crate::plan::dockerfile::{Script, for_tools};
use crate::plan::packages::{Manager, Needs, Packages};

const MANAGERS: [&str; 4] = ["npm", "pnpm", "yarn", "bun"];

pub(crate) struct Calls {
    /// The directory that stands for the stage's root.
    pub(crate) tree: PathBuf,
    pub(crate) script: Option<Rc<Script>>,
    /// They follow the installation.
    pub(crate) generators: Vec<Rc<Script>>,
}

impl Calls {
    /// A word with an absolute path of the stage must not name this machine's.
    fn word(&self, word: &str) -> String {
        let (option, value) = word.split_at(word.find("=/").map_or(0, |at| at + 1));
        match normalized(Path::new(value)).strip_prefix("/") {
            Ok(path) => format!("{option}{}", self.tree.join(path).display()),
            Err(_) => word.to_owned(),
        }
    }

    /// That of another stage may be elsewhere, and then stands for the project's.
    fn directory(&self, job: &Job<'_>, script: &Script) -> PathBuf {
        let own = self.tree.join(script.directory.strip_prefix("/").unwrap_or(&script.directory));
        if own.join(PACKAGE).is_file() { own } else { job.context.to_owned() }
    }

    async fn command(&self, job: &Job<'_>, runner: &Runner, script: &Script) -> Command {
        let directory = self.directory(job, script);
        let first = script.arguments.first().and_then(|it| it.rsplit('/').next()).unwrap_or("");
        let mut commands = directory.ancestors().take_while(|it| it.starts_with(&self.tree));
        let installed = commands.find_map(|it| {
            let name = first.split('@').next()?;
            Some(it.join("node_modules/.bin").join(name)).filter(|it| it.is_file())
        });
        let mut command = if first == runner.manager.program() {
            runner.command(job)
        } else if MANAGERS.contains(&first) {
            let other = Runner::find(job, &Manager::new(first, "", ""), &directory).await;
            other.map_or_else(|| job.command(first), |it| it.command(job))
        } else {
            // The container would download it too, or has it from `npm install --global`.
            let mut command = job.command("env");
            command.args(installed.map_or_else(
                || ["npx", "--yes", first].map(OsString::from).to_vec(),
                |it| vec![it.into()],
            ));
            command.envs(runner.path.iter().map(|path| ("PATH", path)));
            command
        };
        command.args(script.arguments.iter().skip(1).map(|it| self.word(it)));
        command.current_dir(directory);
        command
    }
}

/// The command for the project's script `name`, or what a Dockerfile runs in its place, and its text.
pub(super) async fn script(job: &Job<'_>, runner: &Runner, name: &str) -> (Command, String) {
    let own = job.docker.calls.and_then(|calls| Some((calls, calls.script.as_deref()?)));
    if let Some((calls, script)) = own.filter(|it| it.1.is_command) {
        let shown = format!("`{}`", script.arguments.join(" "));
        return (Box::pin(calls.command(job, runner, script)).await, shown);
    }
    let (mut command, program) = (runner.command(job), runner.manager.program());
    let mut words = vec!["run", name];
    if let Some((calls, script)) = own {
        let directory = calls.directory(job, script);
        if directory != job.context {
            words[1] = &script.name;
            command.current_dir(directory);
        }
        words.extend((!script.arguments.is_empty() && program == "npm").then_some("--"));
        words.extend(script.arguments.iter().map(String::as_str));
    }
    command.args(&words);
    (command, format!("`{program} {}`", words.join(" ")))
}

/// Runs the generators. The user may accept a failure, if the app has a client among its sources.
pub(super) async fn generate(job: &Job<'_>, runner: &Runner) -> Result<()> {
    let (Some(calls), mut done) = (job.docker.calls, BTreeSet::new()) else { return Ok(()) };
    for script in &calls.generators {
        if !done.insert((calls.directory(job, script), &script.arguments)) {
            continue;
        }
        let (origin, shown) = (&script.origin, format!("`{}`", script.name));
        (job.note)(&format!("Running {shown} ({origin})"));
        let mut command = Box::pin(calls.command(job, runner, script)).await;
        command.envs(for_tools(&script.variables).into_iter().filter_map(|it| Some((it.0, it.1?))));
        runner.use_node_modules(&mut command);
        let error = match execute(&mut command, INSTALL).await {
            Ok(output) if output.status.success() => continue,
            Ok(output) => job.failure(&shown, &output),
            Err(error) => error,
        };
        let text = format!("the app may lack Prisma's client: {}", error.message);
        job.list(origin, text, warnings::OMITTED)?;
    }
    Ok(())
}

/// For an app without a build script. Returns whether it has generators, and so its packages now.
pub(crate) async fn install_and_generate(job: &Job<'_>, facts: &Facts) -> Result<bool> {
    if job.docker.calls.is_none_or(|it| it.generators.is_empty()) {
        return Ok(false);
    }
    let packages = Packages::of(facts, Needs::BuiltApp, &mut Report::default());
    generate(job, &install::for_build(job, &packages).await?).await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_paths_are_those_of_the_stage() {
        let calls = Calls { tree: "/t".into(), script: None, generators: Vec::new() };
        let words = ["/a", "--to=/a/b", "--filter=./a", "@a/b"].map(|it| calls.word(it));
        assert_eq!(words, ["/t/a", "--to=/t/a/b", "--filter=./a", "@a/b"]);
    }
}
