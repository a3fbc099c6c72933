//! Names the data that a rebuild does not restore.

use std::collections::BTreeSet;

use skep_api::{Note, StoreIdentity, Time};
use skep_backup::StateHeader;
use skep_backup::layout::Subject;
use skep_wire::pb;

use super::Chosen;
use crate::backup::mounts::{mounted, sources};
use crate::client::Client;
use crate::error::CliResult;
use crate::{out, queries, warnings};

/// The state may not know the node of a per-node store either, so no successor is chosen for it.
pub(super) fn unplaced(name: &str, at: Option<Time>) -> Note {
    let shared = StoreIdentity::split_name(name).0;
    let to = at.map(|at| format!(" --to {at}")).unwrap_or_default();
    warnings::unplaced_store(name, to, shared)
}

pub(super) fn print_deleted(what: &str) {
    out::warn(warnings::removed_later(what));
}

pub(super) fn print_thinned(what: &str, oldest: Time) {
    out::warn(warnings::thinned_backup(what, oldest));
}

/// Says what became of the credentials that were revoked after the chosen state.
pub(super) fn print_credentials(chosen: &Chosen, keeps: bool) {
    match (chosen.newest_credentials(), &chosen.header.credentials) {
        (None, _) => out::warn(crate::swarm::backup::revocations_unknown(keeps)),
        (Some(newest), Some(own)) if own.is_subset(newest) => {}
        _ => out::warn(warnings::still_revoked()),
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
            out::warn(warnings::volume_without_backup(name));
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
        out::warn(warnings::volume_not_in_state(name));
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
        out::warn(warnings::data_of_later_tenant(name));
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
        out::warn(warnings::not_set_back(name, at));
    }
}

/// Says why stores that were left to the kept workers are not available.
pub(super) async fn print_unavailable(client: &Client) -> CliResult<()> {
    let stores = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    let warnings = stores.into_iter().filter(|store| !store.available).flat_map(|it| it.warnings);
    for warning in BTreeSet::from_iter(warnings) {
        out::warn(warnings::condition(warning));
    }
    Ok(())
}
