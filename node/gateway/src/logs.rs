//! Logs of services, tasks and the containers that stand for tasks (semantics part 13.3).
//!
//! Each line is a frame: a stream byte, three zero bytes, the length and the line. The log of a
//! container with a terminal has no frames.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::future::{self, Either, FutureExt};
use futures_util::stream::{self, Stream, StreamExt};
use skep_api::{StandardStreams, Task, Time};
use skep_wire::pb;
use tonic::Streaming;

use crate::api::Api;
use crate::failure::Failure;
use crate::filters::{Params, flag, moment};
use crate::version::{FRAMES_NAMED, RequestedVersion};

pub(crate) const STDOUT: u8 = 1;
pub(crate) const STDERR: u8 = 2;
pub(crate) const SYSTEM_ERROR: u8 = 3;
/// How long the last lines of a task may arrive after its end, since they travel separately.
const LAST_LINES_WAIT: Duration = Duration::from_secs(2);

/// `GET /services/{id}/logs`
pub(crate) async fn of_service(
    Extension(api): Extension<Api>,
    Extension(asked): Extension<RequestedVersion>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let (mut request, form) = read(&params, Details::Swarm)?;
    let service = api.control().get_service(pb::ByName { name }).await?.into_inner();
    let tasks = pb::ListTasksRequest { services: vec![service.id.clone()], ..Default::default() };
    let tasks = api.control().list_tasks(tasks).await?.into_inner().tasks;
    request.tasks = tasks.into_iter().filter_map(|row| Some(row.task?.id)).collect();
    request.services = vec![service.id];
    answer(&api, asked, request, form).await
}

/// `GET /tasks/{id}/logs`
pub(crate) async fn of_task(
    Extension(api): Extension<Api>,
    Extension(asked): Extension<RequestedVersion>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let (mut request, form) = read(&params, Details::Swarm)?;
    let row = api.control().get_task(pb::ByName { name }).await?.into_inner();
    request.tasks = row.task.into_iter().map(|task| task.id).collect();
    answer(&api, asked, request, form).await
}

/// `GET /containers/{id}/logs`
pub(crate) async fn of_container(
    Extension(api): Extension<Api>,
    Extension(asked): Extension<RequestedVersion>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let (mut request, mut form) = read(&params, Details::None)?;
    let (task, spec) = crate::container::find(&api, &name).await?;
    request.tasks = vec![task.id.to_string()];
    if skep_api::standalone::is_marked(&spec) {
        let rows = crate::source::Source::of(&api).await?.tasks().await?;
        let runs = rows.iter().rev().filter(|(run, _)| run.service == task.service);
        request.tasks = runs.map(|(run, _)| run.id.to_string()).collect();
    }
    form.is_raw = StandardStreams::of(&spec).is_some_and(|it| it.has_terminal);
    Ok(body_response(asked, form, until_end(&api, &task, request, form).await?))
}

/// The lines of `task` for an attached client.
pub(crate) async fn of_attached(
    api: &Api,
    task: &Task,
    request: pb::LogsRequest,
    is_raw: bool,
) -> Result<Body, Failure> {
    let request = pb::LogsRequest { tasks: vec![task.id.to_string()], ..request };
    until_end(api, task, request, Form { is_raw, ..Form::default() }).await
}

/// The requested lines. It follows them only until `task` has ended.
async fn until_end(
    api: &Api,
    task: &Task,
    mut request: pb::LogsRequest,
    form: Form,
) -> Result<Body, Failure> {
    request.follow &= !task.status.state.is_terminal();
    let (follows, lines) = (request.follow, lines(api, request, form).await?);
    let (api, task) = (api.clone(), task.clone());
    let end = async move {
        if crate::container::ended(&api, &task, None).await.is_err() {
            future::pending::<()>().await;
        }
    };
    Ok(if follows { until_quiet_after(end.boxed(), lines) } else { lines })
}

/// Ends `body` at its first pause after `end`.
fn until_quiet_after(end: future::BoxFuture<'static, ()>, body: Body) -> Body {
    let state = (body.into_data_stream(), end.shared());
    Body::from_stream(stream::unfold(state, |(mut pieces, end)| async move {
        let quiet = end.clone().then(|()| tokio::time::sleep(LAST_LINES_WAIT)).boxed();
        let piece = match future::select(pieces.next(), quiet).await {
            Either::Left((piece, _)) => piece?,
            Either::Right(_) => return None,
        };
        Some((piece, (pieces, end)))
    }))
}

/// A line's prefix besides its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Details {
    None,
    /// Which node, service and task wrote it.
    Swarm,
}

/// How lines are shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Form {
    is_raw: bool,
    timestamps: bool,
    /// Set if details are requested.
    details: Option<Details>,
    until_ns: Option<u64>,
}

fn read(params: &Params, details: Details) -> Result<(pb::LogsRequest, Form), Failure> {
    let (stdout, stderr) = (flag(params, "stdout"), flag(params, "stderr"));
    if !stdout && !stderr {
        return Err(Failure::invalid("Bad parameters: you must choose at least one stream"));
    }
    let request = pb::LogsRequest {
        follow: flag(params, "follow"),
        stdout,
        stderr,
        since_ns: moment(params, "since")?,
        // As in Docker, a non-number means all.
        tail: params.get("tail").and_then(|tail| tail.parse().ok()),
        ..Default::default()
    };
    let form = Form {
        is_raw: false,
        timestamps: flag(params, "timestamps"),
        details: flag(params, "details").then_some(details),
        until_ns: moment(params, "until")?,
    };
    Ok((request, form))
}

async fn answer(
    api: &Api,
    asked: RequestedVersion,
    request: pb::LogsRequest,
    form: Form,
) -> Result<Response, Failure> {
    Ok(body_response(asked, form, lines(api, request, form).await?))
}

fn body_response(asked: RequestedVersion, form: Form, lines: Body) -> Response {
    ([(header::CONTENT_TYPE, stream_type(asked, form.is_raw))], lines).into_response()
}

async fn lines(api: &Api, request: pb::LogsRequest, form: Form) -> Result<Body, Failure> {
    if request.tasks.is_empty() && request.services.is_empty() {
        return Ok(Body::empty());
    }
    let lines = api.logs().read(request).await?.into_inner();
    Ok(Body::from_stream(frames(lines, form).map(Ok::<_, Infallible>)))
}

/// The content type of output with frames, or without.
pub(crate) fn stream_type(version: RequestedVersion, is_raw: bool) -> &'static str {
    match version.is_at_least(FRAMES_NAMED) && !is_raw {
        true => "application/vnd.docker.multiplexed-stream",
        false => "application/vnd.docker.raw-stream",
    }
}

/// Reads lines and buffers those not yet sent.
struct Reader {
    lines: Option<Streaming<pb::LogsMessage>>,
    came: VecDeque<pb::LogLine>,
}

fn frames(lines: Streaming<pb::LogsMessage>, form: Form) -> impl Stream<Item = Vec<u8>> + Send {
    let reader = Reader { lines: Some(lines), came: VecDeque::new() };
    stream::unfold(reader, move |mut reader| async move {
        loop {
            if !reader.came.is_empty() {
                let wanted = |line: &pb::LogLine| form.until_ns.is_none_or(|end| line.at_ns <= end);
                let lines = reader.came.drain(..).filter(wanted);
                let piece: Vec<u8> = lines.flat_map(|line| form.frame(&line)).collect();
                if !piece.is_empty() {
                    return Some((piece, reader));
                }
            }
            match reader.lines.as_mut()?.message().await {
                Ok(Some(message)) => reader.came.extend(message.lines),
                Ok(None) => return None,
                Err(status) => {
                    reader.lines = None;
                    let text = format!("Error grabbing logs: {}\n", status.message());
                    return Some((form.framed(SYSTEM_ERROR, text.into_bytes()), reader));
                }
            }
        }
    })
}

impl Form {
    fn frame(self, line: &pb::LogLine) -> Vec<u8> {
        let mut text = Vec::with_capacity(line.text.len() + 1);
        if self.timestamps {
            text.extend_from_slice(Time::from_nanos(line.at_ns).fixed_width().as_bytes());
            text.push(b' ');
        }
        if let Some(details) = self.details {
            if details == Details::Swarm {
                // IDs need no escaping, and the keys are sorted.
                let pb::LogLine { node, service, task, .. } = line;
                let keys = format!(
                    "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},\
                     com.docker.swarm.task.id={task}"
                );
                text.extend_from_slice(keys.as_bytes());
            }
            text.push(b' ');
        }
        text.extend_from_slice(&line.text);
        text.push(b'\n');
        self.framed(if line.stderr { STDERR } else { STDOUT }, text)
    }

    fn framed(self, stream: u8, text: Vec<u8>) -> Vec<u8> {
        if self.is_raw { text } else { framed(stream, &text) }
    }
}

pub(crate) fn framed(stream: u8, text: &[u8]) -> Vec<u8> {
    // A line of a component is bounded far below this.
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    let mut frame = vec![stream, 0, 0, 0];
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(text);
    frame
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(stderr: bool) -> pb::LogLine {
        pb::LogLine {
            task: "t1".to_owned(),
            service: "s1".to_owned(),
            node: "n1".to_owned(),
            stderr,
            at_ns: 1_500_000_000,
            text: b"hello".to_vec(),
        }
    }

    #[test]
    fn a_line_is_a_frame() {
        let plain = Form::default();
        assert_eq!(plain.frame(&line(false)), b"\x01\0\0\0\0\0\0\x06hello\n");
        assert_eq!(plain.frame(&line(true)), b"\x02\0\0\0\0\0\0\x06hello\n");
        let text = |form: Form| String::from_utf8(form.frame(&line(false))[8..].to_vec());
        let full = Form { timestamps: true, details: Some(Details::Swarm), ..plain };
        assert_eq!(
            text(full).expect("text"),
            "1970-01-01T00:00:01.500000000Z com.docker.swarm.node.id=n1,\
             com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1 hello\n"
        );
        let empty = Form { details: Some(Details::None), ..plain };
        assert_eq!(text(empty).expect("text"), " hello\n");
    }

    #[test]
    fn queries_are_read_as_docker_reads_them() {
        let read = |query: &[(&str, &str)]| {
            let pairs = query.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            read(&axum::extract::Query(pairs.collect()), Details::Swarm)
        };
        let (request, form) = read(&[
            ("stdout", "1"),
            ("follow", "true"),
            ("tail", "5"),
            ("since", "1.5"),
            ("details", "1"),
        ])
        .expect("a query");
        assert_eq!((request.stdout, request.stderr, request.follow), (true, false, true));
        assert_eq!((request.tail, request.since_ns), (Some(5), Some(1_500_000_000)));
        assert_eq!(form.details, Some(Details::Swarm));
        let (request, form) = read(&[("stderr", "1"), ("tail", "all"), ("since", "0")]).expect("");
        assert_eq!((request.tail, request.since_ns, form.details), (None, None, None));
        let none = Failure::invalid("Bad parameters: you must choose at least one stream");
        assert_eq!(read(&[]), Err(none));
        assert!(read(&[("stdout", "1"), ("since", "soon")]).is_err());
    }
}
