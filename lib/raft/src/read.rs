//! Linearizable reads: a read sees every write that was acknowledged before it began.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::Raft;
use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::Mutex;

use crate::{LeaderError, RaftTypes, Shell};

/// How long a read waits while this member keeps its lease; Swarm's request timeout.
const READ_LIMIT: Duration = Duration::from_secs(25);
/// The delay after a confirmation that too few members answered.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Leadership confirmations. All reads that arrived before a round began share it.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// How many reads have arrived.
    arrived: AtomicU64,
    /// How many had arrived when the last successful round began.
    served: Mutex<u64>,
}

impl<C: RaftTypes> Shell<C> {
    /// Returns once the local state includes every write that was acknowledged before this call.
    ///
    /// A slow link makes this wait. It fails as soon as the member stops leading.
    pub async fn read(&self) -> Result<(), LeaderError> {
        let raft = self.raft().ok_or(LeaderError::NoLeader)?;
        let mut leadership = self.watch_leadership();
        tokio::select! {
            confirmed = self.rounds.confirm(raft) => confirmed,
            // Raft cannot respond while it waits for the disk, and a sole member needs no majority.
            () = self.alone_with_disk_fault() => Ok(()),
            _ = leadership.wait_for(|now| now.own_term.is_none()) => Err(LeaderError::NoLeader),
            () = tokio::time::sleep(READ_LIMIT) => Err(LeaderError::NoLeader),
        }
    }

    async fn alone_with_disk_fault(&self) {
        if self.is_alone() {
            self.disk.changed_from(None).await;
            if self.is_alone() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}

impl Rounds {
    async fn confirm<C: RaftTypes>(&self, raft: &Raft<C>) -> Result<(), LeaderError> {
        let number = self.arrived.fetch_add(1, Ordering::SeqCst);
        let mut served = self.served.lock().await;
        while *served <= number {
            let arrived = self.arrived.load(Ordering::SeqCst);
            match raft.ensure_linearizable().await {
                Ok(_) => *served = arrived,
                Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_))) => {
                    return Err(LeaderError::NoLeader);
                }
                Err(RaftError::Fatal(fatal)) => {
                    return Err(LeaderError::Stopped(fatal.to_string()));
                }
            }
        }
        Ok(())
    }
}
