//! Names the managers whose disks keep the swarm from accepting changes.

use std::fmt;
use std::time::Duration;

use skep_api::{Error, NodeConditions};
use skep_raft::DiskFault;
use tokio::time::Instant;

use super::{Group, ProposeError, no_leader};

/// How long a proposal waits for a stalled disk that no other manager can stand in for.
const STALL_WAIT_MAX: Duration = Duration::from_secs(10);
/// The interval at which it checks again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A manager whose disk stores nothing at present.
#[derive(Debug)]
pub(crate) struct FaultyDisk {
    hostname: String,
    pub(super) fault: DiskFault,
}

impl fmt::Display for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hostname.as_str() {
            "" => write!(f, "a manager's {}", self.fault),
            hostname => write!(f, "manager {hostname}'s {}", self.fault),
        }
    }
}

impl Group {
    /// The disk that blocks changes here: this manager's, or one that a majority needs.
    pub(super) fn blocking_disk(&self) -> Option<FaultyDisk> {
        let shell = self.shell();
        let (id, fault) = shell.disk.fault().map(|fault| (shell.id, fault)).or_else(|| {
            let faults = shell.peers.disk_faults();
            let first = faults.first_key_value().map(|(id, fault)| (*id, *fault));
            first.filter(|_| !shell.has_majority_without(|id| faults.contains_key(&id)))
        })?;
        let view = self.reader.view();
        let node = self.node_of(id).and_then(|node| view.node(node));
        let hostname = node.map(|node| node.description.hostname.clone()).unwrap_or_default();
        Some(FaultyDisk { hostname, fault })
    }

    /// Waits for a stall to end, because a disk that pauses for a few seconds should fail no write.
    pub(super) async fn wait_for_disks(&self) -> Result<(), ProposeError> {
        let deadline = Instant::now() + STALL_WAIT_MAX;
        while let Some(disk) = self.blocking_disk() {
            let leads = self.leadership().own_term.is_some();
            if disk.fault != DiskFault::STALLED || !leads || Instant::now() >= deadline {
                return Err(ProposeError::Disk(disk));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    /// Returns once this manager has stopped leading because of its disk.
    pub(super) async fn stepped_down_for_disk(&self) {
        let mut leadership = self.watch_leadership();
        loop {
            // The sender lives as long as the group.
            let _ = leadership.wait_for(|now| now.own_term.is_none()).await;
            if self.shell().disk.fault().is_some() {
                return;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// The error of a write that may still commit.
    pub(super) fn unknown(&self) -> ProposeError {
        self.blocking_disk().map_or(ProposeError::Unknown, ProposeError::UnknownAfterFault)
    }

    /// The error that users get while the swarm has no leader, with a disk that causes it.
    pub(crate) fn no_leader(&self) -> Error {
        let error = no_leader();
        // The state cannot tell, because a manager without a leader may have applied none.
        let earlier = Vec::from_iter(self.member.links.earlier.lock().iter().cloned());
        if !earlier.is_empty() {
            return error.hint(format!(
                "tasks keep running; this manager waits until most managers run its release: upgrade \
                 and restart the managers at {}",
                earlier.join(", ")
            ));
        }
        let Some(disk) = self.blocking_disk() else { return error };
        Error::new(error.kind, format!("{error} ({disk})")).hint(disk.fault.remedy())
    }

    /// Raises the node's condition whenever the log's disk has a fault, until the group stops.
    pub(crate) fn report_disk_faults(&self, conditions: NodeConditions) {
        let shell = self.shell().clone();
        self.spawn(async move {
            let mut known: Option<DiskFault> = None;
            loop {
                let condition = known.and_then(|fault| fault.condition);
                let _raised = condition.map(|condition| conditions.raise(condition));
                match shell.stop.run_until_cancelled(shell.disk.changed_from(known)).await {
                    Some(fault) => known = fault,
                    None => return,
                }
            }
        });
    }
}
