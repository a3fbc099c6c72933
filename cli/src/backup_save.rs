//! Backs up single items: what a restore reads or replaces, and the data of a removed stack.

use std::time::Duration;

use skep_api::{StoreIdentity, Time};
use skep_wire::pb;
use tokio::time::Instant;
use tonic::Code;

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// The time between two looks at the progress.
const POLL: Duration = Duration::from_millis(100);
/// How long to wait for data that seems lost. A damaged store may still upload its last writes.
const LOST_MAX: Duration = Duration::from_secs(3);
/// How long a command waits for a target or an item that keeps failing. The leader retries sooner.
pub(crate) const FAILING_MAX: Duration = Duration::from_secs(15);
/// How long a command waits for the last writes.
const LAST_TIME_MAX: Duration = Duration::from_secs(120);

pub(crate) struct Saved {
    /// A restore to this time gives the saved data.
    pub(crate) time: Time,
    /// Whether nothing was left out.
    pub(crate) is_complete: bool,
    /// Whether anything had to be uploaded or confirmed.
    is_new: bool,
}

/// Uploads the waiting writes of the stores that `selects`. Returns a warning for each store whose
/// backup may lack writes all the same.
pub(crate) async fn flush(
    client: &Client,
    selects: &dyn Fn(&pb::StoreInfo) -> bool,
) -> CliResult<Vec<String>> {
    let stores = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner().stores;
    let (online, offline): (Vec<_>, Vec<_>) =
        stores.into_iter().filter(|store| selects(store)).partition(|store| store.available);
    let gap = |store: &pb::StoreInfo, why: &str| {
        format!("the backup of store {} may lack its last writes, because {why}", store.name)
    };
    let mut gaps = Vec::from_iter(offline.iter().map(|it| gap(it, "its node is not available")));
    if online.is_empty() {
        return Ok(gaps);
    }
    let request = pb::SaveDataRequest {
        stores: online.iter().map(|store| store.name.clone()).collect(),
        ..Default::default()
    };
    let saved = Box::pin(wait(client, request, LAST_TIME_MAX)).await.map_err(|error| {
        CliError::new(format!("cannot upload the last writes: {}", error.message))
    })?;
    if saved.is_none() {
        let why = "backups are disabled, or you are not an administrator";
        gaps.extend(online.iter().map(|store| gap(store, why)));
    }
    Ok(gaps)
}

/// Precedes the replacement or move of a store, which drops its waiting writes from the history.
pub(crate) async fn last_writes(client: &Client, name: &str) {
    let selects = |store: &pb::StoreInfo| is_named(store, name) || store.id == name;
    // Without backups or the right to see them, there is nothing to do.
    let status = client.backups().get_backup_status(pb::GetBackupStatusRequest::default()).await;
    if status.is_ok_and(|status| status.get_ref().enabled)
        && let Err(error) = Box::pin(flush(client, &selects)).await
    {
        out::warn(warnings::condition(error));
    }
}

/// Waits for the last backup of a stack whose tasks have ended. The leader also takes it if this
/// fails, or if the caller is not an administrator.
pub(crate) async fn last_backup(client: &Client, stack: &str) {
    let mut request = pb::SaveDataRequest::default();
    stack.clone_into(&mut request.stack);
    match Box::pin(wait(client, request, LAST_TIME_MAX)).await {
        Ok(Some(saved)) if saved.is_complete && saved.is_new => {
            out::note(&format!("Took a last backup of stack {stack}."));
        }
        Ok(_) => {}
        Err(error) => out::warn(warnings::incomplete_last_backup(stack, &error.message)),
    }
}

/// Returns `None` if the swarm has no backups, or the caller may not ask for it.
pub(crate) async fn wait(
    client: &Client,
    mut request: pb::SaveDataRequest,
    limit: Duration,
) -> CliResult<Option<Saved>> {
    let (began, mut last_hope) = (Instant::now(), Instant::now());
    loop {
        let progress = match client.backups().save_data(request.clone()).await {
            Ok(response) => response.into_inner(),
            Err(error)
                if matches!(error.code(), Code::PermissionDenied | Code::FailedPrecondition) =>
            {
                return Ok(None);
            }
            Err(error) if is_transient(&error) && last_hope.elapsed() < FAILING_MAX => {
                tokio::time::sleep(POLL).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        request.requested_ns = progress.requested_ns;
        let (lost, left): (Vec<_>, Vec<_>) = progress.pending.iter().partition(|it| it.is_lost);
        if left.is_empty() && (lost.is_empty() || began.elapsed() >= LOST_MAX) {
            for pb::UnsavedData { kind, name, error, .. } in &lost {
                out::warn(warnings::incomplete_save(kind, name, error));
            }
            let (time, is_new) = (Time::from_nanos(progress.date_ns), request.requested_ns != 0);
            return Ok(Some(Saved { time, is_complete: lost.is_empty(), is_new }));
        }
        if progress.error.is_empty() && left.iter().any(|it| it.error.is_empty()) {
            last_hope = Instant::now();
        }
        if let Some(item) = left.iter().max_by_key(|it| !it.error.is_empty())
            && (began.elapsed() >= limit || last_hope.elapsed() >= FAILING_MAX)
        {
            let why = [&progress.error, &item.error].into_iter().find(|it| !it.is_empty());
            let why = why.map_or("not uploaded yet", String::as_str);
            return Err(CliError::new(format!("{} {}: {why}", item.kind, item.name)));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Whether there is no leader, or the connection broke during the call.
pub(crate) fn is_transient(error: &tonic::Status) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Unknown | Code::Cancelled)
}

/// A per-node store's name ends with the host name or the ID of its node.
pub(crate) fn is_named(store: &pb::StoreInfo, name: &str) -> bool {
    match (StoreIdentity::split_name(&store.name), StoreIdentity::split_name(name)) {
        ((own, Some(_)), (shared, Some(node))) => {
            own == shared && (store.node == node || store.node_name == node)
        }
        _ => store.name == name,
    }
}
