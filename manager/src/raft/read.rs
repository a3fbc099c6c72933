//! Linearizable reads: a read sees every write that was acknowledged before it began.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::Mutex;

use super::{Group, ProposeError};
use crate::storage::Raft;

/// How long a read waits for a quorum to confirm this manager's leadership.
const READ_LIMIT: Duration = Duration::from_secs(2);

/// Leadership confirmations. All reads that arrived before a round began share it.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// How many reads have arrived.
    arrived: AtomicU64,
    /// How many had arrived when the last successful round began.
    served: Mutex<u64>,
}

impl Group {
    /// Returns once the local state includes every write that was acknowledged before this call.
    pub(crate) async fn read(&self) -> Result<(), ProposeError> {
        let raft = self.raft().ok_or(ProposeError::NoLeader)?;
        // Raft cannot respond while it waits for the disk, and a sole member needs no majority.
        if self.space.is_stalled() && self.is_alone() {
            return Ok(());
        }
        let number = self.rounds.arrived.fetch_add(1, Ordering::SeqCst);
        let served = async {
            let mut served = self.rounds.served.lock().await;
            if *served > number {
                return Ok(());
            }
            let arrived = self.rounds.arrived.load(Ordering::SeqCst);
            confirm_leadership(raft).await?;
            *served = arrived;
            Ok(())
        };
        tokio::time::timeout(READ_LIMIT, served).await.unwrap_or(Err(ProposeError::NoLeader))
    }
}

async fn confirm_leadership(raft: &Raft) -> Result<(), ProposeError> {
    match raft.ensure_linearizable().await {
        Ok(_) => Ok(()),
        Err(RaftError::Fatal(fatal)) => Err(ProposeError::Stopped(fatal.to_string())),
        Err(RaftError::APIError(
            CheckIsLeaderError::ForwardToLeader(_) | CheckIsLeaderError::QuorumNotEnough(_),
        )) => Err(ProposeError::NoLeader),
    }
}
