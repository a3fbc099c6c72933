//! Which copies of the store group could take over, and which nodes the group cannot do without.
//!
//! | a voter | is |
//! |---|---|
//! | has all that a majority had one to two seconds ago | up to date |
//! | lacks any of that, however little | behind |
//! | leaves no majority of current, reachable voters if it goes | needed |

use std::time::Duration;

use skep_api::{Id, Node, StoreGroupLeader};

/// The least time that an entry gets to reach a member. Under load, some are always on their way.
const GRACE: Duration = Duration::from_secs(1);

/// The log position that an up-to-date member has reached, as the leader of one term sees it.
#[derive(Debug, Default)]
pub struct Watermark {
    required: u64,
    /// The position that is required next, and when a majority had it.
    next: Option<(u64, Duration)>,
}

impl Watermark {
    /// Takes the voters' positions at the monotonic time `now`, and returns the required one.
    pub fn advance(&mut self, mut positions: Vec<u64>, now: Duration) -> u64 {
        positions.sort_unstable();
        let committed = positions.iter().rev().nth(positions.len() / 2).copied().unwrap_or(0);
        if self.next.is_none_or(|(_, since)| now >= since + GRACE) {
            self.required = self.next.map_or(committed, |(position, _)| position);
            self.next = Some((committed, now));
        }
        self.required
    }
}

/// Whether the group stops without `node`.
pub fn is_needed(
    leader: &StoreGroupLeader,
    node: Id<Node>,
    is_reachable: &dyn Fn(Id<Node>) -> bool,
) -> bool {
    let others = leader.current.iter().filter(|other| **other != node && is_reachable(**other));
    leader.voters.contains(&node) && 2 * others.count() <= leader.voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_behind_once_it_has_lacked_a_committed_entry_for_a_second() {
        let mut watermark = Watermark::default();
        for (millis, positions, required) in [
            (0, [6, 5, 4], 5),
            (500, [900, 800, 700], 5),
            (1000, [902, 901, 900], 5),
            (2000, [902, 901, 900], 901),
            (9000, [902, 901, 901], 901),
        ] {
            let now = Duration::from_millis(millis);
            assert_eq!(watermark.advance(positions.to_vec(), now), required, "at {now:?}");
        }
    }

    #[test]
    fn only_current_and_reachable_voters_can_replace_a_node() {
        let [a, b, c, other] = [1, 2, 3, 4].map(Id::from_u128);
        let mut leader = StoreGroupLeader::new(a, 1);
        leader.voters = [a, b, c].into();
        leader.current = [a, b].into();
        let needed = [a, b, c, other].map(|node| is_needed(&leader, node, &|_| true));
        assert_eq!(needed, [true, true, false, false]);
        assert!(is_needed(&leader, c, &|node| node != b));
    }
}
