//! A service's dependencies and env files.

use std::collections::BTreeSet;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::is_unset;

/// The services that a service starts after, in the file's order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dependencies(pub Vec<Dependency>);

/// A service that another one starts after.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// Its key in the file.
    pub service: String,
    /// The condition for starting the dependent.
    pub condition: Condition,
    /// Whether the other one is restarted with it; kept.
    pub restart: bool,
    /// Whether it must be in the file.
    pub required: bool,
}

/// The condition that a dependency must meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Condition {
    /// It runs.
    #[default]
    Started,
    /// It runs and its health check passes.
    Healthy,
    /// It succeeded.
    CompletedSuccessfully,
}

impl Condition {
    /// Its name in compose files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Started => "service_started",
            Self::Healthy => "service_healthy",
            Self::CompletedSuccessfully => "service_completed_successfully",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Started, Self::Healthy, Self::CompletedSuccessfully]
            .into_iter()
            .find(|condition| condition.name() == text)
    }
}

impl Dependency {
    /// What the short form means.
    fn started(service: String) -> Self {
        Self { service, condition: Condition::Started, restart: false, required: true }
    }

    fn is_short(&self) -> bool {
        self.condition == Condition::Started && !self.restart && self.required
    }
}

impl Serialize for Dependencies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.iter().all(Dependency::is_short) {
            return serializer.collect_seq(self.0.iter().map(|dependency| &dependency.service));
        }
        serializer.collect_map(self.0.iter().map(|dependency| {
            let mut map = Map::new();
            map.insert("condition".to_owned(), json!(dependency.condition.name()));
            if dependency.restart {
                map.insert("restart".to_owned(), json!(true));
            }
            if !dependency.required {
                map.insert("required".to_owned(), json!(false));
            }
            (&dependency.service, map)
        }))
    }
}

impl<'de> Deserialize<'de> for Dependencies {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = match Value::deserialize(deserializer)? {
            Value::Object(map) => map,
            list => {
                let names: Vec<String> = serde_json::from_value(list).map_err(D::Error::custom)?;
                return Ok(Self(names.into_iter().map(Dependency::started).collect()));
            }
        };
        let parse = |(service, value): (String, Value)| {
            let flag =
                |key: &str, default| value.get(key).and_then(Value::as_bool).unwrap_or(default);
            let text = value.get("condition").and_then(Value::as_str);
            let text = text.unwrap_or(Condition::Started.name());
            let condition = Condition::parse(text)
                .ok_or_else(|| D::Error::custom(format!("unknown condition {text:?}")))?;
            let (restart, required) = (flag("restart", false), flag("required", true));
            Ok(Dependency { service, condition, restart, required })
        };
        map.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }
}

/// An env file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnvFile {
    /// The file, as it is named in the compose file.
    pub path: String,
    /// Whether it must exist.
    pub required: bool,
    /// `raw` for literal lines; empty for the dialect's own rules.
    pub format: String,
}

impl Serialize for EnvFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { path, required, format } = self;
        if *required && is_unset(format) {
            return serializer.serialize_str(path);
        }
        let mut map = Map::new();
        map.insert("path".to_owned(), json!(path));
        if !required {
            map.insert("required".to_owned(), json!(false));
        }
        if !is_unset(format) {
            map.insert("format".to_owned(), json!(format));
        }
        map.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for EnvFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        let text =
            |key: &str| value.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        match &value {
            Value::String(path) => {
                Ok(Self { path: path.clone(), required: true, format: String::new() })
            }
            Value::Object(_) => Ok(Self {
                path: text("path"),
                required: value.get("required").and_then(Value::as_bool).unwrap_or(true),
                format: text("format"),
            }),
            _ => Err(D::Error::custom("an env_file must be a string, or a mapping with `path`")),
        }
    }
}

impl super::Project {
    /// The services that others wait for until they have completed.
    pub(crate) fn migrations(&self) -> BTreeSet<&str> {
        let needs = self.services.values().flat_map(|service| &service.depends_on.0);
        let awaited = needs.filter(|need| need.condition == Condition::CompletedSuccessfully);
        awaited.map(|need| need.service.as_str()).collect()
    }
}

impl super::Service {
    /// Whether it stands for a server outside the swarm.
    pub fn is_external(&self) -> bool {
        self.extensions.0.get("x-skep").is_some_and(|options| options.get("external").is_some())
            || self.deploy.labels.contains_key(skep_api::ExternalServer::LABEL)
    }

    /// Whether it leaves restarts to the default, which for a migration is Compose's: none. A job
    /// ends by itself.
    pub(crate) fn runs_once_if_awaited(&self) -> bool {
        self.deploy.restart_policy.is_none()
            && self.restart.is_empty()
            && !self.deploy.mode.ends_with("-job")
    }
}
