//! Restores a stack that keeps its data, with an ordinary deploy.

use skep_wire::pb;

use super::stack::{Data, SavedStack};
use super::store::StorePlan;
use super::{jobs, new_undo};
use crate::backup_save::is_transient;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// Returns `None` after a dry run.
pub(super) async fn run(
    client: &Client,
    saved: &SavedStack<'_>,
    mut data: Data,
) -> CliResult<Option<pb::DeployStackResponse>> {
    let existing = Vec::from_iter(saved.present.iter().map(|it| it.spec.name.as_str()));
    let (deployed, notes) = jobs::without_runs(&saved.services, &existing);
    notes.iter().for_each(|note| out::note(note));
    let services = deployed.iter().map(Into::into).collect();
    let request = pb::DeployStackRequest { services, is_restore: true, ..saved.request.clone() };
    let shown = Box::pin(show_warnings(client, saved, &request)).await?;
    if !Box::pin(saved.prepare(client, &mut data)).await? {
        return Ok(None);
    }
    // No data is replaced for a stack that the managers would refuse.
    let trial = pb::DeployStackRequest { dry_run: true, ..request.clone() };
    client.control().deploy_stack(trial).await?;
    let (undo, mut time) = (new_undo(client, saved.source, &saved.args.flags).await?, None);
    let replaced = Vec::from_iter(data.stores.iter().filter_map(StorePlan::replaced));
    if !existing.is_empty() || data.replaces() {
        time = undo.save(client, replaced, true).await?.map(|saved| saved.time);
    }
    let specs_time = time.filter(|_| !existing.is_empty());
    let restored = Box::pin(async {
        data.replace(client, (Some(&undo), time), || std::future::ready(Ok(()))).await?;
        let mut done = client.control().deploy_stack(request).await?.into_inner();
        done.warnings.retain(|warning| !shown.contains(warning));
        CliResult::Ok(Some(done))
    })
    .await;
    // Last, because this command starts the later code.
    specs_time.into_iter().for_each(|time| undo.print("stack", &saved.args.name, time));
    restored
}

/// Shows and returns the deploy's warnings, such as those of the protections that it removes.
async fn show_warnings(
    client: &Client,
    saved: &SavedStack<'_>,
    request: &pb::DeployStackRequest,
) -> CliResult<Vec<String>> {
    if saved.present.is_empty() {
        return Ok(Vec::new());
    }
    // Images that are gone are loaded only after the approval.
    let resolve_image = "never".to_owned();
    let trial = pb::DeployStackRequest { dry_run: true, resolve_image, ..request.clone() };
    let warnings = match client.control().deploy_stack(trial).await {
        Ok(response) => response.into_inner().warnings,
        Err(status) if is_transient(&status) => return Err(status.into()),
        Err(status) => vec![warnings::unknown_losses(CliError::from(status).message).into()],
    };
    warnings.iter().for_each(|warning| out::note(warning));
    Ok(warnings)
}
