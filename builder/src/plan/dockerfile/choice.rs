//! Decides whether a project is built as its Dockerfile says. The first row that applies decides.
//!
//! | situation | the Dockerfile |
//! |---|---|
//! | `SKEP_DOCKERFILE` is `follow` or `ignore` | is followed or ignored |
//! | the service exists, and the user has not named another file since | applies if it did before |
//! | the user names the file, one of its stages, or a mount to copy | is followed |
//! | the project says how it becomes WebAssembly, or a Worker | is not used |
//! | a compose file has the `build:` | is followed |
//! | a Procfile states the command, or with `skep up` a `start` script | is not used |
//! | anything else, where Skep would have to guess | is followed |

use super::start::Invocation;
use super::{PROXY_HINT, SERVER_HINT};
use crate::diagnostics::{Error, Report};
use crate::facts::Facts;
use crate::formats::dockerfile::INVALID_HINT;
use crate::plan::follow::LIMIT_HINT;
use crate::plan::kind::{self, Kind};
use crate::plan::project::Project;
use crate::plan::{Request, guesses};

/// The build argument that says whether the Dockerfile applies: `follow`, `ignore` or [`KEEP_BUILD`].
pub(crate) const DOCKERFILE_ARGUMENT: &str = skep_api::variables::SKEP_DOCKERFILE;
/// The project was built without its Dockerfile before, and still is if that is possible.
pub(crate) const KEEP_BUILD: &str = "keep";

/// Why a project is built without a Dockerfile that the user has not named.
pub(crate) fn precedence(facts: &Facts, service: Option<&Invocation>) -> Option<&'static str> {
    let project = Project::new(facts, Request::default());
    if service.is_some_and(|it| it.had_dockerfile) {
        return None;
    } else if kind::has_own_manifest(&project) {
        return Some("the project is a component, a Spin app or a Worker");
    } else if service.is_some_and(|it| !it.is_generated) {
        return None;
    } else if matches!(project.web, Some((Ok(_), _))) {
        return Some("the Procfile states the command");
    }
    // The generated compose file was fitted to the project's own processes.
    let is_guessed = match kind::decide(&project, &mut Report::default()) {
        Ok(Some((Kind::App(app), _))) => {
            !guesses::is_declared(&project, &app) && project.procfile.processes().next().is_none()
        }
        found => matches!(found, Ok(None)),
    };
    (service.is_some() && !is_guessed).then_some("the project has no compose file")
}

/// Whether it can be built without a Dockerfile.
pub(crate) fn is_project(facts: &Facts, target: &str) -> bool {
    let project = Project::new(facts, Request { target, ..Request::default() });
    !matches!(kind::decide(&project, &mut Report::default()), Ok(None))
}

/// Whether it is a site without its Dockerfile.
pub(crate) fn is_site(facts: &Facts, target: &str) -> bool {
    let project = Project::new(facts, Request { target, ..Request::default() });
    matches!(kind::decide(&project, &mut Report::default()), Ok(Some((Kind::Site(_), _))))
}

/// Whether the context's project must not be built instead. `file` is empty unless the user named it.
pub(crate) fn is_final(error: &Error, file: &str) -> bool {
    match error.hint.as_deref() {
        Some(SERVER_HINT | PROXY_HINT) => !file.is_empty(),
        hint => matches!(hint, Some(INVALID_HINT | LIMIT_HINT)),
    }
}
