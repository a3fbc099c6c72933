//! Records branches, administrators' decisions about them, and the results of restore checks.
//! `skep_data_core::lineage` has the rules, and `skep_backup::lineage` the stored form.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Error, ErrorKind, Id, Mode, MountKind, Node, NodeState, Result, StoreHome, StoreRecord, excerpt,
};
use skep_backup::layout::{Owner, Snapshot, Subject};
use skep_backup::lineage::{
    self, Branch, Cause, Fork, Head, Origin, Point, Provenance, Relation, parts,
};
use skep_manager_core::backup::chosen_volumes;
use skep_manager_core::{StoreName, View, replication};
use skep_wire::pb;

use super::Backups;
use super::coverage::live_subjects;
use super::session::{Known, Session};
use super::uploads::{held_store, printable};

/// The size of an empty volume's backup in releases up to 0.4.0, with room for its metadata.
const EMPTY_BYTES_MAX: u64 = 4096;
/// The faults that a status describes. Its items show all.
const DESCRIBED_MAX: usize = 60;

/// What nodes have declared to this leader.
#[derive(Default)]
pub(super) struct Declared {
    /// For the next snapshot from each node.
    pub(super) pending: BTreeMap<(Subject, Option<Id<Node>>), Provenance>,
    /// Why stores cannot be uploaded.
    pub(super) damaged: BTreeMap<Id<StoreRecord>, String>,
}

/// What is wrong with the data of one store or volume, or with its backup.
pub(super) struct Fault {
    pub(super) subject: Subject,
    /// For the list of problems. It names no file, because those are users' data.
    pub(super) summary: String,
    /// For administrators, with the fix.
    warning: String,
    /// Whether the subject's node has yet to upload it.
    pub(super) awaits_node: bool,
}

/// A store or volume as the swarm's state has it.
struct Data {
    subject: Subject,
    store: Option<Id<StoreRecord>>,
    owner: Owner,
    provenance: Provenance,
}

impl Backups {
    /// Decides whether a node's next backup continues the newest one.
    pub(crate) async fn declare(
        &self,
        node: Id<Node>,
        request: pb::OriginDeclaration,
    ) -> Result<pb::OriginVerdict> {
        let session = self.session().await?;
        // A deposed leader does not know the newest backup.
        self.group.read().await?;
        if request.set != session.set {
            return Err(Error::new(ErrorKind::Unavailable, "the backup settings have changed"));
        }
        let origin: Origin = serde_json::from_slice(&request.origin)
            .map_err(|error| Error::invalid(format!("invalid origin of a backup: {error}")))?;
        let (view, mut verdict) = (self.view(), pb::OriginVerdict::default());
        let mut data = Data::of(&session, &view, node, &request)?;
        data.provenance.is_tracked = origin != Origin::Untracked;
        let found = {
            let mut known = session.known.lock();
            if let Some(store) = data.store {
                known.declared.damaged.remove(&store);
                if !request.damage.is_empty() {
                    known.declared.damaged.insert(store, printable(&request.damage));
                    return Ok(verdict);
                }
            }
            let key = (data.subject.clone(), Some(node));
            known.declared.pending.insert(key, data.provenance.clone());
            let bases = known.bases(&data.subject, &data.owner);
            verdict.bases = bases.into_iter().map(Snapshot::generation).collect();
            data.head(&view, &known, &session.set)
        };
        let Some((snapshot, head)) = found else { return Ok(verdict) };
        let fork = Fork::new(snapshot.clone(), &data.subject);
        if let Some(cause) = head.branch(origin) {
            tracing::warn!(subject = ?data.subject, ?cause, "a backup starts a branch");
            session.mark(fork.opening(&session.set, cause)).await?;
            // The branch needs a snapshot of its own, even if its content is the same.
            session.known.lock().renewing.insert(data.subject, snapshot.ordinal);
            verdict.branches = true;
        } else if head.relation == Relation::OtherNode {
            // No further node takes the place of this one.
            session.accept(&fork).await?;
        } else if head.relation == Relation::Same {
            (verdict.generation, verdict.sequence) = (snapshot.generation(), head.point.sequence);
            let mut known = session.known.lock();
            if let Some(entry) = known.manifest.objects.get_mut(&snapshot.name(&session.set)) {
                let (noted, now) = (&mut entry.lineage, data.provenance);
                (noted.created, noted.group, noted.host) = (now.created, now.group, now.host);
                noted.is_tracked |= matches!(origin, Origin::After(_));
            }
        }
        Ok(verdict)
    }

    /// Makes the present data of a store or volume the one that its history continues with.
    pub(crate) async fn accept_branch(&self, request: pb::AcceptBranchRequest) -> Result<()> {
        let (session, view) = (self.session().await?, self.view());
        let is_named = |subject: &Subject| names(&view, subject).contains(&request.name);
        let open = open_branches(&session.known.lock(), &session.set);
        let mut forks = Vec::from_iter(open.into_iter().map(|it| it.0));
        forks.retain(|fork| is_named(&fork.successor()));
        if forks.is_empty() && !request.restored {
            let message = format!("{} has no branch to accept", excerpt(&request.name));
            return Err(Error::not_found(message).hint("`skep backup status` names each branch"));
        }
        let live = live_subjects(&view);
        let is_early = |fork: &Fork| {
            let (known, subject) = (session.known.lock(), fork.successor());
            let newest = known.catalog.newest(&subject, None).map_or(0, |it| it.ordinal);
            live.contains(&subject)
                && !Branch::new(fork.predecessor.ordinal, None).can_be_accepted(newest)
        };
        if !request.restored && forks.iter().any(is_early) {
            let message = format!("the present data of {} has no backup yet", request.name);
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("run `skep backup now` first"));
        }
        // A restored store may not have declared its origin yet.
        for (name, record) in view.all::<StoreRecord>().filter(|_| request.restored) {
            let data = Data::of_store(&view, name, *record, record.home)?;
            if is_named(&data.subject) {
                let head = data.head(&view, &session.known.lock(), &session.set);
                let head =
                    head.filter(|it| !matches!(it.1.relation, Relation::Same | Relation::Placed));
                forks.extend(head.map(|it| Fork::new(it.0, &data.subject)));
            }
        }
        for fork in forks {
            session.accept(&fork).await?;
        }
        Ok(())
    }

    /// Records which snapshots a client could restore.
    pub(crate) async fn record_proofs(&self, proofs: BTreeMap<String, bool>) -> Result<()> {
        let (session, date) = (self.session().await?, self.date());
        for (name, is_restored) in proofs {
            let Some(snapshot) = Snapshot::parse(&session.set, &name) else { continue };
            let known = &mut *session.known.lock();
            if snapshot.subject == Subject::State && is_restored {
                known.manifest.lineage.state_proven = Some(date);
            } else if let Some(entry) = known.manifest.objects.get_mut(&name) {
                entry.lineage.proven = is_restored.then_some(date).or(entry.lineage.proven);
                entry.lineage.has_failed = !is_restored;
            }
        }
        Box::pin(session.save_manifest()).await
    }

    /// What the status adds to each of its items.
    pub(crate) fn lineage(&self) -> pb::LineageStatus {
        let mut status = pb::LineageStatus::default();
        let Some((_, Ok(session))) = self.opened.borrow().clone() else { return status };
        let (view, known) = (self.view(), session.known.lock());
        let open = open_branches(&known, &session.set);
        for subject in live_subjects(&view) {
            let series = known.catalog.series(&subject).iter();
            let noted = Vec::from_iter(series.filter_map(|it| known.manifest.entry(it)));
            let mut proven = noted.iter().filter_map(|it| it.lineage.proven).max();
            let (kind, name, node) = parts(&subject);
            let (mut item, mut is_damaged) = (pb::LineageItem::default(), false);
            (item.kind, item.name) = (kind.to_owned(), name.to_owned());
            item.node_name = node.map(|node| host(&view, node)).unwrap_or_default();
            if let Subject::Store(name) = &subject {
                item.name = StoreName::parse(name).map_or(item.name, |it| it.display(&view));
                let record = view.get::<StoreRecord>(name);
                is_damaged = record.is_some_and(|it| known.declared.damaged.contains_key(&it.id));
            } else if subject == Subject::State {
                proven = known.manifest.lineage.state_proven;
            }
            let own = open.iter().filter(|it| it.0.successor() == subject);
            let has_failed = noted.last().is_some_and(|it| it.lineage.has_failed);
            item.flaws = known.flaws(&subject).map_or(0, |flaws| flaws.count);
            let branches = Vec::from_iter(own.map(|it| it.2));
            let fault = lineage::fault(is_damaged, &branches, has_failed, item.flaws > 0);
            item.fault = fault.unwrap_or_default().to_owned();
            item.proven_ns = proven.map(|time| time.as_nanos());
            status.items.push(item);
        }
        status
    }
}

impl Data {
    /// Fails unless `node` holds the data.
    fn of(
        session: &Session,
        view: &View,
        node: Id<Node>,
        request: &pb::OriginDeclaration,
    ) -> Result<Self> {
        let unknown = || Error::not_found(format!("node {node} has not reported this data"));
        if request.volume.is_empty() {
            let (_, name, _) = held_store(session, view, node, &request.store)?;
            return Self::of_store(view, &name, *view.get(&name).ok_or_else(unknown)?, node.into());
        }
        let owner = view.held_volume(&request.volume, node).ok_or_else(unknown)?.tenant;
        let subject = Subject::Volume(request.volume.clone(), node);
        Ok(Self { subject, store: None, owner, provenance: Provenance::default() })
    }

    fn of_store(view: &View, name: &str, record: StoreRecord, home: StoreHome) -> Result<Self> {
        let mut provenance = Provenance {
            created: view.record_meta::<StoreRecord>(name).map(|it| it.created_at),
            ..Default::default()
        };
        let group = replication::group(view).filter(|_| record.home == StoreHome::Group);
        provenance.group = group.map(|it| it.id);
        provenance.host = home.node().map_or_else(|| home.to_string(), |node| host(view, node));
        let owner = view.tenant_of_stack(StoreName::parse(name)?.stack()).map(|it| it.id.clone());
        Ok(Self {
            subject: Subject::Store(name.to_owned()),
            store: Some(record.id),
            owner,
            provenance,
        })
    }

    /// The backup that the next one would follow.
    fn head(&self, view: &View, known: &Known, set: &str) -> Option<(Snapshot, Head)> {
        let is_own = |it: &&Snapshot| {
            it.owner == self.owner || (it.store.is_some() && it.store == self.store)
        };
        let own = known.catalog.newest(&self.subject, None).filter(is_own);
        let snapshot = own.or_else(|| self.of_lost_node(view, known, set))?;
        let entry = known.manifest.entry(snapshot).cloned().unwrap_or_default();
        let (noted, now) = (&entry.lineage, &self.provenance);
        let relation = match snapshot.store == self.store {
            _ if own.is_none() => Relation::OtherNode,
            true if noted.group.is_some() && noted.group != now.group => Relation::Recovered,
            true => Relation::Same,
            false if noted.created.is_some() && noted.created != now.created => Relation::Recreated,
            false => Relation::Placed,
        };
        let point = Point::new(snapshot.ordinal, snapshot.time, entry.position);
        let mut head = Head::new(point, relation);
        (head.is_tracked, head.has_data) = (noted.is_tracked, entry.bytes > EMPTY_BYTES_MAX);
        Some((snapshot.clone(), head))
    }

    /// The newest backup of this name from a node that is not ready and has no successor yet. If
    /// each node has such data, it must also have this node's host name.
    fn of_lost_node<'a>(&self, view: &View, known: &'a Known, set: &str) -> Option<&'a Snapshot> {
        let (kind, name, node) = parts(&self.subject);
        let node = view.node(node?)?;
        if self.store.is_none() && !chosen_volumes(view, node).iter().any(|it| it.name == name) {
            return None;
        }
        let is_per_node = self.store.is_some() || is_global(view, name);
        let forks = known.manifest.lineage.marks.iter().filter_map(|it| Fork::parse(set, it));
        let succeeded = forks.filter(|it| it.0.node.is_some_and(|other| other != node.id));
        let succeeded = BTreeSet::from_iter(succeeded.map(|it| it.0.predecessor.ordinal));
        let lost = known.catalog.all().filter_map(<[Snapshot]>::last).filter(|it| {
            let (its_kind, its_name, Some(other)) = parts(&it.subject) else { return false };
            let noted = known.manifest.entry(it).filter(|_| it.store.is_some());
            let host = noted.map_or(&it.host, |entry| &entry.lineage.host);
            (its_kind, its_name, &it.owner) == (kind, name, &self.owner)
                && view.volume_moved_to(name, other).is_none()
                && view.node(other).is_none_or(|other| other.status.state != NodeState::Ready)
                && (*host == node.description.hostname
                    || !(is_per_node || succeeded.contains(&it.ordinal)))
        });
        lost.max_by_key(|it| it.ordinal)
    }
}

impl Session {
    /// Adds the target's marks to the manifest's, and returns the former.
    pub(super) async fn load_marks(&self) -> Result<Vec<String>> {
        let mut listed = self.target.list(&lineage::prefix(&self.set)).await?;
        listed.retain(|name| Fork::parse(&self.set, name).is_some());
        self.known.lock().manifest.lineage.marks.extend(listed.iter().cloned());
        Ok(listed)
    }

    /// Writes lost marks again, and deletes those that no earlier snapshot is left for.
    pub(super) async fn sweep_marks(&self) -> Result<()> {
        let listed = self.load_marks().await?;
        let marks = self.known.lock().manifest.lineage.marks.clone();
        // Backwards, so that no interruption leaves a branch without its acceptance.
        for name in marks.into_iter().rev() {
            let is_needed = Fork::parse(&self.set, &name).is_some_and(|(fork, _)| {
                let (known, last) = (self.known.lock(), fork.predecessor);
                known.catalog.series(&last.subject).iter().any(|it| it.ordinal <= last.ordinal)
            });
            if !is_needed {
                self.target.delete(&name).await?;
                self.known.lock().manifest.lineage.marks.remove(&name);
            } else if !listed.contains(&name) {
                self.mark(name).await?;
            }
        }
        Ok(())
    }

    async fn accept(&self, fork: &Fork) -> Result<()> {
        let ordinal = self.known.lock().last_ordinal;
        self.mark(fork.acceptance(&self.set, ordinal)).await
    }

    pub(super) async fn mark(&self, name: String) -> Result<()> {
        match Box::pin(self.target.put(&name, b"")).await {
            Err(error) if error.kind != ErrorKind::AlreadyExists => return Err(error),
            _ => self.known.lock().manifest.lineage.marks.insert(name),
        };
        Ok(())
    }
}

/// The warnings of a status.
pub(super) fn warnings(view: &View, known: &Known, set: &str) -> Vec<String> {
    faults(view, known, set).into_iter().take(DESCRIBED_MAX).map(|fault| fault.warning).collect()
}

/// The damaged stores, open branches, and unusable, flawed and missing last backups, in that order.
pub(super) fn faults(view: &View, known: &Known, set: &str) -> Vec<Fault> {
    let name = |subject: &Subject| names(view, subject).pop().unwrap_or_default();
    let fault = |subject, summary: &str, warning| Fault {
        subject,
        summary: summary.to_owned(),
        warning,
        awaits_node: false,
    };
    let damaged = StoreName::all(view).filter_map(|(store, record)| {
        let (damage, name) = (known.declared.damaged.get(&record.id)?, store.display(view));
        let warning = format!(
            "store {name} is damaged on its node ({damage}), so its last good backup is kept; \
             check the disk, and run `skep restore store {name}`"
        );
        Some(fault(Subject::Store(store.to_string()), "it is damaged on its node", warning))
    });
    let open = open_branches(known, set).into_iter().map(|(fork, cause, _)| {
        let subject = fork.successor();
        let (kind, name) = (parts(&subject).0, name(&subject));
        let summary = format!("{kind} {name} {}, so its backups have branched", cause.describe());
        let warning = format!(
            "{summary}; get the earlier data back with `{}` and your --key-file, or keep the \
             present data with `skep backup accept {name}`",
            fork.restore_command(&known.catalog)
        );
        fault(subject, &summary, warning)
    });
    let newest = || known.catalog.all().filter_map(<[Snapshot]>::last);
    let failed =
        newest().filter(|it| known.manifest.entry(it).is_some_and(|e| e.lineage.has_failed));
    let unusable = failed.map(|Snapshot { subject, .. }| {
        let (kind, name) = (parts(subject).0, name(subject));
        let summary = format!("the newest backup of {kind} {name} cannot be restored");
        fault(subject.clone(), &summary, format!("{summary}; `skep backup verify` shows why"))
    });
    let flawed = newest().filter_map(|Snapshot { subject, .. }| {
        let (mut flaws, (_, volume, node)) = (known.flaws(subject)?, parts(subject));
        let warning = format!(
            "in the backup of volume {}, {flaws}; remove such files or pause their writer, and \
             run `skep backup now`",
            name(subject)
        );
        flaws.examples.clear();
        let exists = view.held_volume(volume, node?).is_some();
        exists.then(|| fault(subject.clone(), &format!("in its newest backup, {flaws}"), warning))
    });
    let unsaved = known.manifest.lineage.in_use.iter().filter_map(|key @ (volume, node)| {
        let error = known.volume_errors.get(node).and_then(|all| all.get(volume));
        let is_away = view.node(*node).is_some_and(|node| node.status.state != NodeState::Ready);
        let reason = error.map(String::as_str).or(is_away.then_some("its node is not available"))?;
        let subject = Subject::Volume(volume.clone(), *node);
        let summary =
            format!("volume {} has had no backup since its tasks stopped", name(&subject));
        let fault = fault(subject, &summary, format!("{summary}: {reason}"));
        known.awaits_last_backup(view, key).then_some(Fault { awaits_node: true, ..fault })
    });
    damaged.chain(open).chain(unusable).chain(flawed).chain(unsaved).collect()
}

fn open_branches(known: &Known, set: &str) -> Vec<(Fork, Cause, Branch)> {
    let mut all = lineage::branches(set, &known.manifest.lineage.marks);
    all.retain(|it| it.2.is_open());
    all
}

/// What a user may call a subject. The last is the best.
fn names(view: &View, subject: &Subject) -> Vec<String> {
    let (_, name, node) = parts(subject);
    let nodes = node.into_iter().flat_map(|node| [node.to_string(), host(view, node)]);
    [name.to_owned()].into_iter().chain(nodes.map(|node| format!("{name}@{node}"))).collect()
}

pub(super) fn host(view: &View, node: Id<Node>) -> String {
    view.node(node).map_or_else(|| node.to_string(), |it| it.description.hostname.clone())
}

fn is_global(view: &View, volume: &str) -> bool {
    let global =
        view.services().filter(|it| matches!(it.spec.mode, Mode::Global | Mode::GlobalJob));
    global.flat_map(|it| &it.spec.task.component.mounts).any(
        |it| matches!(&it.kind, MountKind::Volume { source: Some(name), .. } if name == volume),
    )
}
