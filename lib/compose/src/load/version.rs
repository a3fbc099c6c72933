//! The `version` of a file in Docker's dialect, and the keys that no version 3 allows.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::ComposeError;
use crate::error::Forbidden;
use crate::schema::NEWEST;

/// Checks that a file has the version of the `first` one, and no forbidden key.
pub(super) fn check(root: &Value, first: &mut Option<String>) -> Result<(), ComposeError> {
    let version = version(root);
    let first = first.get_or_insert_with(|| version.clone());
    if *first != version {
        return Err(ComposeError::new(format!(
            "version mismatched between two composefiles : {first} and {version}"
        ))
        .at(&["version".to_owned()]));
    }
    refuse_forbidden(root)
}

/// The file's version; the newest if it states none, or only `3`.
fn version(root: &Value) -> String {
    let text = match root.get("version") {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    match text.as_str() {
        "" | "3" => format!("3.{NEWEST}"),
        _ => text,
    }
}

/// The minor version of format 3; the newest in a dialect without versions.
pub(super) fn minor(version: Option<&str>) -> Result<u8, ComposeError> {
    let Some(version) = version else { return Ok(NEWEST) };
    let minor = version.strip_prefix("3.").and_then(|minor| {
        let number: u8 = minor.parse().ok()?;
        (number.to_string() == minor && number <= NEWEST).then_some(number)
    });
    minor.ok_or_else(|| {
        ComposeError::new(format!("unsupported Compose file version: {version}"))
            .at(&["version".to_owned()])
            .hint(format!("omit `version`, or use one from 3.0 to 3.{NEWEST}"))
    })
}

const FORBIDDEN: &[Forbidden] = &[
    ("cpu_quota", LIMITS_ELSEWHERE),
    ("cpu_shares", LIMITS_ELSEWHERE),
    ("cpuset", LIMITS_ELSEWHERE),
    ("extends", "Support for `extends` is not implemented yet."),
    ("mem_limit", LIMITS_ELSEWHERE),
    ("memswap_limit", LIMITS_ELSEWHERE),
    (
        "volume_driver",
        "Instead of setting the volume driver on the service, define a volume using the top-level \
         `volumes` option and specify the driver there.",
    ),
    (
        "volumes_from",
        "To share a volume between services, define it using the top-level `volumes` option and \
         reference it from each service that shares it using the service-level `volumes` option.",
    ),
];
const LIMITS_ELSEWHERE: &str = "Set resource limits using deploy.resources";

fn services(root: &Value) -> impl Iterator<Item = (&String, &Map<String, Value>)> {
    let services = root.get("services").and_then(Value::as_object);
    services.into_iter().flatten().filter_map(|(name, service)| Some((name, service.as_object()?)))
}

fn refuse_forbidden(root: &Value) -> Result<(), ComposeError> {
    let mut found: BTreeSet<Forbidden> = BTreeSet::new();
    let mut first: Option<[String; 3]> = None;
    for (name, service) in services(root) {
        for entry in FORBIDDEN.iter().filter(|(key, _)| service.contains_key(*key)) {
            first.get_or_insert_with(|| ["services".into(), name.clone(), entry.0.into()]);
            found.insert(*entry);
        }
    }
    let Some(first) = first else { return Ok(()) };
    let lines: Vec<String> = found.iter().map(|(key, why)| format!("`{key}`: {why}")).collect();
    let mut error = ComposeError::new("Configuration contains forbidden properties")
        .at(&first)
        .hint(lines.join("; "));
    error.forbidden = found.into_iter().collect();
    Err(error)
}
