//! The conditions of a node: faults that leave it running, but unfit for some of its work.
//!
//! The parts of a daemon [raise](NodeConditions::raise) them on one shared handle. The worker
//! reports them in the node's description, and managers read them with [`Node::conditions`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

use super::disk_symptom::DiskSymptom;
use crate::{Node, Skew};

/// A fault of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeCondition {
    /// The file system of the data directory refuses all writes.
    DiskReadOnly,
    /// The file system of the data directory has no room for tasks' data.
    DiskFull,
    /// An operation on the data directory has not returned for seconds.
    DiskStalled,
    /// The node's calendar time is wrong.
    ClockWrong,
    /// Several daemons use the node's certificate. Only the leader can tell.
    DuplicateIdentity,
    /// The daemon has started without a file that its settings name.
    FileMissing,
}

impl NodeCondition {
    /// Every condition.
    pub const ALL: &'static [Self] = &[
        Self::DiskReadOnly,
        Self::DiskFull,
        Self::DiskStalled,
        Self::ClockWrong,
        Self::DuplicateIdentity,
        Self::FileMissing,
    ];

    /// Its name in tables, events, metrics and stored data.
    pub const fn name(self) -> &'static str {
        match self {
            Self::DiskReadOnly => "disk-read-only",
            Self::DiskFull => "disk-full",
            Self::DiskStalled => "disk-stalled",
            Self::ClockWrong => "clock-wrong",
            Self::DuplicateIdentity => "duplicate-identity",
            Self::FileMissing => "file-missing",
        }
    }

    /// Whether it concerns the disk.
    pub const fn is_of_disk(self) -> bool {
        matches!(self, Self::DiskReadOnly | Self::DiskFull | Self::DiskStalled)
    }

    /// What an operator can do about it.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::DiskReadOnly => "check `dmesg` on the node, and repair or replace its disk",
            Self::DiskFull => {
                "free space on the node; `skep system df --node NODE` on a manager shows what uses it"
            }
            Self::DiskStalled => "check `dmesg` and the disk's load on the node",
            Self::ClockWrong => "set the node's clock, for example with NTP",
            Self::FileMissing => "restore the file, which `skep info` on the node names",
            Self::DuplicateIdentity => {
                "run `skep swarm leave --force` on each machine with a copy of its disk, and join \
                 again there"
            }
        }
    }
}

impl fmt::Display for NodeCondition {
    /// A clause that follows "the node's" or "its": `disk is read-only`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiskReadOnly => "disk is read-only",
            Self::DiskFull => "disk is full",
            Self::DiskStalled => "disk is stalled",
            Self::ClockWrong => "clock is wrong",
            Self::DuplicateIdentity => "identity is in use on several machines",
            Self::FileMissing => "daemon runs without a file that its settings name",
        })
    }
}

impl crate::NodeDescription {
    /// Whether it is of a release whose calls the managers refuse.
    pub fn has_earlier_protocol(&self) -> bool {
        // Level 0 has not described itself yet.
        (1..crate::membership::PROTOCOL_LEVEL).contains(&self.level)
    }
}

impl Node {
    /// Whether it last described itself as a release whose calls the managers refuse.
    pub fn has_earlier_protocol(&self) -> bool {
        self.description.has_earlier_protocol()
    }

    /// Whether it has an earlier protocol, and is not known to be down. The managers then leave its
    /// tasks alone until it is upgraded.
    pub fn is_held(&self) -> bool {
        self.has_earlier_protocol() && self.status.state != crate::NodeState::Down
    }

    /// The conditions that the node reported, and a wrong clock that the leader noticed.
    pub fn conditions(&self) -> Vec<NodeCondition> {
        let mut conditions = Vec::from_iter(self.description.conditions.iter().copied());
        if self.status.clock != Skew::default() && !conditions.contains(&NodeCondition::ClockWrong)
        {
            conditions.push(NodeCondition::ClockWrong);
        }
        conditions
    }
}

/// The current conditions of this node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct NodeConditions(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The number of guards of each condition that holds.
    raised: BTreeMap<NodeCondition, usize>,
    /// By the key of their [`Waiter`].
    waiters: BTreeMap<u64, Waker>,
    last_key: u64,
}

/// Removes its waker when a wait is cancelled, because a waker keeps its task's memory.
struct Waiter<'a> {
    state: &'a Mutex<State>,
    key: u64,
}

/// Keeps a condition raised until it is dropped.
#[derive(Debug)]
#[must_use = "the condition clears when this is dropped"]
pub struct RaisedCondition {
    conditions: NodeConditions,
    condition: NodeCondition,
}

impl NodeConditions {
    /// Raises a condition. It holds while any of its guards exists, so several parts of a daemon can
    /// detect it independently.
    pub fn raise(&self, condition: NodeCondition) -> RaisedCondition {
        self.update(|raised| *raised.entry(condition).or_default() += 1);
        RaisedCondition { conditions: self.clone(), condition }
    }

    /// The conditions that hold now.
    pub fn current(&self) -> Vec<NodeCondition> {
        self.0.lock().raised.keys().copied().collect()
    }

    /// Whether `condition` holds now.
    pub fn has(&self, condition: NodeCondition) -> bool {
        self.0.lock().raised.contains_key(&condition)
    }

    /// Waits until the conditions differ from `known`, and returns them.
    pub async fn changed_from(&self, known: &[NodeCondition]) -> Vec<NodeCondition> {
        let waiter = {
            let mut state = self.0.lock();
            state.last_key += 1;
            Waiter { state: &self.0, key: state.last_key }
        };
        std::future::poll_fn(|context| {
            let mut state = self.0.lock();
            if !state.raised.keys().eq(known) {
                return Poll::Ready(state.raised.keys().copied().collect());
            }
            state.waiters.insert(waiter.key, context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Appends the disk's condition, if it has one, to the message of a failed disk operation.
    pub fn explain(&self, message: &str) -> String {
        let condition = self.current().into_iter().find(|condition| condition.is_of_disk());
        match condition.map(|condition| format!("the node's {condition}")) {
            Some(cause) if !message.contains(&cause) => format!("{message} ({cause})"),
            _ => message.to_owned(),
        }
    }

    /// Like [`Self::explain`], for an error that may have another cause than the disk.
    pub fn explain_if_related(&self, message: &str) -> String {
        let is_related = DiskSymptom::of(message).is_some_and(|symptom| {
            symptom == DiskSymptom::Failure || self.has(NodeCondition::DiskStalled)
        });
        if is_related { self.explain(message) } else { message.to_owned() }
    }

    fn update(&self, edit: impl FnOnce(&mut BTreeMap<NodeCondition, usize>)) {
        let mut state = self.0.lock();
        edit(&mut state.raised);
        state.raised.retain(|_, guards| *guards > 0);
        let waiters = std::mem::take(&mut state.waiters);
        drop(state);
        waiters.into_values().for_each(Waker::wake);
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.state.lock().waiters.remove(&self.key);
    }
}

impl Drop for RaisedCondition {
    fn drop(&mut self) {
        self.conditions.update(|raised| {
            raised.entry(self.condition).and_modify(|guards| *guards -= 1);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::NodeCondition::{ClockWrong, DiskStalled};
    use super::*;

    #[test]
    fn a_condition_holds_until_its_last_guard_is_dropped() {
        let conditions = NodeConditions::default();
        let first = conditions.raise(DiskStalled);
        let second = conditions.raise(DiskStalled);
        let mut cleared = pin!(conditions.changed_from(&[DiskStalled]));
        let mut context = Context::from_waker(Waker::noop());
        drop(first);
        assert!(conditions.has(DiskStalled));
        assert_eq!(cleared.as_mut().poll(&mut context), Poll::Pending);
        drop(second);
        assert_eq!(cleared.poll(&mut context), Poll::Ready(Vec::new()));
    }

    #[test]
    fn a_cancelled_wait_leaves_no_waker() {
        let conditions = NodeConditions::default();
        let mut context = Context::from_waker(Waker::noop());
        let mut waits = Vec::from_iter((0..3).map(|_| Box::pin(conditions.changed_from(&[]))));
        for index in [0, 1, 2, 0] {
            assert!(waits[index].as_mut().poll(&mut context).is_pending());
        }
        for left in [3, 1, 0] {
            waits.truncate(left);
            assert_eq!(conditions.0.lock().waiters.len(), left);
        }
    }

    #[test]
    fn an_error_names_the_disks_condition_once() {
        let conditions = NodeConditions::default();
        let _clock = conditions.raise(ClockWrong);
        assert_eq!(conditions.explain("I/O error"), "I/O error");
        let _disk = conditions.raise(DiskStalled);
        let explained = conditions.explain("I/O error");
        assert_eq!(explained, "I/O error (the node's disk is stalled)");
        assert_eq!(conditions.explain(&explained), explained);
        for (message, is_related) in [
            ("cannot create volume data: Input/output error (os error 5)", true),
            ("disk I/O error", true),
            ("the call timed out", true),
            ("No such image: web:1", false),
            ("Connection refused (os error 111)", false),
        ] {
            assert_eq!(conditions.explain_if_related(message) != message, is_related, "{message}");
        }
    }
}
