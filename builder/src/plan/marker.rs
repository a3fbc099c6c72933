//! Whether a directory without a compose file is a project that can run as a stack.

use std::path::Path;

use super::component::wash::{self, Wash};
use super::component::{self, CARGO};
use super::kind::{PYTHON_FILES, SERVER_FILES, site_directory};
use super::project::Project;
use super::{Request, javascript, python, wrangler};
use crate::facts::Facts;
use crate::formats::names::INDEX;
use crate::formats::procfile::PROCFILE;
use crate::formats::spin;

/// Beside an `index.html`, these are usually meant for the browser.
const SCRIPT_FILES: [&str; 5] = ["app.js", "app.ts", "index.js", "index.mjs", "index.ts"];

/// The entry that shows the directory to be a project.
pub(crate) fn find(facts: &Facts) -> Option<String> {
    let files = [spin::MANIFEST, INDEX].into_iter().chain(PYTHON_FILES).chain(SERVER_FILES);
    let mut files = files.chain(SCRIPT_FILES).chain([PROCFILE]).chain(wrangler::FILES);
    let usual = files.find(|name| facts.has_file(name));
    usual
        .or_else(|| site_directory(facts))
        .map(str::to_owned)
        .or_else(|| entry_marker(facts))
        // It may hold a server's sources, so only a target publishes it.
        .or_else(|| facts.has_file(format!("www/{INDEX}")).then(|| "www".to_owned()))
        .or_else(|| component_marker(facts).map(str::to_owned))
}

fn component_marker(facts: &Facts) -> Option<&str> {
    let manifest = [CARGO, "go.mod", wash::EARLIER].into_iter().find(|name| facts.has_file(name));
    // A home directory has wash's own `.wash`.
    let has_command = Wash::find(facts).ok().flatten().is_some_and(|it| it.command().is_some());
    let prebuilt = component::prebuilt(facts);
    manifest
        .or(has_command.then_some(wash::DIRECTORY))
        .or(component::go::exports(facts))
        .or(prebuilt.first().copied().filter(|_| prebuilt.len() == 1))
}

/// What [`find`] needs to be read. Any directory is looked at, including a home directory.
pub(crate) fn wants(facts: &Facts, path: &Path) -> bool {
    let parts = Vec::from_iter(path.iter().map(|part| part.to_str().unwrap_or(".")));
    let Some((name, parents)) = parts.split_last() else { return true };
    if path.starts_with(wash::DIRECTORY) {
        return parents.is_empty() || name.starts_with("config.");
    }
    let is_django = parents.first().is_some_and(|it| facts.has_file(format!("{it}/manage.py")));
    let parents = &parents[usize::from(is_django)..];
    if facts.has_directory(path) {
        return matches!(parents, [] | ["src"]) && !name.contains('.') && !facts.is_generated(path);
    }
    let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
    let is_usual = python::MODULES.contains(&stem) || javascript::USUAL_NAMES.contains(&stem);
    is_usual || (extension == "py" && (parents.is_empty() || stem == "__init__"))
}

/// The file or directory with the entry point of an app that has no manifest.
fn entry_marker(facts: &Facts) -> Option<String> {
    let python = python::detect(facts, None).ok().flatten();
    let file = python
        .and_then(|(entry, _)| entry.file(facts))
        .filter(|file| file.split_once('/').is_none_or(|(name, _)| is_part(facts, name)));
    let script = || javascript::detect(&Project::new(facts, Request::default()), None).ok()?;
    let file = file.or_else(|| Some(script()?.0))?;
    file.split('/').next().map(str::to_owned)
}

/// Whether the subdirectory `name` is a part of one project, and not a project among others.
fn is_part(facts: &Facts, name: &str) -> bool {
    let is_other = |other: &&str| {
        *other != name
            && !other.starts_with('.')
            && facts.has_directory(other)
            && !facts.is_generated(other)
    };
    ["requirements", "setup.py"].iter().any(|it| facts.has(it))
        || (facts.has_file(format!("{name}/manage.py"))
            && (facts.has(".git") || !facts.names("").iter().any(is_other)))
}

/// What to do about a directory in which no project was recognised.
pub(super) fn hint(facts: &Facts, target: &str) -> String {
    let has_go = facts.names("").iter().any(|name| name.ends_with(".go"));
    match find(facts) {
        Some(marker) if marker.ends_with(".wasm") => format!("name {marker} as the build context"),
        _ if has_go && !facts.has_file("go.mod") => {
            "a Go project needs a go.mod; create it with `go mod init NAME` and `go mod tidy`"
                .to_owned()
        }
        Some(_) if !target.is_empty() => {
            format!("the target `{target}` is not an entry point or a Dockerfile's stage")
        }
        Some(marker) if marker == "www" => {
            "to publish www, set `build.target` or --target to `static:www` or `spa:www`".to_owned()
        }
        Some(marker) => format!(
            "there is {marker}, but no entry point was found; name its file with `build.target` or --target"
        ),
        None => "name a `.wasm` file, or a directory with spin.toml, Cargo.toml, app.py, \
                 package.json, go.mod or index.html; `build.target` or --target names another \
                 entry point"
            .to_owned(),
    }
}
