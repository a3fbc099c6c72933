//! Prepares the build of a tokio program, as [`crate::plan::rust`] decides.
//!
//! Cargo resolves the project's own manifest and lock file. Its `RUSTC_WRAPPER` then gives the
//! compiler an edited copy of some crates. The cache has:
//!
//! | in `rust/` | content |
//! |---|---|
//! | `HASH/` | the scripts of `adapters/rust/`, named for their text and that of the edits |
//! | `HASH/crates/DIRECTORY-VERSION/` | the edited copy of the crate in that absolute directory |
//! | `zig-HASH/` | the C compiler |

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use super::{TARGET, command};
use crate::diagnostics::{Error, Result};
use crate::formats::digest_of;
use crate::perform::Job;
use crate::perform::interpreted::cache::{self, Access, Lock};
use crate::perform::tools::{cache_directory, execute, write};
use crate::plan::rust::{self, Adapter, Package};

const ZIG: &str = include_str!("../../../interpreters/javascript/engine/zig.txt");
const FILES: [(&str, &str); 8] = [
    ("ar.sh", include_str!("../../../adapters/rust/ar.sh")),
    ("cc.sh", include_str!("../../../adapters/rust/cc.sh")),
    ("imports.wit", include_str!("../../../adapters/rust/imports.wit")),
    ("rustc.sh", include_str!("../../../adapters/rust/rustc.sh")),
    ("sqlite.c", include_str!("../../../adapters/rust/sqlite.c")),
    ("vfs.c", include_str!("../../../interpreters/python/recipes/sqlite/vfs.c")),
    ("zig.sh", include_str!("../../../adapters/rust/zig.sh")),
    ("zig.txt", ZIG),
];
const FLAG_VARIABLES: &str =
    "RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_BUILD_RUSTFLAGS CARGO_TARGET_WASM32_WASIP2_RUSTFLAGS";
pub(super) const HINT: &str = "if the error is in a dependency, try `cargo update`; \
    child processes, Unix sockets, `std::os::unix` and C++ are not available in WASI";

/// What Cargo is asked to build.
pub(super) struct Choice<'a> {
    pub(super) manifest: &'a Path,
    /// Only `--features` and `--example` count.
    pub(super) arguments: Vec<String>,
}

impl Choice<'_> {
    /// What Cargo prints, or nothing if it fails. The build then reports that.
    async fn ask(&self, job: &Job<'_>, line: &str) -> Vec<u8> {
        let mut cargo = command(job, line);
        cargo.args(self.arguments.iter().filter(|it| it.starts_with("--features")));
        cargo.arg("--manifest-path").arg(self.manifest).stderr(Stdio::null());
        let output = cargo.output().await.ok().filter(|output| output.status.success());
        output.map(|output| output.stdout).unwrap_or_default()
    }

    /// The crates that the program links. A lock file also lists those of other targets and features.
    pub(super) async fn packages(&self, job: &Job<'_>) -> Vec<Package> {
        let text = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
        let mut locks = self.manifest.ancestors().skip(1).map(|it| text(it.join("Cargo.lock")));
        let lock = locks.find(|it| !it.is_empty());
        if lock.is_some_and(|it| !it.contains("\"tokio\"") && !it.contains("\"async-io\""))
            && !text(self.manifest.to_owned()).contains("tokio")
        {
            return Vec::new();
        }
        let is_example = self.arguments.iter().any(|it| it.starts_with("--example"));
        let edges = if is_example { "normal,dev" } else { "normal" };
        let line = format!("{} --target {TARGET} --edges {edges},no-proc-macro", rust::TREE);
        rust::parse_tree(&String::from_utf8_lossy(&self.ask(job, &line).await))
    }
}

/// Gives `cargo` the edits and the C compiler. Returns whether the program needs them.
pub(super) async fn prepare(job: &Job<'_>, of: &Choice<'_>, cargo: &mut Command) -> Result<bool> {
    let (packages, adapters) = (of.packages(job).await, rust::adapters()?);
    let Some(adapted) = rust::decide(&packages, &adapters, is_unstable(job))? else {
        return Ok(false);
    };
    let line = format!("metadata --format-version 1 --filter-platform {TARGET}");
    let metadata: Value = serde_json::from_slice(&of.ask(job, &line).await).unwrap_or_default();
    let listed = |package: &Package| {
        let (name, version) = (&package.name, package.version.to_string());
        let mut all = metadata["packages"].as_array().into_iter().flatten();
        all.find(|it| it["name"] == **name && it["version"] == *version).unwrap_or(&Value::Null)
    };
    let cache = cache_directory().map(|it| it.join("rust")).ok_or_else(|| {
        Error::new("a tokio program needs a cache directory").hint("set HOME or XDG_CACHE_HOME")
    })?;
    let _lock = Lock::of(&cache, Access::Write, "a tokio program", job.note).await;
    let texts = FILES.iter().chain(&rust::MODULES).map(|it| it.1).chain([rust::EDITS]);
    let tools = cache.join(short_hash(&String::from_iter(texts)));
    for (name, text) in FILES.iter().filter(|it| !tools.join(it.0).exists()) {
        write(&tools.join(name), text.as_bytes())?;
    }
    for name in ["ar.sh", "cc.sh", "rustc.sh", "zig.sh"] {
        fs::set_permissions(tools.join(name), fs::Permissions::from_mode(0o755))?;
    }
    for (package, adapter) in &adapted {
        copy_edited(&tools, package, listed(package), adapter)?;
    }
    if !job.is_quiet {
        (job.note)(&rust::describe(&adapted, &packages));
    }
    if packages.iter().any(|package| compiles_c(&metadata, listed(package))) {
        install_zig(job, &cache, &tools).await?;
        cargo.env("CC_wasm32_wasip2", tools.join("cc.sh"));
        cargo.env("AR_wasm32_wasip2", tools.join("ar.sh"));
    }
    cargo.env("NEXT_RUSTC_WRAPPER", job.variable("RUSTC_WRAPPER").unwrap_or_default());
    cargo.env("RUSTC_WRAPPER", tools.join("rustc.sh"));
    Ok(true)
}

fn short_hash(text: &str) -> String {
    digest_of(text.as_bytes()).hex()[..16].to_owned()
}

fn is_unstable(job: &Job<'_>) -> bool {
    let names = [".cargo/config.toml", ".cargo/config"];
    let files = job.context.ancestors().flat_map(|it| names.map(|name| it.join(name)));
    let variables = FLAG_VARIABLES.split(' ').filter_map(|name| job.variable(name));
    let mut settings = variables.chain(files.filter_map(|it| fs::read_to_string(it).ok()));
    settings.any(|it| it.contains("tokio_unstable"))
}

fn compiles_c(metadata: &Value, package: &Value) -> bool {
    let mut nodes = metadata["resolve"]["nodes"].as_array().into_iter().flatten();
    let used = nodes.find(|it| it["id"] == package["id"]).and_then(|it| it["deps"].as_array());
    used.into_iter().flatten().any(|it| it["name"] == "cc")
}

/// `listed` is the package in Cargo's metadata.
fn copy_edited(tools: &Path, package: &Package, listed: &Value, adapter: &Adapter) -> Result<()> {
    let Some(manifest) = listed["manifest_path"].as_str() else {
        return Err(Error::new(format!("Cargo does not list {package}"))
            .hint("run `cargo metadata` to see why"));
    };
    let source = Path::new(manifest).with_file_name("");
    // A copy of files that can change would become stale.
    if listed["source"].is_null() {
        return Err(Error::new(format!("{package} in {} cannot be adapted", source.display()))
            .hint("take it from a registry or a git repository"));
    }
    let directory = manifest.trim_end_matches("/Cargo.toml");
    let copy = tools.join(format!("crates{directory}-{}", package.version));
    if copy.is_dir() {
        return Ok(());
    }
    let read = |name: &str| fs::read_to_string(source.join(name)).unwrap_or_default();
    let (edited, draft) = (adapter.apply(&package.version, &read)?, cache::draft(tools)?);
    let files = ignore::WalkBuilder::new(&source).standard_filters(false).build().flatten();
    for file in files.filter(|it| it.path().is_file()) {
        let to = draft.path().join(file.path().strip_prefix(&source).unwrap_or(file.path()));
        fs::create_dir_all(to.with_file_name(""))
            .and_then(|()| fs::write(&to, fs::read(file.path())?))
            .map_err(|error| Error::io("copy", file.path(), &error))?;
    }
    for (name, text) in edited {
        write(&draft.path().join(name), text.as_bytes())?;
    }
    fs::create_dir_all(copy.with_file_name(""))?;
    cache::commit(draft.path(), &copy)
}

async fn install_zig(job: &Job<'_>, cache: &Path, tools: &Path) -> Result<()> {
    let name = format!("zig-{}", short_hash(ZIG));
    if !cache.join(&name).is_dir() {
        (job.note)("Downloading Zig, which compiles the dependencies' C");
        let (draft, hint) = (cache::draft(cache)?, "install Python 3 with pip or venv");
        let mut script = job.command(tools.join("zig.sh"));
        script.current_dir(draft.path()).arg(draft.path().join(&name)).arg(draft.path());
        let output = execute(&mut script, hint).await?;
        if !output.status.success() {
            return Err(Error::new(format!("pip did not install Zig ({})", output.status))
                .hint(format!("{hint}, and check that it reaches PyPI")));
        }
        cache::commit(&draft.path().join(&name), &cache.join(&name))?;
    }
    if !tools.join("zig").is_symlink() {
        symlink(Path::new("..").join(name), tools.join("zig"))?;
    }
    Ok(())
}
