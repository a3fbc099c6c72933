//! Services that a deploy pruned, kept so that `stack rollback` can bring them back.
//!
//! Each is a record under the service's id, written together with the removal. This is outside the
//! core because the stored form of a service is protobuf.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde::{Deserialize, Serialize};
use skep_api::{Record, STACK_LABEL, Service, Time};
use skep_manager_core::{Change, ENTRY_BYTES_MAX, Key, RECORDS_LEVEL, View};
use skep_wire::pb;

/// How many pruning deploys of a stack are kept: as many as `stack history` lists.
const PRUNES_MAX: usize = 5;

/// The largest service that is kept. In base64 it still fits into one Raft entry.
const SERVICE_BYTES_MAX: usize = ENTRY_BYTES_MAX / 3 * 2;

#[derive(Serialize, Deserialize)]
struct Stored {
    /// The stack in the service's label.
    stack: String,
    /// A `pb::Service` in base64.
    service: String,
}

impl Record for Stored {
    const KIND: &'static str = "pruned-service";
}

/// The services that were pruned from `stack`, and when.
pub(super) fn list(view: &View, stack: &str) -> Vec<(Service, Time)> {
    let decode = |(key, stored): (&str, Stored)| {
        let bytes = STANDARD.decode(stored.service).ok()?;
        let service = Service::try_from(pb::Service::decode(bytes.as_slice()).ok()?).ok()?;
        Some((service, view.record_meta::<Stored>(key)?.created_at))
    };
    view.records::<Stored>()
        .filter(|(_, stored)| stored.stack == stack)
        .filter_map(decode)
        .collect()
}

/// Adds a record for each service that `changes` remove from `stack`. Removes the oldest records,
/// and those of stacks that Docker's client has removed object by object. `view` is the caller's.
pub(super) fn record(view: &View, stack: &str, changes: &mut Vec<Change>) {
    if view.level() < RECORDS_LEVEL || changes.is_empty() {
        return;
    }
    let removed = changes.iter().filter_map(|change| match change {
        Change::Remove(Key::Service(id)) => view.service(*id),
        _ => None,
    });
    let added: Vec<_> = removed.filter_map(|service| put(view, stack, service)).collect();
    let times: BTreeSet<Time> = list(view, stack).into_iter().map(|(_, at)| at).collect();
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

fn put(view: &View, stack: &str, service: &Service) -> Option<Change> {
    let mut message = pb::Service { previous: None, ..pb::Service::from(service) };
    if message.encoded_len() > SERVICE_BYTES_MAX {
        message.history.clear();
    }
    (message.encoded_len() <= SERVICE_BYTES_MAX).then(|| {
        let stored =
            Stored { stack: stack.to_owned(), service: STANDARD.encode(message.encode_to_vec()) };
        view.put_record(&message.id, &service.meta.stack, &stored)
    })
}

fn remove_if(view: &View, is_obsolete: impl Fn(&str, Time) -> bool) -> Vec<Change> {
    let obsolete = view.records::<Stored>().filter(|(key, stored)| {
        view.record_meta::<Stored>(key)
            .is_some_and(|meta| is_obsolete(&stored.stack, meta.created_at))
    });
    obsolete.filter_map(|(key, _)| view.remove_record::<Stored>(key)).collect()
}

fn exists(view: &View, stack: &str) -> bool {
    view.stack_services(stack).next().is_some()
        || view.networks().any(|n| n.spec.labels.get(STACK_LABEL).is_some_and(|of| of == stack))
}
