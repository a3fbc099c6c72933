//! Names the data that a rebuild does not restore.

use std::collections::BTreeSet;

use skep_api::{StoreIdentity, Time};
use skep_backup::layout::Subject;
use skep_wire::pb;

use super::Chosen;
use crate::client::Client;
use crate::error::CliResult;
use crate::out;

/// The state may not know the node of a per-node store either, so no successor is chosen for it.
pub(super) fn unplaced(name: &str, at: Option<Time>) -> String {
    let shared = StoreIdentity::split_name(name).0;
    let to = at.map(|at| format!(" --to {at}")).unwrap_or_default();
    format!(
        "warning: store {name} is newer than the restored state, and is not restored; if its node \
         is lost, run `skep store restore {name}{to} --as {shared}@NODE --key-file FILE --force`"
    )
}

/// Names the backups that are not among the `pending` ones, where users could expect them.
pub(super) fn print_omitted(chosen: &Chosen, pending: &[pb::PendingRestore]) {
    let header = &chosen.header;
    let volumes = BTreeSet::from_iter(header.volumes.iter().map(|(name, _)| name));
    let own = chosen.source.snapshots().filter(|(set, _)| *set == chosen.source.own().0);
    let unused = own.filter_map(|(_, snapshot)| match &snapshot.subject {
        Subject::Volume(name, _) if !volumes.contains(name) => Some(name),
        _ => None,
    });
    for name in BTreeSet::from_iter(unused) {
        out::note(&format!(
            "warning: volume {name} is not restored, because no service backed it up at that time; \
             `skep backup export-volume` gives its last backup"
        ));
    }
    let Some(at) = chosen.at else { return };
    let pending = BTreeSet::from_iter(pending.iter().map(|item| &item.name));
    for name in header.stores.iter().chain(volumes).filter(|name| !pending.contains(name)) {
        out::note(&format!(
            "warning: {name} is not set back to {at}: a node that still has it keeps its newer \
             data; use `skep store restore --to` or `skep backup export-volume --to`"
        ));
    }
}

/// Says why stores that were left to the kept workers are not available.
pub(super) async fn print_unavailable(client: &Client) -> CliResult<()> {
    let stores = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    let warnings = stores.into_iter().filter(|store| !store.available).flat_map(|it| it.warnings);
    for warning in BTreeSet::from_iter(warnings) {
        out::note(&format!("warning: {warning}"));
    }
    Ok(())
}
