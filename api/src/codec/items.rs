//! Encodes and decodes single assignment items.
//!
//! An item that Skep 0.1.0 lacks is an *extension*. It travels as JSON in a config or secret item
//! whose ID no user's object can have, which older workers accept and never read.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::routes::EncodedRoutes;
use crate::{
    AssignmentItem, AssignmentKey, Config, Error, GrantExtension, Id, Item, ItemKey, NodeExtension,
    Result, RouteBackend, RouteCertificate, Secret, SecretBytes, Service, ServiceRoutes,
    StoreTable, Task, Tombstones,
};

/// The lower halves of the IDs of route items. Generated IDs have the top bit of that half clear.
const ROUTES_TAG: u64 = u64::from_be_bytes(*b"\xffroutes\0");
const BACKEND_TAG: u64 = u64::from_be_bytes(*b"\xffbackend");
const FIRST_SHARD_ID: u128 = u128::from_be_bytes(*b"\0\0\0certificates\0");

impl Item {
    /// Whether [`Self::encode`] has to serialise the item, because Skep 0.1.0 lacks its kind.
    pub fn is_extension(&self) -> bool {
        let key = self.key();
        key != ItemKey::from_plain(key.encode())
    }

    /// The form in which the item is sent and cached.
    pub fn encode(self) -> AssignmentItem {
        match self {
            Self::Task(task) => AssignmentItem::Task(task),
            Self::Secret(id, content) => AssignmentItem::Secret(id, content),
            Self::Config(id, content) => AssignmentItem::Config(id, content),
            Self::Names(table) => AssignmentItem::Names(table),
            Self::Port(route) => AssignmentItem::Port(route),
            Self::Peer(peer) => AssignmentItem::Peer(peer),
            Self::Grant(task, extension) => config(GrantExtension::id(task), &*extension),
            Self::Node(extension) => config(NodeExtension::ID, &*extension),
            Self::Routes(routes) => routes.to_item(),
            Self::Backend(backend) => backend.to_item(),
            Self::Stores(table) => config(StoreTable::ID, &*table),
            Self::Tombstones(tombstones) => config(Tombstones::ID, &*tombstones),
            Self::Certificates(shard, certificates) => {
                // A buffer that grew would leave copies of the keys in freed memory.
                let room = certificates.iter().map(|one| one.pem.0.len() * 9 / 8 + 1024);
                let mut json = Vec::with_capacity(room.sum());
                serde_json::to_writer(&mut json, &*certificates).expect("there are no maps");
                AssignmentItem::Secret(RouteCertificate::shard_id(shard), SecretBytes::new(json))
            }
        }
    }

    /// The inverse of [`Self::encode`]. `tasks` are those of the node.
    pub(super) fn decode(encoded: AssignmentItem, tasks: &BTreeSet<Id<Task>>) -> Result<Self> {
        Ok(match encoded {
            AssignmentItem::Task(task) => Self::Task(task),
            AssignmentItem::Names(table) => Self::Names(table),
            AssignmentItem::Port(route) => Self::Port(route),
            AssignmentItem::Peer(peer) => Self::Peer(peer),
            AssignmentItem::Config(id, content) => decode_config(id, content, tasks)?,
            AssignmentItem::Secret(id, content) => match certificate_shard(id) {
                None => Self::Secret(id, content),
                Some(shard) => {
                    // The parser's error could quote a key.
                    let list = serde_json::from_slice::<Vec<_>>(content.expose())
                        .map_err(|_| Error::internal("invalid route certificates"))?;
                    Self::Certificates(shard, list.into())
                }
            },
        })
    }
}

impl ItemKey {
    /// The key of the encoded item.
    pub fn encode(self) -> AssignmentKey {
        match self {
            Self::Task(id) => AssignmentKey::Task(id),
            Self::Secret(id) => AssignmentKey::Secret(id),
            Self::Config(id) => AssignmentKey::Config(id),
            Self::Names(id) => AssignmentKey::Names(id),
            Self::Port(protocol, port) => AssignmentKey::Port(protocol, port),
            Self::Peer(id) => AssignmentKey::Peer(id),
            Self::Grant(task) => AssignmentKey::Config(GrantExtension::id(task)),
            Self::Node => AssignmentKey::Config(NodeExtension::ID),
            Self::Routes(service) => AssignmentKey::Config(ServiceRoutes::id(service)),
            Self::Backend(service) => AssignmentKey::Config(RouteBackend::id(service)),
            Self::Stores => AssignmentKey::Config(StoreTable::ID),
            Self::Tombstones => AssignmentKey::Config(Tombstones::ID),
            Self::Certificates(shard) => AssignmentKey::Secret(RouteCertificate::shard_id(shard)),
        }
    }

    /// The key of an item that is not an extension.
    pub(super) fn from_plain(key: AssignmentKey) -> Self {
        match key {
            AssignmentKey::Task(id) => Self::Task(id),
            AssignmentKey::Secret(id) => Self::Secret(id),
            AssignmentKey::Config(id) => Self::Config(id),
            AssignmentKey::Names(id) => Self::Names(id),
            AssignmentKey::Port(protocol, port) => Self::Port(protocol, port),
            AssignmentKey::Peer(id) => Self::Peer(id),
        }
    }
}

impl AssignmentItem {
    /// The keys of the config items in `items` that carry extensions. Unlike a user's config, an
    /// extension changes under its ID.
    pub fn extension_keys(items: &[Self]) -> BTreeSet<AssignmentKey> {
        let ids = items.iter().filter_map(|item| match item {
            Self::Task(task) => Some(GrantExtension::id(task.task)),
            Self::Config(id, _) => Some(*id).filter(|id| is_reserved(*id)),
            _ => None,
        });
        ids.map(AssignmentKey::Config).collect()
    }
}

impl GrantExtension {
    /// The id of the config item that carries the extension of `task`.
    pub fn id(task: Id<Task>) -> Id<Config> {
        Id::from_u128(task.as_u128())
    }

    /// The item that carries this extension. The default extension needs none.
    pub fn to_item(&self, task: Id<Task>) -> Option<AssignmentItem> {
        (*self != Self::default()).then(|| config(Self::id(task), self))
    }

    /// Decodes the content of an item made by [`Self::to_item`].
    pub fn decode(content: &[u8]) -> Result<Self> {
        parse("grant extension", content)
    }
}

impl NodeExtension {
    /// The id of the config item that carries it.
    pub const ID: Id<Config> = Id::from_u128(u128::from_be_bytes(*b"\0\0node extension"));

    /// The item that carries this extension. The default extension needs none.
    pub fn to_item(&self) -> Option<AssignmentItem> {
        (*self != Self::default()).then(|| config(Self::ID, self))
    }

    /// Decodes the content of an item made by [`Self::to_item`].
    pub fn decode(content: &[u8]) -> Result<Self> {
        parse("node extension", content)
    }
}

impl ServiceRoutes {
    /// The ids of all such items.
    pub const IDS: RangeInclusive<Id<Config>> = tagged_ids(ROUTES_TAG);

    /// The id of the item for `service`.
    pub fn id(service: Id<Service>) -> Id<Config> {
        tagged_id(service, ROUTES_TAG)
    }

    /// The item that carries this as JSON.
    pub fn to_item(&self) -> AssignmentItem {
        config(Self::id(self.service), &EncodedRoutes::from(self.clone()))
    }
}

impl RouteBackend {
    /// The ids of all such items.
    pub const IDS: RangeInclusive<Id<Config>> = tagged_ids(BACKEND_TAG);

    /// The id of the item for `service`.
    pub fn id(service: Id<Service>) -> Id<Config> {
        tagged_id(service, BACKEND_TAG)
    }

    /// The item that carries this as JSON.
    pub fn to_item(&self) -> AssignmentItem {
        config(Self::id(self.service()), self)
    }
}

impl StoreTable {
    /// The id of the config item that carries the table as JSON.
    pub const ID: Id<Config> = Id::from_u128(u128::from_be_bytes(*b"\0\0\0\0\0store table"));
}

impl Tombstones {
    /// The id of the config item that carries the record's JSON to nodes.
    pub const ID: Id<Config> = Id::from_u128(u128::from_be_bytes(*b"\0\0\0\0\0\0tombstones"));
}

impl RouteCertificate {
    /// Nodes receive the certificates as JSON arrays in this many secret items. One item would be
    /// sent again for each renewal, and an item per host would lock a memory page for each.
    pub const SHARDS: usize = 64;

    /// The shard that carries the certificate of `host`. Managers and workers must agree on it.
    pub fn shard(host: &str) -> usize {
        host.bytes().fold(0, |sum, byte| (sum * 37 + usize::from(byte)) % Self::SHARDS)
    }

    /// The id of the secret item that carries a shard.
    pub fn shard_id(shard: usize) -> Id<Secret> {
        Id::from_u128(FIRST_SHARD_ID + shard as u128)
    }
}

/// The inverse of [`RouteCertificate::shard_id`].
pub(super) fn certificate_shard(id: Id<Secret>) -> Option<usize> {
    let shard = usize::try_from(id.as_u128().checked_sub(FIRST_SHARD_ID)?).ok()?;
    (shard < RouteCertificate::SHARDS).then_some(shard)
}

fn is_reserved(id: Id<Config>) -> bool {
    [NodeExtension::ID, StoreTable::ID, Tombstones::ID].contains(&id)
        || ServiceRoutes::IDS.contains(&id)
        || RouteBackend::IDS.contains(&id)
}

fn decode_config(
    id: Id<Config>,
    content: Arc<Vec<u8>>,
    tasks: &BTreeSet<Id<Task>>,
) -> Result<Item> {
    let task = Id::from_u128(id.as_u128());
    Ok(if id == NodeExtension::ID {
        Item::Node(Arc::new(NodeExtension::decode(&content)?))
    } else if id == StoreTable::ID {
        Item::Stores(Arc::new(parse("store table", &content)?))
    } else if id == Tombstones::ID {
        Item::Tombstones(Arc::new(parse("list of removed tenants", &content)?))
    } else if ServiceRoutes::IDS.contains(&id) {
        Item::Routes(Arc::new(parse::<EncodedRoutes>("routes", &content)?.into()))
    } else if RouteBackend::IDS.contains(&id) {
        Item::Backend(Arc::new(parse("route backend", &content)?))
    } else if tasks.contains(&task) {
        Item::Grant(task, Arc::new(GrantExtension::decode(&content)?))
    } else {
        Item::Config(id, content)
    })
}

fn config(id: Id<Config>, value: &impl Serialize) -> AssignmentItem {
    let json = serde_json::to_vec(value).expect("all map keys are strings");
    AssignmentItem::Config(id, Arc::new(json))
}

fn parse<T: DeserializeOwned>(kind: &str, json: &[u8]) -> Result<T> {
    serde_json::from_slice(json)
        .map_err(|error| Error::internal(format!("invalid {kind}: {error}")))
}

/// IDs sort by their lower half first, so the IDs with one tag form a range.
const fn tagged_ids(tag: u64) -> RangeInclusive<Id<Config>> {
    Id::from_u128(tag as u128)..=Id::from_u128((u128::MAX << 64) | tag as u128)
}

fn tagged_id(service: Id<Service>, tag: u64) -> Id<Config> {
    let folded = service.as_u128() ^ (service.as_u128() >> 64);
    Id::from_u128((folded << 64) | u128::from(tag))
}
