//! `skep route maintenance`: sets or removes the key `maintenance` in the services' routes.

use serde_json::{Value, json};
use skep_api::{RouteSpec, ServiceOption, ServiceSpec};

use crate::args::Maintenance;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, service};

pub(super) async fn run(client: &Client, verb: Maintenance) -> CliResult<()> {
    let (route, setting) = match verb {
        Maintenance::On { route, message, retry_after, allow_from } => {
            let allow_from = Some(allow_from.join(",")).filter(|_| !allow_from.is_empty());
            let fields =
                [("message", message), ("retry_after", retry_after), ("allow_from", allow_from)];
            let fields =
                fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), json!(value?))));
            let fields = serde_json::Map::from_iter(fields);
            (route, Some(if fields.is_empty() { json!(true) } else { Value::Object(fields) }))
        }
        Maintenance::Off { route } => (route, None),
    };
    let scopes = RouteSpec::parse_list(&route)?;
    let is_chosen = |route: &RouteSpec| scopes.iter().any(|scope| covers(scope, route));
    let mut is_found = false;
    for (id, (name, routes)) in super::declared(client).await? {
        let chosen = Vec::from_iter(routes.iter().filter(|route| is_chosen(route)));
        if chosen.is_empty() {
            continue;
        }
        is_found = true;
        let edit = |spec: &mut ServiceSpec| {
            if let Some(label) = spec.labels.get_mut(RouteSpec::LABEL) {
                *label = edited(label, &is_chosen, setting.as_ref())?;
            }
            Ok(())
        };
        let (_, warnings) = service::change(client, &id, "", edit).await?;
        warnings.iter().for_each(|warning| out::note(warning));
        let state = if setting.is_some() { "on" } else { "off" };
        for route in chosen {
            out::line(&format!("Maintenance is {state} for {route} of service {name}"))?;
        }
    }
    if is_found {
        return Ok(());
    }
    Err(CliError::new(format!("no service has a route at or below {route}"))
        .hint("`skep route ls` lists the routes"))
}

fn covers(scope: &RouteSpec, route: &RouteSpec) -> bool {
    let rest = route.path.strip_prefix(scope.path.as_str());
    route.host == scope.host
        && route.redirect_to.is_none()
        && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Edits the label as it was written, so that everything else in it stays.
fn edited(
    label: &str,
    is_chosen: &dyn Fn(&RouteSpec) -> bool,
    setting: Option<&Value>,
) -> CliResult<String> {
    let mut entries = match serde_json::from_str(label) {
        Ok(Value::Array(entries)) => entries,
        Ok(single @ Value::Object(_)) => vec![single],
        _ => label.split(',').map(|short| json!(short.trim())).collect(),
    };
    for entry in &mut entries {
        if !RouteSpec::parse_list(&format!("[{entry}]"))?.iter().any(is_chosen) {
            continue;
        }
        let mut fields = match entry.take() {
            Value::Object(fields) => fields,
            short => serde_json::Map::from_iter([("host".to_owned(), short)]),
        };
        fields.shift_remove("maintenance");
        fields.extend(setting.map(|setting| ("maintenance".to_owned(), setting.clone())));
        *entry = if fields.len() == 1 { fields["host"].clone() } else { Value::Object(fields) };
    }
    Ok(ServiceOption::label_value(&Value::Array(entries)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_routes_at_or_below_the_prefix_change_and_change_back() {
        let scope = RouteSpec::parse_list("a.test/api").unwrap().remove(0);
        let is_chosen = |route: &RouteSpec| covers(&scope, route);
        for (label, expected) in [
            (
                "a.test/api/v1,a.test/apiary",
                r#"[{"host":"a.test/api/v1","maintenance":true},"a.test/apiary"]"#,
            ),
            (
                r#"[{"host":"a.test","path":"/api","basic_auth":"s"}]"#,
                r#"[{"host":"a.test","path":"/api","basic_auth":"s","maintenance":true}]"#,
            ),
        ] {
            let on = edited(label, &is_chosen, Some(&json!(true))).ok();
            assert_eq!(on.as_deref(), Some(expected));
            assert_eq!(edited(expected, &is_chosen, None).ok().as_deref(), Some(label));
        }
    }
}
