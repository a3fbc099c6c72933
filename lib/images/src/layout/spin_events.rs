//! The settings of a Spin app's Redis, MQTT and cron triggers.
//!
//! Errors never repeat an address or a password.

use serde_json::{Map, Value};
use skep_api::{EventSource, MqttBroker};

use crate::name::excerpt;

/// The types of trigger that this module reads.
pub(super) const TYPES: [&str; 3] = ["redis", "mqtt", "cron"];
/// The most cron triggers of an app. Managers rewrite the status of all of them for each run.
pub(super) const CRON_TRIGGERS_MAX: usize = 32;
/// The most Redis and MQTT triggers of an app. Each takes up to two of a task's connections.
pub(super) const MESSAGE_TRIGGERS_MAX: usize = 100;
/// The longest cron expression, as for a scheduled job, and the longest name of its component.
/// Managers store both.
const CRON_BYTES_MAX: usize = 512;

/// A table of settings.
pub(super) type Table = Map<String, Value>;

/// One table, with its name in `spin.toml` for errors.
struct Settings<'a> {
    name: String,
    table: &'a Table,
}

/// The source of one trigger. `own` has its settings, and `shared` those of its type.
pub(super) fn source(
    kind: &str,
    component: &str,
    own: &Table,
    shared: &Table,
) -> Result<EventSource, String> {
    let name = format!("the `{kind}` trigger of component `{}`", excerpt(component));
    let own = Settings { name, table: own };
    let shared = Settings::shared(kind, shared);
    match kind {
        "redis" => {
            own.allow(&["channel", "address"])?;
            shared.allow(&["address"])?;
            let address = own.text("address")?.or(shared.text("address")?);
            let address = address.ok_or_else(|| shared.missing("address"))?;
            Ok(EventSource::Redis { address, channel: own.required("channel")? })
        }
        "mqtt" => {
            own.allow(&["topic", "qos"])?;
            let qos = own.number("qos", 2)?.ok_or_else(|| own.missing("qos"))?;
            Ok(EventSource::Mqtt { topic: own.required("topic")?, qos: qos as u8 })
        }
        _ => {
            own.allow(&["cron_expression"])?;
            shared.allow(&[])?;
            if component.len() > CRON_BYTES_MAX {
                return Err(format!("{}: the name exceeds {CRON_BYTES_MAX} bytes", own.name));
            }
            let expression = cron_expression(&own.required("cron_expression")?);
            expression.map(EventSource::Cron).map_err(|rule| format!("{}: {rule}", own.name))
        }
    }
}

/// The broker that the shared settings of the MQTT triggers describe.
pub(super) fn broker(shared: &Table) -> Result<MqttBroker, String> {
    let settings = Settings::shared("mqtt", shared);
    settings.allow(&["address", "username", "password", "keep_alive_interval"])?;
    let broker = MqttBroker {
        address: settings.required("address")?,
        username: settings.text("username")?.unwrap_or_default(),
        password: settings.text("password")?.unwrap_or_default(),
        keep_alive_secs: settings.number("keep_alive_interval", u16::MAX)?.unwrap_or_default(),
    };
    Ok(broker)
}

/// Normalises an expression. Managers check its fields when a service uses the image.
fn cron_expression(text: &str) -> Result<String, String> {
    let fields: Vec<_> = text.split_whitespace().collect();
    let is_name = matches!(fields[..], [name] if name.starts_with('@'));
    if (is_name || matches!(fields.len(), 6 | 7)) && text.is_ascii() && text.len() <= CRON_BYTES_MAX
    {
        return Ok(fields.join(" "));
    }
    Err(format!(
        "`{}` must be a cron expression that starts with the seconds, such as `0 30 3 * * *`, of \
         at most {CRON_BYTES_MAX} characters",
        excerpt(text)
    ))
}

impl<'a> Settings<'a> {
    fn shared(kind: &str, table: &'a Table) -> Self {
        Self { name: format!("`[application.trigger.{kind}]`"), table }
    }

    /// Refuses other keys. Spin repeats a trigger's `type` among its shared settings.
    fn allow(&self, keys: &[&str]) -> Result<(), String> {
        match self.table.keys().find(|key| *key != "type" && !keys.contains(&key.as_str())) {
            Some(key) => Err(format!("{} has the unknown setting `{}`", self.name, excerpt(key))),
            None => Ok(()),
        }
    }

    /// An empty string counts as absent.
    fn text(&self, key: &str) -> Result<Option<String>, String> {
        match self.table.get(key) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            Some(_) => Err(format!("{}: `{key}` must be a string", self.name)),
        }
    }

    fn required(&self, key: &str) -> Result<String, String> {
        self.text(key)?.ok_or_else(|| self.missing(key))
    }

    /// Spin's MQTT trigger takes its numbers as strings.
    fn number(&self, key: &str, max: u16) -> Result<Option<u16>, String> {
        let text = match self.table.get(key) {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        let number = text.parse::<u16>().ok().filter(|number| *number <= max);
        number.map(Some).ok_or_else(|| {
            let text = excerpt(&text);
            format!("{}: `{key}` must be a number from 0 to {max}, got `{text}`", self.name)
        })
    }

    fn missing(&self, key: &str) -> String {
        format!("{} needs the setting `{key}`", self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skep_api::{App, TriggerKind, WorkloadKind};

    use super::*;
    use crate::layout::spin::read_app;

    fn app(shared: Value, triggers: &[(&str, Value)]) -> Result<App, String> {
        let source = json!({"digest": format!("sha256:{}", "0".repeat(64))});
        let trigger = |(kind, config): &(&str, Value)| json!({"trigger_type": kind, "trigger_config": config});
        let locked = json!({
            "metadata": shared,
            "triggers": Vec::from_iter(triggers.iter().map(trigger)),
            "components": [{"id": "a", "source": source}, {"id": "b", "source": source}],
        });
        let read = read_app(locked.to_string().as_bytes());
        read.map(|spin| spin.app).map_err(|error| error.to_string())
    }

    #[test]
    fn an_app_mixes_event_triggers_with_http() {
        let shared = json!({"triggers": {
            "redis": {"address": "redis://one"},
            "mqtt": {"address": "mqtt://{{ host }}", "username": "", "keep_alive_interval": "30"},
        }});
        let triggers = [
            ("cron", json!({"component": "a", "cron_expression": "1/2  * * * * *"})),
            ("redis", json!({"component": "a", "channel": "c", "address": "redis://two"})),
            ("mqtt", json!({"component": "b", "topic": "t/#", "qos": "1"})),
            ("http", json!({"component": "b", "route": "/..."})),
        ];
        let app = app(shared, &triggers).unwrap();
        let expected = [
            (TriggerKind::Http, vec![0]),
            (TriggerKind::Redis, vec![1]),
            (TriggerKind::Mqtt, vec![0]),
            (TriggerKind::Cron, vec![1]),
        ];
        assert_eq!(app.triggers(), expected);
        assert_eq!((app.components[0].id.as_str(), app.mqtt_broker.keep_alive_secs), ("b", 30));
        let redis = EventSource::Redis { address: "redis://two".into(), channel: "c".into() };
        assert_eq!(app.events[1].source, redis);
        let stored =
            r#"{"mqtt":true,"redis":true,"cron":[{"component":"a","expression":"1/2 * * * * *"}]}"#;
        assert_eq!(serde_json::to_string(&app.trigger_summary()).unwrap(), stored);
    }

    #[test]
    fn an_app_of_one_type_may_have_its_settings_in_the_old_place() {
        let shared = json!({"trigger": {"type": "redis", "address": "redis://one"}});
        let app = app(shared, &[("redis", json!({"component": "a", "channel": "c"}))]).unwrap();
        assert_eq!(app.triggers(), [(TriggerKind::Redis, vec![0])]);
        assert_eq!(app.workload_kind(), WorkloadKind::Command);
    }

    #[test]
    fn a_wrong_setting_is_refused_by_name() {
        for (kind, mut config, expected) in [
            ("redis", json!({"channel": "c"}), "trigger.redis]` needs the setting `address`"),
            ("redis", json!({"address": "redis://a"}), "needs the setting `channel`"),
            ("redis", json!({"chanel": "c"}), "unknown setting `chanel`"),
            ("mqtt", json!({"topic": "t", "qos": 3}), "from 0 to 2, got `3`"),
            ("mqtt", json!({"topic": 1, "qos": 1}), "`topic` must be a string"),
            ("mqtt", json!({"topic": "t", "qos": 1}), "trigger.mqtt]` needs the setting `address`"),
            ("cron", json!({"cron_expression": "* * * * *"}), "starts with the seconds"),
            ("sqs", json!({}), "it needs the `sqs` trigger"),
        ] {
            config["component"] = "a".into();
            let error = app(json!({}), &[(kind, config)]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
