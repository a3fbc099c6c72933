//! The typed items of a node's assignments.
//!
//! Managers compute these items and workers act on them. In between, the codec (`codec/`) converts
//! them to and from [`AssignmentItem`](crate::AssignmentItem), which every release can read.
//!
//! A worker decodes each item once, and caches the bytes that it received. If an item does not
//! decode, its previous version stays in force.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{
    Assignment, AssignmentsKind, Config, GrantExtension, Id, NameTable, Network, Node,
    NodeExtension, PeerNode, PortRoute, Protocol, RouteBackend, RouteCertificate, Secret,
    SecretBytes, Service, ServiceRoutes, StoreTable, Task, Tombstones,
};

/// One item of a node's assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A task to run or to stop.
    Task(Box<Assignment>),
    /// The rest of a task's grant. Without this item, the default applies.
    Grant(Id<Task>, Arc<GrantExtension>),
    /// The content of a secret that a task on the node uses.
    Secret(Id<Secret>, SecretBytes),
    /// The content of a config that a task on the node uses.
    Config(Id<Config>, Arc<Vec<u8>>),
    /// The names of a network.
    Names(NameTable),
    /// A published port.
    Port(PortRoute),
    /// The address of another node.
    Peer(PeerNode),
    /// The settings of the node as a whole. Without this item, the default applies.
    Node(Arc<NodeExtension>),
    /// The routes of a service.
    Routes(Arc<ServiceRoutes>),
    /// The tasks behind the routes of a service.
    Backend(Arc<RouteBackend>),
    /// The stores that the node uses or hosts.
    Stores(Arc<StoreTable>),
    /// The removed tenants, whose data the node must delete.
    Tombstones(Arc<Tombstones>),
    /// The route certificates of one [shard](RouteCertificate::shard).
    Certificates(usize, Arc<[RouteCertificate]>),
}

/// Identifies an [`Item`] across its versions. Each variant names the item of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemKey {
    Task(Id<Task>),
    Grant(Id<Task>),
    Secret(Id<Secret>),
    Config(Id<Config>),
    Names(Id<Network>),
    Port(Protocol, u16),
    Peer(Id<Node>),
    Node,
    Routes(Id<Service>),
    Backend(Id<Service>),
    Stores,
    Tombstones,
    Certificates(usize),
}

/// A decoded message of the assignments stream.
#[derive(Debug)]
pub struct ItemUpdate {
    /// Whether the message replaces all earlier items.
    pub kind: AssignmentsKind,
    /// The new and changed items.
    pub set: Vec<Item>,
    /// The removed items.
    pub remove: Vec<ItemKey>,
}

impl Item {
    /// Groups certificates into one item per shard.
    pub fn certificates(all: impl IntoIterator<Item = RouteCertificate>) -> Vec<Self> {
        let mut shards = BTreeMap::<usize, Vec<_>>::new();
        for certificate in all {
            shards.entry(RouteCertificate::shard(&certificate.host)).or_default().push(certificate);
        }
        shards.into_iter().map(|(shard, list)| Self::Certificates(shard, list.into())).collect()
    }

    /// The item's key.
    pub fn key(&self) -> ItemKey {
        match self {
            Self::Task(task) => ItemKey::Task(task.task),
            Self::Grant(task, _) => ItemKey::Grant(*task),
            Self::Secret(id, _) => ItemKey::Secret(*id),
            Self::Config(id, _) => ItemKey::Config(*id),
            Self::Names(table) => ItemKey::Names(table.network),
            Self::Port(route) => ItemKey::Port(route.protocol, route.published),
            Self::Peer(peer) => ItemKey::Peer(peer.node),
            Self::Node(_) => ItemKey::Node,
            Self::Routes(routes) => ItemKey::Routes(routes.service),
            Self::Backend(backend) => ItemKey::Backend(backend.service()),
            Self::Stores(_) => ItemKey::Stores,
            Self::Tombstones(_) => ItemKey::Tombstones,
            Self::Certificates(shard, _) => ItemKey::Certificates(*shard),
        }
    }
}
