//! An agent that holds a real node's streams, runs nothing, and reports every task as it is desired.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use prost::Message;
use prost::encoding::decode_varint;
use rustls::ClientConfig;
use skep_api::{AssignmentItem, IdGen, PortRoute};
use skep_wire::{SecretOpener, Unpacker, pb};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::grpc::{Connection, Responses};

/// The wire value of SHUTDOWN, the last state that an agent reports.
const SHUTDOWN: u32 = 640;
/// The protobuf keys of `AssignmentsMessage.set` and `.packed`, and of an item's `task` and `port`.
const SET: u64 = 2 << 3 | 2;
const PACKED: u64 = 7 << 3 | 2;
const TASK: u8 = 1 << 3 | 2;
const PORT: u8 = 5 << 3 | 2;

/// What an agent has received.
#[derive(Debug, Clone, Default)]
pub struct Received {
    /// The manager of its session, once the first assignments have arrived.
    pub manager: Option<SocketAddr>,
    /// The size of all its assignment messages.
    pub bytes: usize,
    /// When the published port's table last changed.
    pub routed_at: Option<Instant>,
    /// That table, if the agent decodes it.
    pub route: Option<PortRoute>,
}

/// One simulated node.
pub struct Agent {
    /// The seed of its random choices.
    pub index: usize,
    /// Its certificate and the swarm's root.
    pub tls: Arc<ClientConfig>,
    /// What it tells managers about itself.
    pub registration: pb::SessionRequest,
    /// Whether it decodes shared tables, which real nodes do on their own CPUs.
    pub decodes: bool,
    /// Where it publishes what it has received.
    pub received: watch::Sender<Received>,
}

impl Agent {
    /// Connects to the first manager, and after a failure to a random one.
    pub fn spawn(self, runtime: &Runtime, managers: Vec<SocketAddr>) {
        runtime.spawn(self.run(managers));
    }

    async fn run(self, managers: Vec<SocketAddr>) {
        let mut random = IdGen::from_u64(self.index as u64);
        let (mut first, jitter) = (0, watch::Sender::new(0));
        loop {
            for manager in managers.iter().cycle().skip(first).take(managers.len()) {
                if let Ok(connection) = Connection::open(*manager, self.tls.clone()).await {
                    // Like a real agent, it retries whatever the error.
                    let _ = Box::pin(self.session(*manager, &connection, &jitter)).await;
                    break;
                }
            }
            self.received.send_modify(|received| received.manager = None);
            first = random.below(managers.len() as u64) as usize;
            let delay = Duration::from_nanos(random.below(*jitter.borrow() + 1));
            tokio::time::sleep(Duration::from_millis(100) + delay).await;
        }
    }

    async fn session(
        &self,
        manager: SocketAddr,
        connection: &Connection,
        jitter: &watch::Sender<u64>,
    ) -> Result<()> {
        let mut session = connection.stream("Dispatcher/Session", &self.registration).await?;
        let first = pb::SessionMessage::decode(&session.next().await?[..])?;
        jitter.send_replace(first.reconnect_jitter_ns);
        let _logs = connection.stream("Broker/Subscribe", &()).await?;
        tokio::select! {
            ended = follow_jitter(session, jitter) => ended,
            ended = beat(connection, &first.session_id) => ended,
            ended = self.obey(manager, connection, &first.session_id) => ended,
        }
    }

    async fn obey(&self, manager: SocketAddr, connection: &Connection, id: &str) -> Result<()> {
        let request =
            pb::AssignRequest { session_id: id.to_owned(), secrets_key: SecretOpener::new().1 };
        let mut messages = connection.stream("Dispatcher/Assign", &request).await?;
        let mut unpacker = Unpacker::default();
        loop {
            let message = messages.next().await?;
            let mut received = self.received.borrow().clone();
            let reports = scan(&message, &mut received)?;
            if self.decodes {
                for item in unpacker.read(Message::decode(&message[..])?)?.set {
                    if let AssignmentItem::Port(route) = item {
                        received.route = Some(route);
                    }
                }
            }
            self.received.send_replace(Received { manager: Some(manager), ..received });
            if !reports.is_empty() {
                let request = pb::UpdateTaskStatusRequest { session_id: id.to_owned(), reports };
                connection.call::<()>("Dispatcher/UpdateTaskStatus", &request).await?;
            }
        }
    }
}

async fn follow_jitter(mut session: Responses, jitter: &watch::Sender<u64>) -> Result<()> {
    loop {
        let message = pb::SessionMessage::decode(&session.next().await?[..])?;
        jitter.send_replace(message.reconnect_jitter_ns);
    }
}

async fn beat(connection: &Connection, session: &str) -> Result<()> {
    let mut request = pb::HeartbeatRequest { session_id: session.to_owned(), ..Default::default() };
    loop {
        request.clock = std::time::UNIX_EPOCH.elapsed()?.as_nanos().try_into()?;
        let next: pb::HeartbeatResponse = connection.call("Dispatcher/Heartbeat", &request).await?;
        tokio::time::sleep(Duration::from_nanos(next.period_ns)).await;
    }
}

/// Counts a message and returns the reports that it calls for. Decodes only its tasks.
fn scan(mut message: &[u8], received: &mut Received) -> Result<Vec<pb::TaskReport>> {
    received.bytes += message.len();
    let mut reports = Vec::new();
    while !message.is_empty() {
        let (key, length) = (decode_varint(&mut message)?, decode_varint(&mut message)?);
        let length = if key & 7 == 2 { length as usize } else { 0 };
        let field = message.split_off(..length).context("a truncated field")?;
        match (key, field) {
            (PACKED, _) | (SET, [PORT, ..]) => received.routed_at = Some(Instant::now()),
            (SET, [TASK, task @ ..]) => {
                let task = pb::Assignment::decode_length_delimited(task)?;
                let state = task.desired.min(SHUTDOWN);
                let status = Some(pb::TaskStatus { state, ..Default::default() });
                if task.status.is_some_and(|known| known.state < state) {
                    reports.push(pb::TaskReport { task: task.task, status, ..Default::default() });
                }
            }
            _ => {}
        }
    }
    Ok(reports)
}
