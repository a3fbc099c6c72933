//! What nodes upload and report.
//!
//! A node chooses no name, order or date, and can only add objects.
//!
//! | a node may upload | if |
//! |---|---|
//! | a snapshot of a store | it holds the store, and has not uploaded too many in the last minute |
//! | a log | it holds the store, and uploaded its newest snapshot for its current owner and every earlier log |
//! | a volume | `volumes` allows it |

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use skep_api::{Bytes, CollectMap, Error, ErrorKind, Id, Node, Result, StoreRecord, Time, excerpt};
use skep_backup::Checksum;
use skep_backup::layout::{self, Owner, Snapshot, Subject};
use skep_manager_core::backup::{BackupSettings, unreported};
use skep_manager_core::{StoreName, View, replication};
use skep_wire::{from_status, pb, to_status};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::{Request, Streaming};

use super::session::{Activity, Confirmation, Session};
use super::{Backups, disabled};
use crate::access;
use crate::logs::node;
use crate::response::{Messages, RpcResult, answer};

/// The uploads of one node: twice what it starts, because cancelled ones take a moment to end.
const NODE_UPLOADS_MAX: usize = 16;
/// Beyond this size, an upload needs one of the slots for large ones, which buffer a whole part.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// The large snapshots that are received at once, and separately the large logs.
const LARGE_MAX: usize = 8;
/// How many of those one node may have, so that it cannot hold up the others.
const NODE_LARGE_MAX: usize = 2;
/// The snapshots of one store from one node in a minute, so that no node can flood the catalog.
/// Growing logs cause at most six. The rest is for restarts, moves and changed settings, after which
/// nothing is backed up until a snapshot is accepted.
const RECENT_SNAPSHOTS_MAX: usize = 60;
/// The size of an object: both databases of the largest store fit.
const OBJECT_MAX: Bytes = Bytes::mib(200 << 10);
/// The time that a node may take for its next message.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// The length of an error that a node reports.
const ERROR_CHARS_MAX: usize = 300;

/// Bounds the memory that uploads take on the leader.
pub(super) struct Slots {
    large: LargeSlots,
    nodes: Mutex<BTreeMap<Id<Node>, Weak<LargeSlots>>>,
}

/// For snapshots, and for logs.
type LargeSlots = [Arc<Semaphore>; 2];

/// An upload that was accepted.
struct Accepted {
    session: Arc<Session>,
    node: Id<Node>,
    header: pb::BackupUpload,
    /// The snapshot that it is, or that it follows.
    snapshot: Snapshot,
    date: Time,
    /// The last request for a backup. The node reads a snapshot's data only after it is accepted.
    request: Time,
    /// Whether it has the files that a restore replaces.
    is_undo: bool,
    /// Each upload of the node holds one reference.
    slots: Arc<LargeSlots>,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self { large: large_slots(LARGE_MAX), nodes: Mutex::default() }
    }

    fn admit(&self, node: Id<Node>) -> Result<Arc<LargeSlots>> {
        let mut nodes = self.nodes.lock();
        nodes.retain(|_, slots| slots.strong_count() > 0);
        let own = nodes.get(&node).and_then(Weak::upgrade);
        let own = own.unwrap_or_else(|| Arc::new(large_slots(NODE_LARGE_MAX)));
        if Arc::strong_count(&own) > NODE_UPLOADS_MAX {
            let message = format!("a node may run {NODE_UPLOADS_MAX} uploads at once");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        nodes.insert(node, Arc::downgrade(&own));
        Ok(own)
    }
}

fn large_slots(count: usize) -> LargeSlots {
    [(); 2].map(|()| Arc::new(Semaphore::new(count)))
}

impl Backups {
    pub(crate) async fn upload_backup(
        &self,
        request: Request<Streaming<pb::BackupUpload>>,
    ) -> RpcResult<Messages<pb::BackupUploaded>> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let mut messages = Box::new(request.into_inner());
        let header = next(&mut messages).await.map_err(|error| to_status(&error))?;
        let accepted = self.accept(node, header).await.map_err(|error| to_status(&error))?;
        let (generation, time_ns) = (accepted.snapshot.generation(), accepted.date.as_nanos());
        let response = pb::BackupUploaded { generation, time_ns };
        let (this, again) = (self.clone(), response.clone());
        let stored = async move {
            let stored = Box::pin(this.receive(accepted, &mut messages)).await;
            stored.map(|()| again).map_err(|error| to_status(&error))
        };
        answer(Ok(stream::iter([Ok(response)]).chain(stream::once(stored)).boxed()))
    }
}

impl Backups {
    async fn accept(&self, node: Id<Node>, header: pb::BackupUpload) -> Result<Accepted> {
        let session = self.session().await.map_err(|error| match error.kind {
            // To a node, that kind means that its generation is void.
            ErrorKind::NotFound => Error { kind: ErrorKind::Unavailable, ..error },
            _ => error,
        })?;
        let slots = session.slots.admit(node)?;
        let (view, date) = (self.view(), self.date());
        let settings = BackupSettings::active(&view).ok_or_else(disabled)?;
        if header.set != session.set {
            return Err(Error::new(ErrorKind::Unavailable, "the backup settings have changed"));
        }
        let is_undo = header.is_undo && !header.volume.is_empty();
        let snapshot = if !header.volume.is_empty() {
            self.begin_volume(&session, settings, (node, &header), is_undo)?
        } else if header.generation.is_empty() {
            let (id, name, owner) = held_store(&session, &view, node, &header.store)?;
            let subject = Subject::Store(name);
            check_rate(session.known.lock().catalog.series(&subject), node, date)?;
            let mut snapshot = session.begin(subject, || self.date());
            (snapshot.owner, snapshot.node, snapshot.store) = (owner, Some(node), Some(id));
            snapshot
        } else if header.sequence == 0 {
            return Err(Error::invalid("the sequence numbers of logs begin with 1"));
        } else {
            continued(
                &session,
                &view,
                node,
                &header.store,
                &header.generation,
                header.sequence - 1,
            )?
        };
        // Only the last log can be repeated. An earlier one is from a clone or a reverted machine.
        if header.sequence < session.known.lock().manifest.position(&snapshot) {
            return Err(Error::not_found("the generation has later logs than this node knows"));
        }
        let date = if header.generation.is_empty() { snapshot.time } else { date };
        // No restore uses the replaced files unasked, so they cover no request.
        let request = if is_undo { Time::ZERO } else { settings.last_flush() };
        Ok(Accepted { session, node, header, snapshot, date, request, is_undo, slots })
    }

    async fn receive(
        &self,
        upload: Accepted,
        messages: &mut Streaming<pb::BackupUpload>,
    ) -> Result<()> {
        let Accepted { session, node, header, snapshot, date, request, is_undo, slots } = upload;
        let is_log = header.volume.is_empty() && !header.generation.is_empty();
        let name = match is_log {
            true => layout::log(&session.set, &header.generation, header.sequence, date),
            false => snapshot.name(&session.set),
        };
        let mut writer = session.target.create(&name)?;
        let mut message = header.clone();
        let mut bytes = 0_u64;
        let mut sum = Checksum::default();
        let mut large = Vec::<OwnedSemaphorePermit>::new();
        loop {
            bytes += message.data.len() as u64;
            if bytes > OBJECT_MAX.0 || message.data.len() > SMALL_BYTES_MAX {
                return Err(Error::invalid(format!(
                    "a backup object has at most {OBJECT_MAX}, in pieces of {SMALL_BYTES_MAX} bytes"
                )));
            }
            if bytes > SMALL_BYTES_MAX as u64 && large.is_empty() {
                for all in [&*slots, &session.slots.large] {
                    large.extend(all[usize::from(is_log)].clone().acquire_owned().await.ok());
                }
            }
            if let Err(error) = writer.write(&message.data).await {
                return target_outcome(&session, Err(error));
            }
            sum.update(&message.data);
            if message.last {
                break;
            }
            message = next(messages).await?;
        }
        if !is_log {
            // A deposed leader's snapshot could hide one that its successor has confirmed.
            self.group.read().await?;
        }
        self.check_again(&session, node, &header, &snapshot)?;
        target_outcome(&session, writer.finish().await)?;
        let has_budget = snapshot.owner.is_some();
        match snapshot.store.filter(|_| is_log) {
            Some(store) => {
                let mut known = session.known.lock();
                known.stores.entry(store).or_default().uploaded = Some(date);
                if let Some(entry) = known.manifest.objects.get_mut(&snapshot.name(&session.set)) {
                    entry.record_log(header.sequence, sum.finish());
                }
            }
            None => session.add(snapshot, sum.finish(), request),
        }
        if has_budget {
            session.budgets_due.notify_one();
        }
        if is_undo {
            // Only the manifest tells this snapshot from a regular one.
            target_outcome(&session, Box::pin(session.save_manifest()).await)?;
        }
        Ok(())
    }

    /// The node may have been removed during the upload, or the store moved or its tenant removed.
    fn check_again(
        &self,
        session: &Session,
        node: Id<Node>,
        header: &pb::BackupUpload,
        snapshot: &Snapshot,
    ) -> Result<()> {
        let view = self.view();
        let settings = BackupSettings::active(&view).filter(|settings| settings.set == session.set);
        settings.ok_or_else(disabled)?;
        match header.volume.as_str() {
            "" => held_store(session, &view, node, &header.store).map(drop),
            _ => session.check_volume(&view, snapshot),
        }
    }

    pub(crate) async fn report(
        &self,
        node: Id<Node>,
        report: pb::CoverageReport,
    ) -> Result<pb::CoverageOrders> {
        let (received, date) = (Instant::now(), self.date());
        let session = &*self.session().await?;
        let pb::CoverageReport { report, covered_ns, inventory, positions } = report;
        let (view, report) = (self.view(), report.unwrap_or_default());
        let settings = BackupSettings::active(&view).ok_or_else(disabled)?;
        let mut orders = pb::BackupOrders::default();
        // No node can confirm a request in advance.
        let request =
            |nanos: u64| Some(Time::from_nanos(nanos)).filter(|it| *it <= settings.last_flush());
        let inventory = inventory.filter(|it| is_recorded(session, &view, node, &report, it));
        let listed = inventory.and_then(|inventory| request(inventory.requested_ns));
        session.known.lock().coverage.inventories.extend(listed.map(|listed| (node, listed)));
        for (index, store) in report.stores.into_iter().enumerate() {
            let Ok((id, ..)) = held_store(session, &view, node, &store.store) else { continue };
            let covered = covered_ns.get(index).copied();
            let position = positions.get(index).copied().unwrap_or(0);
            let newest =
                continued(session, &view, node, &store.store, &store.generation, position).ok();
            let mut known = session.known.lock();
            let progress = known.stores.entry(id).or_default();
            progress.error = printable(&store.error);
            if let Some(newest) = newest {
                let lag = store.pending_ms.map(Duration::from_millis);
                let lag_ns = lag.map_or(0, skep_wire::nanos);
                let as_of = Time::from_nanos(date.as_nanos().saturating_sub(lag_ns));
                progress.confirmed = Some(Confirmation { node, received, lag, as_of });
                known.coverage.confirm(&newest, covered.and_then(request).unwrap_or_default());
            } else if !store.generation.is_empty() {
                orders.void_generations.push(store.generation);
            }
        }
        let due = session.due_volumes(&view, settings, node, date);
        let errors = report.volume_errors.into_iter().filter(|(name, _)| due.contains(name));
        let errors = errors.map(|(name, error)| (name, printable(&error))).collect_map();
        session.known.lock().volume_errors.insert(node, errors);
        orders.due_volumes = due.into_iter().collect();
        Ok(pb::CoverageOrders { orders: Some(orders), inventory_accepted: listed.is_some() })
    }
}

/// Whether the state knows all the data that a node lists, as far as it belongs in a backup.
fn is_recorded(
    session: &Session,
    view: &View,
    node: Id<Node>,
    report: &pb::BackupReport,
    inventory: &pb::BackupInventory,
) -> bool {
    let possible = view.node(node).map(|node| unreported(view, node)).unwrap_or_default();
    let is_known =
        |it: &pb::StoreBackupProgress| held_store(session, view, node, &it.store).is_ok();
    (possible.stores.is_empty() || report.stores.iter().all(is_known))
        && !inventory.volumes.iter().any(|name| possible.volumes.contains(name))
}

fn check_rate(series: &[Snapshot], node: Id<Node>, date: Time) -> Result<()> {
    let is_recent = |snapshot: &&Snapshot| {
        snapshot.time <= date && date.since(snapshot.time) < Duration::from_secs(60)
    };
    let recent = series.iter().rev().take_while(is_recent);
    if recent.filter(|snapshot| snapshot.node == Some(node)).count() < RECENT_SNAPSHOTS_MAX {
        return Ok(());
    }
    let message = format!("a store may have {RECENT_SNAPSHOTS_MAX} snapshots in a minute");
    Err(Error::new(ErrorKind::Unavailable, message))
}

/// Records what the target said. No failure of the target may look like a verdict on the upload.
fn target_outcome(session: &Session, outcome: Result<()>) -> Result<()> {
    let outcome = session.note(Activity::Upload, outcome);
    outcome.map_err(|error| Error { kind: ErrorKind::Unavailable, ..error })
}

/// The ID, name and owner of a store that `node` holds.
pub(super) fn held_store(
    session: &Session,
    view: &View,
    node: Id<Node>,
    id: &str,
) -> Result<(Id<StoreRecord>, String, Owner)> {
    let denied = || access::denied(format!("node {node} does not hold store {}", excerpt(id)));
    let id: Id<StoreRecord> = id.parse().map_err(|_| denied())?;
    let find = |names: &BTreeMap<Id<StoreRecord>, String>| {
        let name = names.get(&id)?;
        Some((name.clone(), *view.get::<StoreRecord>(name).filter(|record| record.id == id)?))
    };
    let mut known = session.known.lock();
    if find(&known.names.1).is_none() && known.names.0 != view.version() {
        let all = view.all::<StoreRecord>().map(|(name, record)| (record.id, name.to_owned()));
        known.names = (view.version(), all.collect_map());
    }
    let (name, record) = find(&known.names.1).ok_or_else(denied)?;
    if view.node(node).is_none() || !replication::holders(view, record).contains(&node) {
        return Err(denied());
    }
    let owner = view.tenant_of_stack(StoreName::parse(&name)?.stack()).map(|it| it.id.clone());
    Ok((id, name, owner))
}

/// The snapshot of `generation`, if `node` may add logs to it and the target got those up to
/// `position`.
fn continued(
    session: &Session,
    view: &View,
    node: Id<Node>,
    store: &str,
    generation: &str,
    position: u64,
) -> Result<Snapshot> {
    let (id, name, owner) = held_store(session, view, node, store)?;
    let newest = session.newest(&Subject::Store(name)).filter(|newest| {
        (newest.store, newest.node) == (Some(id), Some(node))
            && newest.owner == owner
            && newest.generation() == generation
            && position <= session.known.lock().manifest.position(newest)
    });
    newest.ok_or_else(|| Error::not_found("the generation is void; the store needs a new snapshot"))
}

async fn next(messages: &mut Streaming<pb::BackupUpload>) -> Result<pb::BackupUpload> {
    let incomplete = || Error::new(ErrorKind::Unavailable, "the upload is incomplete");
    let message = tokio::time::timeout(SILENCE_MAX, messages.message()).await;
    message.map_err(|_| incomplete())?.map_err(|it| from_status(&it))?.ok_or_else(incomplete)
}

/// A node's text goes to a terminal.
pub(super) fn printable(text: &str) -> String {
    let letters = text.chars().take(ERROR_CHARS_MAX);
    letters.map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_snapshots_stops_only_its_own_node_for_a_minute() {
        let (thief, other) = (Id::from_u128(1), Id::from_u128(2));
        let mut snapshot = Snapshot::new(Subject::Store("a/b".into()), 1, Time::from_secs(100));
        snapshot.node = Some(thief);
        let series = vec![snapshot; RECENT_SNAPSHOTS_MAX];
        let allows = |node, secs| check_rate(&series, node, Time::from_secs(secs)).is_ok();
        assert_eq!([allows(thief, 130), allows(other, 130)], [false, true]);
        assert!(allows(thief, 160) && allows(thief, 50));
    }
}
