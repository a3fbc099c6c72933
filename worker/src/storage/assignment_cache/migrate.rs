//! Converts the cached items of releases up to 0.7.0.
//!
//! Those releases had no item for the following, and cached each as JSON under a reserved ID.
//!
//! | data | cached as |
//! |---|---|
//! | the fields of a grant that are JSON | a config with the task's ID |
//! | the node's settings, the stores, the tombstones | a config with a fixed ID |
//! | a service's routes, and its backend | a config whose ID ends with a fixed tag |
//! | a shard of certificates | a secret with a fixed ID |
//!
//! Any of them may come from a file of its own. The conversion happens in memory, and the next write
//! stores its result.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use serde_json::{Value, from_slice};
use skep_api::{Assignment, AssignmentItem, Id, RouteCertificate, Secret, SecretBytes};
use skep_wire::pb;

const NODE: u128 = u128::from_be_bytes(*b"\0\0node extension");
const STORES: u128 = u128::from_be_bytes(*b"\0\0\0\0\0store table");
const TOMBSTONES: u128 = u128::from_be_bytes(*b"\0\0\0\0\0\0tombstones");
const FIRST_SHARD: u128 = u128::from_be_bytes(*b"\0\0\0certificates\0");
/// The lower halves of IDs. Generated IDs have the top bit of that half clear.
const ROUTES_TAG: u64 = u64::from_be_bytes(*b"\xffroutes\0");
const BACKEND_TAG: u64 = u64::from_be_bytes(*b"\xffbackend");

type Converted = Result<AssignmentItem, Box<dyn Error>>;

/// The present form of `earlier`. An invalid item is left out, and a task with it.
pub(super) fn items(earlier: Vec<AssignmentItem>) -> Vec<AssignmentItem> {
    let (mut configs, mut others) = (BTreeMap::new(), Vec::new());
    for item in earlier {
        match item {
            AssignmentItem::Config(id, content) => drop(configs.insert(id.as_u128(), content)),
            other => others.push(other),
        }
    }
    let settings = configs.get(&NODE).map(|json| from_slice::<Value>(json).unwrap_or_default());
    let allows_layers = settings.as_ref().is_some_and(|it| it["allows_layers"] == true);
    let mut converted = Vec::from_iter(others.into_iter().map(|item| match item {
        AssignmentItem::Task(assigned) => {
            let json = configs.remove(&assigned.task.as_u128()).unwrap_or_default();
            task(assigned, &json, allows_layers)
        }
        AssignmentItem::Secret(id, content) => secret(id, content),
        other => Ok(other),
    }));
    converted.extend(configs.into_iter().map(|(id, content)| config(id, content)));
    let mut items = Vec::from_iter(converted.into_iter().filter_map(|item| {
        item.inspect_err(|error| tracing::error!(%error, "a cached assignment is ignored")).ok()
    }));
    if settings.is_some() && !items.iter().any(|item| matches!(item, AssignmentItem::Node(_))) {
        // A port that is meant for one address would listen on all.
        items.retain(|item| !matches!(item, AssignmentItem::Port(_)));
    }
    items
}

fn task(mut task: Box<Assignment>, json: &[u8], allows_layers: bool) -> Converted {
    task.grant = pb::Grant { json: json.to_vec(), ..(&task.grant).into() }.try_into()?;
    if !allows_layers {
        // Managers up to 0.5.0 did not say which services are read-only.
        task.grant.layer_mib = Some(0);
    }
    Ok(AssignmentItem::Task(task))
}

fn secret(id: Id<Secret>, content: SecretBytes) -> Converted {
    let is_shard = |shard: &usize| FIRST_SHARD + *shard as u128 == id.as_u128();
    let Some(shard) = (0..RouteCertificate::SHARDS).find(is_shard) else {
        return Ok(AssignmentItem::Secret(id, content));
    };
    let list = RouteCertificate::decode_shard(&content).ok_or("invalid route certificates")?;
    Ok(AssignmentItem::Certificates(shard, list))
}

fn config(id: u128, content: Arc<Vec<u8>>) -> Converted {
    Ok(match (id, id as u64) {
        (NODE, _) => AssignmentItem::Node(Arc::new(from_slice(&content)?)),
        (STORES, _) => AssignmentItem::Stores(Arc::new(from_slice(&content)?)),
        (TOMBSTONES, _) => AssignmentItem::Tombstones(Arc::new(from_slice(&content)?)),
        (_, BACKEND_TAG) => AssignmentItem::Backend(Arc::new(from_slice(&content)?)),
        (_, ROUTES_TAG) => {
            let mut item: serde_json::Map<String, Value> = from_slice(&content)?;
            // The first list was for 0.2.0, and has a closed route for each one with options.
            if let Some(routes) = item.remove("with_options") {
                item.insert("routes".to_owned(), routes);
            }
            AssignmentItem::Routes(Arc::new(serde_json::from_value(item.into())?))
        }
        _ => AssignmentItem::Config(Id::from_u128(id), content),
    })
}
