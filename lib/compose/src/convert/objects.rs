//! Secrets and configs, and how services refer to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_api::{
    ConfigRef, ConfigSpec, FileTarget, Id, OrderBy, SecretBytes, SecretRef, SecretSpec,
    TEMPLATE_DRIVER_LABEL,
};

use super::Stack;
use crate::ComposeError;
use crate::budget::Budget;
use crate::load::{ReadFile, read};
use crate::model::{FileReference, Project};

/// The mode of a file that states none.
const MODE_DEFAULT: u32 = 0o444;

/// Ids are not known here: managers look objects up by name.
const ID_UNKNOWN: u128 = 0;

/// The secrets to create, with their content.
pub(crate) fn secrets(
    stack: Stack<'_>,
    project: &Project,
    env: &BTreeMap<String, String>,
    budget: &Budget<'_>,
) -> Result<Vec<SecretSpec>, ComposeError> {
    let own = project.secrets.iter().filter(|(_, secret)| !secret.external);
    own.map(|(key, secret)| {
        if !secret.driver.is_empty() {
            return Err(unsupported("secret", key, "driver"));
        }
        let stated = secret.extensions.0.get(crate::Secret::CONTENT).and_then(|it| it.as_str());
        let data = match (stated, secret.environment.as_str()) {
            (Some(text), _) => text.into(),
            (None, "") => content("secret", key, &secret.file, budget)?,
            (None, variable) => from_variable("secret", key, variable, env, budget)?,
        };
        Ok(SecretSpec {
            name: stack.scoped(key, &secret.name),
            labels: with_template_driver(
                "secret",
                key,
                &secret.template_driver,
                stack.labels(&secret.labels),
            )?,
            data: SecretBytes::new(data),
        })
    })
    .collect()
}

/// The configs to create, with their content.
pub(crate) fn configs(
    stack: Stack<'_>,
    project: &Project,
    env: &BTreeMap<String, String>,
    budget: &Budget<'_>,
) -> Result<Vec<ConfigSpec>, ComposeError> {
    let own = project.configs.iter().filter(|(_, config)| !config.external);
    own.map(|(key, config)| {
        let data = match (&config.content, config.environment.as_str()) {
            (Some(text), _) => text.clone().into_bytes(),
            (None, "") => content("config", key, &config.file, budget)?,
            (None, variable) => from_variable("config", key, variable, env, budget)?,
        };
        Ok(ConfigSpec {
            name: stack.scoped(key, &config.name),
            labels: with_template_driver(
                "config",
                key,
                &config.template_driver,
                stack.labels(&config.labels),
            )?,
            data: Arc::new(data),
        })
    })
    .collect()
}

fn with_template_driver(
    kind: &str,
    key: &str,
    driver: &str,
    mut labels: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, ComposeError> {
    match driver {
        "" => {}
        "golang" => drop(labels.insert(TEMPLATE_DRIVER_LABEL.to_owned(), driver.to_owned())),
        _ => {
            let message = format!("{kind} {key}: template driver `{driver}` is not supported");
            return Err(ComposeError::new(message)
                .at(&path(kind, key, "template_driver"))
                .hint("use `template_driver: golang`"));
        }
    }
    Ok(labels)
}

fn path(kind: &str, key: &str, option: &str) -> [String; 3] {
    [format!("{kind}s"), key.to_owned(), option.to_owned()]
}

fn unsupported(kind: &str, key: &str, option: &str) -> ComposeError {
    ComposeError::new(format!("{kind} {key}: `{option}` is not supported"))
        .at(&path(kind, key, option))
        .hint(format!("put the {kind}'s content into a file and name that with `file`"))
}

fn from_variable(
    kind: &str,
    key: &str,
    variable: &str,
    env: &BTreeMap<String, String>,
    budget: &Budget<'_>,
) -> Result<Vec<u8>, ComposeError> {
    let value = env.get(variable).ok_or_else(|| {
        ComposeError::new(format!(
            "environment variable {variable:?} required by {kind} {key:?} is not set"
        ))
        .at(&[format!("{kind}s"), key.to_owned()])
        .hint(format!("set it: export {variable}=..."))
    })?;
    budget.charge_texts([value])?;
    Ok(value.clone().into_bytes())
}

fn content(
    kind: &str,
    key: &str,
    file: &str,
    files: &dyn ReadFile,
) -> Result<Vec<u8>, ComposeError> {
    read(files, file).map_err(|error| {
        error.at(&path(kind, key, "file")).hint(format!(
            "the {kind} `{key}` is read from the path in its `file`; set `external: true` to use one that \
             already exists in the swarm"
        ))
    })
}

/// The secrets a service uses, sorted by name so that their order in the file replaces no task.
pub(crate) fn secret_refs(
    stack: Stack<'_>,
    references: &[FileReference],
    project: &Project,
) -> Result<Vec<SecretRef>, ComposeError> {
    let mut out = Vec::new();
    for reference in references {
        let given = project.secrets.get(&reference.source).map(|secret| secret.name.as_str());
        let (name, target) = resolve("secret", stack, reference, given)?;
        out.push(SecretRef { id: Id::from_u128(ID_UNKNOWN), name, target });
    }
    out.order_by(|a, b| a.name.cmp(&b.name));
    Ok(out)
}

/// The configs a service uses, sorted by name.
pub(crate) fn config_refs(
    stack: Stack<'_>,
    references: &[FileReference],
    project: &Project,
) -> Result<Vec<ConfigRef>, ComposeError> {
    let mut out = Vec::new();
    for reference in references {
        let given = project.configs.get(&reference.source).map(|config| config.name.as_str());
        let (name, target) = resolve("config", stack, reference, given)?;
        out.push(ConfigRef { id: Id::from_u128(ID_UNKNOWN), name, target });
    }
    out.order_by(|a, b| a.name.cmp(&b.name));
    Ok(out)
}

/// The object's name in the swarm, and the file the task sees.
fn resolve(
    kind: &str,
    stack: Stack<'_>,
    reference: &FileReference,
    given: Option<&str>,
) -> Result<(String, FileTarget), ComposeError> {
    let key = &reference.source;
    let given = given.ok_or_else(|| {
        let error = ComposeError::new(format!("undefined {kind} {key:?}"));
        if key.contains('=') {
            let flag =
                format!("that is the form of `--{kind}`; write {{source: ..., target: ...}}");
            return error.hint(flag);
        }
        error.hint(format!(
            "declare it: {kind}s: {{{key}: {{file: ...}}}}, or with `external: true`"
        ))
    })?;
    let or = |text: &str, default: &str| {
        if text.is_empty() { default.to_owned() } else { text.to_owned() }
    };
    let target = FileTarget {
        name: or(&reference.target, key),
        uid: or(&reference.uid, "0"),
        gid: or(&reference.gid, "0"),
        mode: reference.mode.unwrap_or(MODE_DEFAULT),
    };
    Ok((stack.scoped(key, given), target))
}
