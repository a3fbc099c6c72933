//! Tells managers what their record of the group lacks.
//!
//! A node compares its own state with the record in its table, and reports only a difference. So a
//! new manager, a restored state and a lost report need no handling of their own.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, ErrorKind, Id, Node, StoreGroup, StoreGroupLeader, StoreGroupReport};
use skep_data_core::copies::{Watermark, is_needed};
use skep_data_core::member::{Disk, Owner};
use skep_replication::{CopyFault, MemberStatus, Term};
use skep_wire::pb;
use tokio::time::{Instant, sleep, timeout};

use super::index::Index;
use super::member::{Member, describe_files};
use super::{Replicas, on_disk};

/// How long managers may take to respond.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the leader looks at its followers, and a report is repeated until it shows.
const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// How long a node that leaves the swarm waits for the group to go on without it.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a leader remembers between its looks at the followers.
struct Tracked {
    key: (Id<StoreGroup>, Term),
    began: Instant,
    watermark: Watermark,
}

impl Replicas {
    pub(super) async fn keep_managers_informed(self: Arc<Self>) {
        let mut table = self.table.subscribe();
        let mut disk = self.disk.subscribe();
        let mut running = self.running.subscribe();
        let inform = async {
            let mut tracked = None;
            loop {
                let group = table.borrow_and_update().as_ref().map(|table| table.group.clone());
                let held = *disk.borrow_and_update();
                let member = running.borrow_and_update().clone();
                let mut leadership = member.as_ref().map(|member| member.group.leadership());
                let leads = member.as_ref().is_some_and(|member| member.term().is_some());
                let is_pending = match &group {
                    Some(group) => {
                        Box::pin(self.inform(group, held, member.as_deref(), &mut tracked)).await
                    }
                    None => false,
                };
                let member_changed = async {
                    let Some((member, leadership)) = member.as_ref().zip(leadership.as_mut())
                    else {
                        return std::future::pending().await;
                    };
                    tokio::select! {
                        Ok(()) = leadership.changed() => {}
                        () = member.changed.notified() => {}
                    }
                };
                tokio::select! {
                    _ = table.changed() => {}
                    _ = disk.changed() => {}
                    _ = running.changed() => {}
                    () = member_changed => {}
                    () = sleep(CHECK_PERIOD), if leads || is_pending => {}
                }
            }
        };
        self.stopping.run_until_cancelled(inform).await;
    }

    /// Starts the group if this node is its founder. Returns whether anything was left to do.
    async fn inform(
        &self,
        group: &StoreGroup,
        disk: Disk,
        member: Option<&Member>,
        tracked: &mut Option<Tracked>,
    ) -> bool {
        let member = member.filter(|member| member.owner.group == group.id);
        let founder = group.founder.filter(|it| it.node == self.node && it.recovers.is_none());
        let founder = founder.zip(member).filter(|(_, member)| member.term().is_none());
        let retired = group.retired.get(&self.node).copied().filter(|old| {
            disk != Disk::Unknown && disk.owner() != Some(Owner { group: *old, node: self.node })
        });
        let leader = member.and_then(|member| leader_report(member, tracked));
        let (id, report) = match (retired, founder) {
            (Some(old), _) => (old, StoreGroupReport::Retired),
            (_, Some((founder, member))) if founder.raft_id == Some(member.group.id()) => {
                if let Err(error) = member.group.bootstrap().await {
                    tracing::warn!(%error, "cannot start the group of replicated stores");
                }
                return true;
            }
            (_, Some((_, member))) => (group.id, StoreGroupReport::Founder(member.group.id())),
            _ => match leader.or_else(|| self.resignation(group)) {
                Some(leader) => (group.id, StoreGroupReport::Leader(leader)),
                None => return false,
            },
        };
        if group.after(self.node, id, &report).is_none() {
            return false;
        }
        self.report(id, Some(&report)).await;
        true
    }

    /// Gives up this node's vote if managers agree. Fails if the stores would stop without it.
    pub(crate) async fn hand_over(&self) -> skep_api::Result<()> {
        let (Some(member), Some(group)) = (self.member(), self.voting_group()) else {
            return Ok(());
        };
        let mut table = self.table.subscribe();
        let handover = async {
            let latest = self.report(group.id, Some(&StoreGroupReport::Leaving)).await;
            let is_granted = latest.is_some_and(|it| it.revision != group.revision)
                || !group.wanted.contains(&self.node);
            while is_granted && self.voting_group().is_some() && table.changed().await.is_ok() {}
        };
        // Without a handover, the others may still be a majority.
        let _ = timeout(HANDOVER_TIMEOUT, Box::pin(handover)).await;
        let peers = member.group.status().members;
        let is_reachable = |node: Id<Node>| {
            peers.iter().any(|peer| peer.is_reachable && peer.addr.parse().ok() == Some(node))
        };
        let leader = self.voting_group().and_then(|group| group.leader);
        if !leader.is_some_and(|leader| is_needed(&leader, self.node, &is_reachable)) {
            return Ok(());
        }
        let message = "the replicated stores have no majority of current copies without this node";
        Err(Error::new(ErrorKind::FailedPrecondition, message).hint(
            "remove this node's label `skep.stores` if it has one, start or remove the members that \
             are down, and wait until `skep store ls` shows all copies; `--force` leaves anyway",
        ))
    }

    /// The managers' record, if it says that this node votes in a group that has stores.
    fn voting_group(&self) -> Option<StoreGroup> {
        let group = self.table.borrow().as_ref()?.group.clone();
        let leader = group.leader.as_ref()?;
        (!leader.is_empty && leader.voters.contains(&self.node)).then_some(group)
    }

    /// The end of the term in which managers believe that this node serves.
    fn resignation(&self, group: &StoreGroup) -> Option<StoreGroupLeader> {
        let mut leader = group.leader.clone().filter(|leader| leader.node == self.node)?;
        leader.is_serving = false;
        Some(leader)
    }

    /// Whether managers confirm that `group` has the latest wanted members.
    pub(super) async fn is_current(&self, group: &StoreGroup) -> bool {
        let current = self.report(group.id, None).await;
        current.is_some_and(|it| it.group == group.id.to_string() && it.revision == group.revision)
    }

    async fn report(
        &self,
        group: Id<StoreGroup>,
        report: Option<&StoreGroupReport>,
    ) -> Option<pb::StoreGroupRevision> {
        let report = report.map_or(Ok(Vec::new()), serde_json::to_vec).ok()?;
        let status = pb::StoreGroupStatus { group: group.to_string(), report };
        let mut managers = self.managers.clone();
        let response = timeout(REPORT_TIMEOUT, Box::pin(managers.report_store_group(status))).await;
        let response = response.ok()?.inspect_err(|status| {
            tracing::debug!(%status, "cannot report the state of the replicated stores");
        });
        response.ok().map(tonic::Response::into_inner)
    }

    /// Reports the stores in this node's copy, in case managers were restored to a state without
    /// the group, so that no empty store takes their place. Returns false if it must be repeated.
    pub(crate) async fn report_copy(&self) -> bool {
        if *self.disk.borrow() == Disk::Empty {
            return true;
        }
        // The node's table may still be that of the previous managers.
        let turn = self.directory_turn.lock().await;
        let directory = self.member_directory();
        let mut stores = match self.member() {
            Some(member) => member.list(),
            None => {
                let index = on_disk(move || Index::read(&directory)).await.ok().flatten();
                let stores = index.into_iter().flat_map(|index| index.stores());
                stores.map(|(id, saved)| describe_files(id, saved.description)).collect()
            }
        };
        drop(turn);
        stores.retain(|files| !files.incomplete);
        if stores.is_empty() {
            return true;
        }
        let report = pb::StoreReport { disk_key: Vec::new(), stores };
        let mut managers = self.managers.clone();
        let response = timeout(REPORT_TIMEOUT, Box::pin(managers.report_group_copy(report))).await;
        matches!(response, Ok(Ok(_)))
    }
}

fn leader_report(member: &Member, tracked: &mut Option<Tracked>) -> Option<StoreGroupLeader> {
    let term = member.term()?;
    let key = (member.owner.group, term);
    tracked.take_if(|it| it.key != key);
    let Tracked { began, watermark, .. } = tracked.get_or_insert_with(|| Tracked {
        key,
        began: Instant::now(),
        watermark: Watermark::default(),
    });
    let status = member.group.status();
    let position = |peer: &MemberStatus| match peer.id == status.id {
        true => status.log_position,
        false => peer.lag.map_or(0, |lag| status.log_position.saturating_sub(lag)),
    };
    let voters = status.members.iter().filter(|peer| peer.is_voter);
    let required = watermark.advance(voters.map(position).collect(), began.elapsed()).max(1);
    let mut leader = StoreGroupLeader::new(member.owner.node, term.number);
    for peer in &status.members {
        let Ok(node) = peer.addr.parse::<Id<Node>>() else { continue };
        leader.voters.extend(peer.is_voter.then_some(node));
        let keeps_up = !peer.has_disk_fault && position(peer) >= required;
        let set = match peer.fault {
            _ if !peer.is_reachable => continue,
            Some(CopyFault::NoRoom) => &mut leader.full,
            Some(_) => &mut leader.damaged,
            None if peer.is_refusing => &mut leader.full,
            None if peer.is_voter && keeps_up => &mut leader.current,
            None => continue,
        };
        set.insert(node);
    }
    let settled = *member.settled.lock();
    leader.settled = settled.filter(|(of, _)| *of == term).map(|(_, revision)| revision);
    leader.is_empty = member.machine.0.catalog.borrow().is_empty();
    Some(leader)
}
