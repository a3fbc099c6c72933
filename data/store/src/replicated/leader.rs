//! What the group's leader does besides serving calls.
//!
//! | situation | action |
//! |---|---|
//! | the voters are not the wanted nodes, or one is unreachable | change the membership |
//! | a store's identity differs from the table's | replace its description |
//! | a store is incomplete and no job receives it, or its tenant was removed | remove it |
//! | a store is unlisted, or fenced without a job, or managers ask | report all stores to them |

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{StoreGroup, StoreGroupTable, StoreRecord, StoreTable};
use skep_data_core::fence::{self, Job};
use skep_replication::Term;
use skep_storage::StoreResult;
use skep_wire::{from_status, pb};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::entry::Description;
use super::member::Member;
use super::status::REPORT_TIMEOUT;
use super::{Replicas, StoreId, Tombstoned};
use crate::call::failed;

/// How often the leader compares the membership with its table, and repeats what has failed.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The stores about which managers must decide, each with its successor.
type Unsettled = Vec<(StoreId, Option<StoreRecord>)>;

impl Replicas {
    /// Does the leader's duties in each of the member's terms.
    pub(super) async fn lead(self: Arc<Self>, member: Arc<Member>) {
        let mut leadership = member.group.leadership();
        while !member.stopping.is_cancelled() {
            let term = leadership.borrow_and_update().own_term;
            let duties = async {
                let Some(term) = term else { return std::future::pending().await };
                tracing::info!("this node now serves the replicated stores");
                tokio::select! {
                    never = Box::pin(self.keep_members(&member, term)) => never,
                    never = Box::pin(self.keep_stores(&member, term)) => never,
                    never = Box::pin(self.keep_catalog(&member, term)) => never,
                }
            };
            tokio::select! {
                never = duties => match never {},
                () = member.stopping.cancelled() => {}
                changed = leadership.wait_for(|now| now.own_term != term) => {
                    if changed.is_err() {
                        member.stopping.cancel();
                    }
                }
            }
            self.served.send_if_modified(|served| !std::mem::take(served).is_empty());
        }
    }

    async fn keep_members(&self, member: &Member, term: Term) -> Infallible {
        let mut table = self.table.subscribe();
        loop {
            let group = table.borrow_and_update().as_ref().map(|table| table.group.clone());
            let revision = group.as_ref().map(|group| group.revision);
            let reconcile = async {
                match &group {
                    Some(group) => self.reach_members(member, term, group).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                never = reconcile => match never {},
                _ = table.wait_for(|now| now.as_ref().map(|it| it.group.revision) != revision) => {}
            }
        }
    }

    /// Makes the wanted nodes the voters, and replaces one that has lost its disk.
    async fn reach_members(&self, member: &Member, term: Term, group: &StoreGroup) -> Infallible {
        let wanted = BTreeSet::from_iter(group.wanted.iter().map(ToString::to_string));
        let are_voters = || {
            let members = member.group.status().members;
            members.iter().all(|it| it.is_voter)
                && members.into_iter().map(|it| it.addr).collect::<BTreeSet<_>>() == wanted
        };
        // A table that managers have not confirmed could undo a later change.
        while !are_voters() && !self.is_current(group).await {
            sleep(CHECK_PERIOD).await;
        }
        let mut is_due = true;
        loop {
            if is_due && let Err(error) = member.group.set_members(&wanted).await {
                tracing::debug!(%error, "cannot change the nodes of the replicated stores yet");
            }
            *member.settled.lock() = are_voters().then_some((term, group.revision));
            member.changed.notify_one();
            sleep(CHECK_PERIOD).await;
            is_due =
                !are_voters() || member.group.status().members.iter().any(|it| !it.is_reachable);
        }
    }

    async fn keep_stores(&self, member: &Member, term: Term) -> Infallible {
        let mut changes = Changes::new(self, member);
        // An earlier leader may have fenced or resumed stores.
        self.apply_table();
        loop {
            let tidied = self.tidy(member, term).await;
            if let Err(error) = &tidied {
                tracing::debug!(%error, "cannot update the replicated stores' descriptions yet");
            }
            changes.next(tidied.err().map(|_| Instant::now() + CHECK_PERIOD)).await;
        }
    }

    async fn tidy(&self, member: &Member, term: Term) -> StoreResult<()> {
        let Some(table) = self.table.borrow().clone() else { return Ok(()) };
        let StoreTable { hosted, identities, .. } = &table.stores;
        member.jobs.send_if_modified(|jobs| {
            let before = jobs.len();
            jobs.retain(|id, fresh| fresh.is_none() || !hosted.contains_key(id));
            jobs.len() != before
        });
        let mut served = BTreeSet::new();
        let mut outdated = Vec::new();
        let mut unwanted = Vec::new();
        for (id, description) in member.machine.0.catalog.borrow().iter() {
            match (description, identities.get(id)) {
                _ if self.tombstoned.borrow().covers(*id, description.as_ref()) => {
                    unwanted.push(*id)
                }
                // A job cannot complete its store while the catalog is borrowed.
                (None, _) if !member.jobs.borrow().contains_key(id) => unwanted.push(*id),
                (Some(description), Some(identity)) => {
                    served.extend((!description.is_fenced()).then_some(*id));
                    outdated.extend((description.identity != *identity).then_some((*id, identity)));
                }
                _ => {}
            }
        }
        self.served.send_if_modified(|known| std::mem::replace(known, served) != *known);
        for id in unwanted {
            member.remove(term, id).await?;
        }
        for (id, identity) in outdated {
            member.describe(term, id, |it| it.identity = identity.clone()).await?;
        }
        Ok(())
    }

    async fn keep_catalog(&self, member: &Member, term: Term) -> Infallible {
        let mut changes = Changes::new(self, member);
        let mut reported = None;
        let mut count = 0;
        loop {
            // Managers remember a removed store until a report lacks it.
            let before = std::mem::replace(&mut count, member.machine.0.catalog.borrow().len());
            reported = reported.filter(|_| count >= before);
            let table = self.table.borrow().clone();
            let wants_report = table.as_ref().is_some_and(|table| table.stores.wants_report);
            let unsettled = table.map(|table| unsettled(member, &table.stores));
            let mut retry = member.jobs.borrow().values().flatten().copied().min();
            if wants_report || unsettled != reported {
                reported = match self.report_stores(member, term).await {
                    Ok(true) => unsettled,
                    Ok(false) => None,
                    Err(error) => {
                        tracing::debug!(%error, "cannot report the replicated stores");
                        None
                    }
                };
                if reported.is_none() || wants_report {
                    retry = Some(Instant::now() + CHECK_PERIOD);
                }
            }
            changes.next(retry).await;
            member.jobs.send_if_modified(|jobs| {
                let before = jobs.len();
                jobs.retain(|_, fresh| fresh.is_none_or(|until| Instant::now() < until));
                jobs.len() != before
            });
        }
    }

    /// Reports all stores, and acts on the response. Returns whether managers have decided.
    async fn report_stores(&self, member: &Member, term: Term) -> StoreResult<bool> {
        let stores = member.report();
        // A deposed leader would report stores that were removed since.
        member.group.read_barrier(term).await.map_err(failed)?;
        let mut managers = self.managers.clone();
        let report = pb::StoreReport { disk_key: Vec::new(), stores };
        let response = timeout(REPORT_TIMEOUT, Box::pin(managers.report_replicated_stores(report)));
        let response =
            response.await.map_err(failed)?.map_err(|status| failed(from_status(&status)))?;
        let response = response.into_inner();
        for successor in response.resume.iter().filter_map(|id| id.parse::<StoreId>().ok()) {
            member.resume(term, successor).await?;
            self.apply_table();
        }
        for id in response.delete.iter().filter_map(|id| id.parse().ok()) {
            member.remove(term, id).await?;
        }
        Ok(!response.undecided)
    }
}

fn unsettled(member: &Member, table: &StoreTable) -> Unsettled {
    let jobs = member.jobs.borrow().clone();
    let catalog = member.machine.0.catalog.borrow();
    let stores = catalog.iter().filter_map(|(id, it)| Some((*id, it.as_ref()?.successor)));
    let is_unsettled = |(id, successor): &(StoreId, Option<StoreRecord>)| {
        let reported = fence::next_step(*successor, Job::Absent).reported();
        !jobs.contains_key(id) && (reported.is_some() || !table.hosted.contains_key(id))
    };
    stores.filter(is_unsettled).collect()
}

/// Everything on which the stores' upkeep depends.
struct Changes {
    table: watch::Receiver<Option<Arc<StoreGroupTable>>>,
    tombstoned: watch::Receiver<Tombstoned>,
    catalog: watch::Receiver<BTreeMap<StoreId, Option<Description>>>,
    jobs: watch::Receiver<BTreeMap<StoreId, Option<Instant>>>,
}

impl Changes {
    fn new(replicas: &Replicas, member: &Member) -> Self {
        Self {
            table: replicas.table.subscribe(),
            tombstoned: replicas.tombstoned.subscribe(),
            catalog: member.machine.0.catalog.subscribe(),
            jobs: member.jobs.subscribe(),
        }
    }

    /// Waits for a change since the last call, or for the deadline.
    async fn next(&mut self, deadline: Option<Instant>) {
        tokio::select! {
            _ = self.table.changed() => {}
            _ = self.tombstoned.changed() => {}
            _ = self.catalog.changed() => {}
            _ = self.jobs.changed() => {}
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
        }
    }
}
