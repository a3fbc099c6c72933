//! Hints for violations: the key that was probably meant, or quotes to add or remove.

use serde_json::Value;

use super::{NEWEST, Object, Type};
use crate::scalar::{self, Scalar};

/// Keys of today's compose specification that this format does not have, and their substitutes.
const ELSEWHERE: &[(&str, &str)] = &[
    ("name", NEWER),
    ("include", NEWER),
    ("profiles", NEWER),
    ("models", NEWER),
    ("develop", NEWER),
    ("cpus", "set it with `deploy.resources.limits.cpus`"),
    ("mem_reservation", "set it with `deploy.resources.reservations.memory`"),
    ("memory", "set it with `deploy.resources.limits.memory`"),
    ("replicas", "set it with `deploy.replicas`"),
    ("scale", "set it with `deploy.replicas`"),
    ("skep", "did you mean `x-skep`?"),
    ("x_skep", "did you mean `x-skep`?"),
    ("env", "did you mean `environment`?"),
    ("content", NEWER),
    ("environment", NEWER),
];
const NEWER: &str = "this key is from the Compose Specification; omit --compat=swarm to use it";

/// For a key that the object does not have.
pub(crate) fn for_unknown(key: &str, object: &Object, minor: u8) -> Option<String> {
    if let Some(field) = object.fields.iter().find(|field| field.name == key) {
        let since = field.since;
        return Some(format!(
            "`{key}` needs `version: \"3.{since}\"` or newer, this file has 3.{minor}; without \
             `version` it is 3.{NEWEST}"
        ));
    }
    let is_service = object.fields.iter().any(|field| field.name == "healthcheck");
    if is_service && skep_api::ServiceOption::ALL.iter().any(|option| option.name == key) {
        return Some(format!("`{key}` is one of Skep's options; put it under `x-skep`"));
    }
    let names = object.fields.iter().filter(|field| field.since <= minor).map(|field| field.name);
    if let Some(near) = nearest(key, names) {
        return Some(format!("did you mean `{near}`?"));
    }
    ELSEWHERE.iter().find(|(name, _)| *name == key).map(|(_, hint)| (*hint).to_owned())
}

/// For a value of the wrong type.
pub(crate) fn for_type(types: &[Type], value: &Value) -> Option<String> {
    let wants = |kind: Type| types.contains(&kind);
    match value {
        Value::Bool(_) | Value::Number(_) if wants(Type::String) => {
            Some(format!("put it in quotes: \"{value}\""))
        }
        Value::String(text) => {
            let fits = match scalar::resolve(text) {
                Scalar::Number(number) => {
                    wants(Type::Number) || (wants(Type::Integer) && !number.is_f64())
                }
                Scalar::Bool(_) => wants(Type::Boolean),
                _ => false,
            };
            if fits {
                return Some(format!("write it without quotes: {text}"));
            }
            let word = wants(Type::Boolean)
                && ["yes", "no", "on", "off", "y", "n"].contains(&text.to_lowercase().as_str());
            word.then(|| "write `true` or `false`".to_owned())
        }
        _ => None,
    }
}

/// For a value of the wrong type at `path`, where quotes are not the answer.
pub(crate) fn for_shape(path: &[String], types: &[Type], value: &Value) -> Option<String> {
    let path: Vec<_> = path.iter().map(String::as_str).collect();
    Some(match (&path[..], value) {
        (["services", _, "environment" | "labels", _], Value::Object(_)) => {
            "write `- NAME=value`, or `NAME: value` without the dash".to_owned()
        }
        (["secrets" | "configs", name], Value::String(_)) => {
            format!("name the file that holds it: `{name}: {{file: ./{name}.txt}}`")
        }
        (["services", _, _], Value::String(_) | Value::Number(_))
            if types.contains(&Type::Array) =>
        {
            "put each entry on a line of its own, after a dash".to_owned()
        }
        _ => return None,
    })
}

/// For a text that does not have its format.
pub(crate) fn for_format(format: &str, value: &Value) -> Option<String> {
    Some(match format {
        "duration" => format!("{value} is not a duration; write it as 30s, 1m30s or 500ms"),
        "ports" => format!("{value} is not a port; write it as \"8080:80\" or \"8080:80/udp\""),
        _ => return None,
    })
}

/// The name that is at most two edits away, fewer for short names.
pub(crate) fn nearest<'a>(key: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let slips_max = match key.chars().count() {
        0..=2 => return None,
        3..=4 => 1,
        // A long key cannot be a typo of any name.
        65.. => return None,
        _ => 2,
    };
    names
        .map(|name| (skep_api::edit_distance(key, name), name))
        .filter(|(slips, _)| *slips <= slips_max)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{ROOT, SERVICE};
    use serde_json::json;

    #[test]
    fn slips_are_recognised() {
        for (key, hint) in [
            ("imgae", Some("did you mean `image`?")),
            ("enviroment", Some("did you mean `environment`?")),
            ("port", Some("did you mean `ports`?")),
            ("replicas", Some("set it with `deploy.replicas`")),
            ("zzz", None),
            ("foo", None),
        ] {
            assert_eq!(for_unknown(key, &SERVICE, NEWEST).as_deref(), hint, "{key}");
        }
        let hint = for_unknown("configs", &ROOT, 1).expect("a hint");
        assert!(hint.contains("needs `version: \"3.3\"`"), "{hint}");
    }

    #[test]
    fn quotes_are_suggested() {
        let hint = |types: &[Type], value| for_type(types, &value);
        assert_eq!(hint(&[Type::String], json!(3.8)), Some("put it in quotes: \"3.8\"".into()));
        assert_eq!(hint(&[Type::Integer], json!("3")), Some("write it without quotes: 3".into()));
        assert_eq!(hint(&[Type::Boolean], json!("yes")), Some("write `true` or `false`".into()));
        assert_eq!(hint(&[Type::Array], json!("yes")), None);
    }
}
