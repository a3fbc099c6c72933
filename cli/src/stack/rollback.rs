//! `stack rollback` and `stack deploy --rollback-on-failure`.

use skep_api::{Service, UpdateState};
use skep_wire::pb;

use super::{list_services, nothing_found, revisions};
use crate::args::StackRollback;
use crate::client::Client;
use crate::error::CliResult;
use crate::objects::print_dry_run;
use crate::progress::{self, After};
use crate::{losses, out, warnings};

/// Returns every service to a revision, by default the last different one that worked.
pub(super) async fn run(client: &Client, stack: &str, args: &StackRollback) -> CliResult<()> {
    if revisions::list(client, stack).await?.revisions.is_empty() {
        return Err(nothing_found(client, stack));
    }
    let mut request = pb::RestoreRevisionRequest::default();
    (request.stack, request.revision) = (stack.to_owned(), args.to.clone().unwrap_or_default());
    (request.prune, request.dry_run) = (args.prune, args.dry_run);
    let call = async |request| client.stacks().restore_revision(request).await;
    let sent = losses::show_first(
        client,
        request,
        call,
        |it| [&mut it.losses_first, &mut it.offers_shell],
        |it| [&mut it.losses, &mut it.warnings],
    );
    let done = Box::pin(sent).await?;
    done.warnings.iter().for_each(|warning| out::note(warning));
    if args.dry_run {
        return print_dry_run(&done.actions);
    }
    if done.actions.is_empty() {
        out::note(&format!("no service of stack {stack} has to change for revision {}", done.id));
    }
    print(&done.actions)?;
    progress::wait_for_actions(client, &done.actions, After::Rollback, args.waiting).await?;
    let confirmed = client.stacks().confirm_rollback(pb::ByName { name: stack.to_owned() }).await;
    if let Err(status) = confirmed {
        out::warn(warnings::unconfirmed_rollback(status.message()));
    }
    Ok(())
}

/// Undoes what the `actions` of a deploy did to services. Returns the actions of those that go back.
pub(super) async fn undo(
    client: &Client,
    stack: &str,
    actions: &[pb::Action],
) -> CliResult<Vec<pb::Action>> {
    let mut returning = Vec::new();
    let services = list_services(client, stack).await?;
    let pruned =
        client.stacks().list_pruned_services(pb::ByName { name: stack.to_owned() }).await?;
    let pruned = pruned.into_inner().services.into_iter();
    let pruned = Vec::from_iter(pruned.filter_map(|row| Some(row.service?.id)));
    let mut request = pb::RollbackStackRequest { stack: stack.to_owned(), ..Default::default() };
    for action in actions.iter().filter(|action| action.kind() == pb::ActionKind::Service) {
        let is_it = |service: &Service| service.id.to_string() == action.id;
        let target = action.id.clone();
        match action.verb() {
            pb::ActionVerb::Create => request.remove.push(target),
            pb::ActionVerb::Remove if pruned.contains(&action.id) => request.targets.push(target),
            pb::ActionVerb::Remove => out::note(&format!(
                "service {} was not retained and cannot be restored",
                action.name
            )),
            _ if action.changes.is_empty() => {}
            _ if services.iter().any(|s| is_it(s) && is_rolled_back(s)) => {
                returning.push(action.clone())
            }
            _ if services.iter().any(|s| is_it(s) && s.spec.options().runs_before_update) => {}
            _ => request.targets.push(target),
        }
    }
    let call = async |request| client.stacks().rollback_stack(request).await;
    let sent = losses::show_first(
        client,
        request,
        call,
        |it| [&mut it.losses_first, &mut it.offers_shell],
        |it| [&mut it.losses, &mut it.warnings],
    );
    let done = Box::pin(sent).await?;
    done.warnings.iter().for_each(|warning| out::note(warning));
    print(&done.actions)?;
    Ok([returning, done.actions].concat())
}

/// Whether the service's own failure action was faster.
pub(super) fn is_rolled_back(service: &Service) -> bool {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    matches!(service.update_state(), Some(RollbackStarted | RollbackPaused | RollbackCompleted))
}

fn print(actions: &[pb::Action]) -> CliResult<()> {
    for action @ pb::Action { name, id, .. } in actions {
        out::line(&match action.verb() {
            pb::ActionVerb::Create => format!("Restoring service {name}"),
            pb::ActionVerb::Remove => format!("Removing service {name}"),
            _ => format!("Rolling back service {name} (id: {id})"),
        })?;
    }
    Ok(())
}
