//! Finds the line of an error that arises after the files were loaded.

use serde_json::Value;
use skep_api::{Error, ErrorDetail, ServiceOption, ServiceOptions, Subject, excerpt};

use crate::schema::nearest;
use crate::{ComposeError, Conversion, Project, ReadFile, SourceFile, StackSpec, convert, parse};

/// Like [`convert()`], for a project that was loaded from `files`. It also checks the options under
/// `x-skep`, and its errors have a line.
pub fn convert_files(
    stack: &str,
    project: &Project,
    conversion: &Conversion,
    read_file: &dyn ReadFile,
    files: &[SourceFile<'_>],
) -> Result<StackSpec, ComposeError> {
    let converted =
        check_options(project).and_then(|()| convert(stack, project, conversion, read_file));
    converted.map_err(|error| locate(error, files))
}

/// Adds to the managers' refusal of a stack the line in `files` that it is about, if that is known.
pub fn locate_refusal(
    refusal: Error,
    stack: &str,
    project: &Project,
    files: &[SourceFile<'_>],
) -> Error {
    let Some(path) = refusal_path(&refusal, stack, project) else { return refusal };
    locate_at(refusal, &path, files)
}

/// Adds the line of the setting at `path` to the hint.
pub fn locate_at(refusal: Error, path: &[String], files: &[SourceFile<'_>]) -> Error {
    let hint = refusal.hint.as_deref().map(Into::into);
    let error = ComposeError { hint, ..ComposeError::new("").at(path) };
    Error { hint: Error::from(locate(error, files)).hint, ..refusal }
}

/// Whether the last of the `files` with this key of a service sets it to `[]` or `""`. A project
/// cannot tell that from a missing key.
pub fn is_cleared(service: &str, key: &str, files: &[SourceFile<'_>]) -> bool {
    let path = ["services", service, key].map(str::to_owned);
    let last = files.iter().rev().filter(|file| file.text.contains(key)).find_map(|file| {
        let tree = parse::parse(file.text).ok()?;
        let value = tree.value()["services"][service].get(key)?.clone();
        let is_empty = value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty);
        Some(is_empty && !matches!(tree.marks().get(&path[..]), Some(parse::Mark::Reset)))
    });
    last == Some(true)
}

/// Places an error in the last file that has most of its path, and at least the object's name.
fn locate(error: ComposeError, files: &[SourceFile<'_>]) -> ComposeError {
    let found = files.iter().filter_map(|file| {
        let (spot, depth) = parse::parse(file.text).ok()?.find(&error.path);
        (depth >= 2).then_some((depth, spot, file.name))
    });
    match found.max_by_key(|(depth, ..)| *depth) {
        Some((_, spot, name)) if error.file.is_none() => error.in_file(name).on(spot),
        _ => error,
    }
}

/// The path of the object that a refusal names, and of the key in it.
pub fn refusal_path(refusal: &Error, stack: &str, project: &Project) -> Option<Vec<String>> {
    let path = |parts: &[&str]| parts.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>();
    match refusal.subject.as_deref()? {
        Subject::Network(name) => {
            let (key, _) = project.networks.iter().find(|(_, network)| network.name == *name)?;
            Some(path(&["networks", key]))
        }
        Subject::Port(number) => {
            let publishes = |port: &crate::Port| port.published == u64::from(*number);
            let (key, _) =
                project.services.iter().find(|(_, it)| it.ports.iter().any(publishes))?;
            Some(path(&["services", key, "ports"]))
        }
        Subject::Object { kind, name } => {
            let keys = match refusal.detail.as_deref() {
                Some(ErrorDetail::InvalidOption { name, .. }) => vec!["x-skep", name],
                Some(ErrorDetail::Setting(path)) => path.split('.').collect(),
                _ => Vec::new(),
            };
            let key =
                name.strip_prefix(stack).and_then(|key| key.strip_prefix('_')).unwrap_or(name);
            Some([path(&[&format!("{kind}s"), key]), path(keys.as_slice())].concat())
        }
    }
}

fn check_options(project: &Project) -> Result<(), ComposeError> {
    for (name, service) in &project.services {
        let options = service.extensions.0.get("x-skep").and_then(Value::as_object);
        for (key, value) in options.into_iter().flatten() {
            check_option(key, value).map_err(|Error { message, hint, .. }| {
                let path = ["services", name, "x-skep", key].map(str::to_owned);
                let error = ComposeError::new(format!("service {name}: {message}")).at(&path);
                ComposeError { hint: hint.map(Into::into), ..error }
            })?;
        }
    }
    Ok(())
}

fn check_option(key: &str, value: &Value) -> Result<(), Error> {
    let Some(option) = ServiceOption::ALL.iter().find(|option| option.name == key) else {
        let names = || ServiceOption::ALL.iter().map(|option| option.name);
        let plain = excerpt(key).to_lowercase().replace('-', "_");
        let hint = match nearest(plain.trim_start_matches(ServiceOptions::PREFIX), names()) {
            Some(name) => format!("did you mean `{name}`?"),
            None => format!("the options are {}", names().collect::<Vec<_>>().join(", ")),
        };
        return Err(Error::invalid(format!("x-skep: unknown option `{}`", excerpt(key))).hint(hint));
    };
    option.check(&ServiceOption::label_value(value)).map_err(|error| {
        let rule = match error.detail.as_deref() {
            Some(ErrorDetail::InvalidOption { name, rule }) if name == key => rule,
            _ => &error.message,
        };
        let example = || format!("for example: `{key}: {}`", option.example);
        Error::invalid(format!("x-skep.{key}: {rule}")).hint(error.hint.unwrap_or_else(example))
    })
}
