//! OpenTelemetry export (`skep daemon --otlp`): task starts, requests, and the logs of tasks whose
//! driver is `otlp`.
//!
//! | span | from | to |
//! |---|---|---|
//! | `start` | the task was created | it runs, or fails |
//! | `schedule`, `pull`, `compile`, below it | | |
//! | `GET` of `skep` | a request arrived at a published port | its response began |
//! | `GET` of a service | one of its tasks accepted the request | its response began |
//!
//! A task's ID is the trace ID of its start. A request joins the trace in its `traceparent`, or
//! starts one; a client's unsampled flag is respected.
//!
//! Nothing blocks on the collector. Without the flag, nothing is recorded.

mod context;
mod exporter;
mod guests;
mod retry;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hyper::{HeaderMap, Method, StatusCode};
use skep_api::{Assignment, Id, Node, TaskState, TaskStatus, Time};
use skep_runtime::{Answered, Output, OutputStream};
use skep_wire::pb::otlp::any_value::Value;
use skep_wire::pb::otlp::span::SpanKind;
use skep_wire::pb::otlp::status::StatusCode as Outcome;
use skep_wire::pb::otlp::{AnyValue, KeyValue, LogRecord, Resource, Span, Status};

use self::context::Context;
pub(crate) use self::context::UNRECORDED;
pub use self::exporter::{Exported, Exporter};
use self::guests::GuestTelemetry;
use crate::clock;

/// Traces one node.
#[derive(Debug, Clone)]
pub(crate) struct Tracer {
    exporter: Exporter,
    node: Id<Node>,
    resource: Arc<Resource>,
}

/// Exports one task's requests and logs.
pub(crate) struct TaskTracer {
    exporter: Exporter,
    resource: Arc<Resource>,
}

impl Tracer {
    pub(crate) fn new(exporter: Exporter, node: Id<Node>) -> Self {
        let attributes = [("service.name", "skep".to_owned()), ("host.id", node.to_string())];
        let resource = Arc::new(Resource { attributes: texts(attributes) });
        Self { exporter, node, resource }
    }

    pub(crate) fn task(&self, task: &Assignment) -> TaskTracer {
        let resource = Arc::new(Resource { attributes: texts(self.identity(task)) });
        TaskTracer { exporter: self.exporter.clone(), resource }
    }

    /// The receiver of what the task's components pass to `wasi:otel`.
    pub(crate) fn guest_telemetry(&self, task: &Assignment) -> Arc<dyn skep_runtime::Telemetry> {
        let exporter = self.exporter.clone();
        Arc::new(GuestTelemetry { exporter, task: task.task, identity: self.identity(task) })
    }

    /// The resource attributes of a task.
    fn identity(&self, task: &Assignment) -> [(&'static str, String); 3] {
        [
            ("service.name", task.service_name().to_owned()),
            ("service.instance.id", task.task.to_string()),
            ("host.id", self.node.to_string()),
        ]
    }

    /// Records a finished step of the task's start.
    pub(crate) fn step(&self, task: &Assignment, name: &str, began: Time) {
        self.part_of_start(task, name, (began, clock::now()));
    }

    /// Observes a status report: the start span ends once the task runs or fails to.
    pub(crate) fn reported(&self, task: &Assignment, before: TaskState, status: &TaskStatus) {
        let is_over = before < TaskState::Running && status.state >= TaskState::Running;
        // A locally restarted task was created long ago.
        if !is_over || status.restarts > 0 {
            return;
        }
        self.part_of_start(task, "schedule", (task.created_at, task.status.at));
        let failed = matches!(status.state, TaskState::Failed | TaskState::Rejected);
        let span = Span {
            span_id: start_span(task).to_vec(),
            status: failed.then(|| error(&status.err)),
            attributes: texts([
                ("skep.service.name", task.service_name().to_owned()),
                ("skep.task.name", task.name.clone()),
                ("skep.image", task.grant.image.clone()),
            ]),
            ..start(task, "start", (task.created_at, clock::now()))
        };
        self.exporter.span(&self.resource, span);
    }

    /// Traces a request to a service.
    pub(crate) fn request(
        &self,
        service: &str,
        (method, path): (&Method, &str),
        headers: &mut HeaderMap,
    ) -> Option<Answered> {
        let service = texts([("skep.service.name", service.to_owned())]);
        request((&self.exporter, &self.resource), service, (method, path), headers)
    }

    fn part_of_start(&self, task: &Assignment, name: &str, time: (Time, Time)) {
        let parent_span_id = start_span(task).to_vec();
        self.exporter.span(&self.resource, Span { parent_span_id, ..start(task, name, time) });
    }
}

impl skep_runtime::Tracer for TaskTracer {
    fn begun(&self, method: &Method, path: &str, headers: &mut HeaderMap) -> Option<Answered> {
        request((&self.exporter, &self.resource), Vec::new(), (method, path), headers)
    }
}

impl Output for TaskTracer {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        let stream = match stream {
            OutputStream::Stdout => "stdout",
            OutputStream::Stderr => "stderr",
        };
        let body = match std::str::from_utf8(text) {
            Ok(text) => Value::StringValue(text.to_owned()),
            Err(_) => Value::BytesValue(text.to_vec()),
        };
        let at = clock::now().as_nanos();
        let record = LogRecord {
            time_unix_nano: at,
            observed_time_unix_nano: at,
            body: Some(AnyValue { value: Some(body) }),
            attributes: texts([("log.iostream", stream.to_owned())]),
        };
        self.exporter.line(&self.resource, record);
    }
}

/// Puts a new span in the request's headers, and exports it on the response.
fn request(
    (exporter, resource): (&Exporter, &Arc<Resource>),
    mut attributes: Vec<KeyValue>,
    (method, path): (&Method, &str),
    headers: &mut HeaderMap,
) -> Option<Answered> {
    let parent = Context::of(headers);
    if parent.is_some_and(|parent| !parent.is_recorded()) {
        return None;
    }
    let context = Context::below(parent);
    context.write(headers);
    attributes.extend(texts([
        ("http.request.method", method.to_string()),
        ("url.path", path.to_owned()),
    ]));
    let (exporter, resource, name) = (exporter.clone(), resource.clone(), method.to_string());
    let began = clock::now();
    Some(Box::new(move |status: StatusCode| {
        attributes
            .push(attribute("http.response.status_code", Value::IntValue(status.as_u16().into())));
        let span = Span {
            parent_span_id: parent.map(|parent| parent.span().to_vec()).unwrap_or_default(),
            kind: SpanKind::Server.into(),
            attributes,
            status: status.is_server_error().then(|| error("")),
            ..span(context.trace(), context.span(), &name, (began, clock::now()))
        };
        exporter.span(&resource, span);
    }))
}

/// A span of the trace of a task's start.
fn start(task: &Assignment, name: &str, time: (Time, Time)) -> Span {
    span(task.task.as_u128().to_be_bytes(), context::new_span(), name, time)
}

/// The parent span of a task's start steps, which every exporter can derive.
fn start_span(task: &Assignment) -> [u8; 8] {
    (task.task.as_u128() as u64).max(1).to_be_bytes()
}

fn span(trace: [u8; 16], id: [u8; 8], name: &str, (began, ended): (Time, Time)) -> Span {
    Span {
        trace_id: trace.to_vec(),
        span_id: id.to_vec(),
        name: name.to_owned(),
        kind: SpanKind::Internal.into(),
        start_time_unix_nano: began.as_nanos(),
        // Clocks of managers and nodes differ a little.
        end_time_unix_nano: ended.max(began).as_nanos(),
        ..Span::default()
    }
}

fn error(message: &str) -> Status {
    Status { message: message.to_owned(), code: Outcome::Error.into() }
}

fn texts<const N: usize>(attributes: [(&str, String); N]) -> Vec<KeyValue> {
    attributes.map(|(key, value)| attribute(key, Value::StringValue(value))).into()
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}
