//! Generic resources of nodes, reservations and tasks in Docker's JSON (semantics part 6.6). Each
//! name is a separate entry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_api::Generic;

use crate::failure::Failure;

/// One kind with its number, or one name of a kind.
#[derive(Debug, Serialize)]
pub(crate) enum GenericResource {
    #[serde(rename = "NamedResourceSpec")]
    Named(Named),
    #[serde(rename = "DiscreteResourceSpec")]
    Discrete(Discrete),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Named {
    kind: String,
    value: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Discrete {
    kind: String,
    value: u64,
}

/// A service's reservation per task.
pub(crate) fn reserved(amounts: &BTreeMap<String, u64>) -> Vec<GenericResource> {
    amounts.iter().map(|(kind, value)| discrete(kind, *value)).collect()
}

/// What a node has, or a task was given.
pub(crate) fn held(resources: &BTreeMap<String, Generic>) -> Vec<GenericResource> {
    let mut shown = Vec::new();
    for (kind, generic) in resources {
        match generic {
            Generic::Count(count) => shown.push(discrete(kind, *count)),
            Generic::Names(names) => shown.extend(names.iter().map(|name| {
                GenericResource::Named(Named { kind: kind.clone(), value: name.clone() })
            })),
        }
    }
    shown
}

/// A resource as a spec names it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Input {
    #[serde(rename = "NamedResourceSpec")]
    named: Option<NamedInput>,
    #[serde(rename = "DiscreteResourceSpec")]
    discrete: Option<DiscreteInput>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NamedInput {
    kind: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DiscreteInput {
    kind: String,
    value: i64,
}

/// Parses a spec's reservations. Services reserve counts; managers choose the names.
pub(crate) fn read(given: Vec<Input>) -> Result<BTreeMap<String, u64>, Failure> {
    let mut amounts = BTreeMap::new();
    for Input { named, discrete } in given {
        if let Some(NamedInput { kind }) = named {
            return Err(Failure::invalid(format!(
                "generic resource `{kind}` can be reserved by number only"
            )));
        }
        let Some(DiscreteInput { kind, value }) = discrete else { continue };
        let value = u64::try_from(value).map_err(|_| {
            Failure::invalid(format!("generic resource `{kind}` can't be {value}: it is negative"))
        })?;
        if amounts.insert(kind.clone(), value).is_some() {
            return Err(Failure::invalid(format!("generic resource `{kind}` is specified twice")));
        }
    }
    Ok(amounts)
}

fn discrete(kind: &str, value: u64) -> GenericResource {
    GenericResource::Discrete(Discrete { kind: kind.to_owned(), value })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_and_names_look_like_dockers() {
        let names = BTreeSet::from(["a1".to_owned(), "b2".to_owned()]);
        let resources = BTreeMap::from([
            ("gpu".to_owned(), Generic::Names(names)),
            ("ssd".to_owned(), Generic::Count(3)),
        ]);
        let expected = json!([
            { "NamedResourceSpec": { "Kind": "gpu", "Value": "a1" } },
            { "NamedResourceSpec": { "Kind": "gpu", "Value": "b2" } },
            { "DiscreteResourceSpec": { "Kind": "ssd", "Value": 3 } }
        ]);
        let shown = serde_json::to_value(held(&resources)).expect("JSON");
        assert_eq!(shown, expected);
        let shown = serde_json::to_value(reserved(&BTreeMap::from([("ssd".to_owned(), 1)])));
        let expected = json!([{ "DiscreteResourceSpec": { "Kind": "ssd", "Value": 1 } }]);
        assert_eq!(shown.expect("JSON"), expected);
    }
}
