//! Warns when falling back to the Compose Specification changes a service's environment.

use std::collections::BTreeMap;

use crate::environment::read_env_file;
use crate::{ComposeError, Dialect, Options, Project, ReadFile, Service, Warning, path};

/// The warning for a `project` that Docker's dialect refused with `cause`. It names variables but
/// not their values, which may be passwords.
pub(crate) fn changed_environment(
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
        Warning::Notice(format!(
            "`{}`{place} is not valid for `docker stack deploy`, so the file is read by the Compose \
             Specification. That dialect treats quotes, `$`, `#` and empty values differently, \
             which changes these variables: {}. Choose a dialect with --compat=spec or \
             --compat=swarm.",
            path::display(&cause.path),
            affected.join("; "),
        ))
    })
}

/// `None` if Docker's dialect cannot read the service's env files at all.
fn changed_variables<'a>(
    service: &'a Service,
    options: &Options,
    files: &dyn ReadFile,
) -> Option<Vec<&'a str>> {
    let read = |dialect| {
        let mut variables = BTreeMap::new();
        for file in &service.env_file {
            variables.extend(read_env_file(file, options, dialect, files).ok()?);
        }
        Some(variables)
    };
    let (literal, parsed) = (read(Dialect::Swarm)?, read(Dialect::Spec)?);
    let changed = service.environment.iter().filter(|&(name, value)| {
        let is_from_file = parsed.get(name) == Some(value);
        let is_inherited_by_docker = value.as_deref() == Some("")
            && options.env.get(name).is_some_and(|own| !own.is_empty());
        (is_from_file && literal.get(name) != Some(value)) || is_inherited_by_docker
    });
    Some(changed.map(|(name, _)| name.as_str()).collect())
}
