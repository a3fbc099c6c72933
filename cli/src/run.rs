//! `skep run`: runs one attached job, with this process's standard streams, and exits with its code.

pub(crate) mod exec;
pub(crate) mod in_service;
pub(crate) mod port_forward;
pub(crate) mod standalone;
mod terminal;

use std::time::Duration;

use skep_api::standalone::{KEEP, LABEL, REMOVE, REMOVE_WARNING, add_mount, mount};
use skep_api::{
    Note, STACK_LABEL, Service, ServiceSpec, StandardStreams, Task, TaskCause, TaskState,
};
use skep_wire::pb;
use skep_wire::task_stream::TaskStream;

use self::exec::Input;
use self::in_service::{CODE_BROKEN_PIPE, attached};
pub(crate) use self::standalone::{Action, apply};
use crate::client::Client;
use crate::error::{CliError, CliResult};
use crate::interrupt::interruption;
use crate::{args, out, progress, queries, service_calls, warnings};

/// Docker's code for a failure to start.
const CODE_NOT_RUN: u8 = 125;

pub(crate) async fn run(client: &Client, mut args: args::Run) -> CliResult<()> {
    refuse_several(&args.job)?;
    let (has_input, has_terminal) = (args.interactive, args.job.scalars.dropped.take_tty());
    let awaits_user = !args.job.waiting.detach;
    let is_input_once = has_input && awaits_user;
    let streams = StandardStreams { has_input, is_input_once, has_terminal, awaits_user };
    let input = Input::new(is_input_once, has_terminal)?;
    let lasts = args.restart.is_some() || !args.job.ports.is_empty() || !args.volumes.is_empty();
    if lasts && args.job.waiting.detach {
        return Box::pin(standalone::create(client, &args, spec(&args, streams)?)).await;
    }
    if args.restart.as_ref().is_some_and(|policy| policy != "no") {
        return Err(CliError::new("--restart needs --detach").hint("add `-d`").code(CODE_NOT_RUN));
    }
    "replicated-job".clone_into(&mut args.job.mode);
    args.job.scalars.restart.restart_condition = Some("none".to_owned());
    let id = service_calls::submit_spec(client, &args.job, spec(&args, streams)?).await?;
    let args::Run { rm, job, .. } = args;
    let interruption = interruption()?;
    // The job runs whether or not this can be found out.
    if let Ok(Some(notice)) = missing_context(client, &id).await {
        out::note(&notice);
    }
    if job.waiting.detach {
        return out::line(&id);
    }
    let ended = tokio::select! {
        ended = attached(client, &id, relay(client, &id, input)) => ended,
        () = progress::expiry(job.waiting) => {
            return Err(CliError::new("the job did not finish within the timeout")
                .hint(format!("it keeps running; `skep service rm {id}` stops it"))
                .code(progress::CODE_TIMEOUT));
        }
        signal = interruption => {
            kill(client, &id).await?;
            Err(signal)
        }
    };
    // A task that never ran would be retried.
    let not_run = matches!(&ended, Ok(task) if task.status.exit.is_none());
    if rm || not_run {
        let removed = client.control().remove_service(pb::ByName { name: id }).await;
        // A broken stream usually has the same cause, and matters more.
        if ended.is_ok() {
            removed?;
        }
    }
    end_as(&ended?)
}

fn spec(args: &args::Run, streams: StandardStreams) -> CliResult<ServiceSpec> {
    let mut spec = crate::spec::created(&args.job)?;
    for text in &args.volumes {
        let text = match text.split_once(':').filter(|_| text.starts_with('.')) {
            Some((source, rest)) => format!("{}:{rest}", crate::flags::absolute(source)?),
            None => text.clone(),
        };
        add_mount(&mut spec, mount(&text)?);
    }
    streams.mark(&mut spec);
    let component = &mut spec.task.component;
    if args.job.waiting.detach {
        component.labels.insert(LABEL.to_owned(), if args.rm { REMOVE } else { KEEP }.to_owned());
        if args.rm {
            out::warn(warnings::removed_on_stop(REMOVE_WARNING));
        }
    }
    Ok(spec)
}

/// The notice for a job with the image of a service, whose data the user may expect it to have.
async fn missing_context(client: &Client, job: &str) -> CliResult<Option<Note>> {
    let services = queries::services(client, Vec::new()).await?;
    let Some(job) = services.iter().find(|it| it.id.to_string() == job) else { return Ok(None) };
    // The same image can have several names.
    let image = |of: &Service| of.spec.task.component.image.rsplit('@').next().map(str::to_owned);
    // A job that names its stack has that stack's stores, on purpose.
    let is_apart = !job.spec.labels.contains_key(STACK_LABEL);
    // Other jobs of `skep run` belong to no stack.
    let is_app = |it: &Service| !it.spec.mode.is_job() || it.spec.labels.contains_key(STACK_LABEL);
    let users = services.iter().filter(|it| is_apart && is_app(it) && image(it) == image(job));
    let first = users.min_by_key(|it| (it.spec.mode.is_job(), &it.spec.name));
    Ok(first.map(|it| &it.spec.name).map(warnings::job_without_data))
}

/// Kills the job's tasks.
async fn kill(client: &Client, service: &str) -> CliResult<()> {
    kill_within(client, service, Duration::ZERO).await
}

async fn kill_within(client: &Client, service: &str, grace: Duration) -> CliResult<()> {
    let grace_ns = skep_wire::nanos(grace);
    let request = pb::ListTasksRequest { services: vec![service.to_owned()], ..Default::default() };
    for row in client.control().list_tasks(request).await?.into_inner().tasks {
        let kill = pb::KillTaskRequest { name: row.task.unwrap_or_default().id, grace_ns };
        // It may have just ended.
        let _ = client.control().kill_task(kill).await;
    }
    Ok(())
}

fn refuse_several(job: &args::ServiceCreate) -> CliResult<()> {
    let counts = &job.scalars.counts;
    if job.mode != "replicated" || counts.replicas.is_some() || counts.max_concurrent.is_some() {
        return Err(CliError::new("`skep run` runs one task only")
            .hint("to run several, use `skep service create --mode replicated-job --replicas N`"));
    }
    if job.scalars.restart.restart_condition.is_some() {
        return Err(CliError::new("`skep run` does not restart its task")
            .hint("for restarts, use `skep run --detach --restart on-failure`"));
    }
    Ok(())
}

/// Connects the job's standard streams, once it has a node.
async fn relay(client: &Client, job: &str, input: Input) -> CliResult<()> {
    let (mut start, mut attach) = (pb::TaskStreamStart::default(), pb::TaskAttachment::default());
    (attach.has_input, attach.is_from_start) = (input != Input::Nothing, true);
    (start.target, start.attach) = (job.to_owned(), Some(attach));
    let opened = TaskStream::open(client.tasks(), start).await;
    let stream = opened.map_err(|status| CliError::from(status).code(CODE_NOT_RUN))?;
    let relayed = exec::relay(stream, input).await;
    // As SIGPIPE would.
    if relayed.as_ref().is_err_and(|error| error.code == CODE_BROKEN_PIPE) {
        kill(client, job).await?;
    }
    relayed.map(drop)
}

/// Waits for the job's task to end. Prints the reason if no node accepts it.
async fn ended(client: &Client, service: &str) -> CliResult<Task> {
    reached(client, service, TaskState::Complete).await
}

/// The same, or until the task is in `state`.
async fn reached(client: &Client, service: &str, state: TaskState) -> CliResult<Task> {
    let mut moves = client.control().watch(pb::WatchRequest {}).await?.into_inner();
    let mut last_error = String::new();
    loop {
        for task in queries::tasks_of(client, service).await? {
            if task.status.state.is_terminal() || task.status.state == state {
                return Ok(task);
            }
            let err = &task.status.err;
            if task.status.state == TaskState::Pending && !err.is_empty() && last_error != *err {
                out::note(&format!("waiting: {err}"));
                last_error.clone_from(err);
            }
        }
        if moves.message().await?.is_none() {
            return Err(CliError::new("the daemon stopped before the job finished"));
        }
    }
}

/// Exits with the task's code, and reports failures that the task did not cause.
fn end_as(task: &Task) -> CliResult<()> {
    let Some(exit) = task.status.exit else {
        return Err(CliError::new(task.status.err.clone()).code(CODE_NOT_RUN));
    };
    // An exit code is one byte; the fallback at least signals failure.
    let code = u8::try_from(exit.code).unwrap_or(CODE_NOT_RUN);
    let is_plain = task.status.cause == Some(TaskCause::Exited) && exit.code == i32::from(code);
    match code {
        0 => Ok(()),
        code if is_plain || task.status.err.is_empty() => Err(CliError::silent(code)),
        code => Err(CliError::new(task.status.err.clone()).code(code)),
    }
}
