//! Switches maintenance in the label `skep.routes`.

use serde_json::{Map, Value, json};

use super::{Maintenance, RouteSpec, parse};
use crate::{ServiceOption, format_duration};

const KEY: &str = "maintenance";

impl RouteSpec {
    /// Edits `label` so that each route with the host and path of one of `models` has that one's
    /// `maintenance`. Everything else stays as it was written. `None` if nothing changes.
    pub fn label_with_maintenance(label: &str, models: &[Self]) -> Option<String> {
        let mut entries = parse::written(label);
        let mut is_changed = false;
        for entry in &mut entries {
            let Ok(route) = parse::entry(entry) else { continue };
            let model = models.iter().find(|it| it.host == route.host && it.path == route.path);
            let Some(model) = model.filter(|it| it.maintenance != route.maintenance) else {
                continue;
            };
            let mut fields = match entry.take() {
                Value::Object(fields) => fields,
                short => Map::from_iter([("host".to_owned(), short)]),
            };
            fields.shift_remove(KEY);
            fields.extend(model.maintenance.as_ref().map(|it| (KEY.to_owned(), written(it))));
            *entry = if fields.len() == 1 { fields["host"].clone() } else { Value::Object(fields) };
            is_changed = true;
        }
        is_changed.then(|| ServiceOption::label_value(&Value::Array(entries)))
    }
}

fn written(maintenance: &Maintenance) -> Value {
    let fields = [
        ("message", Some(maintenance.message.clone()).filter(|text| !text.is_empty())),
        ("retry_after", maintenance.retry_after.map(format_duration)),
        ("allow_from", maintenance.allow_from.as_ref().map(ToString::to_string)),
    ];
    let fields = fields.into_iter().filter_map(|(key, text)| Some((key.to_owned(), json!(text?))));
    let fields = Map::from_iter(fields);
    if fields.is_empty() { Value::Bool(true) } else { Value::Object(fields) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_routes_change_and_change_back() {
        let edited = |label: &str, setting: &str| {
            let model = format!(r#"{{"host": "a.test/api", "maintenance": {setting}}}"#);
            RouteSpec::label_with_maintenance(label, &RouteSpec::parse_list(&model).unwrap())
        };
        let details = r#"{"message":"Soon","retry_after":"1m30s","allow_from":"::1/128"}"#;
        for setting in ["true", details] {
            for (label, expected) in [
                ("a.test/api,a.test", r#"[{"host":"a.test/api","maintenance":SET},"a.test"]"#),
                (
                    r#"[{"host":"a.test","path":"/api","basic_auth":"s"}]"#,
                    r#"[{"host":"a.test","path":"/api","basic_auth":"s","maintenance":SET}]"#,
                ),
            ] {
                let expected = expected.replace("SET", setting);
                assert_eq!(edited(label, setting).as_ref(), Some(&expected));
                assert_eq!(edited(&expected, setting), None);
                assert_eq!(edited(&expected, "false").as_deref(), Some(label));
                assert_eq!(edited(label, "false"), None);
            }
        }
    }
}
