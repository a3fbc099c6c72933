//! `skep backup accept`, and the other calls about branches and restore checks.

use std::collections::BTreeMap;

use skep_wire::pb;
use tonic::{Code, Status};

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

pub(super) async fn accept(client: &Client, name: &str) -> CliResult<()> {
    send_acceptance(client, name.to_owned(), false).await?;
    out::line(&format!(
        "The backups of {name} continue with its present data. The earlier data stays for one more \
         retention period."
    ))
}

/// Follows a restore, which decides the branches of the store or volume `name`.
pub(crate) async fn settle(client: &Client, name: String) {
    // Without backups there is no branch, and only an administrator decides one.
    if let Err(error) = send_acceptance(client, name.clone(), true).await
        && !matches!(error.code(), Code::FailedPrecondition | Code::PermissionDenied)
    {
        out::warn(warnings::possible_branch(CliError::from(error).message, name));
    }
}

/// The items of the status.
pub(super) async fn items(client: &Client) -> CliResult<Vec<pb::LineageItem>> {
    Ok(client.backups().get_lineage(pb::GetLineageRequest::default()).await?.into_inner().items)
}

/// Tells the leader whether each snapshot could be restored.
pub(super) async fn record_proofs(client: &Client, snapshots: BTreeMap<String, bool>) {
    let request = pb::RecordProofsRequest { snapshots };
    if let Err(error) = client.backups().record_proofs(request).await {
        let why = CliError::from(error).message;
        out::warn(warnings::unrecorded_check(why));
    }
}

async fn send_acceptance(client: &Client, name: String, restored: bool) -> Result<(), Status> {
    let mut request = pb::AcceptBranchRequest::default();
    (request.name, request.restored) = (name, restored);
    Box::pin(client.backups().accept_branch(request)).await.map(drop)
}
