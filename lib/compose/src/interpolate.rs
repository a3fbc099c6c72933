//! Substitutes variables in the values of a tree, never in its keys, and casts texts where a number
//! or a boolean belongs (semantics part 12.2).

use std::collections::BTreeMap;

use serde_json::{Number, Value};

use crate::template::{self, TemplateError};
use crate::{Compat, ComposeError, Dialect};

/// How much text the values with variables may expand to in one file: four times the largest file.
const SUBSTITUTED_BYTES_MAX: usize = 16 << 20;

/// Replaces the variables in all values of a file.
pub(crate) fn interpolate(
    mut root: Value,
    variables: &BTreeMap<String, String>,
    dialect: Dialect,
    compat: Compat,
) -> Result<Value, ComposeError> {
    let mut bytes = 0;
    replace_texts(&mut root, &mut Vec::new(), &mut |text, path| {
        if !text.contains('$') {
            return Ok(None);
        }
        // Docker's dialect would drop the inner variable.
        let is_nested = compat == Compat::Both && template::is_nested(text);
        let syntax = if is_nested { Dialect::Spec } else { dialect };
        let new = template::substitute(text, &|name| variables.get(name), syntax)
            .map_err(|error| invalid_format(&error, path))?;
        bytes += new.len();
        if bytes > SUBSTITUTED_BYTES_MAX {
            return Err(ComposeError::new(format!(
                "variables may expand a file to at most {SUBSTITUTED_BYTES_MAX} bytes"
            )));
        }
        let is_cast = dialect.rules().casts_on_substitution && new != text;
        let Some(cast) = is_cast.then(|| cast_for(path, dialect)).flatten() else {
            return Ok(Some(Value::String(new)));
        };
        cast_text(&new, cast).map(Some).map_err(|why| {
            ComposeError::new(format!(
                "error while interpolating {}: failed to cast to expected type: {why}",
                shown(path)
            ))
        })
    })?;
    Ok(root)
}

fn invalid_format(error: &TemplateError, path: &[String]) -> ComposeError {
    let template = match error {
        TemplateError::Invalid(text) => text.clone(),
        other => other.to_string(),
    };
    let message = format!(
        "invalid interpolation format for {}: {template:?}; you may need to escape any $ with \
         another $",
        shown(path)
    );
    ComposeError::new(message).hint(match error {
        TemplateError::Required { name, .. } => format!("set it: export {name}=..."),
        _ => "write `$$` for a `$` that is not a variable".to_owned(),
    })
}

/// Casts the texts of the value at `path`, with or without variables, as the specification does.
pub(crate) fn cast_all(value: &mut Value, path: &mut Vec<String>) -> Result<(), ComposeError> {
    replace_texts(value, path, &mut |text, path| {
        let Some(cast) = cast_for(path, Dialect::Spec) else { return Ok(None) };
        // A string is a `chmod` mode; a number was read by YAML's rules, `0440` as octal too.
        if MODES.iter().any(|pattern| fits(pattern, path))
            && let Ok(mode) = u32::from_str_radix(text, 8)
        {
            return Ok(Some(mode.into()));
        }
        // `published: ""` is unset.
        if cast == Cast::Integer && text.is_empty() {
            return Ok(Some(Value::Null));
        }
        let value = cast_text(text, cast);
        value.map(Some).map_err(|why| ComposeError::new(format!("{}: {why}", shown(path))))
    })
}

/// What the text at a path is read as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cast {
    Integer,
    Float,
    Boolean,
}

/// Where casts apply; `*` is any key, `[]` any item of a list.
const CASTS: &[(&str, Cast)] = &[
    ("services.*.configs.[].mode", Cast::Integer),
    ("services.*.secrets.[].mode", Cast::Integer),
    ("services.*.healthcheck.retries", Cast::Integer),
    ("services.*.healthcheck.disable", Cast::Boolean),
    ("services.*.deploy.replicas", Cast::Integer),
    ("services.*.deploy.update_config.parallelism", Cast::Integer),
    ("services.*.deploy.update_config.max_failure_ratio", Cast::Float),
    ("services.*.deploy.rollback_config.parallelism", Cast::Integer),
    ("services.*.deploy.rollback_config.max_failure_ratio", Cast::Float),
    ("services.*.deploy.restart_policy.max_attempts", Cast::Integer),
    ("services.*.deploy.placement.max_replicas_per_node", Cast::Integer),
    ("services.*.ports.[].target", Cast::Integer),
    ("services.*.ports.[].published", Cast::Integer),
    ("services.*.ulimits.*", Cast::Integer),
    ("services.*.ulimits.*.hard", Cast::Integer),
    ("services.*.ulimits.*.soft", Cast::Integer),
    ("services.*.privileged", Cast::Boolean),
    ("services.*.read_only", Cast::Boolean),
    ("services.*.stdin_open", Cast::Boolean),
    ("services.*.tty", Cast::Boolean),
    ("services.*.volumes.[].read_only", Cast::Boolean),
    ("services.*.volumes.[].volume.nocopy", Cast::Boolean),
    ("networks.*.external", Cast::Boolean),
    ("networks.*.internal", Cast::Boolean),
    ("networks.*.attachable", Cast::Boolean),
    ("volumes.*.external", Cast::Boolean),
    ("secrets.*.external", Cast::Boolean),
    ("configs.*.external", Cast::Boolean),
];

/// Casts of the compose specification only.
const SPEC_CASTS: &[(&str, Cast)] = &[
    ("services.*.init", Cast::Boolean),
    ("services.*.use_api_socket", Cast::Boolean),
    ("services.*.oom_score_adj", Cast::Integer),
    ("services.*.scale", Cast::Integer),
    ("services.*.pids_limit", Cast::Integer),
    ("services.*.depends_on.*.restart", Cast::Boolean),
    ("services.*.depends_on.*.required", Cast::Boolean),
    ("services.*.env_file.[].required", Cast::Boolean),
    ("services.*.deploy.resources.limits.pids", Cast::Integer),
    (
        "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec.value",
        Cast::Integer,
    ),
];

/// The modes of files, which are octal if they are texts.
const MODES: [&str; 2] = ["services.*.secrets.[].mode", "services.*.configs.[].mode"];

/// The new value for a text and its path, or `None` to keep it.
type Replace<'a> = dyn FnMut(&str, &[String]) -> Result<Option<Value>, ComposeError> + 'a;

/// Visits the texts of a tree, and gives an error its path. An item of a list is `[INDEX]`.
fn replace_texts(
    value: &mut Value,
    path: &mut Vec<String>,
    replace: &mut Replace<'_>,
) -> Result<(), ComposeError> {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                path.push(key.clone());
                replace_texts(value, path, replace)?;
                path.pop();
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                path.push(format!("[{index}]"));
                replace_texts(item, path, replace)?;
                path.pop();
            }
        }
        Value::String(text) => {
            if let Some(new) = replace(text, path).map_err(|error| error.at(&place(path)))? {
                *value = new;
            }
        }
        _ => {}
    }
    Ok(())
}

/// The parts of a path, with `[]` for each item of a list.
fn without_indexes(path: &[String]) -> impl Iterator<Item = &str> {
    path.iter().map(|part| if part.starts_with('[') { "[]" } else { part.as_str() })
}

/// A path as Docker shows it.
fn shown(path: &[String]) -> String {
    Vec::from_iter(without_indexes(path)).join(".")
}

/// A path to find a line by.
fn place(path: &[String]) -> Vec<String> {
    path.iter().map(|p| p.trim_start_matches('[').trim_end_matches(']').to_owned()).collect()
}

fn cast_for(path: &[String], dialect: Dialect) -> Option<Cast> {
    let more = if dialect == Dialect::Spec { SPEC_CASTS } else { &[] };
    CASTS.iter().chain(more).find(|(pattern, _)| fits(pattern, path)).map(|(_, cast)| *cast)
}

/// Whether a path is one of those that a pattern stands for.
fn fits(pattern: &str, path: &[String]) -> bool {
    let mut parts = without_indexes(path);
    let all = pattern.split('.').all(|want| parts.next().is_some_and(|p| want == "*" || want == p));
    all && parts.next().is_none()
}

fn cast_text(text: &str, cast: Cast) -> Result<Value, String> {
    match cast {
        Cast::Integer => text.parse::<i64>().map(Value::from).map_err(|error| {
            let why = match error.kind() {
                std::num::IntErrorKind::PosOverflow | std::num::IntErrorKind::NegOverflow => {
                    "value out of range"
                }
                _ => "invalid syntax",
            };
            format!("strconv.Atoi: parsing {text:?}: {why}")
        }),
        Cast::Float => text
            .parse::<f64>()
            .ok()
            .and_then(Number::from_f64)
            .map(Value::Number)
            .ok_or_else(|| format!("strconv.ParseFloat: parsing {text:?}: invalid syntax")),
        Cast::Boolean => match text.to_lowercase().as_str() {
            "y" | "yes" | "true" | "on" => Ok(Value::Bool(true)),
            "n" | "no" | "false" | "off" => Ok(Value::Bool(false)),
            _ => Err(format!("invalid boolean: {text}")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn variables() -> BTreeMap<String, String> {
        [("FOO", "first"), ("BAR", ""), ("N", "3"), ("B", "Yes")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into()
    }

    fn substitute(
        text: &str,
        variables: &BTreeMap<String, String>,
    ) -> Result<String, TemplateError> {
        template::substitute(text, &|name| variables.get(name), Dialect::Swarm)
    }

    #[test]
    fn variables_and_defaults_are_substituted() {
        for (text, result) in [
            ("ok $FOO!", "ok first!"),
            ("${FOO}", "first"),
            ("$UNSET$FOO", "first"),
            ("$$FOO $$", "$FOO $"),
            ("${BAR:-d}", "d"),
            ("${BAR-d}", ""),
            ("${UNSET-d e}", "d e"),
            ("${UNSET:-}", ""),
            ("$UNSET:-to the end", "to the end"),
            ("${FOO?m}${BAR?m}", "first"),
            ("x${A:-${FOO}}", "x${FOO}"),
            ("${UNSET:-a:?b}", "a:?b"),
            ("ü$FOO", "üfirst"),
        ] {
            assert_eq!(substitute(text, &variables()), Ok(result.to_owned()), "{text}");
        }
    }

    #[test]
    fn malformed_expressions_are_refused_whole() {
        for text in ["$", "a ${", "${}", "${ FOO}", "${FOO!}", "${FOO:+x}", "${1a}", "$1", "$ü"] {
            let wrong = TemplateError::Invalid(text.to_owned());
            assert_eq!(substitute(text, &variables()), Err(wrong), "{text}");
        }
        let error = interpolate(
            json!({"a": {"b": ["x", "${BAR:?set it}"]}}),
            &variables(),
            Dialect::Swarm,
            Compat::Swarm,
        );
        let error = error.expect_err("a required variable is empty");
        assert_eq!(
            error.message,
            "invalid interpolation format for a.b.[]: \"required variable BAR is missing a \
             value: set it\"; you may need to escape any $ with another $"
        );
        assert_eq!(*error.path, ["a", "b", "1"]);
    }

    #[test]
    fn substituted_values_are_cast_to_the_expected_type() {
        let tree = json!({"services": {"a": {
            "tty": "$B", "image": "$N", "read_only": "yes",
            "deploy": {"replicas": "${N}", "update_config": {"max_failure_ratio": "0.$N"}},
            "ports": [{"target": "80$N"}]}}});
        let result =
            interpolate(tree, &variables(), Dialect::Swarm, Compat::Swarm).expect("all set");
        assert_eq!(
            result["services"]["a"],
            json!({"tty": true, "image": "3", "read_only": "yes",
                "deploy": {"replicas": 3, "update_config": {"max_failure_ratio": 0.3}},
                "ports": [{"target": 803}]})
        );
        let tree = json!({"services": {"a": {"tty": "$FOO"}}});
        assert_eq!(
            interpolate(tree, &variables(), Dialect::Swarm, Compat::Swarm)
                .expect_err("not a boolean")
                .message,
            "error while interpolating services.a.tty: failed to cast to expected type: invalid \
             boolean: first"
        );
    }
}
