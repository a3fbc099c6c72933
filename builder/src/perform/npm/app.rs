//! Runs a JavaScript app's build script, and copies what the app needs afterwards.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use ignore::WalkBuilder;
use tempfile::TempDir;
use tokio::process::Command;

use super::manager::{INSTALL, Runner};
use super::{calls, install};
use crate::diagnostics::{Error, Result, warnings};
use crate::facts::{Facts, Purpose};
use crate::formats::package::PACKAGE;
use crate::perform::inputs::Step;
use crate::perform::tools::{execute, read, write};
use crate::perform::{Job, sources};
use crate::plan::build_script::{self, BuildScript};
use crate::plan::{self, JavaScriptApp, Request, scope};

/// The status of a shell that has not found a command.
const NOT_FOUND: i32 = 127;

/// An app's files, as they go into the image.
pub(crate) struct Built {
    pub(crate) copy: TempDir,
    pub(crate) entry: String,
    /// The directories of the copy that the script has written. An empty one is all of it.
    pub(crate) outputs: Vec<String>,
    /// The directory from which packages resolve, if the script has installed them.
    pub(crate) installed: Option<PathBuf>,
    /// The directory that has all of them, if the script has chosen them too.
    pub(crate) complete: Option<PathBuf>,
    pub(crate) server: Server,
}

/// A framework's complete server. Other apps have the default.
#[derive(Default)]
pub(crate) struct Server {
    /// The directory of the project in which it runs.
    pub(crate) directory: PathBuf,
    /// The directories of the project that it needs there too.
    pub(crate) assets: &'static [&'static str],
}

impl Built {
    pub(crate) fn of_sources(copy: TempDir, entry: &str) -> Self {
        let (outputs, installed, complete, server) = Default::default();
        Self { copy, entry: entry.to_owned(), outputs, installed, complete, server }
    }
}

pub(crate) async fn build_app(
    job: &Job<'_>,
    request: Request<'_>,
    app: &JavaScriptApp,
    script: &BuildScript,
) -> Result<Built> {
    let has_run = Cell::new(false);
    let outcome = Box::pin(run(job, app, script, &has_run)).await;
    let facts = Facts::read(job.context, Purpose::Build, &scope::of_project(job.target))?;
    let entry = outcome.and_then(|()| written_entry(job, app, script));
    let (error, source) = match (entry, &script.source) {
        (Ok(entry), _) => return collect(job, request, &facts, app, script, entry),
        (Err(error), None) => return Err(error),
        (Err(error), _) if error.acceptance.is_some() => return Err(error),
        (Err(error), Some(source)) if has_run.get() => {
            return Err(error.hint(format!(
                "correct the script `{}`; to deploy without it, set `build.target` or --target to \
                 `js:{source}`",
                script.name
            )));
        }
        (Err(error), Some(source)) => (error, source),
    };
    let text = format!("{}; running {source} without that build", error.message);
    job.list(&facts.package.origin(&["scripts", &script.name]), text, warnings::UNBUILT)?;
    Ok(Built::of_sources(copy_sources(job, request, &facts, &[])?, source))
}

/// Sets `has_run` if the script's tools were there.
async fn run(
    job: &Job<'_>,
    app: &JavaScriptApp,
    script: &BuildScript,
    has_run: &Cell<bool>,
) -> Result<()> {
    let runner = install::for_build(job, &script.packages).await?;
    calls::generate(job, &runner).await?;
    let (command, shown) = calls::script(job, &runner, &script.name).await;
    let written = || {
        let facts = Facts::read(job.context, Purpose::Build, &scope::top_level);
        facts.map(|facts| written_files(&facts, &app.entry)).unwrap_or_default()
    };
    let manifest = job.context.join(PACKAGE);
    let mut step = Step::new(job, &format!("{shown} {}", app.entry), job.context, &manifest);
    step.shipped = &written;
    let name = format!("the output of {shown}");
    has_run.set(true);
    let build = async {
        let output = keeping_manifests(job, script, &runner, command)
            .await
            .inspect_err(|_| has_run.set(false))?;
        has_run.set(output.status.code() != Some(NOT_FOUND));
        if output.status.success() { Ok(()) } else { Err(job.failure(&shown, &output)) }
    };
    step.run(&name, job.files, build).await
}

/// Runs the script. A framework may install a package meanwhile, which must not change the project.
async fn keeping_manifests(
    job: &Job<'_>,
    script: &BuildScript,
    runner: &Runner,
    mut command: Command,
) -> Result<std::process::Output> {
    let variables = script.framework.map_or(&[][..], |it| it.build_variables);
    let lock = script.packages.lock.map(|name| script.packages.directory.join(name));
    let paths = lock.into_iter().chain([job.context.join(PACKAGE)]);
    let kept = paths.filter(|_| !variables.is_empty()).map(|path| Ok((read(&path)?, path)));
    let kept = kept.collect::<Result<Vec<_>>>()?;
    runner.use_node_modules(&mut command);
    command.envs(variables.iter().copied());
    let output = execute(&mut command, INSTALL).await;
    for (content, path) in kept {
        if fs::read(&path).ok().as_ref() != Some(&content) {
            write(&path, &content)?;
        }
    }
    output
}

fn written_files(facts: &Facts, entry: &str) -> Vec<PathBuf> {
    let cache = build_script::cache(facts);
    let below = |name: String| {
        let (mut walk, cache) = (WalkBuilder::new(facts.root.join(name)), cache.clone());
        walk.standard_filters(false).sort_by_file_name(Ord::cmp);
        walk.filter_entry(move |entry| entry.path() != cache).build().flatten()
    };
    let all = build_script::outputs(facts, entry).into_iter().flat_map(below);
    all.map(ignore::DirEntry::into_path).filter(|path| path.is_file()).collect()
}

/// The entry point within the project. In a workspace, Next.js repeats the member's path in its output.
fn written_entry(job: &Job<'_>, app: &JavaScriptApp, script: &BuildScript) -> Result<String> {
    let entry = Path::new(&app.entry);
    let project = job.context.canonicalize()?;
    let members = project.ancestors().filter_map(|above| project.strip_prefix(above).ok());
    let in_member = |member: &Path| {
        let complete = script.framework?.complete?;
        Some(Path::new(complete).join(member).join(entry.strip_prefix(complete).ok()?))
    };
    let others = [entry.with_extension("").join("index.js")].into_iter();
    let mut all = [entry.to_owned()].into_iter().chain(members.filter_map(in_member)).chain(others);
    let found = all.find(|file| file.starts_with("node_modules") || project.join(file).is_file());
    found.map(|file| file.display().to_string()).ok_or_else(|| {
        Error::new(format!("the script `{}` did not write {}", script.name, app.entry)).hint(
            "name the server's file in the script `start`, or with `build.target` or --target",
        )
    })
}

fn collect(
    job: &Job<'_>,
    request: Request<'_>,
    facts: &Facts,
    app: &JavaScriptApp,
    script: &BuildScript,
    entry: String,
) -> Result<Built> {
    let outputs = build_script::outputs(facts, &entry);
    let paths = Vec::from_iter(outputs.iter().map(|name| facts.root.join(name)));
    job.files.outputs.borrow_mut().extend(outputs.iter().map(|name| job.context.join(name)));
    let add = |from: &Path, to: &Path| {
        let cache = build_script::cache(facts);
        let wants =
            |own: &Facts, path: &Path| own.root.join(path) != cache && scope::whole(own, path);
        let own = Facts::read(&facts.root.join(from), Purpose::Build, &wants)?;
        let files = job.checked(|report| build_script::select_output(facts, &own, request, report));
        sources::copy_to(&own, &files?, to)
    };
    let framework = script.framework.and_then(|it| Some((it, it.complete?)));
    // The directory in which a complete server runs.
    let root = framework.and_then(|(it, complete)| {
        Some(PathBuf::from(entry.strip_suffix(it.entry.strip_prefix(complete)?)?))
    });
    let assets = framework.map_or(&[][..], |(it, _)| it.assets);
    let add_assets = |to: &Path| {
        let mut found = assets.iter().filter(|name| facts.root.join(name).is_dir());
        found.try_for_each(|name| add(Path::new(name), &to.join(name)))
    };
    let server = Server { directory: root.clone().unwrap_or_default(), assets };
    // Other programs need the project's sources and packages.
    let is_alone = app.scripts.values().all(|words| words.contains(&app.entry));
    if let (Some(root), Some((_, complete)), true) = (&root, framework, is_alone) {
        let copy = TempDir::with_prefix("skep-build-")?;
        add(root, copy.path()).and_then(|()| add_assets(copy.path()))?;
        let entry = Path::new(&entry).strip_prefix(root).unwrap_or(root).display().to_string();
        let (installed, complete) = (Some(facts.root.join(root)), Some(facts.root.join(complete)));
        return Ok(Built {
            copy,
            entry,
            outputs: vec![String::new()],
            installed,
            complete,
            server,
        });
    }
    let copy = copy_sources(job, request, facts, &paths)?;
    outputs.iter().try_for_each(|name| add(Path::new(name), &copy.path().join(name)))?;
    root.iter().try_for_each(|root| add_assets(&copy.path().join(root)))?;
    Ok(Built { copy, entry, outputs, installed: Some(facts.root.clone()), complete: None, server })
}

/// The sources with what the project's install scripts have written since the plan.
pub(crate) fn copy_again(job: &Job<'_>, request: Request<'_>) -> Result<TempDir> {
    let facts = Facts::read(job.context, Purpose::Build, &scope::of_project(job.target))?;
    copy_sources(job, request, &facts, &[])
}

fn copy_sources(
    job: &Job<'_>,
    request: Request<'_>,
    facts: &Facts,
    outputs: &[PathBuf],
) -> Result<TempDir> {
    let files = job.checked(|report| plan::sources(facts, request, outputs, report))?;
    job.files.add_inputs(sources::inputs(job.context, job.context, &files));
    sources::copy(facts, &files)
}
