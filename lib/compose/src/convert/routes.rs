//! The secrets that routes and upstreams name.

use serde_json::Value;

use super::Stack;
use crate::model::Project;

/// Where a long form can name a secret.
const PLACES: [&str; 3] = ["/basic_auth", "/basic_auth/secret", "/tls/secret"];
/// Well above the longest name of a secret. Each route gets a copy.
const NAME_BYTES_MAX: usize = 256;

/// `routes`, with the key of each secret that has a `name` replaced by that. Managers see no keys, and
/// find the other secrets by the stack's prefix.
pub(super) fn with_secret_names(stack: Stack<'_>, routes: &Value, project: &Project) -> Value {
    let mut routes = routes.clone();
    let entries = match &mut routes {
        Value::Array(entries) => entries.as_mut_slice(),
        single => std::slice::from_mut(single),
    };
    for entry in entries {
        for place in PLACES {
            rename(stack, entry.pointer_mut(place), project);
        }
    }
    routes
}

/// Like [`with_secret_names`], for the option `upstreams`.
pub(super) fn with_key_names(stack: Stack<'_>, upstreams: &Value, project: &Project) -> Value {
    let mut upstreams = upstreams.clone();
    for (_, entry) in upstreams.as_object_mut().into_iter().flatten() {
        rename(stack, entry.get_mut("secret"), project);
    }
    upstreams
}

fn rename(stack: Stack<'_>, place: Option<&mut Value>, project: &Project) {
    if let Some(Value::String(key)) = place
        && let Some(secret) = project.secrets.get(key.as_str())
        && secret.name.len() <= NAME_BYTES_MAX
        && !is_default_name(&secret.name, &stack.scoped(key, ""))
    {
        key.clone_from(&secret.name);
    }
}

/// An exported file names one version of the stack's secret, and routes must follow the newest.
fn is_default_name(name: &str, default: &str) -> bool {
    let version = name.strip_prefix(default).and_then(|rest| rest.strip_prefix("-v"));
    name.is_empty() || name == default || version.is_some_and(|it| it.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::Secret;

    #[test]
    fn a_route_finds_a_secret_by_its_key_in_the_file() {
        let routes = |name: &str| {
            json!([
                "users",
                {"host": "a.test", "basic_auth": name, "tls": "local"},
                {"host": "b.test", "basic_auth": {"secret": name}, "tls": {"secret": name}},
                {"host": "c.test", "basic_auth": "undeclared"},
            ])
        };
        for (name, expected) in [
            ("company", "company"),
            ("users-v2", "users-v2"),
            ("", "users"),
            ("s_users-v2", "users"),
        ] {
            let mut project = Project::default();
            let secret = Secret { name: name.to_owned(), ..Secret::default() };
            project.secrets.insert("users".to_owned(), secret);
            let named = with_secret_names(Stack { name: "s" }, &routes("users"), &project);
            assert_eq!(named, routes(expected), "{name}");
        }
    }
}
