//! JavaScript and TypeScript. `builder/interpreters/javascript/` has the interpreter and the tools.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use skep_api::map_of;

use crate::diagnostics::{Error, Result};
use crate::formats::decode;
use crate::perform::npm::Built;
use crate::perform::tools::{command, read, write_unsynced};
use crate::perform::{Note, Unchanged, transcript};
use crate::plan::JavaScriptApp;
use crate::plan::env_templates::{EXAMPLE, only_names};

/// `builder/build.rs` lists them.
pub(super) const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/javascript.rs"));

/// The directory of the cache that has what images have at `/deps`.
const DEPENDENCIES: &str = "dependencies";
/// Install scripts would only build native code, which a task cannot run.
const NPM_FLAGS: [&str; 4] = ["--ignore-scripts", "--no-audit", "--no-fund", "--prefix=."];

/// Installs the packages of [`SOURCES`] in `work`, where the bundler then stays.
pub(super) fn install_tools(work: &Path, note: Note) -> Result<()> {
    note("Downloading the bundler and the interpreter's libraries");
    let mut npm = command("npm", work);
    run(
        npm.args(["ci", "--omit=dev", "--prefer-offline"]).args(NPM_FLAGS),
        "download the interpreter's packages",
    )?;
    Ok(())
}

pub(super) fn build_interpreter(work: &Path, note: Note) -> Result<PathBuf> {
    // An installed interpreter comes with what is built from these.
    let mut npm = command("npm", work);
    npm.args(["install", "--include=dev", "--no-save", "--prefer-offline"]).args(NPM_FLAGS);
    run(&mut npm, "download the interpreter's locale data")?;
    note("Compiling the JavaScript interpreter, which takes about four CPU minutes, once");
    run(command("node", work).arg("build.mjs"), "build the JavaScript interpreter")?;
    Ok(work.join("interpreter.wasm"))
}

/// dotenv-safe stops an app without the file that lists its variables.
pub(super) fn add_variable_names(app: &JavaScriptApp, project: &Path, copy: &Path) -> Result<()> {
    let (from, to) = (project.join(EXAMPLE), copy.join(EXAMPLE));
    if !app.dependencies.iter().any(|it| it == "dotenv-safe")
        || !from.is_file()
        || from.is_symlink()
    {
        return Ok(());
    }
    write_unsynced(&to, only_names(&decode(&read(&from)?)))
}

/// Those in the `output` of [`pack`].
pub(super) fn warnings_in(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|it| it.strip_prefix("warning\t"))
}

/// A function that compiles the app. Its output ends with the directory of its packages, which resolve from `installed`.
/// With `may_ask`, the output is empty if the app needs `devDependencies` that are not there.
pub(super) fn pack(
    app: &JavaScriptApp,
    built: &Built,
    home: Option<&str>,
    installed: &Path,
    cache: &Path,
    unchanged: Unchanged,
    may_ask: bool,
) -> impl FnOnce() -> Result<String> + use<> {
    let script = app.build.as_ref();
    let environment = script.and_then(|it| it.framework).map_or(&[][..], |it| it.environment);
    let is_complete = built.complete.is_some();
    let job = json!({
        "app": built.copy.path().to_string_lossy(),
        "installed": installed.to_string_lossy(),
        "top": built.complete.as_deref().unwrap_or(Path::new("/")).to_string_lossy(),
        "cache": cache.join(DEPENDENCIES).to_string_lossy(),
        "entry": {
            "file": built.entry,
            "arguments": app.options.arguments,
            "preloads": app.options.preloads,
        },
        "scripts": if is_complete { json!({}) } else { json!(app.scripts) },
        "dependencies": if is_complete { &[][..] } else { &app.dependencies },
        "outputs": built.outputs,
        "isComplete": is_complete,
        "isDevelopment": app.is_development,
        "ignoresCache": unchanged == Unchanged::Rebuild,
        "mayAsk": may_ask,
        "generators": app.options.generators,
        "settings": {
            "home": home,
            "worker": app.worker,
            "cache": script.and_then(|it| it.framework?.cache),
            "environment": map_of(environment.iter().copied()),
            "runsSources": script.is_none_or(|it| it.source.is_some()),
        },
    });
    let mut node = command("node", &cache.with_file_name("work"));
    // It makes no connection, and parsing certificates can double the start of Node.js.
    node.env_remove("NODE_EXTRA_CA_CERTS");
    // The generators inherit these. Other users can read a command line.
    node.envs(app.variables.iter().filter(|it| it.0 != "NODE_OPTIONS"));
    node.arg("pack.mjs").arg(job.to_string()).stdout(Stdio::piped());
    let purpose = format!("compile {}", built.entry);
    move || run(&mut node, &purpose)
}

/// The rows of a plan about the app's native addons. This needs none of the interpreter's tools.
pub(super) fn plan(project: &Path, app: &JavaScriptApp) -> Result<String> {
    let work = tempfile::tempdir()?;
    for (name, text) in SOURCES.iter().filter(|(name, _)| name.ends_with(".mjs")) {
        write_unsynced(&work.path().join(name), text)?;
    }
    let mut node = command("node", work.path());
    node.arg("pack/plan.mjs").arg(project).arg(app.packages.lock.unwrap_or_default());
    run(node.args(&app.dependencies).stdout(Stdio::piped()), "read the lock file")
}

/// Returns the standard output, if it is piped.
fn run(command: &mut Command, purpose: &str) -> Result<String> {
    let program = PathBuf::from(command.get_program());
    let child = transcript::spawn(|| command.spawn()).map_err(|error| {
        Error::io("cannot run", &program, &error)
            .hint("install Node.js 26 or later, with npm, from https://nodejs.org")
    })?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let (program, status) = (program.display(), output.status);
        return Err(Error::new(format!("cannot {purpose}: {program} failed ({status})")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
