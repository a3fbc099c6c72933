//! The rebuild of a swarm whose nodes are lost.
//!
//! The lost nodes are removed at once, so that nothing waits for them. The administrator's client,
//! which alone has the key, then restores their data. Everything that is left to do follows from
//! the records here, so the client can be run again at any point.
//!
//! | pending data | is restored on | until then, its services run |
//! |---|---|---|
//! | a store | the home's successor, or any node that may hold it | nowhere |
//! | a per-node store | the node's successor | on other nodes only |
//! | a volume of a global service | the node's successor | on other nodes only |
//! | another volume | the successor, or a node that suits its service | only in the slots that used another copy |
//!
//! A *successor* is the new node with the lost node's host name, or the one that the administrator
//! names. It inherits the lost node's labels, pins and completed global jobs. If one is named, all of the
//! node's data waits for it. Until then any new node may be named, so "other nodes" are only the
//! other successors and the nodes that already have such data.

mod hold;
mod pins;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Availability, CollectMap, Error, ErrorKind, Id, IdGen, Node, NodeRole, NodeState, OrderBy,
    Result, StorageGrant, StoreHome, StoreRecord, TaskState, excerpt, map_of,
};

pub(crate) use self::hold::Hold;
use super::coverage::may_run_on;
use super::global_jobs;
use super::volumes::{chosen_volumes, is_mounted_by};
use crate::query::mounts::{Mounts, may_name_after_a_node};
use crate::query::tenancy::allowed::allows_node;
use crate::state::{Change, Key, LostNode, LostVolume, Object, Rebuild, View, is_global};
use crate::write::stores::StoreName;
use crate::write::volumes::edit::Edit;
use crate::write::volumes::moves;

const KEY: &str = "swarm";

/// What the client asks of [`advance`].
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The new nodes that replace lost ones with other host names.
    pub replacements: BTreeMap<String, String>,
    /// The stores, volumes and lost hosts that are not to be restored.
    pub abandon: Vec<String>,
    /// Whether to choose nodes for the volumes. The client may first wait for nodes to join.
    pub place: bool,
    /// Whether to start the services whose data is complete.
    pub release: bool,
}

/// Data that is not restored yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    /// Whether it is a volume or a store.
    pub is_volume: bool,
    /// Its name in the backup.
    pub name: String,
    /// Its name on its new node.
    pub new_name: String,
    /// The node that held it.
    pub lost_node: Id<Node>,
    /// That node's host name, if it is known.
    pub lost_host: String,
    /// Where it is to be restored, if a node suits.
    pub node: Option<Id<Node>>,
}

/// What is left of a rebuild.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// Its record.
    pub rebuild: Rebuild,
    /// The data to restore.
    pub pending: Vec<Pending>,
    /// The host names of the lost nodes that have no successor.
    pub awaited: Vec<String>,
}

/// A copy of the records, which [`advance`] edits.
struct State<'a> {
    view: &'a View,
    rebuild: Rebuild,
    lost: BTreeMap<Id<Node>, LostNode>,
}

/// Removes the lost nodes: all except `own`, or with `keep_workers` the other managers.
pub fn lose_nodes(view: &View, own: Id<Node>, keep_workers: bool) -> Vec<Change> {
    let is_lost =
        |node: &&Node| node.id != own && (!keep_workers || node.role == NodeRole::Manager);
    let lost = map_of(view.nodes().filter(is_lost).map(|node| (node.id, node)));
    let mut changes = Vec::new();
    // A kept member may have writes that no backup has, so the administrator chooses between them.
    let is_kept = |node: Id<Node>| view.node(node).is_some() && !lost.contains_key(&node);
    if !keep_workers || !crate::write::replication::members(view).any(is_kept) {
        changes.extend(crate::write::replication::forget_group(view));
    }
    for node in lost.values() {
        changes.push(view.put_record(&node.id.to_string(), "", &LostNode::new(view, node)));
        changes.extend(moves::forget_copied(view, node.id));
        changes.push(Change::Remove(Key::Node(node.id)));
        changes.extend(view.remove_volume_pages(node.id));
    }
    if let Some(mut authority) = view.authority().cloned() {
        let until = super::credentials::refused_until(view);
        authority.removed.extend(lost.keys().map(|node| (*node, until)));
        changes.push(Change::Update(Object::Authority(authority)));
    }
    changes
}

/// Records a store that is newer than the state as lost, so that only its own services wait for it.
/// It precedes [`start_rebuild`].
pub fn lose_unlisted_store(view: &View, name: &str, ids: &mut IdGen) -> Option<Change> {
    let name = StoreName::parse(name).ok()?;
    let record = StoreRecord { id: ids.next(), home: StoreHome::Node(ids.next()) };
    (name.node().is_none() && name.record(view).is_none())
        .then(|| view.put_record(&name.to_string(), name.stack(), &record))
}

/// Starts the rebuild, once the changes of [`lose_nodes`] are applied.
pub fn start_rebuild(view: &View, source: String) -> Change {
    let (version, abandoned) = (view.version(), BTreeSet::new());
    view.put_record(KEY, "", &Rebuild { source, holding: true, version, abandoned })
}

/// What is left to do; `None` if no rebuild is in progress.
pub fn progress(view: &View) -> Option<Progress> {
    let state = State::load(view)?;
    let awaited = state.lost.values().filter(|lost| lost.successor.is_none());
    let awaited = awaited.map(|lost| lost.hostname.clone()).collect();
    Some(Progress { pending: state.pending(), awaited, rebuild: state.rebuild })
}

/// Finds successors, follows the request, and ends the rebuild if nothing is left to do.
pub fn advance(view: &View, request: &Request) -> Result<Vec<Change>> {
    let Some(mut state) = State::load(view) else { return Ok(Vec::new()) };
    let before = state.lost.clone();
    request.abandon.iter().try_for_each(|name| state.abandon(name))?;
    let mut edit = Edit::new(view);
    for (id, lost) in &before {
        let is_kept =
            |name: &String| state.lost.get(id).is_some_and(|it| it.volumes.contains_key(name));
        lost.volumes.keys().filter(|name| !is_kept(name)).for_each(|name| edit.abandon(name, *id));
    }
    let mut changes = edit.changes();
    changes.extend(state.find_successors(&request.replacements)?);
    if request.place {
        state.place_volumes();
    }
    state.rebuild.holding &= !request.release;
    let replaced = state.lost_stores().filter(|(name, _)| state.is_replaced(name));
    changes.extend(
        replaced.filter_map(|(name, _)| view.remove_record::<StoreRecord>(&name.to_string())),
    );
    changes.extend(state.save());
    Ok(changes)
}

/// The node that a pending volume is to be restored on, and the volume's owner.
pub fn volume_destination(
    view: &View,
    lost: Id<Node>,
    name: &str,
) -> Result<(Id<Node>, StorageGrant)> {
    let volume = view.get::<LostNode>(&lost.to_string()).and_then(|lost| lost.volumes.get(name));
    let placed = volume.and_then(|volume| Some((volume.destination?, volume)));
    let (node, volume) = placed.ok_or_else(|| {
        Error::not_found(format!("volume {} is not waiting to be restored", excerpt(name)))
    })?;
    let mut grant = StorageGrant::default();
    grant.stack.clone_from(&volume.stack);
    let owner = view.tenants().find(|tenant| volume.tenant.as_ref() == Some(&tenant.id));
    grant.tenant = owner.map(|tenant| tenant.storage());
    Ok((node, grant))
}

/// Records that a volume is restored. `id` is its lost node, or the node on which it was awaited and
/// an administrator has restored it separately.
pub fn restored_volume(view: &View, id: Id<Node>, name: &str) -> Option<Vec<Change>> {
    let is_awaited =
        |lost: &LostNode| lost.volumes.get(name).is_some_and(|it| it.destination == Some(id));
    let awaited = view.all::<LostNode>().find(|(_, lost)| is_awaited(lost));
    let id = awaited.and_then(|(key, _)| key.parse().ok()).unwrap_or(id);
    let key = id.to_string();
    let mut lost = view.get::<LostNode>(&key)?.clone();
    let to = lost.volumes.remove(name)?.destination?;
    let mut edit = Edit::new(view);
    edit.follow_node(name, id, to);
    let mut changes = edit.changes();
    changes.push(view.put_record(&key, "", &lost));
    Some(changes)
}

/// Whether a volume of this slot has yet to be restored.
pub(crate) fn awaits_restore(mounts: &Mounts<'_>) -> bool {
    mounts.volumes().iter().any(|volume| {
        let lost = mounts.view.get_by_id::<LostNode>(volume.node);
        lost.is_some_and(|lost| lost.volumes.contains_key(&volume.name))
    })
}

pub(super) fn is_holding(view: &View) -> bool {
    view.get::<Rebuild>(KEY).is_some_and(|rebuild| rebuild.holding)
}

impl LostNode {
    fn new(view: &View, node: &Node) -> Self {
        let volumes = chosen_volumes(view, node).into_iter().map(|it| {
            (it.name, LostVolume { stack: it.stack, tenant: it.tenant, destination: None })
        });
        Self {
            hostname: node.description.hostname.clone(),
            labels: node.spec.labels.clone(),
            was_ready: node.status.state == NodeState::Ready,
            successor: None,
            replacement: None,
            volumes: volumes.collect_map(),
        }
    }

    fn successor_host(&self) -> &str {
        self.replacement.as_deref().unwrap_or(&self.hostname)
    }

    fn awaits_replacement(&self) -> bool {
        self.replacement.is_some() && self.successor.is_none()
    }
}

impl<'a> State<'a> {
    /// Forgets the successors, destinations and tenants that have been removed since.
    fn load(view: &'a View) -> Option<Self> {
        let rebuild = view.get::<Rebuild>(KEY)?.clone();
        let all = view.all::<LostNode>();
        let mut lost = BTreeMap::<Id<Node>, LostNode>::from_iter(
            all.filter_map(|(id, lost)| Some((id.parse().ok()?, lost.clone()))),
        );
        let exists = |node: &Id<Node>| view.node(*node).is_some();
        let is_tenant = |id: &String| view.tenants().any(|tenant| tenant.id == *id);
        for node in lost.values_mut() {
            node.successor = node.successor.filter(exists);
            node.volumes.retain(|_, volume| volume.tenant.as_ref().is_none_or(is_tenant));
            for volume in node.volumes.values_mut() {
                volume.destination = volume.destination.filter(exists);
            }
        }
        Some(Self { view, rebuild, lost })
    }

    /// The changes that store this state, or that remove it if the rebuild is complete.
    fn save(&self) -> Vec<Change> {
        let view = self.view;
        let is_awaited = |(id, lost): (&Id<Node>, &LostNode)| {
            lost.successor.is_none()
                && (!lost.labels.is_empty()
                    || global_jobs::any_completed(view, *id)
                    || pins::any_on(view, *id))
        };
        let is_complete =
            !self.rebuild.holding && self.pending().is_empty() && !self.lost.iter().any(is_awaited);
        let mut changes = Vec::new();
        for (key, stored) in view.all::<LostNode>() {
            let id = key.parse::<Id<Node>>().ok().filter(|_| !is_complete);
            match id.and_then(|id| self.lost.get(&id)) {
                None => changes.extend(view.remove_record::<LostNode>(key)),
                Some(lost) if lost != stored => changes.push(view.put_record(key, "", lost)),
                Some(_) => {}
            }
        }
        if is_complete {
            changes.extend(view.remove_record::<Rebuild>(KEY));
        } else if view.get::<Rebuild>(KEY) != Some(&self.rebuild) {
            changes.push(view.put_record(KEY, "", &self.rebuild));
        }
        changes
    }

    /// The stores that have been without a home since the rebuild began.
    fn lost_stores(&self) -> impl Iterator<Item = (StoreName, StoreRecord)> {
        StoreName::all(self.view).filter(|(name, record)| {
            let key = name.to_string();
            let meta = self.view.record_meta::<StoreRecord>(&key);
            self.view.is_home_removed(record.home)
                && meta.is_some_and(|meta| meta.version <= self.rebuild.version)
                && name.node().is_none_or(|node| self.lost.contains_key(&node))
                && !self.rebuild.abandoned.contains(&key)
        })
    }

    fn pending_stores(&self) -> impl Iterator<Item = (StoreName, StoreRecord)> {
        self.lost_stores().filter(|(name, _)| !self.is_replaced(name))
    }

    /// Whether this is a per-node store that exists on its node's successor.
    fn is_replaced(&self, name: &StoreName) -> bool {
        let successor = name.node().and_then(|node| self.lost.get(&node)?.successor);
        successor.is_some_and(|node| name.on(node).find(self.view).is_ok())
    }

    fn pending(&self) -> Vec<Pending> {
        let stores = self.pending_stores().filter_map(|(name, record)| {
            let lost_node = record.home.node()?;
            let lost = self.lost.get(&lost_node);
            let node = self.store_destination(&name, lost.and_then(|lost| lost.successor));
            let node = node.filter(|_| !lost.is_some_and(LostNode::awaits_replacement));
            let renamed = node.filter(|_| name.node().is_some()).map(|node| name.on(node));
            Some(Pending {
                is_volume: false,
                name: name.to_string(),
                new_name: renamed.as_ref().unwrap_or(&name).to_string(),
                lost_node,
                lost_host: lost.map(|lost| lost.hostname.clone()).unwrap_or_default(),
                node,
            })
        });
        let volumes = self.lost.iter().flat_map(|(id, lost)| {
            lost.volumes.iter().map(move |(name, volume)| Pending {
                is_volume: true,
                name: name.clone(),
                new_name: name.clone(),
                lost_node: *id,
                lost_host: lost.hostname.clone(),
                node: volume.destination,
            })
        });
        stores.chain(volumes).collect()
    }

    fn store_destination(&self, name: &StoreName, successor: Option<Id<Node>>) -> Option<Id<Node>> {
        let tenant = self.view.tenant_of_stack(name.stack());
        let suitable = self.view.nodes().filter(|node| {
            is_ready(node)
                && tenant.is_none_or(|tenant| allows_node(tenant, node))
                && (name.node().is_none() || Some(node.id) == successor)
        });
        let best = suitable.max_by_key(|node| {
            (Some(node.id) == successor, is_active(node), node.role == NodeRole::Manager)
        });
        best.map(|node| node.id)
    }

    fn is_successor(&self, node: Id<Node>) -> bool {
        self.lost.values().any(|lost| lost.successor == Some(node))
    }

    /// Returns the changes that give the new successors their labels, pins and completed jobs.
    fn find_successors(&mut self, named: &BTreeMap<String, String>) -> Result<Vec<Change>> {
        let view = self.view;
        let is_lost = |host: &String| self.lost.values().any(|lost| lost.hostname == *host);
        if let Some(unknown) = named.keys().find(|host| !is_lost(host)) {
            return Err(Error::not_found(format!("no lost node is named {}", excerpt(unknown))));
        }
        for lost in self.lost.values_mut().filter(|lost| lost.successor.is_none()) {
            if let Some(host) = named.get(&lost.hostname) {
                lost.replacement = (*host != lost.hostname).then(|| host.clone());
            }
        }
        let mut order = Vec::from_iter(self.lost.clone());
        order.retain(|(_, lost)| lost.successor.is_none());
        order.order_by_key(|(_, lost)| (lost.replacement.is_none(), !lost.was_ready));
        let mut changes = Vec::new();
        for (id, lost) in order {
            let host = lost.successor_host();
            let Some(node) = view.nodes().find(|node| {
                node.description.hostname == host && is_ready(node) && !self.is_successor(node.id)
            }) else {
                continue;
            };
            if lost.replacement.is_some()
                && let Err(error) = self.check_unused(id, &lost, node)
            {
                // A remembered name must not block the request that corrects it.
                if named.contains_key(&lost.hostname) {
                    return Err(error);
                }
                continue;
            }
            let mut next = node.clone();
            next.spec.labels = lost.labels.clone();
            next.spec.labels.extend(node.spec.labels.clone());
            if next != *node {
                changes.push(Change::Update(Object::Node(next)));
            }
            changes.extend(global_jobs::inherit(view, id, node.id));
            changes.extend(pins::inherit(view, id, node.id));
            self.lost.insert(id, LostNode { successor: Some(node.id), ..lost });
        }
        Ok(changes)
    }

    /// Refuses a successor whose tasks have created data of the same name, or may do so at any time.
    fn check_unused(&self, id: Id<Node>, lost: &LostNode, node: &Node) -> Result<()> {
        let view = self.view;
        let started = view.tasks_on(node.id).filter(|task| {
            task.status.state > TaskState::Pending && !task.status.state.is_terminal()
        });
        let started = BTreeSet::from_iter(started.map(|task| task.service));
        let stores = self.lost_stores().filter(|(name, _)| name.node() == Some(id));
        let store = stores.map(|(name, _)| name.on(node.id)).find(|name| {
            name.record(view).is_some() || name.services(view).any(|it| started.contains(&it.id))
        });
        let running = started.iter().filter_map(|service| view.service(*service));
        let volume = lost.volumes.iter().find(|(name, volume)| {
            (holds(view, node, name) || running.clone().any(|it| is_mounted_by(view, it, name)))
                && volume.destination != Some(node.id)
        });
        let taken = match (store, volume) {
            (Some(store), _) => format!("store {}", store.display(self.view)),
            (None, Some((name, _))) => format!("volume {name}"),
            (None, None) => return Ok(()),
        };
        let (new, old) = (&node.description.hostname, &lost.hostname);
        let message = format!("node {new} cannot replace {old}: it already uses its own {taken}");
        Err(Error::new(ErrorKind::FailedPrecondition, message)
            .hint("drain the node, remove that data and try again, or name another node"))
    }

    fn place_volumes(&mut self) {
        let mut unplaced = Vec::new();
        for (id, lost) in self.lost.iter().filter(|(_, lost)| !lost.awaits_replacement()) {
            let names = lost.volumes.iter().filter(|(_, volume)| volume.destination.is_none());
            unplaced.extend(names.map(|(name, _)| (lost.successor, *id, name.clone())));
        }
        // Successors first, so that no other copy takes their place, and unused copies last.
        unplaced.sort_by_cached_key(|(successor, id, name)| {
            let is_used = self.view.volume(name, *id).is_some_and(|it| !it.slots.is_empty());
            (successor.is_none(), !is_used)
        });
        for (successor, id, name) in unplaced {
            let is_free = |node: &&Node| {
                let mut copies = self.lost.values().filter_map(|lost| lost.volumes.get(&name));
                is_ready(node)
                    && !holds(self.view, node, &name)
                    && copies.all(|copy| copy.destination != Some(node.id))
            };
            let is_wanted = |node: &&Node| match successor {
                Some(successor) => node.id == successor,
                None => self.suits(&name, node),
            };
            let destination = self.view.nodes().filter(is_free).find(is_wanted).map(|node| node.id);
            // Tasks were kept off the successor, so if it holds the volume, its disk has survived.
            let successor = successor.and_then(|node| self.view.node(node));
            let has_survived = successor.is_some_and(|node| holds(self.view, node, &name));
            let Some(lost) = self.lost.get_mut(&id) else { continue };
            if has_survived {
                lost.volumes.remove(&name);
            } else if let Some(volume) = lost.volumes.get_mut(&name) {
                volume.destination = destination;
            }
        }
    }

    /// Whether a task that mounts the volume could move to `node`, or no service mounts it.
    fn suits(&self, volume: &str, node: &Node) -> bool {
        let view = self.view;
        let mut users = view.services().filter(|it| is_mounted_by(view, it, volume)).peekable();
        let is_per_node = || view.services().any(|it| may_name_after_a_node(&it.spec, volume));
        is_active(node)
            && ((users.peek().is_none() && !is_per_node())
                || users.any(|it| !is_global(it) && may_run_on(view, it, node)))
    }

    fn abandon(&mut self, name: &str) -> Result<()> {
        if self.rebuild.abandoned.contains(name) {
            return Ok(());
        }
        let before = (self.rebuild.clone(), self.lost.clone());
        let host = |node: Id<Node>| self.lost.get(&node).map(|lost| lost.hostname.as_str());
        let stores = self.lost_stores().filter(|(store, _)| {
            let shown =
                store.node().and_then(host).map(|host| format!("{}@{host}", store.shared()));
            store.to_string() == name || shown.as_deref() == Some(name)
        });
        let stores = Vec::from_iter(stores.map(|(store, _)| store.to_string()));
        self.rebuild.abandoned.extend(stores);
        self.lost.retain(|_, lost| lost.hostname != name);
        for lost in self.lost.values_mut() {
            let host = &lost.hostname;
            lost.volumes.retain(|volume, _| volume != name && format!("{volume}@{host}") != name);
        }
        if before.0 == self.rebuild && before.1 == self.lost {
            let message = format!("nothing named {} is waiting to be restored", excerpt(name));
            return Err(Error::not_found(message).hint("`skep backup status` lists what is"));
        }
        self.rebuild.abandoned.insert(name.to_owned());
        Ok(())
    }
}

fn holds(view: &View, node: &Node, volume: &str) -> bool {
    view.holds_volume(volume, node.id)
}

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready
}

fn is_active(node: &Node) -> bool {
    node.spec.availability == Availability::Active
}
