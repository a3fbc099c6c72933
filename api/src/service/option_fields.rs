//! The fields of an option whose value is a flat mapping.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Error, Result, ServiceOption, excerpt};

/// The fields of one label, written as JSON or as `key=value,key=value`.
pub(crate) struct Fields {
    label: &'static str,
    values: BTreeMap<String, String>,
}

impl Fields {
    /// Splits `text` into fields, all of which must be among `keys`.
    pub(crate) fn parse(label: &'static str, text: &str, keys: &[&str]) -> Result<Self> {
        let invalid = |what: String| {
            Error::invalid_option(label, format!("{what}; the keys are `{}`", keys.join("`, `")))
        };
        let malformed = || invalid(format!("`{}` is not a mapping", excerpt(text)));
        let mut values = BTreeMap::new();
        if text.trim_start().starts_with('{') {
            let json: BTreeMap<String, Value> =
                serde_json::from_str(text).map_err(|_| malformed())?;
            values.extend(json.into_iter().map(|(k, v)| (k, ServiceOption::label_value(&v))));
        } else {
            for field in text.split(',') {
                let (key, value) = field.split_once('=').ok_or_else(malformed)?;
                if values.insert(key.trim().to_owned(), value.to_owned()).is_some() {
                    return Err(invalid(format!("`{}` is specified twice", excerpt(key))));
                }
            }
        }
        match values.keys().find(|key| !keys.contains(&key.as_str())) {
            Some(key) => Err(invalid(format!("unknown key `{}`", excerpt(key)))),
            None => Ok(Self { label, values }),
        }
    }

    /// The field `key`, if it is present. `rule` describes the values that `parse` accepts.
    pub(crate) fn get<T>(
        &self,
        key: &str,
        rule: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.values.get(key) else { return Ok(None) };
        parse(value.trim()).map(Some).ok_or_else(|| self.refusal(key, rule))
    }

    /// The error for the field `key`, whose value breaks `rule`.
    pub(crate) fn refusal(&self, key: &str, rule: &str) -> Error {
        let value = excerpt(self.values.get(key).map_or("", String::as_str));
        Error::invalid_option(self.label, format!("`{key}` must be {rule}, got `{value}`"))
    }
}
