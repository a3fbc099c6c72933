//! `wasmcloud:messaging`: publishing, and requests with replies.
//!
//! Messages go through the task's [backend](backend::Messaging), or to the NATS server that its
//! service names. Version 0.3.0 has `async` functions, and streams as bodies.

pub(crate) mod backend;
#[cfg(feature = "nats")]
pub(crate) mod nats;
#[cfg(feature = "wasi-0-3")]
pub(crate) mod streamed;

use std::sync::Arc;
use std::time::Duration;

use skep_api::messaging::{Message, MessageError, MessageErrorKind as Kind, REPLY_PREFIX};
use skep_api::{excerpt, format_duration};
use skep_runtime_base::Charge;
use tokio::time::timeout;
use wasmtime::Result;
use wasmtime::component::{ComponentType, Lift, Lower};

use self::backend::Messaging;
use super::define::{Blocking, Call, Convention, call};
use super::otel::{Span, Subject};
use super::state::State;
use super::task::Task;
use super::{Definitions, Interface};

pub(super) const INTERFACES: &[Interface] = &[
    ("wasmcloud:messaging/types@0.2.0", |_| Ok(())),
    ("wasmcloud:messaging/consumer@0.2.0", define),
    #[cfg(feature = "wasi-0-3")]
    ("wasmcloud:messaging/types@0.3.0", |_| Ok(())),
    #[cfg(feature = "wasi-0-3")]
    ("wasmcloud:messaging/consumer@0.3.0", streamed::define),
];

/// Whether this build has the client of NATS servers.
pub const HAS_NATS: bool = cfg!(feature = "nats");
/// The memory of a call besides its body.
const CALL_COST: usize = 4 << 10;

/// A message in version 0.2.0.
#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(crate) struct BrokerMessage {
    pub(crate) subject: String,
    pub(crate) body: Vec<u8>,
    #[component(name = "reply-to")]
    pub(crate) reply_to: Option<String>,
}

/// A guest's message, before it is sent.
struct Outgoing {
    task: Arc<Task>,
    message: Message,
    span: Span,
}

fn define(to: &mut Definitions<'_>) -> Result<()> {
    Blocking::define(to, "publish", publish)?;
    Blocking::define(to, "request", request)
}

fn publish(state: &mut State, (message,): (BrokerMessage,)) -> Call<Result<(), String>> {
    let mut outgoing = Outgoing::new(state, "publish", message.subject, message.reply_to);
    outgoing.message.body = message.body;
    call(async move { outgoing.publish().await.map_err(|error| error.text) })
}

fn request(
    state: &mut State,
    (subject, body, timeout_ms): (String, Vec<u8>, u32),
) -> Call<Result<BrokerMessage, String>> {
    let mut outgoing = Outgoing::new(state, "request", subject, None);
    outgoing.message.body = body;
    call(async move {
        let reply = outgoing.request(timeout_ms).await.map_err(|error| error.text)?;
        Ok(BrokerMessage { subject: reply.subject, body: reply.body, reply_to: reply.reply_to })
    })
}

impl Outgoing {
    /// A message without a body, in the trace of the guest's current request. Opens the call's span.
    fn new(state: &State, operation: &str, subject: String, reply_to: Option<String>) -> Self {
        // The conventions leave out a temporary destination.
        let destination = if subject.starts_with(REPLY_PREFIX) { "" } else { &subject };
        let span = state.span(Subject::Send, system(state.task()), operation, destination);
        #[cfg(feature = "nats")]
        let span = nats::with_server(span, state.task());
        let own = span.traceparent();
        let parent = own.as_ref().and_then(|it| it.to_str().ok()).unwrap_or(state.client.parent());
        let mut message = Message { subject, reply_to, ..Message::default() };
        message.set_trace(parent, state.client.outer_trace().1);
        Self { task: state.task().clone(), message, span }
    }

    async fn publish(self) -> Result<(), MessageError> {
        let Self { task, message, span } = self;
        let published = async {
            let _charge = admit(&task, &message)?;
            #[cfg(feature = "nats")]
            if nats::is_used(&task) {
                return Box::pin(nats::link(&task)).await?.publish(&message).await;
            }
            backend(&task)?.publish(message).await
        };
        span.end(published.await)
    }

    async fn request(self, timeout_ms: u32) -> Result<Message, MessageError> {
        let Self { task, message, span } = self;
        let (limit, subject) =
            (Duration::from_millis(timeout_ms.into()), excerpt(&message.subject));
        let timed_out = || {
            let limit = format_duration(limit);
            Kind::Timeout.with(format!("timed out: no reply on `{subject}` within {limit}"))
        };
        let reply = async {
            let _charge = admit(&task, &message)?;
            #[cfg(feature = "nats")]
            if nats::is_used(&task) {
                // Connecting has its own limit. A short timeout would cancel every attempt.
                let link = Box::pin(nats::link(&task)).await?;
                return timeout(limit, link.request(message)).await.map_err(|_| timed_out())?;
            }
            timeout(limit, backend(&task)?.request(message)).await.map_err(|_| timed_out())?
        };
        span.end(reply.await)
    }
}

/// What carries the task's messages, for their spans.
pub(crate) fn system(task: &Task) -> &'static str {
    let has_server = task.grant.messaging.as_ref().is_some_and(|it| it.settings.server.is_some());
    if has_server { "nats" } else { "skep" }
}

/// Checks a message, and charges it while it is sent.
fn admit(task: &Task, message: &Message) -> Result<Charge, MessageError> {
    message.check().and_then(|()| charge(task, message.body.len()))
}

fn backend(task: &Task) -> Result<Arc<dyn Messaging>, MessageError> {
    task.messaging.clone().ok_or_else(|| Kind::Unavailable.with("the task is not part of a swarm"))
}

/// Counts a body that the host holds against the task's memory limit.
fn charge(task: &Task, bytes: usize) -> Result<Charge, MessageError> {
    task.memory.charge((bytes + CALL_COST) as u64).map_err(|_| {
        let limit = task.memory.limit();
        Kind::Full.with(format!("the message exceeds the task's memory limit of {limit}"))
    })
}
