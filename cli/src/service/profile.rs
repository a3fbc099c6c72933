//! `skep service profile`. The task's node samples for as long as this reads.

mod report;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skep_api::profile::PROFILE_TIME_MAX;
use skep_api::{Task, TaskState, format_duration};
use skep_wire::pb;
use tonic::{Code, Streaming};

use self::report::Report;
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::out;
use crate::output_file::OutputFile;

/// How long the client waits for a batch, which a node sends every second.
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub(super) async fn run(
    client: &Client,
    name: &str,
    duration: Duration,
    output: Option<PathBuf>,
) -> CliResult<()> {
    let time = format_duration(duration);
    if duration.is_zero() || duration.subsec_nanos() != 0 || duration > PROFILE_TIME_MAX {
        return Err(CliError::flag("--duration", &time, &"use whole seconds from 1s to 5m"));
    }
    let (task, row) = find_task(client, name).await?;
    let path = output.unwrap_or_else(|| format!("{}.profile.json", row.service_name).into());
    let cannot_write = |error| CliError::io("write", &path, &error);
    // Fails before the wait. Opening a link or a pipe would already change it.
    if path.symlink_metadata().ok().is_none_or(|found| found.is_file() || found.is_dir()) {
        OutputFile::create(&path).map_err(cannot_write)?;
    }
    let (mut request, name) = (pb::ProfileRequest::default(), task.short_name(&row.service_name));
    request.task = task.id.to_string();
    let batches = client.tasks().read_profile(request).await?.into_inner();
    out::note(&format!("Sampling {name} on {} for {time}", row.node_name));
    let mut report = Report::new(&name);
    let received = tokio::select! {
        received = receive(batches, &mut report, duration) => received,
        Ok(()) = tokio::signal::ctrl_c() => Err(CliError::silent(130)),
    };
    if report.is_empty() {
        return received
            .and(Err(CliError::new(format!("{name} ran too little in {time} to be sampled"))
                .hint("send it requests meanwhile; time that it spends waiting is not sampled")));
    }
    write(&path, &report).map_err(cannot_write)?;
    report.warnings().iter().for_each(|warning| out::note(warning));
    out::raw(report.summary().as_bytes())?;
    let (extent, path) = (report.extent(), path.display());
    out::note(&format!("Wrote {extent} to {path}; open it at https://profiler.firefox.com"));
    received
}

/// The task that `name` names, or the first that runs of that service.
async fn find_task(client: &Client, name: &str) -> CliResult<(Task, pb::TaskRow)> {
    let by_name = |name: &str| pb::ByName { name: name.to_owned() };
    let decode = |mut row: pb::TaskRow| -> CliResult<_> {
        Ok((Task::try_from(row.task.take().unwrap_or_default())?, row))
    };
    // `web.2` is the current task of a slot.
    for (service, slot) in
        [(name, None)].into_iter().chain(name.rsplit_once('.').map(|it| (it.0, Some(name))))
    {
        let services = match client.control().get_service(by_name(service)).await {
            Err(status) if status.code() == Code::NotFound => continue,
            found => vec![found?.into_inner().id],
        };
        let request = pb::ListTasksRequest { services, ..Default::default() };
        let rows = client.control().list_tasks(request).await?.into_inner().tasks;
        let mut tasks = rows.into_iter().map(decode).collect::<CliResult<Vec<_>>>()?;
        tasks.retain(|(task, row)| {
            matches!(task.status.state, TaskState::Starting | TaskState::Running)
                && slot.is_none_or(|slot| task.short_name(&row.service_name) == slot)
        });
        let first = tasks.into_iter().min_by_key(|(task, _)| {
            (
                task.desired >= TaskState::Shutdown,
                task.status.state != TaskState::Running,
                task.slot,
            )
        });
        return first.ok_or_else(|| {
            CliError::new(format!("{name} has no running task"))
                .hint(format!("see why with `skep service ps {service}`"))
        });
    }
    match client.control().get_task(by_name(name)).await {
        Err(status) if status.code() == Code::NotFound => {
            let error = CliError::new(format!("no such task or service: {name}"));
            Err(crate::habits::with_full_name(client, name, error).await)
        }
        row => decode(row?.into_inner()),
    }
}

async fn receive(
    mut batches: Streaming<pb::LogsMessage>,
    report: &mut Report,
    duration: Duration,
) -> CliResult<()> {
    let ended = |cause: &str| {
        CliError::new(format!("the profile ended early: {cause}"))
            .hint("see the task's state with `skep service ps`")
    };
    while report.duration() < duration {
        let message = tokio::time::timeout(SILENCE_MAX, batches.message()).await;
        let message = message.map_err(|_| ended("the task's node does not respond"))??;
        let message =
            message.ok_or_else(|| ended("the task, its node or the leader has stopped"))?;
        if !message.warnings.is_empty() {
            return Err(ended("the task's node is not available"));
        }
        for line in message.lines {
            report.add(&line.text).ok_or_else(|| ended("the node sent invalid samples"))?;
        }
    }
    Ok(())
}

fn write(path: &Path, report: &Report) -> std::io::Result<()> {
    let mut file = OutputFile::create(path)?;
    file.write_all(&report.to_json()?)?;
    file.finish()
}
