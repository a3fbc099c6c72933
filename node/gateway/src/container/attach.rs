//! `POST /containers/{id}/attach`: the standard streams of a container's run. This request also
//! applies `AutoRemove`, because it knows when the output has been delivered.
//!
//! Only a manager reaches those streams, and only of a task that `run` has started. Any other attach
//! shows the task's log.

use std::pin::pin;

use axum::Extension;
use axum::body::Body;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::{TryStreamExt, future};
use skep_api::standalone::{is_marked, is_removed_on_stop, start_outcome};
use skep_api::{Id, Service, StandardStreams, Task};
use skep_wire::pb;
use skep_wire::task_stream::TaskStream;

use super::removal::{self, Reader};
use super::upgrade::{Format, Input, Output, Streams, Upgrade, respond};
use super::{Row, ended, find, standalone};
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::{Params, flag};
use crate::logs;
use crate::source::Source;
use crate::version::RequestedVersion;

/// A client's stream into the current or the next run of a container.
struct Attached {
    stream: TaskStream,
    input: Input,
    reader: Reader,
    /// The earlier tasks, if the container is stopped.
    earlier: Option<Vec<Task>>,
}

pub(crate) async fn attach(
    Extension(api): Extension<Api>,
    Extension(version): Extension<RequestedVersion>,
    Path(name): Path<String>,
    params: Params,
    upgrade: Upgrade,
) -> Result<Response, Failure> {
    let row = find(&api, &name).await?;
    let (task, spec) = &row;
    let (stdout, stderr) = (flag(&params, "stdout"), flag(&params, "stderr"));
    let (has_past, follows) = (flag(&params, "logs"), flag(&params, "stream"));
    let settings = StandardStreams::of(spec);
    let is_raw = settings.is_some_and(|it| it.has_terminal);
    let format = Format { is_raw, stdout, stderr, is_probed: true };
    // As in Docker, a container without input ignores the client's.
    let has_input = flag(&params, "stdin") && settings.is_some_and(|it| it.has_input);
    let is_local = Source::of(&api).await?.is_local();
    if has_input && is_local {
        return Err(Failure::invalid("a worker cannot attach input: connect to a manager"));
    }
    if has_input && follows && !upgrade.has_input() {
        return Err(Failure::invalid(
            "stdin=1 needs an upgraded connection: send `Connection: Upgrade` and `Upgrade: tcp`",
        ));
    }
    let can_run = is_marked(spec) || !task.status.state.is_terminal();
    let attached = match settings.filter(|_| follows && can_run && !is_local) {
        Some(settings) => Some(Attached::open(&api, &row, settings, has_input).await?),
        None => None,
    };
    let (follow, tail) = (follows && attached.is_none(), (!has_past).then_some(0));
    let request = pb::LogsRequest { follow, tail, stdout, stderr, ..Default::default() };
    let log = match (follow || has_past) && (stdout || stderr) && task.node.is_some() {
        true => logs::of_attached(&api, task, request, format.is_raw).await?,
        false => Body::empty(),
    };
    Ok(respond((upgrade, version), format, move |mut streams: Streams| async move {
        // A client that has left is noticed again below.
        let _ = forward(log, &mut streams.output).await;
        match attached {
            Some(attached) => attached.serve(&api, &row, streams).await,
            None => streams.close().await,
        }
    }))
}

/// `POST /containers/{id}/resize`: changes nothing, because WASI cannot tell a task the size.
pub(crate) async fn resize(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    find(&api, &name).await.map(|_| StatusCode::OK)
}

async fn forward(log: Body, output: &mut Output) -> Result<(), Failure> {
    let mut pieces = log.into_data_stream();
    while let Ok(Some(piece)) = output.unless_left(pieces.try_next()).await? {
        output.send(&piece).await?;
    }
    Ok(())
}

impl Attached {
    async fn open(
        api: &Api,
        (task, spec): &Row,
        settings: StandardStreams,
        has_input: bool,
    ) -> Result<Self, Failure> {
        let is_stopped = task.node.is_none() || task.status.state.is_terminal();
        let earlier = match is_stopped && is_marked(spec) {
            true => Some(standalone::tasks(api, task.service).await?),
            false => None,
        };
        let (mut start, mut attach) =
            (pb::TaskStreamStart::default(), pb::TaskAttachment::default());
        attach.has_input = has_input;
        (start.target, start.attach) = (task.service.to_string(), Some(attach));
        let opened = TaskStream::open(api.tasks(), start).await;
        let stream = opened.map_err(|status| Failure::from(status).with_hint_in_message())?;
        let input = match (has_input, settings.has_terminal) {
            (false, _) => Input::Nothing,
            (true, true) => Input::Keys,
            (true, false) => Input::Bytes,
        };
        Ok(Self { stream, input, reader: Reader::new(task.service), earlier })
    }

    /// Relays until the run has ended or the client has left. Only the removal outlasts the client.
    async fn serve(self, api: &Api, (task, spec): &Row, mut streams: Streams) {
        let Self { stream, input, reader, earlier } = self;
        let mut end = pin!(future::maybe_done(async {
            match &earlier {
                Some(earlier) => {
                    ended(api, &next_run(api, task.service, earlier).await?, None).await
                }
                None => ended(api, task, None).await,
            }
        }));
        let not_run = async {
            end.as_mut().await;
            let last = end.as_mut().output_mut().and_then(|it| it.as_ref().ok());
            if !last.is_some_and(|it| it.status.state.is_terminal() && it.status.exit.is_none()) {
                future::pending::<()>().await;
            }
        };
        let broken = tokio::select! {
            relayed = streams.relay(stream, input) => relayed.ok().and_then(Result::err),
            () = not_run => None,
        };
        // A container that was removed without a run has no output.
        if let Some(failure) = broken.filter(|it| !it.is_not_found()) {
            let message = format!("the output is incomplete: {}", failure.message());
            reader.fail(&message);
            streams.output.fail(&message).await;
        }
        drop(reader);
        let removal = async {
            if is_removed_on_stop(spec) {
                end.as_mut().await;
                // The request that starts a container removes it if that fails.
                if end
                    .as_mut()
                    .take_output()
                    .is_some_and(|it| it.is_ok_and(|it| it.status.exit.is_some()))
                {
                    // A caller that may not remove it leaves that to one that may.
                    let _ = removal::remove(api, task.service).await;
                }
            }
        };
        tokio::join!(streams.close(), removal);
    }
}

/// Waits until a task besides the `earlier` ones has started, or has failed to.
async fn next_run(api: &Api, service: Id<Service>, earlier: &[Task]) -> Result<Task, Failure> {
    let mut changes = Source::of(api).await?.changes().await?;
    while changes.try_next().await?.is_some() {
        let is_next = |task: &Task| {
            start_outcome(task).is_some() && earlier.iter().all(|old| old.id != task.id)
        };
        let tasks = standalone::tasks_unless_removed(api, service).await?;
        if let Some(task) = tasks.into_iter().find(is_next) {
            return Ok(task);
        }
    }
    Err(Failure::invalid("the daemon stopped before the container started"))
}
