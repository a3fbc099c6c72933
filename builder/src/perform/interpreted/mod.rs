//! Builds an image from a language's interpreter, a project's dependencies and its sources.
//!
//! Each version of an interpreter has a directory in the user's cache:
//!
//! | entry | content |
//! |---|---|
//! | `work` | the interpreter's sources and tools |
//! | `interpreter.wasm` | the component; without it, `work` is incomplete and is created again |
//! | `cache` | the dependencies of projects |
//! | `digests` | the digests of both as layers |
//!
//! `recipes` beside these directories has the native code that all versions share. [`cache`] lists the locks.
//!
//! A build of an interpreter may also write `work/share`, with what the builds of projects need. Both are
//! copied from `PREFIX/share/skep-interpreters` if a release has installed them there.

pub(super) mod cache;
pub(super) mod explain;
mod javascript;
mod project;
mod python;
mod requirements;
mod shell;
mod versions;

use std::fs;
use std::path::{Path, PathBuf};

use skep_api::Digest;
use skep_api::shell::FILE as SHELL_FILE;
use skep_images::SourceImage;
use tempfile::TempDir;

use self::cache::{Access, Lock};
use self::project::Steps;
use self::versions::Versions;
use super::dockerfile::Placement;
use super::tools::{read, remove_directory, required_cache, write};
use super::{Artifact, Job, Note, Unchanged, archive, npm, sources, transcript};
use crate::diagnostics::{Error, Guesses, Result, warnings};
use crate::facts::Facts;
use crate::formats::digest_of;
use crate::plan::dockerfile::start::relocate;
use crate::plan::files::Selection;
use crate::plan::{JavaScriptApp, PythonApp, Request};

const CACHE: &str = "cache";
const SHARE: &str = "share";
/// Follows the component's name in that of the archive of [`SHARE`].
const SHARE_EXTENSION: &str = "wasm.tar";

/// A built app. Its interpreter and dependencies are read only if the node lacks them.
pub struct Image {
    pub digest: Digest,
    /// An archive with only the sources.
    pub update: Vec<u8>,
    pub guesses: Guesses,
    whole: SourceImage,
    _sources: TempDir,
    /// It keeps the files beside the project until the archive is written.
    _placement: Option<Placement>,
}

impl Image {
    pub fn archive(&self) -> Result<Vec<u8>> {
        let mut archive = Vec::new();
        if self.whole.write(&mut archive).map_err(skep_api::Error::from)? != self.digest {
            return Err(Error::new("the cached dependencies changed during the build")
                .hint("build again; if that fails, delete ~/.cache/skep/interpreters"));
        }
        Ok(archive)
    }
}

#[derive(Clone, Copy)]
struct Interpreter {
    language: &'static str,
    /// The CPU time of `build` on a 2.0 GHz Xeon.
    build_minutes: f32,
    sources: &'static [(&'static str, &'static str)],
    /// Installs the tools that projects need in `work`.
    install_tools: fn(&Path, Note) -> Result<()>,
    build: fn(&Path, Note) -> Result<PathBuf>,
    /// Adds to [`SHARE`] what only a release has the time to build.
    fill_share: fn(&Path) -> Result<()>,
}

const PYTHON: Interpreter = Interpreter {
    language: "Python",
    build_minutes: 2.5,
    sources: python::SOURCES,
    // They come with the first project's dependencies.
    install_tools: |_, _| Ok(()),
    build: python::build_interpreter,
    fill_share: python::fill_share,
};
const JAVASCRIPT: Interpreter = Interpreter {
    language: "JavaScript",
    build_minutes: 4.0,
    sources: javascript::SOURCES,
    install_tools: javascript::install_tools,
    build: javascript::build_interpreter,
    fill_share: |_| Ok(()),
};

const SHELL: Interpreter = Interpreter {
    language: "shell",
    build_minutes: 4.0,
    sources: shell::SOURCES,
    install_tools: |_, _| Ok(()),
    build: shell::build,
    fill_share: |_| Ok(()),
};

/// The shell's component: the installed one, or else the cached one, which it builds if necessary.
pub fn shell(note: Note) -> Result<PathBuf> {
    // Managers look for the installed one too, so its name has Skep's version and not a hash.
    let installed = |binary: PathBuf| skep_images::installed_interpreter(&binary, SHELL_FILE);
    match std::env::current_exe().ok().and_then(installed) {
        Some(component) => Ok(component),
        None => SHELL.component_from(None, &SHELL.directory()?, note),
    }
}

/// Writes each interpreter to `output`, under the name by which an installed binary finds it.
pub fn export_interpreters(output: &Path, note: Note) -> Result<()> {
    // A missing Rust target shows before the long builds of native packages.
    export_shell(output, note)?;
    for interpreter in [PYTHON, JAVASCRIPT] {
        let directory = interpreter.directory()?;
        let component = read(&interpreter.component(&directory, note)?)?;
        let exported = output.join(interpreter.name() + ".wasm");
        write(&exported, &component)?;
        let _lock = interpreter.lock(&directory, note)?;
        (interpreter.fill_share)(&directory.join("work"))?;
        export_share(&directory.join("work"), &exported)?;
    }
    Ok(())
}

fn export_shell(output: &Path, note: Note) -> Result<()> {
    note("Compiling an optimised shell");
    let directory = SHELL.directory()?.with_file_name(SHELL_FILE).with_extension("");
    let _lock = SHELL.lock(&directory, note)?;
    shell::export(&directory.join("work"), &output.join(SHELL_FILE))
}

fn export_share(work: &Path, component: &Path) -> Result<()> {
    let share = work.join(SHARE);
    if !share.is_dir() {
        return Ok(());
    }
    let mut archive = tar::Builder::new(Vec::new());
    archive.mode(tar::HeaderMode::Deterministic);
    let packed = archive.append_dir_all(SHARE, &share).and_then(|()| archive.into_inner());
    let packed = packed.map_err(|error| Error::io("read", &share, &error))?;
    write(&component.with_extension(SHARE_EXTENSION), &packed)
}

fn restore_share(component: &Path, work: &Path) -> Result<()> {
    let path = component.with_extension(SHARE_EXTENSION);
    if !path.is_file() {
        return Ok(());
    }
    let unpacked = fs::File::open(&path).and_then(|file| tar::Archive::new(file).unpack(work));
    unpacked.map_err(|error| Error::io("unpack", &path, &error))
}

pub(super) async fn python(
    job: &Job<'_>,
    mut app: PythonApp,
    facts: &Facts,
    files: &Selection,
) -> Result<Artifact> {
    if !job.variables.keys().all(|name| name == versions::SETTING || Steps::reads(&app, name)) {
        ignore_arguments(job);
    }
    let placement = job.docker.placement.cloned();
    if let Some(Placement { home, older_python, .. }) = &placement {
        relocate(&mut app.entry.launcher, home);
        app.older_python = older_python.or(app.older_python);
        app.home = Some(home.clone());
    }
    let (steps, versions) = (Steps::of(job, &app), Versions::of(job)?);
    let (copy, directory) = (copy_sources(job, facts, files)?, PYTHON.directory()?);
    let (project, unchanged, note) = (facts.root.clone(), job.unchanged, job.note);
    // This also restores what a release ships for the dependencies.
    let usual = PYTHON.prepare(&directory, note).await?;
    job.files.announce_interpreter(&usual, true);
    let cache = directory.join(CACHE);
    let ((deps, said), app) = blocking(move || {
        Ok((python::prepare(&project, &app, &cache, versions, unchanged, note)?, app))
    })
    .await?;
    job.relay(said.lines(), warnings::of_python)?;
    job.files.withdraw_guess();
    let component = python::own_interpreter(&deps).unwrap_or(usual);
    job.files.announce_interpreter(&component, false);
    blocking(move || {
        let untranslated = project::compile_translations(&app, copy.path(), note)?;
        let (deps, skipped) = match steps {
            Some(steps) => steps.run(&component, &deps, copy.path(), note)?,
            None => (deps, Vec::new()),
        };
        let artifact = assemble(&directory, &component, &deps, copy, placement, unchanged)?;
        Ok(with_skipped(artifact, [untranslated, skipped].concat()))
    })
    .await
}

pub(super) async fn javascript(
    job: &Job<'_>,
    app: Box<JavaScriptApp>,
    facts: &Facts,
    request: Request<'_>,
    files: Option<Selection>,
) -> Result<Artifact> {
    let (unchanged, note, placement) = (job.unchanged, job.note, job.docker.placement.cloned());
    let directory = JAVASCRIPT.directory()?;
    JAVASCRIPT.existing(&directory).iter().for_each(|it| job.files.announce_interpreter(it, false));
    let cache = directory.join(CACHE);
    let mut built = match (&app.build, files) {
        (Some(script), _) => Box::pin(npm::build_app(job, request, &app, script)).await?,
        (None, files) => {
            let files = files.ok_or_else(|| Error::new("the plan has no files"))?;
            if !job.variables.is_empty() {
                ignore_arguments(job);
            }
            npm::Built::of_sources(copy_sources(job, facts, &files)?, &app.entry)
        }
    };
    if let Some(stage) = job.docker.last_stage {
        stage.apply(job, &built)?;
    }
    if built.installed.is_none() && Box::pin(npm::install_and_generate(job, facts)).await? {
        (built.copy, built.installed) = (npm::copy_again(job, request)?, Some(job.context.into()));
    }
    let mut installed = match &built.installed {
        Some(installed) => installed.clone(),
        None => Box::pin(npm::install_for_app(job, &app.packages, &cache)).await?,
    };
    let has_scripts = app.packages.is_patched || app.packages.unknown_script.is_some();
    if has_scripts && built.installed.is_none() && installed == job.context {
        built.copy = npm::copy_again(job, request)?;
    }
    javascript::add_variable_names(&app, job.context, built.copy.path())?;
    // This also installs the tools.
    let component = JAVASCRIPT.prepare(&directory, note).await?;
    job.files.announce_interpreter(&component, false);
    // A generator may write among the packages.
    let access = if app.options.generators.is_empty() { Access::Read } else { Access::Write };
    let mut may_ask = built.installed.is_none();
    let deps = loop {
        let home = placement.as_ref().map(|it| it.home.as_str());
        let place =
            if installed.starts_with(&cache) { &installed } else { &app.packages.directory };
        let lock = npm::lock_packages(job, place, access).await;
        let packing = javascript::pack(&app, &built, home, &installed, &cache, unchanged, may_ask);
        let output = blocking(packing).await?;
        match output.lines().next_back() {
            Some(deps) => {
                job.relay(javascript::warnings_in(&output), warnings::of_javascript)?;
                break PathBuf::from(deps);
            }
            None if may_ask => may_ask = false,
            None => return Err(Error::new(format!("cannot compile {}: no result", built.entry))),
        }
        drop(lock);
        let whole = Box::pin(npm::install_for_development(job, facts, &cache)).await;
        installed = whole.unwrap_or(installed);
    };
    blocking(move || {
        let script = app.packages.unknown_script.filter(|_| installed.starts_with(&cache));
        let skipped = script.map(|name| format!("package.json: the script `{name}` does not run"));
        let artifact = assemble(&directory, &component, &deps, built.copy, placement, unchanged)?;
        Ok(with_skipped(artifact, skipped))
    })
    .await
}

pub(super) fn with_skipped(
    mut artifact: Artifact,
    steps: impl IntoIterator<Item = String>,
) -> Artifact {
    if let Artifact::Interpreted(image) = &mut artifact {
        image.guesses.skipped.extend(steps);
    }
    artifact
}

/// Comes before any wait, so that the files do not drift from the plan.
fn copy_sources(job: &Job<'_>, facts: &Facts, files: &Selection) -> Result<TempDir> {
    job.files.add_inputs(sources::inputs(job.context, job.context, files));
    sources::copy(facts, files)
}

fn ignore_arguments(job: &Job<'_>) {
    if job.docker.placement.is_some() {
        return;
    }
    (job.note)(&warnings::ignored_arguments(job.name));
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(transcript::carried(work)).await;
    done.map_err(|error| Error::new(format!("the build stopped: {error}")))?
}

/// `directory` is the interpreter's.
fn assemble(
    directory: &Path,
    component: &Path,
    deps: &Path,
    app: TempDir,
    placement: Option<Placement>,
    unchanged: Unchanged,
) -> Result<Artifact> {
    let (whole, digests) =
        (SourceImage::interpreted(component, deps, app.path()), directory.join("digests"));
    let whole = placement.iter().fold(whole, |image, placement| placement.apply(image));
    if unchanged == Unchanged::Rebuild {
        // This fails if another build adds a record, which is then a new one.
        let _ = remove_directory(&digests);
        return archive(&whole, None);
    }
    let mut update = Vec::new();
    let digest = whole.write_update(&digests, &mut update).map_err(skep_api::Error::from)?;
    let guesses = Guesses::default();
    Ok(Artifact::Interpreted(Box::new(Image {
        digest,
        update,
        guesses,
        whole,
        _sources: app,
        _placement: placement,
    })))
}

/// The component in an interpreter's `directory`, if that is complete.
fn completed(directory: &Path) -> Option<PathBuf> {
    // In this order, because a build removes the component before it creates `work`.
    Some(directory.join("interpreter.wasm"))
        .filter(|it| directory.join("work").exists() && it.is_file())
}

impl Interpreter {
    /// Creates its directory, with the two entries by which `cache.py` finds it.
    fn directory(&self) -> Result<PathBuf> {
        let all = required_cache(&format!("the {} interpreter", self.language))?;
        let directory = all.join("interpreters").join(self.name());
        fs::create_dir_all(directory.join(CACHE))
            .and_then(|()| fs::File::create(directory.join(cache::LOCK)))
            .map_err(|error| Error::io("create", &directory, &error))?;
        Ok(directory)
    }

    fn lock(&self, directory: &Path, note: Note) -> Result<Lock> {
        Lock::acquire(directory, &format!("the {} interpreter", self.language), note)
    }

    /// Differs whenever the sources do, so another release's interpreter is used only if it fits.
    fn name(&self) -> String {
        let texts: Vec<_> = self.sources.iter().flat_map(|&(name, text)| [name, text]).collect();
        let hash = digest_of(texts.join("\0").as_bytes()).hex();
        format!("{}-{hash:.16}", self.language.to_lowercase())
    }

    /// The component that a release has installed with `binary`.
    fn installed_with(&self, binary: &Path) -> Option<PathBuf> {
        skep_images::installed_interpreter(binary, &(self.name() + ".wasm"))
    }

    fn installed(&self) -> Option<PathBuf> {
        self.installed_with(&std::env::current_exe().ok()?)
    }

    /// The component, if it needs no build.
    fn existing(&self, directory: &Path) -> Option<PathBuf> {
        completed(directory).or_else(|| self.installed())
    }

    async fn prepare(self, directory: &Path, note: Note) -> Result<PathBuf> {
        let directory = directory.to_owned();
        blocking(move || self.component(&directory, note)).await
    }

    fn component(&self, directory: &Path, note: Note) -> Result<PathBuf> {
        self.component_from(self.installed().as_deref(), directory, note)
    }

    /// Copies or builds the component, unless `directory` has it.
    fn component_from(
        &self,
        installed: Option<&Path>,
        directory: &Path,
        note: Note,
    ) -> Result<PathBuf> {
        if let Some(component) = completed(directory) {
            return Ok(component);
        }
        let _lock = self.lock(directory, note)?;
        if let Some(component) = completed(directory) {
            return Ok(component);
        }
        let (component, work) = (directory.join("interpreter.wasm"), directory.join("work"));
        remove_directory(&work)?;
        skep_durable::remove_if_exists(&component)?;
        let action = if installed.is_some() { "Preparing the installed" } else { "Building the" };
        note(&format!("{action} {} interpreter; later builds reuse it", self.language));
        for (name, text) in self.sources {
            write(&work.join(name), text.as_bytes())?;
        }
        (self.install_tools)(&work, note)?;
        let draft = match installed {
            Some(installed) => {
                let draft = work.join("interpreter.wasm");
                write(&draft, &read(installed)?)?;
                restore_share(installed, &work)?;
                draft
            }
            None => (self.build)(&work, note)?,
        };
        cache::commit(&draft, &component)?;
        Ok(component)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installed_interpreter_replaces_the_build_only_for_the_same_sources() {
        let (prefix, cache) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let interpreter = Interpreter {
            language: "Test",
            sources: &[("main", "code")],
            install_tools: |work, _| write(&work.join("bundler"), b""),
            build: |_, _| Err(Error::new("no compiler")),
            ..JAVASCRIPT
        };
        let file = format!("share/skep-interpreters/{}.wasm", interpreter.name());
        write(&prefix.path().join(&file), b"released").unwrap();
        write(&prefix.path().join("work/share/data/en"), b"names").unwrap();
        export_share(&prefix.path().join("work"), &prefix.path().join(file)).unwrap();
        let binary = prefix.path().join("bin/skep");
        let installed = interpreter.installed_with(&binary);
        let component =
            interpreter.component_from(installed.as_deref(), cache.path(), |_| {}).unwrap();
        assert_eq!(fs::read(component).unwrap(), b"released");
        assert!(cache.path().join("work/bundler").exists());
        assert_eq!(fs::read(cache.path().join("work/share/data/en")).unwrap(), b"names");
        fs::create_dir(prefix.path().join("data")).unwrap();
        fs::rename(prefix.path().join("share"), prefix.path().join("data/share")).unwrap();
        assert!(interpreter.installed_with(&prefix.path().join("scripts/skep")).is_some());
        let newer = Interpreter { sources: &[("main", "other code")], ..interpreter };
        assert_eq!(newer.installed_with(&binary), None);
    }

    #[test]
    fn an_interpreter_has_its_sources_but_no_settings_of_linters() {
        let has = |it: Interpreter, name| it.sources.iter().any(|source| source.0 == name);
        for name in ["build.py", "src/skep/posix/pwd.py", "wit/deps/skep-tls/client.wit"] {
            assert!(has(PYTHON, name), "{name}");
        }
        for name in ["engine/quickjs.patch", "engine/vfs.c", "wit/deps/skep-tls/client.wit"] {
            assert!(has(JAVASCRIPT, name), "{name}");
        }
        for name in ["engine/.clang-format", "tsconfig.json", "types.d.ts"] {
            assert!(!has(JAVASCRIPT, name), "{name}");
        }
    }

    #[test]
    fn only_a_complete_interpreter_is_reused() {
        let directory = tempfile::tempdir().unwrap();
        let failing = Interpreter {
            language: "Test",
            sources: &[("src/main", "code")],
            install_tools: |_, _| Ok(()),
            build: |work, _| write(&work.join("partial"), b"").and(Err(Error::new("interrupted"))),
            ..JAVASCRIPT
        };
        let working = Interpreter { build: |work, _| Ok(work.join("src/main")), ..failing };
        assert!(failing.component(directory.path(), |_| {}).is_err());
        let component = working.component(directory.path(), |_| {}).unwrap();
        assert_eq!(fs::read(&component).unwrap(), b"code");
        assert!(!directory.path().join("work/partial").exists());
        assert_eq!(failing.component(directory.path(), |_| {}).unwrap(), component);
    }

    #[test]
    fn each_danger_of_the_build_scripts_is_declared() {
        let all = python::SOURCES.iter().chain(javascript::SOURCES);
        let calls = all.flat_map(|it| it.1.split("danger(\"").skip(1));
        let kinds = Vec::from_iter(calls.filter_map(|it| it.split('"').next()));
        let is_declared = |kind: &&str| warnings::of_script(&format!("{kind}\ttext")).is_some();
        assert!(!kinds.is_empty() && kinds.iter().all(is_declared), "{kinds:?}");
    }
}
