//! Services that a deploy pruned, kept so that `stack rollback` can bring them back.
//!
//! Each is a record under the service's id, written together with the removal. This is outside the
//! core because the stored form of a service is protobuf.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use skep_api::{Error, Result, STACK_LABEL, Service, Time};
use skep_manager_core::{Change, ENTRY_BYTES_MAX, Key, PrunedService, View};
use skep_wire::pb;

use crate::Manager;

/// How many pruning deploys of a stack are kept: as many as `stack history` lists.
const PRUNES_MAX: usize = 5;

/// The largest service that is kept. In base64 it still fits into one Raft entry.
const SERVICE_BYTES_MAX: usize = ENTRY_BYTES_MAX / 3 * 2;

/// The services that were pruned from `stack`, and when.
pub(super) fn list(view: &View, stack: &str) -> Result<Vec<(Service, Time)>> {
    let decoded =
        all(view).filter(|(_, stored, _)| stored.stack == stack).map(|(id, stored, at)| {
            let service = decode(stored).ok_or_else(|| {
                Error::internal(format!("the record of pruned service {id} is damaged"))
                    .hint("deploy the stack from its earlier compose file instead")
            })?;
            Ok((service, at))
        });
    decoded.collect()
}

impl Manager {
    /// The images that no prune may remove, by name or digest.
    pub fn images_with_dependents(&self) -> Vec<String> {
        let view = self.view();
        view.images_with_dependents().into_iter().chain(images(&view)).collect()
    }
}

/// The images of the services that each stack has pruned last.
fn images(view: &View) -> Vec<String> {
    let mut last = BTreeMap::new();
    for (_, stored, at) in all(view) {
        let latest = last.entry(stored.stack.as_str()).or_insert(at);
        *latest = at.max(*latest);
    }
    last.retain(|stack, _| exists(view, stack));
    let kept = all(view).filter(|(_, stored, at)| last.get(stored.stack.as_str()) == Some(at));
    let services = kept.filter_map(|(_, stored, _)| decode(stored));
    services.map(|service| service.spec.task.component.image.clone()).collect()
}

/// Adds a record for each service that `changes` remove from `stack`. Removes the oldest records,
/// and those of stacks that Docker's client has removed object by object. `view` is the caller's.
pub(super) fn record(view: &View, stack: &str, changes: &mut Vec<Change>) {
    if changes.is_empty() {
        return;
    }
    let removed = changes.iter().filter_map(|change| match change {
        Change::Remove(Key::Service(id)) => view.service(*id),
        _ => None,
    });
    let added: Vec<_> = removed.filter_map(|service| put(view, stack, service)).collect();
    let own = all(view).filter(|(_, stored, _)| stored.stack == stack);
    let times: BTreeSet<Time> = own.map(|(.., at)| at).collect();
    let expired = times.into_iter().nth_back(PRUNES_MAX - usize::from(!added.is_empty()));
    changes.extend(remove_if(view, |of, at| {
        (of == stack && Some(at) <= expired) || !exists(view, of)
    }));
    // First, so that a deploy of several entries removes nothing that is not recorded.
    changes.splice(0..0, added);
}

/// Removes all records of `stack`.
pub(super) fn forget(view: &View, stack: &str) -> Vec<Change> {
    remove_if(view, |of, _| of == stack)
}

fn decode(stored: &PrunedService) -> Option<Service> {
    let bytes = STANDARD.decode(&stored.service).ok()?;
    Service::try_from(pb::Service::decode(bytes.as_slice()).ok()?).ok()
}

fn put(view: &View, stack: &str, service: &Service) -> Option<Change> {
    let mut message = pb::Service { previous: None, ..pb::Service::from(service) };
    if message.encoded_len() > SERVICE_BYTES_MAX {
        message.history.clear();
    }
    (message.encoded_len() <= SERVICE_BYTES_MAX).then(|| {
        let stored = PrunedService::new(stack.to_owned(), STANDARD.encode(message.encode_to_vec()));
        view.put_record(&message.id, &service.meta.stack, &stored)
    })
}

fn remove_if(view: &View, is_obsolete: impl Fn(&str, Time) -> bool) -> Vec<Change> {
    let obsolete = all(view).filter(|(_, stored, at)| is_obsolete(&stored.stack, *at));
    obsolete.filter_map(|(key, ..)| view.remove_record::<PrunedService>(key)).collect()
}

/// Each record with its key and the time at which its service was pruned.
fn all(view: &View) -> impl Iterator<Item = (&str, &PrunedService, Time)> {
    view.all::<PrunedService>().filter_map(|(key, stored)| {
        Some((key, stored, view.record_meta::<PrunedService>(key)?.created_at))
    })
}

fn exists(view: &View, stack: &str) -> bool {
    view.stack_services(stack).next().is_some()
        || view.networks().any(|n| n.spec.labels.get(STACK_LABEL).is_some_and(|of| of == stack))
}
