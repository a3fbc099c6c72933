//! Routes task logs from the swarm's nodes to readers. Nodes' volumes, usage and mutual
//! reachability are requested in the same way.
//!
//! Managers need not reach nodes: each node fetches its subscriptions (`Broker.Subscribe`) and
//! publishes to them. Nothing is stored here; gRPC flow control lets a slow reader throttle its
//! publishers.

mod broker;
mod profiles;
mod retained;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, Stream};
use skep_api::{Error, ErrorKind, Id, LogGrant, Node, Result, ServiceSpec};
use skep_manager_core::{Key, View};
use skep_wire::pb::{self, LogSource};
use skep_wire::to_status;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use self::broker::{Broker, Publisher, Reading, Scope};
use crate::access;
use crate::load::Queue;
use crate::raft::Group;
use crate::response::{Messages, RpcResult, answer};
use crate::store_jobs::StoreJobs;

/// The log services for readers and publishing nodes. Cheap to clone.
#[derive(Clone)]
pub struct Logs(Arc<Inner>);

struct Inner {
    group: Arc<Group>,
    broker: Broker,
    store_jobs: StoreJobs,
    stop: CancellationToken,
}

impl Logs {
    pub(crate) fn new(group: Arc<Group>, stop: CancellationToken) -> Self {
        let (broker, store_jobs) = Default::default();
        Self(Arc::new(Inner { group, broker, store_jobs, stop }))
    }

    /// The store jobs that nodes receive through their subscriptions.
    pub(crate) fn store_jobs(&self) -> StoreJobs {
        self.0.store_jobs.clone()
    }

    /// The open subscriptions.
    pub(crate) fn readings(&self) -> Queue {
        self.0.broker.readings()
    }

    /// Subscribes to the part of a request that its caller may read.
    fn open(
        &self,
        request: Request<pb::LogsRequest>,
        scope: Scope,
    ) -> Result<Messages<pb::LogsMessage>> {
        let reader = self.0.group.reader();
        let (view, caller) = (reader.view(), request.extensions().get());
        let stack = access::stack_of(&view, reader.expiry_time(), caller);
        let opened = stack.and_then(|stack| {
            stack.as_ref().map_or(Ok(()), |stack| is_of(&view, stack, request.get_ref()))?;
            match (scope.source, &request.get_ref().tasks[..]) {
                (LogSource::Profile, [task]) => profiles::check(&view, task)?,
                _ => is_kept(&view, request.get_ref())?,
            }
            let tenant = stack.as_ref().and_then(|stack| view.tenant_of_stack(stack));
            Ok((self.0.broker.open_for(&view, tenant, request.into_inner(), scope)?, stack))
        });
        opened.map(|(opened, stack)| {
            let (inner, messages) = (self.0.clone(), reading(self.0.clone(), opened));
            let part = move |mut message: pb::LogsMessage| {
                if let Some(stack) = &stack {
                    retain_stack_usage(&inner.group.reader().view(), stack, &mut message.usage);
                }
                message
            };
            messages.map(move |message| message.map(&part)).boxed()
        })
    }
}

/// The node that calls.
pub(crate) fn node<T>(request: &Request<T>) -> Result<Id<Node>> {
    crate::dispatcher::peer(request).map(|peer| peer.node)
}

fn incomplete(view: &View, node: Id<Node>, reason: &str) -> String {
    let name =
        view.node(node).map_or_else(|| node.to_string(), |it| it.description.hostname.clone());
    format!("incomplete log stream: node {name}: {reason}")
}

/// Denies a stack's credentials the logs of other stacks.
fn is_of(view: &View, stack: &str, request: &pb::LogsRequest) -> Result<()> {
    let services = request.services.iter().map(|id| id.parse().map(Key::Service));
    let tasks = request.tasks.iter().map(|id| id.parse().map(Key::Task));
    let is_own = |key: &Key| view.stack_of(*key).is_some_and(|of| view.is_in_scope(stack, of));
    let mut named = services.chain(tasks).map(|key| key.ok().filter(is_own));
    let wants_nodes = request.volumes || request.ways;
    if !wants_nodes && request.usage() != pb::UsageOf::UsageNone {
        // The result is filtered.
        return Ok(());
    }
    // A request without a selection covers all logs.
    let names_some = !request.services.is_empty() || !request.tasks.is_empty();
    match names_some && !wants_nodes && named.all(|key| key.is_some()) {
        true => Ok(()),
        false => Err(Error::not_found(format!("no such task or service in the stack {stack}"))),
    }
}

/// Filters node usage to one stack's tasks, which is all that its users may see.
fn retain_stack_usage(view: &View, stack: &str, usage: &mut [pb::NodeUsage]) {
    let is_own = |key: Option<Key>| {
        key.and_then(|key| view.stack_of(key)).is_some_and(|of| view.is_in_scope(stack, of))
    };
    let is_service = |id: &str| is_own(id.parse().ok().map(Key::Service));
    for node in usage {
        node.services.retain(|of| is_service(&of.service));
        node.tenants.retain(|id, _| view.tenant_of_stack(stack).is_some_and(|own| own.id == *id));
        node.tasks.retain(|of| is_own(of.task.parse().ok().map(Key::Task)));
        node.calls.retain(|calls| is_service(&calls.from) && is_service(&calls.to));
        node.usage = Some(node.services.iter().filter_map(|of| of.usage).sum());
    }
}

/// Refuses, in Docker's words, to read logs that are not stored.
fn is_kept(view: &View, request: &pb::LogsRequest) -> Result<()> {
    let services = request.services.iter();
    let services = services.filter_map(|id| Some(&view.service(id.parse().ok()?)?.spec));
    let tasks = request.tasks.iter();
    let tasks = tasks.filter_map(|id| view.spec_of(view.task(id.parse().ok()?)?));
    let goes_nowhere = |spec: &Arc<ServiceSpec>| {
        let driver = spec.task.log_driver.as_ref();
        driver.is_some_and(|driver| driver.resolve() == Ok(LogGrant::Nowhere))
    };
    let mut named = services.chain(tasks).map(goes_nowhere).peekable();
    match named.peek().is_some() && named.all(|goes_nowhere| goes_nowhere) {
        true => {
            let text = "configured logging driver does not support reading";
            Err(Error::new(ErrorKind::Unimplemented, text)
                .hint("the log driver is `none`, so task output is discarded"))
        }
        false => Ok(()),
    }
}

/// A reader's stream: lines as they arrive, and warnings about lost nodes.
fn reading(inner: Arc<Inner>, reading: Reading) -> impl Stream<Item = Item> + Send {
    let moved = inner.group.reader().watch();
    stream::unfold((inner, reading, moved), |(inner, mut reading, mut moved)| async move {
        loop {
            let view = moved.borrow_and_update().view.clone();
            if let Some(warnings) = inner.broker.review(&reading, &view) {
                let message = pb::LogsMessage { warnings, ..Default::default() };
                return Some((Ok(message), (inner, reading, moved)));
            }
            tokio::select! {
                () = inner.stop.cancelled() => return None,
                message = reading.lines.recv() => {
                    return message.map(|message| (Ok(message), (inner, reading, moved)));
                }
                _ = moved.changed() => {}
            }
        }
    })
}

type Item = std::result::Result<pb::LogsMessage, Status>;

/// A node's subscriptions, level-triggered.
fn wanted(
    inner: Arc<Inner>,
    node: Id<Node>,
) -> impl Stream<Item = std::result::Result<pb::SubscriptionsMessage, Status>> + Send {
    let moved = (inner.group.reader().watch(), inner.broker.watch());
    let start = (inner, moved, Vec::new());
    stream::try_unfold(start, move |(inner, mut moved, mut announced)| async move {
        loop {
            let view = moved.0.borrow_and_update().view.clone();
            moved.1.mark_unchanged();
            if let Some(message) = inner.broker.news(&view, node, &mut announced) {
                return Ok(Some((message, (inner, moved, announced))));
            }
            drop(view);
            tokio::select! {
                () = inner.stop.cancelled() => {
                    return Err(Status::unavailable("the manager is stopping"));
                }
                // A write matters only to a subscription that this node is not part of yet.
                _ = moved.0.changed(), if inner.broker.readings().length > announced.len() => {}
                _ = moved.1.changed() => {}
            }
        }
    })
}

#[skep_async_impl::async_impl]
impl pb::logs_server::Logs for Logs {
    type ReadStream = Messages<pb::LogsMessage>;

    async fn read(&self, request: Request<pb::LogsRequest>) -> RpcResult<Self::ReadStream> {
        answer(self.open(request, Scope::default()))
    }
}

impl Logs {
    pub(crate) async fn subscribe(
        &self,
        request: Request<pb::SubscribeRequest>,
    ) -> RpcResult<Messages<pb::SubscriptionsMessage>> {
        answer(node(&request).map(|node| {
            let jobs = self.0.store_jobs.offers(node).map(Ok);
            stream::select(wanted(self.0.clone(), node), jobs).boxed()
        }))
    }

    pub(crate) async fn publish(
        &self,
        request: Request<Streaming<pb::PublishRequest>>,
    ) -> RpcResult<pb::PublishResponse> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let mut messages = request.into_inner();
        let mut publishing: Option<Publisher> = None;
        let warning = |reason: &str| incomplete(&self.0.group.reader().view(), node, reason);
        while let Some(message) = messages.message().await.transpose() {
            if let (Err(_), Some(publisher)) = (&message, &publishing) {
                publisher.interrupt(warning("the connection was lost")).await;
            }
            let message = message?;
            let id = message.subscription;
            let publisher = match &mut publishing {
                Some(publisher) => publisher,
                none => {
                    let publisher = self.0.broker.publisher(id, node);
                    none.insert(publisher.map_err(|error| to_status(&error))?)
                }
            };
            let lines = message.lines.into_iter().filter(|line| line.node == node.to_string());
            let volumes = message.volumes.into_iter();
            let volumes = volumes.map(|volume| pb::Volume { node: node.to_string(), ..volume });
            let ways = message.ways.into_iter();
            let ways = ways.map(|way| pb::Way { from: node.to_string(), ..way });
            let usage = message.usage.into_iter();
            let usage = usage.map(|usage| pb::NodeUsage { node: node.to_string(), ..usage });
            let message = pb::LogsMessage {
                lines: lines.collect(),
                volumes: volumes.collect(),
                ways: ways.collect(),
                usage: usage.collect(),
                warnings: message.refusal.as_deref().map(warning).into_iter().collect(),
            };
            // Stop when the reader disconnects.
            if !publisher.send(message).await {
                break;
            }
        }
        Ok(Response::new(pb::PublishResponse {}))
    }
}
