//! Reads that see every write which was acknowledged before they began.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::Mutex;

use super::{Group, ProposeError};
use crate::storage::Raft;

/// How long a read waits for a majority to say that this manager still leads.
const READ_LIMIT: Duration = Duration::from_secs(2);

/// Questions to a majority, which all who came before one began share.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// How many reads have come.
    came: AtomicU64,
    /// How many of them had come when the last round that was answered began.
    served: Mutex<u64>,
}

impl Group {
    /// Comes back when the board shows all that was acknowledged before this was called.
    pub(crate) async fn read(&self) -> Result<(), ProposeError> {
        let raft = self.raft().ok_or(ProposeError::NoLeader)?;
        // Raft cannot respond while it waits for the disk, and a sole member needs no majority.
        if self.space.is_stalled() && self.is_alone() {
            return Ok(());
        }
        let number = self.rounds.came.fetch_add(1, Ordering::SeqCst);
        let served = async {
            let mut served = self.rounds.served.lock().await;
            if *served > number {
                return Ok(());
            }
            let came = self.rounds.came.load(Ordering::SeqCst);
            ask_majority(raft).await?;
            *served = came;
            Ok(())
        };
        tokio::time::timeout(READ_LIMIT, served).await.unwrap_or(Err(ProposeError::NoLeader))
    }
}

async fn ask_majority(raft: &Raft) -> Result<(), ProposeError> {
    match raft.ensure_linearizable().await {
        Ok(_) => Ok(()),
        Err(RaftError::Fatal(fatal)) => Err(ProposeError::Stopped(fatal.to_string())),
        Err(RaftError::APIError(
            CheckIsLeaderError::ForwardToLeader(_) | CheckIsLeaderError::QuorumNotEnough(_),
        )) => Err(ProposeError::NoLeader),
    }
}
