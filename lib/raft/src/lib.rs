//! Failure detection, elections and membership for a Raft group.
//!
//! openraft handles the log and terms. Its timers are off, because they are fixed at start-up. A
//! [`Shell`] replaces them with heartbeats that adapt to the slowest link, and adds pre-vote,
//! leadership transfer, batched reads, and the detection of a sick or rolled-back disk.
//!
//! The managers' group and the stores' group each bring their own storage and transport, which the
//! shell reaches through a [`Host`]. It knows nothing of the content of entries.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | `heartbeat`, `timing`, `peer_state`, `ping`, `requests` | Failure detection and elections |
//! | `read`, `leader_transfer`, `membership` | Linearizable reads, and changes to the group |
//! | `disk` | Detecting a log write that stalls or is refused |
//! | `rollback_detection` | Rejecting a member whose disk is older than its peers remember |

mod addresses;
pub mod codec;
mod disk;
mod heartbeat;
mod host;
mod leader_transfer;
mod membership;
mod peer_state;
mod ping;
mod read;
mod requests;
mod rollback_detection;
mod runtime;
mod shell;
mod start;
mod timing;

use std::io::Cursor;

use openraft::impls::OneshotResponder;
use openraft::{BasicNode, RaftTypeConfig};

pub use self::addresses::Addresses;
pub use self::disk::{DiskFault, DiskMonitor, DiskOperation, STALL_LIMIT};
pub use self::host::{Failure, Host, ProgressStore};
pub use self::peer_state::PeerState;
pub use self::requests::leader_vote;
pub use self::rollback_detection::Progress;
pub use self::runtime::AbortingRuntime;
pub use self::shell::{Leader, LeaderError, Leadership, Shell};
pub use self::start::config;
pub use self::timing::{HEARTBEAT, backoff, majority};

/// The term, leader and index of an entry.
pub type LogId = openraft::LogId<u64>;
/// The leader or candidate that a member supports.
pub type Vote = openraft::Vote<u64>;
/// The voters and learners of a group.
pub type Membership = openraft::Membership<u64, BasicNode>;
/// A membership, and the entry that introduced it.
pub type StoredMembership = openraft::StoredMembership<u64, BasicNode>;
/// The last entry and the membership that a snapshot covers.
pub type SnapshotMeta = openraft::SnapshotMeta<u64, BasicNode>;

/// The part of openraft's type configuration that all groups share.
pub trait RaftTypes:
    RaftTypeConfig<
        NodeId = u64,
        Node = BasicNode,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = AbortingRuntime,
        Responder = OneshotResponder<Self>,
    >
{
}

impl<C> RaftTypes for C where
    C: RaftTypeConfig<
            NodeId = u64,
            Node = BasicNode,
            SnapshotData = Cursor<Vec<u8>>,
            AsyncRuntime = AbortingRuntime,
            Responder = OneshotResponder<C>,
        >
{
}
