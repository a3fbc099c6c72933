//! The reading of `stack deploy`: Docker's dialect, or the Compose Specification if that refuses
//! the files.

use std::collections::BTreeMap;

use super::{Loaded, SourceFile, load_as, text_of};
use crate::environment::{parse_env_file, read_env_file};
use crate::template::is_nested;
use crate::{
    Compat, ComposeError, Dialect, Options, Project, ReadFile, Service, Warning, path, warnings,
};

/// Loads files in the first dialect that accepts them.
pub(super) fn load(
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    load_swarm(files, options, read_file).or_else(|first| {
        let mut loaded = load_as(Dialect::Spec, files, options, read_file)
            .map_err(|second| most_useful_error(first.clone(), second))?;
        loaded.warnings.extend(changed_environment(&loaded.project, &first, options, read_file));
        Ok(loaded)
    })
}

/// Loads files that Docker accepts. It may refuse a setting that a tag removes, or the text of a nested variable.
fn load_swarm(
    files: &[SourceFile<'_>],
    options: &Options,
    read_file: &dyn ReadFile,
) -> Result<Loaded, ComposeError> {
    let has_tag = |text: &str| text.contains("!reset") || text.contains("!override");
    if files.iter().any(|it| has_tag(it.text) || is_nested(it.text)) {
        let options = Options { compat: Compat::Swarm, ..options.clone() };
        load_as(Dialect::Swarm, files, &options, read_file)?;
    }
    load_as(Dialect::Swarm, files, options, read_file)
}

/// Chooses the error for a file that both dialects reject. For the same fault it is Docker's, whose
/// text users search for. Otherwise Docker may only be rejecting newer syntax, so the
/// specification's error is more useful.
fn most_useful_error(first: ComposeError, second: ComposeError) -> ComposeError {
    let same = first.file == second.file && first.path == second.path && first.line == second.line;
    if same { first } else { second }
}

/// The warning for a `project` that Docker's dialect refused with `cause`. It names variables but
/// not their values, which may be passwords.
fn changed_environment(
    project: &Project,
    cause: &ComposeError,
    options: &Options,
    files: &dyn ReadFile,
) -> Option<Warning> {
    let affected: Vec<String> = project
        .services
        .iter()
        .filter_map(|(name, service)| {
            let variables = changed_variables(service, options, files)?;
            (!variables.is_empty()).then(|| format!("{} (service {name})", variables.join(", ")))
        })
        .collect();
    let place = cause.place().map(|place| format!(" ({place})")).unwrap_or_default();
    (!affected.is_empty()).then(|| {
        Warning::Notice(warnings::other_dialect(
            path::display(&cause.path),
            place,
            affected.join("; "),
        ))
    })
}

/// `None` if one of the service's env files is no longer readable.
fn changed_variables<'a>(
    service: &'a Service,
    options: &Options,
    files: &dyn ReadFile,
) -> Option<Vec<&'a str>> {
    let mut literal = BTreeMap::<String, Option<String>>::new();
    let mut parsed = BTreeMap::<String, Option<String>>::new();
    for file in &service.env_file {
        parsed.extend(read_env_file(file, options, Dialect::Spec, files).ok()?);
        let path = path::absolute(&options.working_dir, &file.path);
        // An optional file may be missing.
        let Ok(bytes) = files.read(&path) else { continue };
        // A line that Docker refuses, such as `export A=1`, must not hide changes to the others.
        for line in text_of(&bytes, &path).ok()?.lines() {
            literal
                .extend(parse_env_file(line.as_bytes(), &path, &options.env).unwrap_or_default());
        }
    }
    let changed = service.environment.iter().filter(|&(name, value)| {
        let is_from_file = parsed.get(name) == Some(value);
        let is_inherited_by_docker = value.as_deref() == Some("")
            && options.env.get(name).is_some_and(|own| !own.is_empty());
        (is_from_file && literal.get(name).is_some_and(|old| old != value))
            || is_inherited_by_docker
    });
    Some(changed.map(|(name, _)| name.as_str()).collect())
}
