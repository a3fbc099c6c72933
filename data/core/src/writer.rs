//! Which leader may write to a backup set.
//!
//! A copy of a manager's machine has the swarm's keys and settings, so only the target can tell it
//! from the original. The set has one [`Claim`], which names its writer, and the writer reads it
//! regularly. A new leader that cannot prove the end of that writer *asks*, and waits.
//!
//! | a new leader finds the claim | it |
//! |---|---|
//! | missing, its own, or from an earlier term of another of its managers | writes |
//! | otherwise, as after a reboot, a move or a copy | asks |
//! | unanswered after asking | writes |
//! | renewed after asking | is refused |
//!
//! | a writer that still leads finds the claim | it |
//! |---|---|
//! | with a question | renews it, and refuses the asker, which may have given up waiting |
//! | taken by a rival, which did not ask or was not answered in time | takes it back, and refuses the rival |
//! | taken back from it | is refused |

use serde::{Deserialize, Serialize};
use skep_api::{Id, Node};

/// A leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    pub node: Id<Node>,
    pub term: u64,
    /// Identifies its data directory during one boot of one machine. A lock keeps a second daemon
    /// out of that directory.
    pub place: String,
}

/// Stored as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub writer: Writer,
    /// Rises with each renewal.
    pub serial: u64,
    /// The place of another leader that waits for a renewal.
    pub asked_by: Option<String>,
    /// The place of the last rival that has asked for it or taken it.
    pub refuses: Option<String>,
}

/// What a leader does about a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It has the claim.
    Keep,
    /// It stores its own.
    Take,
    /// It stores the question, and waits.
    Ask,
    /// It renews its claim for a rival that has asked.
    Answer,
    /// It takes the claim back from a rival that has written.
    Reclaim,
    /// It writes nothing more to the set.
    Yield,
}

impl Writer {
    /// Applies the module's first table. `asked` is the serial number at this leader's question.
    pub fn begin(&self, managers: &[Id<Node>], found: Option<&Claim>, asked: Option<u64>) -> Step {
        match (found.filter(|claim| !self.succeeds(&claim.writer, managers)), asked) {
            (None, _) => Step::Take,
            (Some(_), None) => Step::Ask,
            (Some(claim), Some(serial)) if claim.serial == serial => Step::Take,
            (Some(_), Some(_)) => Step::Yield,
        }
    }

    /// Applies the module's second table.
    pub fn watch(&self, managers: &[Id<Node>], found: Option<&Claim>) -> Step {
        match found {
            Some(claim) if claim.writer == *self && claim.asked_by.is_some() => Step::Answer,
            Some(claim) if claim.writer == *self => Step::Keep,
            Some(claim) if claim.refuses.as_ref() == Some(&self.place) => Step::Yield,
            Some(claim) if !self.succeeds(&claim.writer, managers) => Step::Reclaim,
            _ => Step::Take,
        }
    }

    /// The claim that replaces `found` in this `step`. `last` is the serial number of this node's last.
    pub fn claim(&self, step: Step, found: Option<&Claim>, last: u64) -> Claim {
        let refuses = match step {
            Step::Answer => found.and_then(|claim| claim.asked_by.clone()),
            Step::Reclaim => found.map(|claim| claim.writer.place.clone()),
            _ => None,
        };
        let serial = found.map_or(0, |claim| claim.serial).max(last).saturating_add(1);
        Claim { writer: self.clone(), serial, asked_by: None, refuses }
    }

    /// Whether this node has written to the set without this disk, whose last claim is `last`.
    pub fn has_missed(&self, found: &Claim, last: u64) -> bool {
        found.writer.node == self.node && found.writer.place != self.place && found.serial > last
    }

    fn succeeds(&self, earlier: &Self, managers: &[Id<Node>]) -> bool {
        let is_peer = earlier.node != self.node && managers.contains(&earlier.node);
        earlier.place == self.place || (is_peer && earlier.term < self.term)
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Answer, Ask, Keep, Reclaim, Take, Yield};
    use super::*;

    fn writer(node: u128, term: u64, place: &str) -> Writer {
        Writer { node: Id::from_u128(node), term, place: place.to_owned() }
    }

    fn managers() -> [Id<Node>; 2] {
        [1, 2].map(Id::from_u128)
    }

    #[test]
    fn only_a_leader_that_cannot_prove_the_end_of_its_predecessor_asks() {
        for (why, earlier, expected) in [
            ("a restart", writer(1, 5, "here"), Take),
            ("an election", writer(2, 4, "peer"), Take),
            ("a reboot, a move or a copy", writer(1, 4, "there"), Ask),
            ("a copy that is behind its swarm", writer(2, 5, "peer"), Ask),
            ("a forced new cluster", writer(3, 4, "peer"), Ask),
        ] {
            let (own, claim) = (writer(1, 5, "here"), earlier.claim(Take, None, 0));
            assert_eq!(own.begin(&managers(), Some(&claim), None), expected, "{why}");
            assert_eq!(own.begin(&managers(), Some(&claim), Some(claim.serial)), Take, "{why}");
            assert_eq!(own.begin(&managers(), None, None), Take);
        }
    }

    #[test]
    fn a_running_original_refuses_its_copy_before_or_after_that_has_written() {
        let (original, copy) = (writer(1, 5, "here"), writer(1, 6, "there"));
        let watch = |writer: &Writer, claim: &Claim| writer.watch(&managers(), Some(claim));
        let first = original.claim(Take, None, 0);
        let asked = Claim { asked_by: Some(copy.place.clone()), ..first.clone() };
        assert_eq!([watch(&original, &first), watch(&original, &asked)], [Keep, Answer]);
        let answer = original.claim(Answer, Some(&asked), 1);
        assert_eq!(copy.begin(&managers(), Some(&answer), Some(asked.serial)), Yield);
        // The answer can also reach the target after the copy has taken the claim.
        assert_eq!([watch(&original, &answer), watch(&copy, &answer)], [Keep, Yield]);

        let taken = copy.claim(Take, Some(&asked), 1);
        assert_eq!(watch(&original, &taken), Reclaim);
        let back = original.claim(Reclaim, Some(&taken), 1);
        assert_eq!([watch(&original, &back), watch(&copy, &back)], [Keep, Yield]);
        assert_eq!(original.watch(&managers(), None), Take);
    }

    #[test]
    fn a_moved_disk_has_missed_no_claim_and_an_earlier_copy_has() {
        let (claim, moved) = (writer(1, 5, "here").claim(Take, None, 6), writer(1, 6, "there"));
        assert_eq!([7, 6].map(|last| moved.has_missed(&claim, last)), [false, true]);
        assert!(!writer(2, 6, "peer").has_missed(&claim, 0));
    }
}
