//! Groups of managers in one process, with real databases and with links that can be cut, slowed
//! and healed.

mod changes;
mod faults;
mod forwarding;
mod network;
mod timeouts;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{
    ClusterSpec, Error, ErrorKind, Id, Meta, Node, NodeDescription, NodeRole, NodeSpec, NodeStatus,
    Result, SecretBytes, Workload,
};
use skep_manager_core::{Change, Object};
use skep_wire::pb::control_client::ControlClient;
use skep_wire::{from_status, pb};
use tempfile::TempDir;
use tonic::transport::Channel;

use self::network::{Switchboard, USER};
use crate::{Genesis, Manager, ManagerConfig, ResolveImage, ResolvedImage};

/// A generous limit for anything that must happen, because the machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);

struct NoImages;

#[tonic::async_trait]
impl ResolveImage for NoImages {
    async fn resolve(&self, image: &str, _: Option<&SecretBytes>) -> Result<ResolvedImage> {
        Err(Error::no_such_image(image))
    }

    fn known(&self, _: &str) -> Option<Workload> {
        None
    }

    fn loaded(&self, _: &str) -> Option<(String, skep_api::ImageInfo)> {
        None
    }
}

/// One manager, which may be down.
struct One {
    node: Id<Node>,
    dir: TempDir,
    manager: Option<Manager>,
}

/// A swarm of managers 1, 2, 3 and so on.
struct Swarm {
    links: Switchboard,
    ones: BTreeMap<u8, One>,
}

fn node(n: u8) -> Id<Node> {
    Id::from_u128(u128::from(n) + 100)
}

impl Swarm {
    /// A swarm of `managers`.
    async fn of(managers: u8) -> Self {
        Self::with(managers, ClusterSpec::default()).await
    }

    async fn with(managers: u8, cluster: ClusterSpec) -> Self {
        let links = Switchboard::default();
        let dir = tempfile::tempdir().expect("a directory");
        let addr = addr(1);
        let genesis = Genesis { cluster, advertise_addr: addr, ..Genesis::default() };
        let config = config(&links, dir.path(), 1);
        let manager = Manager::bootstrap(config, genesis).await.expect("founded");
        links.set_cluster(manager.view().cluster().expect("a cluster").id);
        links.plug(1, node(1), manager.router());
        let one = One { node: node(1), dir, manager: Some(manager) };
        let mut swarm = Self { links, ones: BTreeMap::from([(1, one)]) };
        for n in 2..=managers {
            swarm.introduce(n).await;
            swarm.join(n, 1).await.expect("joined");
        }
        swarm
    }

    /// Puts a node into the store, as a join with a manager's token does.
    async fn introduce(&self, n: u8) {
        let joined = Node {
            id: node(n),
            meta: Meta::default(),
            spec: NodeSpec { role: NodeRole::Manager, ..NodeSpec::default() },
            description: NodeDescription { hostname: format!("n{n}"), ..Default::default() },
            status: NodeStatus::default(),
            role: NodeRole::Manager,
            seat: None,
        };
        let change = Change::Create(Object::Node(joined));
        self.leader().await.group.propose(vec![change]).await.expect("introduced");
    }

    /// Joins a manager with a new directory through another manager.
    async fn join(&mut self, n: u8, by: u8) -> Result<()> {
        let dir = tempfile::tempdir().expect("a directory");
        let config = config(&self.links, dir.path(), n);
        let links = self.links.clone();
        let serve = |router| links.plug(n, node(n), router);
        let manager = Manager::join(config, &addr(n), &addr(by), serve).await?;
        self.ones.insert(n, One { node: node(n), dir, manager: Some(manager) });
        Ok(())
    }

    fn up(&self) -> impl Iterator<Item = (u8, &Manager)> {
        self.ones.iter().filter_map(|(n, one)| Some((*n, one.manager.as_ref()?)))
    }

    fn one(&self, n: u8) -> &Manager {
        self.ones[&n].manager.as_ref().expect("it is up")
    }

    /// Removes a manager without notice, as a crash does.
    async fn kill(&mut self, n: u8) {
        self.links.unplug(n);
        let manager = self.ones.get_mut(&n).expect("known").manager.take().expect("it is up");
        manager.shutdown().await;
    }

    async fn start(&mut self, n: u8) {
        let one = self.ones.get_mut(&n).expect("known");
        let config = config(&self.links, one.dir.path(), n);
        let manager = Manager::open(config).await.expect("opens");
        self.links.plug(n, one.node, manager.router());
        one.manager = Some(manager);
    }

    /// Waits for a leader that all running managers follow.
    async fn leader_number(&self) -> u8 {
        let numbers: Vec<u8> = self.up().map(|(n, _)| n).collect();
        self.leader_among(&numbers).await
    }

    /// Waits for a leader that all these managers follow.
    async fn leader_among(&self, numbers: &[u8]) -> u8 {
        let found = || {
            let leads = |n: &&u8| self.one(**n).leads();
            let leader = numbers.iter().find(leads)?;
            let id = self.one(*leader).raft_id();
            let follow = numbers.iter().all(|n| {
                let leadership = self.one(*n).group.leadership();
                leadership.leader.is_some_and(|leader| leader.id == id)
            });
            follow.then_some(*leader)
        };
        let leader = std::sync::OnceLock::new();
        wait_for("leader that all follow", || found().map(|n| leader.set(n)).is_some()).await;
        *leader.get().expect("it was found")
    }

    async fn leader(&self) -> &Manager {
        self.one(self.leader_number().await)
    }

    /// A user of a manager's socket.
    fn control(&self, n: u8) -> ControlClient<Channel> {
        ControlClient::new(self.links.channel(USER, &addr(n)))
    }

    /// Writes something through a manager.
    async fn write(&self, n: u8, name: &str) -> Result<()> {
        let data = name.as_bytes().to_vec();
        let spec = pb::ConfigSpec { name: name.to_owned(), data, ..Default::default() };
        let created = self.control(n).create_config(spec).await;
        created.map(drop).map_err(|status| from_status(&status))
    }

    /// Retries a write until it is acknowledged. An attempt with an unknown outcome may have
    /// committed.
    async fn write_surely(&self, n: u8, name: &str) {
        let work = async {
            loop {
                match self.write(n, name).await {
                    Ok(()) => return,
                    Err(error) if error.kind == ErrorKind::AlreadyExists => return,
                    Err(error) if error.kind == ErrorKind::InvalidArgument => panic!("{error}"),
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        tokio::time::timeout(LIMIT, work).await.unwrap_or_else(|_| panic!("{name} is not written"));
    }

    /// Waits until a manager's store has all of these.
    async fn wait_to_have(&self, n: u8, names: &[String]) {
        let manager = self.one(n);
        let has = || {
            let view = manager.view();
            names.iter().all(|name| view.configs().any(|config| config.spec.name == *name))
        };
        wait_for(&format!("copy of the store on {n}"), has).await;
    }

    async fn stop(self) {
        for (n, one) in self.ones {
            self.links.unplug(n);
            if let Some(manager) = one.manager {
                manager.shutdown().await;
            }
        }
    }
}

fn addr(n: u8) -> String {
    format!("192.0.2.{n}:2377")
}

fn config(links: &Switchboard, dir: &Path, n: u8) -> ManagerConfig {
    ManagerConfig {
        dir: dir.to_owned(),
        node: node(n),
        store: crate::tests::store(dir),
        images: Arc::new(NoImages),
        dial: Arc::new(links.dial(n)),
        unlock_key: None,
    }
}

async fn wait_for(what: &str, is: impl Fn() -> bool) {
    let wait = async {
        while !is() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait).await.unwrap_or_else(|_| panic!("no {what}"));
}
