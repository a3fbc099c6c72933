//! A row of the option table, and the parsing and validation that follow from it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::ServiceOptions;
use super::table::TABLE;
use crate::{Error, Result, excerpt, parse_duration};

/// The declaration of one option: `x-skep.NAME` in a compose file, `skep.NAME` as a service label.
#[derive(Debug, Clone, Copy)]
pub struct ServiceOption {
    /// The key under `x-skep`.
    pub name: &'static str,
    /// The label value that is equivalent to leaving the option out, if there is one.
    pub default: Option<&'static str>,
    /// A valid value other than the default, as JSON.
    pub example: &'static str,
    /// The description for users, in Markdown.
    pub help: &'static str,
    /// How a change reaches running tasks.
    pub change: OptionChange,
    /// Whether removing the option can widen access, or the reach of an update.
    pub restricts: bool,
    pub(super) kind: Kind,
    /// Copies a valid value into [`ServiceOptions`].
    pub(super) store: fn(&mut ServiceOptions, &str),
}

/// How a change of an option reaches running tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionChange {
    /// Tasks keep running, and the new value applies at once.
    Live,
    /// A rolling update replaces the tasks.
    ReplacesTasks,
}

/// The type of an option's value. Functions validate the label form.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Flag,
    Duration,
    Integer {
        min: u64,
        max: Option<u64>,
    },
    Choice(&'static [&'static str]),
    /// A list of strings, separated by commas in a label.
    List(fn(&str) -> Result<()>),
    /// A list of strings and mappings, which is JSON in a label if it has a mapping. `item` is the
    /// JSON Schema of an entry.
    MixedList {
        item: &'static str,
        check: fn(&str) -> Result<()>,
    },
    /// A mapping, which is JSON in a label. `schema` is its JSON Schema.
    Mapping {
        schema: &'static str,
        check: fn(&str) -> Result<()>,
    },
}

/// The fields that a row of the table may leave out.
pub(super) const ROW: ServiceOption = ServiceOption {
    name: "",
    default: None,
    example: "",
    help: "",
    change: OptionChange::Live,
    restricts: false,
    kind: Kind::Flag,
    store: |_, _| {},
};

impl ServiceOption {
    /// Every option, sorted by name.
    pub const ALL: &'static [Self] = TABLE;
    /// The longest value: twice the longest egress list. Managers parse values often.
    pub const VALUE_BYTES_MAX: usize = 64 << 10;

    /// The option that `label` sets, if any.
    pub fn of_label(label: &str) -> Option<&'static Self> {
        let name = label.strip_prefix(ServiceOptions::PREFIX)?;
        TABLE.iter().find(|option| option.name == name)
    }

    /// The service label that holds this option.
    pub fn label(&self) -> String {
        format!("{}{}", ServiceOptions::PREFIX, self.name)
    }

    /// The option's value in `labels`, or its default.
    pub fn value<'a>(&self, labels: &'a BTreeMap<String, String>) -> Option<&'a str> {
        labels.get(&self.label()).map(String::as_str).or(self.default)
    }

    /// Whether changing a service's labels from `old` to `new` must replace its tasks.
    pub fn replaces_tasks(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> bool {
        let mut options = TABLE.iter().filter(|o| o.change == OptionChange::ReplacesTasks);
        old != new && options.any(|option| option.value(old) != option.value(new))
    }

    /// The label form of a value under `x-skep`.
    pub fn label_value(value: &Value) -> String {
        match value {
            Value::String(text) => text.clone(),
            Value::Null => String::new(),
            // YAML's `8.0` is the label `8`.
            Value::Number(number) if number.is_f64() => {
                number.as_f64().unwrap_or_default().to_string()
            }
            Value::Array(list) if list.iter().all(Value::is_string) => {
                list.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            other => other.to_string(),
        }
    }

    /// [`Self::example`] in its label form.
    pub fn example_label_value(&self) -> String {
        Self::label_value(&serde_json::from_str(self.example).expect("examples are JSON"))
    }

    /// Validates a value in its label form.
    pub fn check(&self, value: &str) -> Result<()> {
        if value.len() > Self::VALUE_BYTES_MAX {
            let rule = format!("at most {} bytes long", Self::VALUE_BYTES_MAX);
            return Err(refused(self.name, value, &rule));
        }
        let is_valid = match self.kind {
            Kind::List(check) | Kind::MixedList { check, .. } | Kind::Mapping { check, .. } => {
                return check(value);
            }
            Kind::Flag => value.parse::<bool>().is_ok(),
            Kind::Duration => parse_duration(value).is_ok(),
            Kind::Integer { min, max } => value
                .parse()
                .is_ok_and(|number: u64| (min..=max.unwrap_or(u64::MAX)).contains(&number)),
            Kind::Choice(choices) => choices.contains(&value),
        };
        if is_valid { Ok(()) } else { Err(refused(self.name, value, &self.kind.describe())) }
    }
}

impl Kind {
    /// The type in words, for errors and the reference page.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Flag => "`true` or `false`".to_owned(),
            Self::Duration => "a duration such as `90s`".to_owned(),
            Self::Integer { min, max: None } => format!("a number from {min}"),
            Self::Integer { min, max: Some(max) } => format!("a number between {min} and {max}"),
            Self::Choice(choices) => format!("`{}`", choices.join("` or `")),
            Self::List(_) | Self::MixedList { .. } => "a list".to_owned(),
            Self::Mapping { .. } => "a mapping".to_owned(),
        }
    }
}

/// The error for a value of the option `name` that breaks `rule`.
pub(super) fn refused(name: &str, value: &str, rule: &str) -> Error {
    let label = format!("{}{name}", ServiceOptions::PREFIX);
    Error::invalid_option(&label, format!("`{}` must be {rule}", excerpt(value)))
}
