//! Backs up single items: what a restore is about to replace, or the data of a removed stack.
//!
//! A *flush* makes nodes upload their stores' waiting writes and report, as a request for a backup
//! does. `coverage` tells whether an item covers it.

use skep_api::{Error, ErrorKind, Id, Node, NodeState, Result, StoreRecord, Time};
use skep_backup::layout::Subject;
use skep_manager_core::{StoreName, View, replication};
use skep_wire::pb;

use super::Backups;
use super::session::Known;

const UNAVAILABLE: &str = "its node is not available";

impl Backups {
    /// What the target lacks of the data that `request` names, as of the flush in `request`.
    pub(crate) async fn unsaved(&self, request: &pb::SaveDataRequest) -> Result<pb::SaveProgress> {
        let session = self.session().await;
        // To a client, another kind would mean that the swarm has no backups.
        let session = session.map_err(|error| Error { kind: ErrorKind::Unavailable, ..error })?;
        let (view, mut progress) = (self.view(), pb::SaveProgress::default());
        let flush = Some(Time::from_nanos(request.requested_ns)).filter(|it| *it > Time::ZERO);
        let is_covered = |covered: Time| flush.is_some_and(|flush| covered >= flush);
        let mut stores = Vec::from_iter(StoreName::all(&view));
        let named = request.stores.iter().map(|name| StoreName::resolve(&view, name));
        let named = named.collect::<Result<Vec<_>>>()?;
        let has_stack = !request.stack.is_empty();
        stores.retain(|(it, _)| named.contains(it) || (has_stack && it.stack() == request.stack));

        let known = session.known.lock();
        if request.state && !is_covered(known.coverage.of(known.current(&Subject::State))) {
            progress.pending.push(item("state", "swarm".to_owned(), None));
        }
        for (name, record) in stores {
            let newest = known.current(&Subject::Store(name.to_string()));
            if !is_covered(known.coverage.of_store(&view, &name, record, newest)) {
                progress.pending.push(store(&view, &known, &name, record));
            }
        }
        for node in view.nodes().filter(|_| has_stack) {
            progress.pending.extend(volumes(&view, &known, node, &request.stack));
        }
        let failure = known.failures.iter().find(|it| !it.0.is_maintenance());
        progress.error = failure.map(|it| it.1.message.clone()).unwrap_or_default();
        drop(known);
        (progress.requested_ns, progress.date_ns) = (request.requested_ns, self.date().as_nanos());
        Ok(progress)
    }
}

fn store(view: &View, known: &Known, name: &StoreName, record: StoreRecord) -> pb::UnsavedData {
    let absent =
        |node: &Node, why: &str| Some(format!("its node {} {why}", node.description.hostname));
    let loss = match replication::serving_node(view, record).and_then(|node| view.node(node)) {
        Some(node) if node.is_held() => absent(node, "needs an upgrade"),
        Some(node) if !is_ready(view, node.id) => absent(node, "is not available"),
        Some(_) => known.declared.damaged.get(&record.id).map(|it| format!("it is damaged ({it})")),
        None => Some(UNAVAILABLE.to_owned()),
    };
    let mut item = item("store", name.display(view), loss);
    if let Some(progress) = known.stores.get(&record.id).filter(|_| !item.is_lost) {
        item.error.clone_from(&progress.error);
    }
    item
}

/// The volumes of a stack, or of none, that wait for their last backup or have flaws in it.
fn volumes(view: &View, known: &Known, node: &Node, stack: &str) -> Vec<pb::UnsavedData> {
    let mut held = view.volumes_on(node.id);
    held.retain(|_, volume| volume.stack.as_deref().is_none_or(|it| it == stack));
    let unsaved = held.into_iter().filter_map(|(name, volume)| {
        let label = format!("{name}@{}", node.description.hostname);
        let key = (name, node.id);
        if !known.awaits_last_backup(view, &key) {
            let flaws = volume.stack.and(known.flaws(&Subject::Volume(key.0, node.id)))?;
            return Some(item("volume", label, Some(flaws.to_string())));
        }
        let loss = (!is_ready(view, node.id)).then(|| UNAVAILABLE.to_owned());
        let mut item = item("volume", label, loss);
        let error = known.volume_errors.get(&node.id).and_then(|all| all.get(&key.0));
        if let Some(error) = error.filter(|_| !item.is_lost) {
            item.error.clone_from(error);
        }
        Some(item)
    });
    unsaved.collect()
}

fn item(kind: &str, name: String, loss: Option<String>) -> pb::UnsavedData {
    let mut item = pb::UnsavedData::default();
    (item.kind, item.name) = (kind.to_owned(), name);
    (item.is_lost, item.error) = (loss.is_some(), loss.unwrap_or_default());
    item
}

fn is_ready(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_some_and(|it| it.status.state == NodeState::Ready)
}
