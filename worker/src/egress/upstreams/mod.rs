//! Serves a task's upstreams at `http://NAME/`, on virtual addresses of its own network. Sockets and
//! `wasi:http` therefore reach them alike, and the key never enters a sandbox or a confined process.
//!
//! | the upstream of | is reached with | each request |
//! |---|---|---|
//! | the service | the task's names, egress rules and authorities | is sent at once |
//! | an invitation | the node's resolver and authorities, because a visitor controls the task's | is first counted by the leader |

mod forward;
mod mask;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use skep_api::{Destination, Grant, Id, SecretBytes, Task, TaskState, UpstreamGrant};
use skep_runtime::{
    Connection, Inbox, Listener, Network, NetworkError, Output, OutputStream, Plan, Server,
    ServerConnector, upstream_addresses,
};
use skep_runtime_base::Pipe;
use skep_worker_core::WantedSet;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::{NodeEgress, TaskEgress};

/// The open connections of one task. Each has buffers in the daemon, which no quota counts.
const CONNECTIONS_MAX: usize = 256;
const TENANT_CONNECTIONS_MAX: usize = 32;
const PORT: u16 = 80;

/// The running tasks that have upstreams, or can get some from an invitation.
#[derive(Default)]
pub(crate) struct Registry {
    managers: OnceLock<Channel>,
    tasks: Mutex<BTreeMap<Id<Task>, Weak<TaskUpstreams>>>,
}

struct TaskUpstreams {
    task: Id<Task>,
    connector: ServerConnector,
    /// For the upstreams of an invitation.
    exit: TaskEgress,
    /// In the order of their addresses. A withdrawn one keeps its place, because guests cache addresses.
    entries: Mutex<Vec<(String, Option<Arc<Entry>>)>>,
}

/// An upstream, until its grant or its key changes.
struct Entry {
    grant: UpstreamGrant,
    key: Option<SecretBytes>,
    /// The leader's last refusal, and its time. The lock limits a task to one call at a time.
    refusal: tokio::sync::Mutex<Option<(String, Instant)>>,
}

/// A task's network with its upstreams.
struct WithUpstreams {
    network: Arc<dyn Network>,
    upstreams: Arc<TaskUpstreams>,
    connections: Arc<Semaphore>,
    /// Taken by the first connection to a wrong port.
    log: Mutex<Option<Weak<dyn Output>>>,
}

impl Registry {
    pub(crate) fn set_managers(&self, managers: &Channel) {
        self.managers.get_or_init(|| managers.clone());
    }

    /// Applies new keys and loans to the requests that follow.
    pub(crate) fn update(&self, wanted: &WantedSet) {
        self.tasks
            .lock()
            .retain(|_, task| task.upgrade().inspect(|it| it.update(wanted)).is_some());
    }
}

impl NodeEgress {
    /// Adds its upstreams to the network of a task that is about to run.
    pub(crate) fn with_upstreams(
        self: &Arc<Self>,
        plan: Plan,
        task: Id<Task>,
        wanted: &WantedSet,
    ) -> Plan {
        let limit = match plan.grant.tenant {
            Some(_) => TENANT_CONNECTIONS_MAX,
            None if plan.grant.upstreams.is_empty() => return plan,
            None => CONNECTIONS_MAX,
        };
        let anywhere = Grant { egress: vec![Destination::ANYWHERE], ..Grant::default() };
        let upstreams = Arc::new(TaskUpstreams {
            task,
            connector: ServerConnector::new(&plan, "its server"),
            exit: self.fixed_exit(task, &anywhere),
            entries: Mutex::default(),
        });
        upstreams.update(wanted);
        self.upstreams.tasks.lock().insert(task, Arc::downgrade(&upstreams));
        let connections = Arc::new(Semaphore::new(limit));
        let log = Mutex::new(Some(Arc::downgrade(&plan.output)));
        let network =
            Arc::new(WithUpstreams { network: plan.network, upstreams, connections, log });
        Plan { network, ..plan }
    }
}

impl TaskUpstreams {
    fn update(&self, wanted: &WantedSet) {
        let mut entries = self.entries.lock();
        // A task that stops loses its upstreams and its secrets, but may finish its work.
        if !entries.is_empty()
            && wanted.task(self.task).is_none_or(|it| it.desired > TaskState::Running)
        {
            return;
        }
        let grants = wanted.upstreams(self.task);
        for UpstreamGrant { upstream, .. } in grants {
            if entries.iter().all(|(name, _)| *name != upstream.name) {
                entries.push((upstream.name.clone(), None));
            }
        }
        for (name, entry) in entries.iter_mut() {
            *entry = grants.iter().find(|it| it.upstream.name == *name).map(|grant| {
                let key = grant.key.and_then(|id| wanted.secret(id)).cloned();
                let same = entry.take().filter(|old| old.grant == *grant && old.key == key);
                same.unwrap_or_else(|| {
                    Arc::new(Entry { grant: grant.clone(), key, refusal: None.into() })
                })
            });
        }
    }

    /// The index of the upstream with this address.
    fn index_of(&self, ip: IpAddr) -> Option<usize> {
        upstream_addresses().take(self.entries.lock().len()).position(|address| address == ip)
    }
}

#[skep_async_impl::async_impl]
impl Network for WithUpstreams {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        let wanted = name.strip_suffix('.').unwrap_or(name);
        let index =
            self.upstreams.entries.lock().iter().position(|it| it.0.eq_ignore_ascii_case(wanted));
        match index.and_then(|index| upstream_addresses().nth(index)) {
            Some(address) => Ok(vec![address]),
            None => self.network.resolve(name).await,
        }
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        let Some(index) = self.upstreams.index_of(to.ip()) else {
            return self.network.connect(to).await;
        };
        if to.port() != PORT {
            if let Some(log) = self.log.lock().take().and_then(|log| log.upgrade()) {
                let (name, port) = (self.upstreams.entries.lock()[index].0.clone(), to.port());
                let line = format!("skep: upstream {name} has no port {port}; use http://{name}/");
                log.line(OutputStream::Stderr, line.as_bytes());
            }
            return Err(NetworkError::ConnectionRefused);
        }
        let permit = self.connections.clone().try_acquire_owned();
        let (near, far) = Pipe::pair();
        far.keep(permit.map_err(|_| NetworkError::LimitReached)?);
        tokio::spawn(skep_api::boxed(forward::serve(self.upstreams.clone(), index, far)));
        Ok(Connection { pipe: near, local: (Ipv4Addr::LOCALHOST, PORT).into(), peer: to })
    }

    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        match self.upstreams.index_of(to.ip()) {
            Some(_) => self.connect(to).await.map(Server::Connection),
            None => self.network.request_to(to).await,
        }
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        self.network.listen(at)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        self.network.receive_at(at)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError> {
        self.network.send(from, to, data)
    }
}
