//! The client's part in a restore that the leader owns: it supplies the decrypted specs and data.
//! `manager/core/src/write/backup/restore/` has the steps.

use std::time::Duration;

use skep_api::Time;
use skep_wire::pb;
use tokio::time::Instant;
use tonic::{Response, Status};

use super::stack::{Data, SavedStack};
use super::undo::{Undo, quoted};
use super::volume::VolumePlan;
use crate::backup::status::FAILOVER_MAX;
use crate::backup_save::is_transient;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// The time between two requests for the status.
const POLL: Duration = Duration::from_millis(100);
/// How long tasks may take to stop, beyond their grace period.
const STOP_TIME_MAX: Duration = Duration::from_secs(120);

/// One run of the command, from when the leader has accepted it.
struct Attempt<'a> {
    client: &'a Client,
    saved: &'a SavedStack<'a>,
    undo: Undo,
    number: u64,
}

/// Returns `None` after a dry run.
pub(super) async fn run(
    client: &Client,
    saved: &SavedStack<'_>,
    mut data: Data,
) -> CliResult<Option<pb::DeployStackResponse>> {
    let mut trial = request(saved, &data);
    trial.dry_run = true;
    let earlier = begin(client, &trial).await?;
    earlier.plan.iter().for_each(|line| out::note(line));
    if earlier.is_saved && !earlier.keeps_data && saved.keeps_data {
        out::warn(warnings::interrupted_restore());
    }
    if !Box::pin(saved.prepare(client, &mut data)).await? {
        return Ok(None);
    }
    let mut undo = super::new_undo(client, saved.source, &saved.args.flags).await?;
    undo.is_wanted &= !saved.present.is_empty() || data.replaces();
    // No stack is stopped while the target fails.
    if !earlier.is_saved && undo.save(client, Vec::new(), true).await?.is_none() {
        undo.is_wanted = false;
    }
    let mut request = request(saved, &data);
    request.attempt = begin(client, &request).await?.attempt;
    let attempt = Attempt { client, saved, undo, number: request.attempt };
    let status = match Box::pin(attempt.stop_and_save()).await {
        Ok(status) => status,
        Err(error) => return Err(attempt.cancel(error).await),
    };
    Box::pin(attempt.replace(data, &status)).await.map_err(unfinished)?;
    let done = client.backups().finish_restore(request).await;
    let mut done = done.map_err(|error| unfinished(error.into()))?.into_inner();
    done.warnings.retain(|warning| !earlier.plan.contains(warning));
    // Otherwise the next seconds would have the restored data and the later code in the backups.
    if let Err(error) = attempt.undo.save(client, Vec::new(), true).await {
        out::warn(warnings::unsaved_result(&error.message));
    }
    Ok(Some(done))
}

impl Attempt<'_> {
    async fn status(&self) -> CliResult<pb::RestoreStatus> {
        let mut request = pb::GetRestoreRequest::default();
        (request.stack, request.attempt) = (self.saved.args.name.clone(), self.number);
        with_leader(|| async { self.client.backups().get_restore(request.clone()).await }).await
    }

    async fn stop_and_save(&self) -> CliResult<pb::RestoreStatus> {
        let Self { client, saved, .. } = *self;
        let (stack, began) = (&saved.args.name, Instant::now());
        let graces = saved.present.iter().filter_map(|it| it.spec.task.component.stop_grace_period);
        let limit = STOP_TIME_MAX.saturating_add(graces.max().unwrap_or_default());
        let mut status = self.status().await?;
        while !status.is_stopped {
            if began.elapsed() >= limit {
                return Err(CliError::new(format!("stack {stack} has not stopped"))
                    .hint(format!("see `skep stack ps {stack}`")));
            }
            tokio::time::sleep(POLL).await;
            status = self.status().await?;
        }
        if status.is_saved {
            return Ok(status);
        }
        // All of them, because a later attempt or the undo may replace others than this one.
        let stores = client.stores().list_stores(pb::ListStoresRequest {}).await?.into_inner();
        let names = stores.stores.into_iter().map(|store| store.name);
        let own = names.filter(|name| name.starts_with(&format!("{stack}/"))).collect();
        let mut message = self.message();
        message.undo_ns = self.undo.save(client, own, true).await?.map(|it| it.time.as_nanos());
        with_leader(|| async { client.backups().record_restore_save(message.clone()).await }).await
    }

    /// The undo is printed first, because the command may not reach its end.
    async fn replace(&self, data: Data, status: &pb::RestoreStatus) -> CliResult<()> {
        let (time, exists) = (status.undo_ns.map(Time::from_nanos), !self.saved.present.is_empty());
        match time {
            Some(time) if exists => {
                let flag = if status.keeps_data { " --keep-data" } else { " --undo" };
                let flags = format!("{flag}{}", abandon_flags(self.saved));
                self.undo.print_with("stack", &self.saved.args.name, &flags, time);
            }
            None if self.undo.is_wanted => {
                out::warn(warnings::first_attempt_unsaved());
            }
            _ => {}
        }
        let undo = ((!exists).then_some(&self.undo), time.filter(|_| self.undo.is_wanted));
        data.replace(self.client, undo, || async { self.status().await.map(drop) }).await
    }

    /// Starts the stack again after `error`, unless an earlier attempt may have replaced data.
    async fn cancel(&self, error: CliError) -> CliError {
        if self.client.backups().cancel_restore(self.message()).await.is_err() {
            return unfinished(error);
        }
        out::note("The restore is cancelled, and the stack starts again as it was.");
        error
    }

    fn message(&self) -> pb::RestoreAttempt {
        let mut message = pb::RestoreAttempt::default();
        (message.stack, message.attempt) = (self.saved.args.name.clone(), self.number);
        message
    }
}

async fn begin(client: &Client, request: &pb::RestoreStackRequest) -> CliResult<pb::RestoreStatus> {
    with_leader(|| async { client.backups().begin_restore(request.clone()).await }).await
}

/// Repeats a call while the leader changes.
async fn with_leader<F>(call: impl Fn() -> F) -> CliResult<pb::RestoreStatus>
where
    F: Future<Output = Result<Response<pb::RestoreStatus>, Status>>,
{
    let began = Instant::now();
    loop {
        match Box::pin(call()).await {
            Err(error) if is_transient(&error) && began.elapsed() < FAILOVER_MAX => {
                tokio::time::sleep(POLL).await;
            }
            response => return Ok(response?.into_inner()),
        }
    }
}

fn request(saved: &SavedStack<'_>, data: &Data) -> pb::RestoreStackRequest {
    let mut request = pb::RestoreStackRequest::default();
    let stack = request.stack.insert(pb::BackedUpStack::default());
    (stack.deploy, stack.runs) = (Some(saved.request.clone()), saved.runs.clone());
    request.to = saved.args.flags.to.clone().unwrap_or_default();
    request.to_ns = saved.at.map(Time::as_nanos);
    (request.command, request.abandon) = (command(saved), saved.args.abandon.clone());
    (request.keeps_data, request.replaces_data) = (saved.keeps_data, data.replaces());
    request.volumes = data.volumes.iter().filter_map(VolumePlan::described).collect();
    request
}

/// The command that repeats the restore. The stack's users see it, so it names no backup target.
fn command(saved: &SavedStack<'_>) -> String {
    let (args, flags) = (saved.args, &saved.args.flags);
    let mut command = format!("skep restore stack {}", quoted(&args.name));
    let switches = [
        (args.undo, " --undo"),
        (args.keep_data, " --keep-data"),
        (flags.no_save, " --no-save"),
        (flags.origin.from.is_some(), " --from TARGET"),
    ];
    command.extend(switches.iter().filter(|it| it.0).map(|it| it.1));
    command.push_str(&abandon_flags(saved));
    command.extend(saved.at.map(|at| format!(" --to {at}")));
    format!("{command} --key-file {} --force", quoted(&flags.key_file.to_string_lossy()))
}

/// A repetition or an undo meets the same offline nodes.
fn abandon_flags(saved: &SavedStack<'_>) -> String {
    let flags = saved.args.abandon.iter().map(|name| format!(" --abandon {}", quoted(name)));
    Vec::from_iter(flags).concat()
}

fn unfinished(error: CliError) -> CliError {
    let fix = error.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
    error.hint(format!("{fix}stopped services stay so until you repeat or undo this restore"))
}
