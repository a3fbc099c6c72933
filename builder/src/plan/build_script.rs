//! Whether a JavaScript app's build script runs, and which of its results go into the image.
//!
//! | the app is | the script |
//! |---|---|
//! | a file that the script writes | runs |
//! | a source that a target names, unless `start` does too; any source after `js:` | does not run |
//! | any other source | runs, since it may write assets |
//!
//! | the script fails, and | the build |
//! |---|---|
//! | the app has no source that Skep can run | fails |
//! | it only compiles, or its tools cannot be installed | warns, and runs the source |
//! | it does more, such as writing assets | fails, so that they do not vanish from a running service |

use std::path::{Path, PathBuf};

use super::files::{Content, Selection, Selector};

use super::framework::{self, Framework};
use super::kind::App;
use super::launch::Server;
use super::packages::{Needs, Packages};
use super::project::Project;
use super::{Request, javascript};
use crate::diagnostics::{Origin, Report, Result, warnings};
use crate::facts::Facts;

/// Heroku runs the first that exists.
const NAMES: [&str; 2] = ["heroku-postbuild", "build"];
const HEROKU_SCRIPTS: [&str; 2] = ["heroku-prebuild", "heroku-cleanup"];
/// A script may write these beside the entry point's directory.
const USUAL_OUTPUTS: [&str; 4] = [".next", "build", "dist", "out"];
/// No server reads it.
const BUILD_CACHE: &str = ".next/cache";

pub(crate) struct BuildScript {
    pub(crate) name: String,
    pub(crate) packages: Packages,
    pub(crate) framework: Option<&'static Framework>,
    /// The file that can run without the script.
    pub(crate) source: Option<String>,
}

impl BuildScript {
    pub(super) fn of(project: &Project<'_>, entry: &str, report: &mut Report) -> Option<Self> {
        let (facts, package) = (project.facts, &project.facts.package);
        let named = project.request.start.and_then(|start| start.script.as_deref());
        let (name, script) =
            named.into_iter().chain(NAMES).find_map(|it| Some((it, package.script(it)?)))?;
        let origin = package.origin(&["scripts", name]);
        let is_output = javascript::is_output(facts, entry);
        let is_started = |server: Server| server.app == App::JavaScript(entry.to_owned());
        let start = javascript::script_server(facts, javascript::start_script(facts))
            .and_then(|it| it.0.ok());
        let is_declined = project
            .target()
            .is_some_and(|target| target.starts_with("js:") || !start.is_some_and(is_started));
        if named == Some("") && !is_output {
            report.choose("not run by the Dockerfile", name, &origin);
            return None;
        } else if is_declined && !is_output {
            report.choose("replaced by the target", name, &origin);
            return None;
        }
        report.choose("build script", script, &origin);
        for other in HEROKU_SCRIPTS.into_iter().filter(|it| package.script(it).is_some()) {
            let text = format!("`{other}` does not run; add its commands to `{name}`");
            report.unknown(&package.origin(&["scripts", other]), text, warnings::OMITTED);
        }
        let framework = framework::find(facts).filter(|(it, _)| it.entry == entry);
        if let Some((framework, origin)) = &framework {
            report.choose("framework", framework.name, origin);
        }
        let framework = framework.map(|(framework, _)| framework);

        let source = javascript::source_of(facts, entry)
            .filter(|file| framework.is_none() && !(is_output && file == entry));
        let packages = Packages::of(facts, Needs::BuiltApp, &mut Report::default());
        Some(Self { name: name.to_owned(), packages, framework, source })
    }
}

/// The directories that the script has written. `facts` are those after it.
pub(crate) fn outputs(facts: &Facts, entry: &str) -> Vec<String> {
    let own = entry.split_once('/').filter(|_| javascript::is_output(facts, entry));
    let is_ignored = |name: &&str| {
        facts.entry(Path::new(name)).is_some_and(|it| it.ignored.is_some() && !it.is_tracked)
            || name.starts_with('.')
    };
    let mut names = Vec::from_iter(USUAL_OUTPUTS.into_iter().filter(is_ignored));
    names.extend(own.map(|(top, _)| top).filter(|top| !names.contains(top)));
    names.retain(|name| facts.has_directory(name) && *name != "node_modules");
    names.into_iter().map(str::to_owned).collect()
}

/// The files of one directory of output, which has its own `facts`.
pub(crate) fn select_output(
    project: &Facts,
    facts: &Facts,
    request: Request<'_>,
    report: &mut Report,
) -> Result<Selection> {
    let mut selector = Selector::new(facts, facts, Path::new(""), Content::Output)?;
    selector.keep_private(request.private, &Origin::file("the compose file"));
    selector.keep_private(&[cache(project)], &Origin::Default);
    selector.select(report)
}

pub(crate) fn cache(project: &Facts) -> PathBuf {
    project.root.join(BUILD_CACHE)
}
