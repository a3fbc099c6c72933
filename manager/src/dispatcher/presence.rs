//! When each node last called, and whether several daemons call as that node.
//!
//! A daemon sends a random start ID with each session request. After a restart, or a move of the disk to
//! another machine, the previous ID is never seen again. Copies keep ending each other's session, so
//! their IDs alternate. The leader keeps this in memory, and writes only when its verdict changes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use skep_api::NodeCondition::DuplicateIdentity;
use skep_api::{Id, Node, NodeDescription, Time};

use super::{Inner, timing};

/// The start IDs that are remembered: enough for a large batch of copies that take turns.
const STARTS_MAX: usize = 256;
/// How often a displaced daemon must return. One late request of a daemon that has stopped makes two.
const RETURNS_MIN: u32 = 3;
/// With three heartbeat periods and the jitter, this is far longer than a displaced daemon waits.
const QUIET_MIN: Duration = Duration::from_secs(30);

/// What the leader has seen of one node.
#[derive(Debug, Default)]
pub(super) struct Presence {
    heard: Time,
    /// The latest is last.
    starts: VecDeque<u64>,
    /// When the start ID last changed.
    switched: Time,
    returns: u32,
}

impl Presence {
    /// Records a session request, and returns whether it proves a duplicate.
    fn request(&mut self, start: u64, now: Time, quiet: Duration) -> bool {
        self.heard = now;
        if self.starts.back() != Some(&start) {
            if self.is_quiet(now, quiet) {
                self.returns = 0;
            }
            self.switched = now;
            self.returns = self.returns.saturating_add(self.starts.contains(&start).into());
            self.starts.retain(|other| *other != start);
            self.starts.push_back(start);
            if self.starts.len() > STARTS_MAX {
                self.starts.pop_front();
            }
        }
        self.returns >= RETURNS_MIN && !self.is_quiet(now, quiet)
    }

    fn is_quiet(&self, now: Time, quiet: Duration) -> bool {
        now.since(self.switched) > quiet
    }
}

impl Inner {
    /// Records a session request, and sets the condition in the description that it brings.
    pub(super) fn note_request(
        &self,
        node: Id<Node>,
        start: u64,
        description: &mut NodeDescription,
    ) {
        let (now, quiet) = (self.now(), self.quiet_time(node));
        let is_proven = self.presence.lock().entry(node).or_default().request(start, now, quiet);
        if is_proven || self.is_duplicate(node) {
            description.conditions.insert(DuplicateIdentity);
        }
    }

    /// Records a heartbeat, and clears the condition once one daemon has the identity to itself.
    pub(super) fn note_beat(self: &Arc<Self>, node: Id<Node>) {
        let (now, mut all) = (self.now(), self.presence.lock());
        let presence = all.entry(node).or_default();
        presence.heard = now;
        if self.is_duplicate(node) && presence.is_quiet(now, self.quiet_time(node)) {
            self.note(node, |node| {
                node.description.conditions.remove(&DuplicateIdentity);
            });
        }
    }

    /// The date of the node's last call to this leader.
    pub(super) fn last_seen(&self, node: Id<Node>) -> Option<Time> {
        let heard = self.presence.lock().get(&node)?.heard;
        Some(self.group.reader().view().date_of_past(heard))
    }

    fn is_duplicate(&self, node: Id<Node>) -> bool {
        let view = self.group.reader().view();
        view.node(node).is_some_and(|node| node.conditions().contains(&DuplicateIdentity))
    }

    fn quiet_time(&self, node: Id<Node>) -> Duration {
        let wait = self.period(node).saturating_add(timing::jitter(&self.group.reader().view()));
        wait.saturating_mul(3).saturating_add(QUIET_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_daemons_that_take_turns_are_duplicates() {
        // A letter is a daemon's request, and a dot a quiet minute.
        for (requests, expected) in [
            ("aaaaaa", false),
            ("abcdef", false),
            ("abab", false),
            ("abab.cbc", false),
            ("ababa", true),
            ("aabbaabbaa", true),
            ("abcabc", true),
            ("ababa.a", false),
            ("ababa.c", false),
        ] {
            let (mut presence, mut now, mut verdict) = (Presence::default(), Time::ZERO, false);
            for start in requests.bytes() {
                match start {
                    b'.' => now = now.after(Duration::from_secs(60)),
                    _ => verdict = presence.request(start.into(), now, QUIET_MIN),
                }
            }
            assert_eq!(verdict, expected, "{requests}");
        }
    }
}
