//! JavaScript and TypeScript. `build/interpreters/javascript/` has the interpreter and the bundler.

mod entry;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use serde_json::json;

pub(super) use self::entry::{Entry, detect};
use super::cache;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::toolchain::digest_of;
use crate::toolchain::package::is_installed;

macro_rules! sources {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../../build/interpreters/javascript/", $name)))),*]
    };
}

pub(super) const SOURCES: &[(&str, &str)] = sources![
    "build.mjs",
    "bundle.mjs",
    "globals.js",
    "host/files.js",
    "host/hashes.js",
    "host/http.js",
    "host/rejections.js",
    "host/scripts.js",
    "host/skep.js",
    "host/tasks.js",
    "host/timers.js",
    "host/unbundled.js",
    "link.mjs",
    "main.js",
    "native.wat",
    "node/buffer.js",
    "node/crypto.js",
    "node/http.js",
    "node/inspect.js",
    "node/messages.js",
    "node/modules.js",
    "node/path.js",
    "node/process.js",
    "node/server.js",
    "package-lock.json",
    "package.json",
    "web/blob.js",
    "web/body.js",
    "web/bytes.js",
    "web/fetch.js",
    "web/form.js",
    "web/headers.js",
    "web/idna.js",
    "web/pairs.js",
    "web/subtle.js",
    "web/text.js",
    "web/transforms.js",
    "web/url.js",
    "world.wit",
];

/// Install scripts would only build native code, which a task cannot run.
const NPM_FLAGS: [&str; 4] = ["--ignore-scripts", "--no-audit", "--no-fund", "--prefix=."];
/// The files that decide what npm installs.
const NPM_INPUTS: [&str; 4] =
    ["package.json", "package-lock.json", "npm-shrinkwrap.json", ".npmrc"];
const OTHER_LOCK_FILES: [(&str, &str); 3] =
    [("pnpm-lock.yaml", "pnpm"), ("yarn.lock", "yarn"), ("bun.lock", "bun")];

/// Installs the packages of [`SOURCES`] in `work`, where the bundler then stays.
pub(super) fn install_tools(work: &Path) -> CliResult<()> {
    out::note("Downloading the bundler, QuickJS and its libraries");
    let mut npm = command("npm", work);
    run(
        npm.args(["ci", "--prefer-offline"]).args(NPM_FLAGS),
        "download the interpreter's packages",
    )?;
    Ok(())
}

pub(super) fn build_interpreter(work: &Path) -> CliResult<PathBuf> {
    out::note("Linking the JavaScript interpreter");
    run(command("node", work).arg("build.mjs"), "build the JavaScript interpreter")?;
    Ok(work.join("interpreter.wasm"))
}

/// Bundles the sources into `app`, and returns the directory of the bundled packages.
pub(super) fn prepare(
    project: &Path,
    entry: &Entry,
    cache: &Path,
    app: &Path,
) -> CliResult<PathBuf> {
    let job = json!({
        "app": app.to_string_lossy(),
        "installed": install(project, entry, cache)?.to_string_lossy(),
        "cache": cache.join("bundles").to_string_lossy(),
        "entry": entry.file,
        "scripts": entry.scripts,
        "dependencies": entry.dependencies,
    });
    let mut node = command("node", &cache.with_file_name("work"));
    // The bundler makes no connection, and parsing certificates can double the start of Node.js.
    node.env_remove("NODE_EXTRA_CA_CERTS");
    node.arg("bundle.mjs").arg(job.to_string()).stdout(Stdio::piped());
    Ok(run(&mut node, &format!("bundle {}", entry.file))?.trim_end().into())
}

/// Returns a directory from which the dependencies resolve. It never changes the project.
fn install(project: &Path, entry: &Entry, cache: &Path) -> CliResult<PathBuf> {
    let Some(missing) = entry.dependencies.iter().find(|name| !is_installed(project, name)) else {
        return Ok(project.to_owned());
    };
    if let Some((file, tool)) =
        OTHER_LOCK_FILES.iter().find(|(file, _)| project.join(file).exists())
    {
        return Err(CliError::new(format!(
            "{missing} is not installed, and npm cannot follow {file}"
        ))
        .hint(format!("run `{tool} install` in {}", project.display())));
    }
    let inputs = NPM_INPUTS.map(|name| fs::read_to_string(project.join(name)).ok());
    let key = digest_of(json!(inputs).to_string().as_bytes()).hex();
    let installed = cache.join(key);
    if installed.exists() {
        return Ok(installed);
    }
    out::note("Installing the dependencies in package.json");
    let failed = |error: io::Error| CliError::io("cannot write", cache, &error);
    let draft = cache::draft(cache)?;
    for (name, content) in NPM_INPUTS.iter().zip(&inputs) {
        if let Some(content) = content {
            fs::write(draft.path().join(name), content).map_err(failed)?;
        }
    }
    let mut npm = command("npm", draft.path());
    run(npm.args(["install", "--omit=dev"]).args(NPM_FLAGS), "install the dependencies")?;
    // It may hold a registry's token.
    fs::write(draft.path().join(".npmrc"), "").map_err(failed)?;
    cache::commit(draft.path(), &installed)?;
    Ok(installed)
}

fn command(program: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .stderr(Stdio::inherit());
    command
}

/// Returns the standard output, if it is piped.
fn run(command: &mut Command, purpose: &str) -> CliResult<String> {
    let program = PathBuf::from(command.get_program());
    let output = command.output().map_err(|error| {
        CliError::io("cannot run", &program, &error)
            .hint("install Node.js 20 or later, with npm, from https://nodejs.org")
    })?;
    if !output.status.success() {
        let (program, status) = (program.display(), output.status);
        return Err(CliError::new(format!("cannot {purpose}: {program} failed ({status})")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
