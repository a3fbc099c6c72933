//! The task of an external service, which forwards its ports to a server and probes that.
//!
//! It runs no guest code, so it stays in the daemon for a tenant too. It is starting until the server
//! first responds. During an outage, one task after another waits for that and fails.
//!
//! A task's end resets its connections. So a failed probe does not count while the server still sends
//! on a connection from before its last good probe, as an overloaded or draining server does.

mod probe;

use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{
    Assignment, Error, ExternalServer, Id, ServerAddress, Task, WorkloadKind, format_duration,
};
use skep_runtime::{Listener, Outcome, OutputStream, Plan, SandboxStats};
use skep_runtime_base::Pipe;
use skep_worker_core::Usage;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::engine::{Ready, RequestPermit, Running};
use crate::egress::{NodeEgress, TaskEgress};
use crate::mesh::copy_both;

/// How long a task waits for its server, unless the health check has a longer start period.
const START_MAX: Duration = Duration::from_secs(15);
const START_PROBE_EVERY: Duration = Duration::from_millis(500);
/// A client's wait for a connection. The kernel would try for two minutes.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The time for queries in flight at a stop. Pools never close their connections, and must not keep
/// writing to a server that was replaced.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// The pools of many clients connect at once after an outage.
const BACKLOG: usize = 1024;

/// Refuses a server that this node's rules deny, so that the task can go to another node.
pub(super) fn prepare(
    outside: &Arc<NodeEgress>,
    task: &Assignment,
    server: &ExternalServer,
) -> Result<Box<dyn Ready>, Error> {
    for address in &server.addresses {
        if let Some(rule) = outside.denial(address, &task.grant) {
            return Err(Error::invalid(format!("external server {address} is denied: {rule}")));
        }
    }
    Ok(Box::new(Permitted { outside: outside.clone(), task: task.task, server: server.clone() }))
}

struct Permitted {
    outside: Arc<NodeEgress>,
    task: Id<Task>,
    server: ExternalServer,
}

impl Ready for Permitted {
    fn kind(&self) -> WorkloadKind {
        WorkloadKind::Command
    }

    fn start(&self, plan: Plan) -> Result<Arc<dyn Running>, Error> {
        let exit = self.outside.exit_of(self.task);
        let exit = exit.ok_or_else(|| Error::internal("the task has no egress"))?;
        let mut listeners = Vec::new();
        for address in &self.server.addresses {
            for port in &address.ports {
                let opened = plan.network.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, *port)));
                let mut listener = opened.map_err(|error| {
                    Error::internal(format!("cannot open port {port}: {error}"))
                })?;
                listener.set_backlog(BACKLOG);
                listeners.push((listener, address.clone()));
            }
        }
        let (stopping, ended) = (CancellationToken::new(), CancellationToken::new());
        let clients_max = plan.grant.limits.sockets as usize;
        let activity = Arc::<Mutex<Activity>>::default();
        let serving =
            serve(listeners, exit.clone(), activity.clone(), clients_max, stopping.clone());
        let guard = ended.clone().drop_guard();
        let serving = AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(async move {
            let _guard = guard;
            serving.await;
        })));
        let (server, responded) = (self.server.clone(), CancellationToken::new());
        Ok(Arc::new(Forwarder {
            server,
            exit,
            activity,
            plan,
            responded,
            stopping,
            ended,
            serving,
        }))
    }
}

#[derive(Default)]
struct Activity {
    /// The number of good probes.
    passes: u64,
    /// Since the last probe, the server has sent on a connection from before a good one.
    is_serving: bool,
    /// Why the last probe failed, if that did not count.
    notice: String,
}

impl Activity {
    /// `opened` is the number of good probes before that connection.
    fn receive(&mut self, opened: u64, data: &[u8]) {
        self.is_serving |= opened < self.passes && !data.is_empty();
    }

    /// The result of the health check that had this `probe`.
    fn judge(&mut self, probe: Result<(), String>) -> Result<(), String> {
        self.notice.clear();
        match (probe, std::mem::take(&mut self.is_serving)) {
            (Ok(()), _) => self.passes += 1,
            (Err(text), true) => self.notice = format!("{text}; it still serves open connections"),
            (Err(text), false) => return Err(text),
        }
        Ok(())
    }
}

struct Forwarder {
    activity: Arc<Mutex<Activity>>,
    server: ExternalServer,
    exit: Arc<TaskEgress>,
    plan: Plan,
    responded: CancellationToken,
    stopping: CancellationToken,
    ended: CancellationToken,
    serving: AbortOnDropHandle<()>,
}

impl Forwarder {
    async fn probe(&self) -> Result<(), String> {
        let address = self.server.addresses.first().ok_or("it has no address")?;
        let Some(health) = &self.plan.grant.health else { return Ok(()) };
        let exchange = async {
            probe::run(self.server.protocol, self.exit.connect_server(address).await?).await
        };
        // It must end before the health check's own timeout.
        let outcome = timeout(health.timeout - health.timeout / 20, exchange).await;
        outcome.map_err(|_| format!("no response within {}", format_duration(health.timeout)))?
    }

    /// Probes until the server responds, unless the health check is disabled.
    async fn await_server(&self) -> Result<(), String> {
        let Some(health) = &self.plan.grant.health else { return Ok(()) };
        let began = Instant::now();
        loop {
            let Err(reason) = self.probe().await else { return Ok(()) };
            if began.elapsed() >= health.start_period.max(START_MAX) {
                return Err(reason);
            }
            sleep(START_PROBE_EVERY).await;
        }
    }

    /// Logs a failure, and returns its text for the task's status.
    fn report(&self, reason: &str) -> String {
        let text = format!("external server {}: {reason}", self.server);
        self.plan.output.line(OutputStream::Stderr, format!("skep: {text}").as_bytes());
        text
    }
}

#[skep_async_impl::async_impl]
impl Running for Forwarder {
    async fn wait(&self) -> Outcome {
        if let Err(reason) = self.await_server().await {
            return Outcome::Failed(self.report(&reason));
        }
        self.responded.cancel();
        self.ended.cancelled().await;
        Outcome::Stopped
    }

    async fn loaded(&self) {
        self.responded.cancelled().await;
    }

    async fn stop(&self, grace: Duration) -> Outcome {
        self.stopping.cancel();
        if timeout(grace.min(DRAIN_MAX), self.ended.cancelled()).await.is_err() {
            self.serving.abort();
        }
        Outcome::Stopped
    }

    async fn check(&self, _arguments: Vec<String>) -> Result<(), String> {
        let probe = self.probe().await.map_err(|reason| self.report(&reason));
        self.activity.lock().judge(probe)
    }

    fn trigger_notice(&self) -> String {
        self.activity.lock().notice.clone()
    }

    fn enter(&self) -> Option<Box<dyn RequestPermit>> {
        None
    }

    fn usage(&self) -> Usage {
        Usage::default()
    }

    fn stats(&self) -> Option<SandboxStats> {
        Some(SandboxStats::default())
    }
}

/// Forwards connections until the task stops, and then waits for those that are open.
async fn serve(
    mut listeners: Vec<(Listener, ServerAddress)>,
    exit: Arc<TaskEgress>,
    activity: Arc<Mutex<Activity>>,
    clients_max: usize,
    stopping: CancellationToken,
) {
    let mut clients = JoinSet::new();
    loop {
        let next = poll_fn(|cx| {
            for (listener, address) in &mut listeners {
                if let Poll::Ready(Some(connection)) = listener.poll_accept(cx) {
                    connection.pipe.reset_unless_shut_down();
                    return Poll::Ready((connection.pipe, address.clone()));
                }
            }
            Poll::Pending
        });
        let Some((client, address)) = stopping.run_until_cancelled(next).await else { break };
        while clients.try_join_next().is_some() {}
        // One socket stays free for the probe.
        if clients.len() + 1 < clients_max {
            clients.spawn(forward(client, exit.clone(), address, activity.clone()));
        }
    }
    while clients.join_next().await.is_some() {}
}

/// If either side breaks, or the task ends first, both are reset.
async fn forward(
    client: Pipe,
    exit: Arc<TaskEgress>,
    address: ServerAddress,
    activity: Arc<Mutex<Activity>>,
) {
    let opened = activity.lock().passes;
    let observe = move |data: &[u8]| activity.lock().receive(opened, data);
    if let Ok(Ok(server)) = timeout(CONNECT_MAX, exit.connect_server(&address)).await {
        server.reset_unless_shut_down();
        let _ = copy_both(InspectReader::new(server, observe), client).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_probe_counts_unless_an_earlier_connection_is_served() {
        for (opened, data, passes) in [(0, "row", true), (0, "", false), (1, "starting", false)] {
            let mut activity = Activity::default();
            activity.judge(Ok(())).unwrap();
            activity.receive(opened, data.as_bytes());
            assert_eq!(activity.judge(Err("refused".to_owned())).is_ok(), passes, "{data}");
            assert_eq!(activity.notice.contains("refused"), passes);
            assert!(activity.judge(Err("refused".to_owned())).is_err());
        }
    }
}
