//! A file that exists but cannot be read never counts as absent. It fails a build that it could
//! change, and is otherwise named in a warning.

use std::path::Path;

use skep_api::site_rules;

use super::component::CARGO;
use super::kind::{App, Kind};
use super::{Request, requirements, wrangler};
use crate::diagnostics::{Error, Report, Result, warnings};
use crate::facts::Facts;
use crate::formats::{names, spin};

/// Without a target, these decide how a project is built.
const MANIFESTS: [&str; 5] = [spin::MANIFEST, CARGO, "Dockerfile", "Containerfile", "go.mod"];
/// Besides the lock files.
const PYTHON_FILES: [&str; 3] = ["Pipfile", "pyproject.toml", "requirements.txt"];

/// Fails for a file that could give the project another kind or other dependencies.
pub(super) fn check_settings(
    facts: &Facts,
    request: Request<'_>,
    kind: Option<&Kind>,
) -> Result<()> {
    let check = |name: &str| facts.required_text(name).map(drop);
    // The code that uses one of these reports a regular file. A directory with files, such as
    // `Dockerfile/`, has another purpose.
    let is_usual = |name: &str| facts.has_file(name) || !facts.names(name).is_empty();
    let check_type = |name: &str| if is_usual(name) { Ok(()) } else { check(name) };
    match kind {
        Some(Kind::App(App::Python(entry))) => {
            for name in PYTHON_FILES.into_iter().chain(requirements::LOCKS) {
                check(name)?;
                check(&format!("{}{name}", entry.root))?;
            }
        }
        Some(Kind::Site(_)) if facts.package.script(facts.package.build_name()).is_none() => {}
        Some(Kind::App(_) | Kind::Site(_) | Kind::NpmComponent) => {
            names::NPM_LOCKS.into_iter().try_for_each(check_type)?;
        }
        Some(_) => return check_type(spin::MANIFEST),
        None => {}
    }
    if request.target.is_empty() && request.start.is_none_or(|it| it.is_in_place) {
        MANIFESTS.into_iter().chain(wrangler::FILES).try_for_each(check_type)?;
    }
    Ok(())
}

/// Compose files name the secrets that stay out of an image. One that is outside the project or
/// ignored may belong to another user.
pub(super) fn check_compose_files(facts: &Facts, report: &mut Report) -> Result<()> {
    for (path, error) in &facts.unread_compose_files {
        if path
            .strip_prefix(&facts.root)
            .is_ok_and(|it| facts.has_file(it) && !is_ignored(facts, it))
        {
            return Err(error.clone());
        }
        report.note(warnings::unread_compose_file(error));
    }
    Ok(())
}

/// Fails if it is unknown which files of `directory` git ignores.
pub(super) fn check_gitignores(facts: &Facts, directory: &Path) -> Result<()> {
    let path = facts.root.join(directory);
    let unread: Option<&Error> = path.ancestors().find_map(|it| facts.unread_gitignores.get(it));
    unread.cloned().map_or(Ok(()), Err)
}

/// Names a broken link, a pipe or a device, which no image has. A site's rules may protect its pages.
pub(super) fn check_omitted(facts: &Facts, path: &Path, report: &mut Report) -> Result<()> {
    let Some(error) = facts.failure(path).filter(|_| !facts.has_file(path)) else { return Ok(()) };
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if site_rules::is_rule_file(&name) && !is_dockerignored(facts, path) {
        return Err(error.clone());
    }
    // Emacs locks a file with such a link.
    let is_expected =
        name.starts_with(".#") || names::is_private(&name) || names::is_compose_file(&name);
    if !is_expected && !is_ignored(facts, path) {
        report.note(warnings::unread_file(error));
    }
    Ok(())
}

fn is_ignored(facts: &Facts, path: &Path) -> bool {
    is_dockerignored(facts, path) || facts.entry(path).is_some_and(|it| it.ignored.is_some())
}

fn is_dockerignored(facts: &Facts, path: &Path) -> bool {
    facts.dockerignore.as_ref().is_ok_and(|rules| rules.ignoring(path).is_some())
}
