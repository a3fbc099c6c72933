//! `skep backup accept`, and the other calls about branches and restore checks.

use std::collections::BTreeMap;

use skep_wire::pb;
use tonic::{Code, Status};

use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::released::{manager_lacks_call, or_empty};

pub(super) async fn accept(client: &Client, name: &str) -> CliResult<()> {
    send_acceptance(client, name.to_owned(), false).await?;
    out::line(&format!(
        "The backups of {name} continue with its present data. The earlier data stays for one more \
         retention period."
    ))
}

/// Follows a restore, which decides the branches of the store or volume `name`.
pub(crate) async fn settle(client: &Client, name: String) {
    // Without backups, there is no branch.
    if let Err(error) = send_acceptance(client, name.clone(), true).await
        && !manager_lacks_call(&error)
        && error.code() != Code::FailedPrecondition
    {
        out::note(&format!(
            "warning: {}; if `skep backup status` shows a branch, run `skep backup accept {name}`",
            CliError::from(error).message
        ));
    }
}

/// The items of the status. A manager of release 0.4.0 has none.
pub(super) async fn items(client: &Client) -> CliResult<Vec<pb::LineageItem>> {
    Ok(or_empty(client.backup_lineage().get_lineage(pb::GetLineageRequest::default()).await)?.items)
}

/// Tells the leader whether each snapshot could be restored.
pub(super) async fn record_proofs(client: &Client, snapshots: BTreeMap<String, bool>) {
    let request = pb::RecordProofsRequest { snapshots };
    if let Err(error) = client.backup_lineage().record_proofs(request).await {
        let why = match manager_lacks_call(&error) {
            true => "a manager runs Skep 0.4.0 or earlier".to_owned(),
            false => CliError::from(error).message,
        };
        out::note(&format!("warning: the swarm has not recorded this check: {why}"));
    }
}

async fn send_acceptance(client: &Client, name: String, restored: bool) -> Result<(), Status> {
    let mut request = pb::AcceptBranchRequest::default();
    (request.name, request.restored) = (name, restored);
    Box::pin(client.backup_lineage().accept_branch(request)).await.map(drop)
}
