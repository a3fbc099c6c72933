//! Joining a Raft group.
//!
//! The leader makes a new member a voter before that member learns of it. An interrupted join is
//! therefore resumed with the same Raft id and log: the group may need its vote for a majority.
//!
//! A joining manager fetches the unlock key before it stores anything.

use std::fs;
use std::path::Path;
use std::time::Duration;

use skep_api::{Error, ErrorKind, Result};
use skep_manager_core::View;
use skep_wire::pb::raft_membership_client::RaftMembershipClient;
use skep_wire::{from_status, pb};

use super::{
    Manager, ManagerConfig, found, has_data, io_error, keep, new_member, prepare, seeded,
    start_error,
};
use crate::FEATURE_LEVEL;
use crate::keys::{KeyError, KeyRing};
use crate::lock::wait_until_encrypted;
use crate::raft::StartMode;
use crate::storage::{DB_FILE, Db, record};

/// The database's name until the join is complete.
pub(super) const JOINING_FILE: &str = "raft.redb.joining";
/// How long a join may take, including the transfer of the swarm's state.
const JOIN_LIMIT: Duration = Duration::from_secs(180);
/// Retries of a resumed join. The leader needs a few seconds to regain its majority.
const RETRIES_MAX: u32 = 5;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Whether the directory holds a join that [`Manager::join`] will resume.
pub fn has_interrupted_join(dir: &Path) -> bool {
    dir.join(JOINING_FILE).exists() && !has_data(dir)
}

impl Manager {
    /// Becomes a manager of the swarm that has a manager at `remote`. The node must already have a
    /// manager's certificate. The others connect to `advertise_addr` before this returns, so
    /// `serve` receives the router for that port.
    ///
    /// After a failure, it can be called again with the same directory.
    pub async fn join(
        config: ManagerConfig,
        advertise_addr: &str,
        remote: &str,
        serve: impl FnOnce(axum::Router),
    ) -> Result<Self> {
        let dir = config.dir.clone();
        let (file, fresh) = (dir.join(DB_FILE), dir.join(JOINING_FILE));
        let resumed = resume(&config, advertise_addr)?;
        let retries = if resumed.is_some() { RETRIES_MAX } else { 0 };
        let (db, ring, member) = match resumed {
            Some(resumed) => resumed,
            None => {
                let mut ids = seeded().map_err(|e| io_error(&dir, &e))?;
                let member = new_member(&mut ids, advertise_addr);
                let ring = prepare(&dir, &file, &fresh, config.unlock_key.as_ref())?;
                (Db::create(&fresh, ring.cipher(), &member).map_err(start_error)?, ring, member)
            }
        };
        let founded = found((db, ring), &config, StartMode::Join).await?;
        let manager = Self::start(config, founded)?;
        serve(manager.router());
        let joined = manager.ask_to_join(member, remote, retries).await;
        if let Err(error) = joined.and_then(|()| keep(&dir, &fresh, &file)) {
            let may_be_voter = manager.group.fatal_error().borrow().is_none()
                && manager.group.members().iter().any(|member| member.id == manager.raft_id());
            manager.shutdown().await;
            if !may_be_voter {
                // A file that stays is only resumed by the next attempt.
                let _ = fs::remove_file(&fresh);
            }
            return Err(error);
        }
        Ok(manager)
    }

    /// Asks the leader for membership, and waits until the swarm's state arrives.
    async fn ask_to_join(&self, member: pb::Member, remote: &str, mut retries: u32) -> Result<()> {
        let mut client = RaftMembershipClient::new(self.group.member.links.to(remote));
        let request =
            pb::JoinRequest { raft_id: member.id, addr: member.addr, level: FEATURE_LEVEL };
        let slow = || {
            Error::new(
                ErrorKind::Unavailable,
                format!("this node was not promoted to manager within {} s", JOIN_LIMIT.as_secs()),
            )
            .hint("the link to the other managers is too slow or was interrupted: try again")
        };
        let work = async {
            while let Err(status) = client.join(request.clone()).await {
                if retries == 0 || status.code() != tonic::Code::Unavailable {
                    return Err(from_status(&status));
                }
                retries -= 1;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            let mut moved = self.group.reader().watch();
            let is_member = |view: &View| {
                let seat = view.node(self.group.member.node).and_then(|node| node.seat.as_ref());
                seat.is_some_and(|seat| seat.raft_id == member.id)
            };
            let here = moved.wait_for(|shown| is_member(&shown.view)).await;
            here.map(drop).map_err(|_| Error::internal("the manager is stopping"))?;
            wait_until_encrypted(self.applied.clone(), self.group.reader()).await
        };
        tokio::time::timeout(JOIN_LIMIT, work).await.map_err(|_| slow())?
    }
}

/// The database of an interrupted join, if it is usable.
fn resume(config: &ManagerConfig, addr: &str) -> Result<Option<(Db, KeyRing, pb::Member)>> {
    if !has_interrupted_join(&config.dir) {
        return Ok(None);
    }
    let ring = match KeyRing::load(&config.dir, config.unlock_key.as_ref()) {
        Err(KeyError::Locked(_)) => return Err(crate::locked()),
        ring => ring.ok(),
    };
    Ok(ring.and_then(|ring| {
        let db = Db::open(&config.dir.join(JOINING_FILE), ring.cipher()).ok()?;
        let member: pb::Member = db.get(record::SELF).ok()??;
        (member.addr == addr && db.level() <= FEATURE_LEVEL).then_some((db, ring, member))
    }))
}
