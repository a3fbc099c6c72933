//! Builds a Go command as a WASI preview 1 module, with the edits of [`crate::plan::go`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Command;

use super::tools::{execute, read};
use super::{Artifact, Job, Unchanged, sources};
use crate::diagnostics::{Error, Result, warnings};
use crate::facts::Facts;
use crate::plan::Request;
use crate::plan::go::{self, ADDED, Package, TESTED};

const INSTALL: &str = "install Go 1.22 or later from https://go.dev/dl";
/// The first minor version of Go 1 that has `GOOS=wasip1`.
const MINOR_VERSION_MIN: u32 = 21;

/// The settings of the toolchain that the project selects.
#[derive(Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
struct Toolchain {
    goversion: String,
    goroot: PathBuf,
    gomodcache: PathBuf,
    gomod: PathBuf,
}

/// The files that Go reads instead of those on disk.
struct Overlay {
    directory: TempDir,
    replaced: BTreeMap<PathBuf, PathBuf>,
    /// How many files the directory has.
    written: usize,
}

pub(super) async fn build(job: &Job<'_>, facts: &Facts, request: Request<'_>) -> Result<Artifact> {
    let names = ["env", "-json", "GOVERSION", "GOROOT", "GOMODCACHE", "GOMOD"];
    let toolchain: Toolchain =
        ask(job, job.command("go").args(names)).await?.pop().unwrap_or_default();
    let (version, minor) = (&toolchain.goversion, go::minor_version(&toolchain.goversion));
    if minor.is_some_and(|it| it < MINOR_VERSION_MIN) {
        return Err(Error::new(format!("{version} cannot build for WASI")).hint(INSTALL));
    }
    let target = target(job, facts).await?;
    let list = ["list", "-e", go::FIELDS, "-deps", &target];
    let with_cgo = ask(job, command(job, "go").args(list).env("CGO_ENABLED", "1")).await?;
    let warning = go::check_cgo(&with_cgo, &text)
        .map_err(|it| it.within(&format!("cannot build {}", job.name)))?;
    if let Some(warning) = warning {
        (job.note)(&warning);
    }
    let packages = ask(job, command(job, "go").args(list)).await?;
    let is_too_old = minor.is_some_and(|it| it < *TESTED.start());
    if go::needs_edits(&packages) && !is_too_old {
        let module = build_adapted(job, toolchain, &packages, &target).await?;
        return with_files(job, facts, request, module);
    }
    let name = Path::new(job.target).file_name().unwrap_or("app".as_ref());
    let module = job.context.join(format!("{}.wasm", name.to_string_lossy()));
    let module = compile(job, command(job, "go"), None, &target, &module).await?;
    if go::needs_edits(&packages) {
        let lack = format!("{} cannot open sockets with {version}", job.name);
        if go::listens(&module) {
            return Err(Error::new(format!("{lack}, and it is a server")).hint(INSTALL));
        }
        (job.note)(&warnings::go_without_sockets(lack, INSTALL));
    }
    Ok(Artifact::Component(module))
}

fn command(job: &Job<'_>, program: impl AsRef<Path>) -> Command {
    let mut go = job.command(program.as_ref());
    go.envs([("GOOS", "wasip1"), ("GOARCH", "wasm"), ("CGO_ENABLED", "0")]);
    go
}

/// The JSON values that a command prints.
async fn ask<T: DeserializeOwned>(job: &Job<'_>, go: &mut Command) -> Result<Vec<T>> {
    let output = execute(go.stdout(std::process::Stdio::piped()), INSTALL).await?;
    if !output.status.success() {
        return Err(job.failure("go", &output));
    }
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<T>();
    values
        .collect::<Result<_, _>>()
        .map_err(|it| Error::new(format!("go printed invalid JSON: {it}")))
}

/// Go itself reports a file that cannot be read.
fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The package to build. Many modules have theirs below `cmd`.
async fn target(job: &Job<'_>, facts: &Facts) -> Result<String> {
    let is_main = |name: &str| {
        name.ends_with(".go")
            && !name.ends_with("_test.go")
            && go::is_main(&text(&facts.root.join(name)))
    };
    // A Dockerfile's `./cmd/...` gives a target that has no code itself.
    let has_no_code =
        |files: fs::ReadDir| files.flatten().all(|it| it.path().extension() != Some("go".as_ref()));
    let is_package = match job.target {
        "" => facts.names("").into_iter().any(is_main),
        name => !facts.root.join(name).read_dir().is_ok_and(has_no_code),
    };
    if is_package {
        return Ok(format!("./{}", job.target));
    }
    let pattern = Path::new(".").join(job.target).join("...");
    let mut packages: Vec<Package> =
        ask(job, command(job, "go").args(["list", "-e", go::FIELDS]).arg(pattern)).await?;
    let started = job.docker.start.and_then(|it| it.binary.as_deref());
    let is_started = |it: &Package| started.is_some_and(|name| it.is_command(name));
    if packages.iter().any(is_started) {
        packages.retain(is_started);
    }
    let name = &go::main_package(&packages)?.import_path;
    job.inform(&format!("Using the command {name}"));
    Ok(name.clone())
}

async fn build_adapted(
    job: &Job<'_>,
    mut toolchain: Toolchain,
    packages: &[Package],
    target: &str,
) -> Result<Vec<u8>> {
    let directory = TempDir::with_prefix("skep-go-")?;
    let mut overlay = Overlay { directory, replaced: BTreeMap::new(), written: 0 };
    let mut go = command(job, "go");
    // Go refuses an overlay in its module cache, where it also keeps the toolchains that it downloads.
    if toolchain.is_cached(&toolchain.goroot) {
        let link = overlay.directory.path().join("root");
        std::os::unix::fs::symlink(&toolchain.goroot, &link)?;
        go = command(job, link.join("bin/go"));
        go.env("GOROOT", &link).env("GOTOOLCHAIN", "local");
        toolchain.goroot = link;
    }
    overlay.adapt_library(&toolchain, packages)?;
    let others = overlay.adapt_packages(&toolchain, packages)?;
    let home =
        job.docker.start.and_then(|it| it.go.as_ref()).map_or(Path::new("/"), |it| &*it.home);
    for (path, code) in packages.iter().flat_map(|it| it.located_files(home, &text)) {
        overlay.put(path, &code)?;
    }
    let version = &toolchain.goversion;
    let is_tested = go::minor_version(version).is_some_and(|it| TESTED.contains(&it));
    let doubt = if is_tested { "" } else { "; this version of Go is untested" };
    job.inform(&format!(
        "Adapting {version} (sockets, signals, certificates, time zones){others} to WASI{doubt}"
    ));
    let [file, module] = ["overlay.json", "app.wasm"].map(|it| overlay.directory.path().join(it));
    fs::write(&file, json!({ "Replace": overlay.replaced }).to_string())?;
    compile(job, go, Some(&file), target, &module).await
}

async fn compile(
    job: &Job<'_>,
    mut go: Command,
    overlay: Option<&Path>,
    target: &str,
    module: &Path,
) -> Result<Vec<u8>> {
    // Without paths and commit IDs, the same sources give the same image.
    go.args(["build", "-trimpath", "-buildvcs=false", "-buildmode=exe", "-o"]).arg(module);
    go.args(overlay.map(|file| format!("-overlay={}", file.display())));
    go.args((job.unchanged == Unchanged::Rebuild).then_some("-a"));
    let output = execute(go.arg(target), INSTALL).await?;
    if output.status.success() { read(module) } else { Err(job.failure("go", &output)) }
}

/// Adds the project's templates, pages and so on, unless a Dockerfile chooses the files.
fn with_files(
    job: &Job<'_>,
    facts: &Facts,
    request: Request<'_>,
    module: Vec<u8>,
) -> Result<Artifact> {
    let (imports, _) = skep_images::interfaces_of(&module).unwrap_or_default();
    if job.docker.placement.is_some() || !imports.iter().any(|it| it.starts_with("skep:")) {
        return Ok(Artifact::Component(module));
    }
    sources::with_data(job, facts, request, module, go::is_data)
}

impl Toolchain {
    fn is_cached(&self, path: &Path) -> bool {
        self.gomodcache.is_absolute() && path.starts_with(&self.gomodcache)
    }
}

impl Overlay {
    fn put(&mut self, path: PathBuf, text: &str) -> Result<()> {
        self.written += 1;
        let file = self.directory.path().join(self.written.to_string());
        fs::write(&file, text).map_err(|error| Error::io("cannot write", &file, &error))?;
        self.replaced.insert(path, file);
        Ok(())
    }

    fn adapt_library(&mut self, toolchain: &Toolchain, packages: &[Package]) -> Result<()> {
        let library = toolchain.goroot.join("src");
        for (package, file) in go::LIBRARY {
            self.put(library.join(package).join(ADDED), file)?;
        }
        for package in packages {
            for (file, edited) in package.edited(&toolchain.goversion, &text)? {
                self.put(library.join(&package.import_path).join(file), &edited)?;
            }
        }
        Ok(())
    }

    /// Returns their names, each after a comma.
    fn adapt_packages(&mut self, toolchain: &Toolchain, packages: &[Package]) -> Result<String> {
        let (mut names, mut replacements) = (String::new(), String::new());
        for package in packages {
            let Some((file, code)) = package.addition(&text) else { continue };
            let (name, mut directory) = (&package.import_path, package.dir.clone());
            if toolchain.is_cached(&directory) {
                // The module gets a place in the project, where it exists only in the overlay.
                let (module, project) = (&package.module, toolchain.gomod.with_file_name(""));
                let place = format!(".skep/{}", module.path);
                for entry in ignore::WalkBuilder::new(&module.dir).standard_filters(false).build() {
                    let file = entry.map_err(std::io::Error::other)?.into_path();
                    let to =
                        project.join(&place).join(file.strip_prefix(&module.dir).unwrap_or(&file));
                    self.replaced.extend(file.is_file().then_some((to, file)));
                }
                self.replaced.insert(project.join(&place).join("go.mod"), module.go_mod.clone());
                replacements += &format!("\nreplace {} => ./{place}\n", module.path);
                directory = project.join(".skep").join(name);
            }
            self.put(directory.join(file), &code)?;
            names += &format!(", {name}");
        }
        if !replacements.is_empty() {
            self.put(toolchain.gomod.clone(), &(text(&toolchain.gomod) + &replacements))?;
        }
        Ok(names)
    }
}
