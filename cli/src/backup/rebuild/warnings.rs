//! Names the data that a rebuild does not restore.

use std::collections::BTreeSet;

use skep_api::{StoreIdentity, Time};
use skep_backup::StateHeader;
use skep_backup::layout::Subject;
use skep_wire::pb;

use super::Chosen;
use crate::backup::mounts::{mounted, sources};
use crate::client::Client;
use crate::error::CliResult;
use crate::{out, queries};

/// The state may not know the node of a per-node store either, so no successor is chosen for it.
pub(super) fn unplaced(name: &str, at: Option<Time>) -> String {
    let shared = StoreIdentity::split_name(name).0;
    let to = at.map(|at| format!(" --to {at}")).unwrap_or_default();
    format!(
        "warning: store {name} is newer than the restored state, and is not restored; if its node \
         is lost, run `skep store restore {name}{to} --as {shared}@NODE --key-file FILE --force`"
    )
}

pub(super) fn print_deleted(what: &str) {
    out::note(&format!("warning: {what} is not restored: it was removed later, and has no backup"));
}

pub(super) fn print_thinned(what: &str, oldest: Time) {
    out::note(&format!(
        "warning: {what} is not restored: the oldest backup that is kept for its tenant is from \
         {oldest}; `skep restore` gives that one or a later one"
    ));
}

/// Says what became of the credentials that were revoked after the chosen state.
pub(super) fn print_credentials(chosen: &Chosen, keeps: bool) {
    match (chosen.newest_credentials(), &chosen.header.credentials) {
        (None, _) => out::note(crate::swarm::backup::revocations_unknown(keeps)),
        (Some(newest), Some(own)) if own.is_subset(newest) => {}
        _ => out::note(
            "note: credentials, tokens and invitations that were revoked later stay revoked",
        ),
    }
}

/// Names the mounted volumes that have no backup.
pub(super) async fn print_fresh_starts(client: &Client, header: &StateHeader) -> CliResult<()> {
    let services = queries::services(client, Vec::new()).await?;
    let specs = Vec::from_iter(services.iter().map(|it| &*it.spec));
    let saved = header.volumes.iter().map(|(name, _)| name.clone());
    let saved = BTreeSet::from_iter(sources(client, &specs, saved).await?.into_values());
    for name in BTreeSet::from_iter(specs.into_iter().flat_map(mounted)) {
        if !name.is_empty() && !saved.contains(name) {
            out::note(&format!(
                "warning: volume {name} has no backup; `skep problems` lists the tasks that wait for it"
            ));
        }
    }
    Ok(())
}

/// Names the backups that are left out, where users could expect them.
pub(super) fn print_omitted(chosen: &Chosen) {
    let header = &chosen.header;
    crate::backup::status::omitted(&header.omitted).iter().for_each(|text| out::note(text));
    let volumes = BTreeSet::from_iter(header.volumes.iter().map(|(name, _)| name));
    let own = chosen.source.snapshots().filter(|(set, _)| *set == chosen.source.own().0);
    let unused = own.filter_map(|(_, snapshot)| match &snapshot.subject {
        Subject::Volume(name, _) if !volumes.contains(name) => Some(name),
        _ => None,
    });
    for name in BTreeSet::from_iter(unused) {
        out::note(&format!(
            "warning: volume {name} is not restored, because it was removed or not backed up at that time; \
             `skep restore volume` gives its last backup"
        ));
    }
    let of_new_tenants = chosen.source.own().1.all().flatten().filter(|it| {
        it.ordinal > chosen.state.ordinal
            && chosen.at.is_none_or(|at| it.time <= at)
            && it.owner.as_ref().is_some_and(|tenant| !header.tenants.contains(tenant))
    });
    let names = of_new_tenants.filter_map(|it| match &it.subject {
        Subject::Store(name) | Subject::Volume(name, _) => Some(name),
        _ => None,
    });
    for name in BTreeSet::from_iter(names) {
        out::note(&format!("warning: {name} is not restored: its tenant is newer than the state"));
    }
    let Some(at) = chosen.at else { return };
    if chosen.later.is_some() {
        out::note(&format!(
            "Services and secrets are those of {}, the last state that is kept up to {at}.",
            chosen.state.time
        ));
    }
}

/// Names the data that is neither `pending` nor abandoned, because a node still has it.
pub(super) fn print_not_set_back(
    chosen: &Chosen,
    pending: &[pb::PendingRestore],
    abandon: &[String],
) {
    let (Some(at), header) = (chosen.at, &chosen.header) else { return };
    let volumes = BTreeSet::from_iter(header.volumes.iter().map(|(name, _)| name));
    let settled = BTreeSet::from_iter(pending.iter().map(|item| &item.name).chain(abandon));
    for name in header.stores.iter().chain(volumes).filter(|name| !settled.contains(name)) {
        out::note(&format!(
            "warning: {name} is not set back to {at}: a node that still has it keeps its newer \
             data; use `skep restore store --to` or `skep restore volume --to`"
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
