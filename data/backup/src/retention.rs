//! Which objects have expired.
//!
//! A clock may be wrong, so age is also counted in states, which are uploaded at least once per
//! interval: the time between two of them counts for at most two intervals. The *horizon* is the
//! newest state that is a whole retention period old both by the calendar and by that count. A
//! clock step or a long outage therefore expires almost nothing, and the number of a node's
//! uploads has no effect.
//!
//! | object | expired if |
//! |---|---|
//! | a snapshot or an unneeded blob of a removed tenant | always |
//! | the newest snapshot of a subject, or one that its lineage holds | never |
//! | a base of a remaining snapshot | never |
//! | a snapshot of a store or volume | its successor began before the horizon |
//! | ... whose newest came from a node that was removed, and may be forged | the newest is before the horizon, and it is not the oldest |
//! | a state | it is before the horizon, or its neighbours are within one interval |
//! | a blob | no remaining state needs it |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{Digest, Time};

use crate::Catalog;
use crate::layout::{Blob, Owner, Snapshot, Subject};
use crate::lineage::is_expired;

/// The newest states are kept however close together they are, to undo recent changes. One
/// deploy or restore can upload ten.
const RECENT_STATES: usize = 100;

/// The settings and the facts about the swarm that retention depends on.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// How far back a restore must be possible.
    pub retention: Duration,
    /// The date at which that period begins. It is `None` while the clock is in doubt.
    pub cutoff: Option<Time>,
    /// The longest time between two states.
    pub interval: Duration,
    /// The IDs of the tenants that exist.
    pub tenants: BTreeSet<String>,
    /// The subjects whose newest snapshot is not trusted to replace the earlier ones.
    pub distrusted: BTreeSet<Subject>,
    /// The ordinals that are kept whatever their age.
    pub(crate) held: BTreeMap<Subject, Vec<u64>>,
}

/// What to do about blobs, after a state was uploaded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BlobChanges {
    /// The blobs to delete.
    pub delete: Vec<Blob>,
    /// The blobs to mark as unused from that state on.
    pub mark: Vec<Digest>,
}

impl Policy {
    /// The snapshots to delete. Their logs go with them.
    pub fn expired<'a>(&self, catalog: &'a Catalog) -> Vec<&'a Snapshot> {
        let horizon = self.horizon(catalog.series(&Subject::State));
        let mut expired = self.expired_states(catalog.series(&Subject::State), horizon);
        for series in catalog.all() {
            let (removed, kept): (Vec<&Snapshot>, Vec<&Snapshot>) =
                series.iter().partition(|snapshot| self.is_removed(&snapshot.owner));
            expired.extend(removed);
            let Some(newest) = kept.last().filter(|of| of.subject != Subject::State) else {
                continue;
            };
            let candidates = match self.distrusted.contains(&newest.subject) {
                true if newest.ordinal > horizon => &[][..],
                true => &kept[1..],
                false => &kept[..],
            };
            let held = self.held_of(&newest.subject);
            let replaced = candidates
                .windows(2)
                .filter(|two| is_expired(two[0].ordinal, two[1].ordinal, horizon, held));
            expired.extend(replaced.map(|two| two[0]));
        }
        catalog.spare_bases(&mut expired);
        expired
    }

    /// Decides about the `stored` blobs. `needed` are those of the newest state, and each of
    /// `marks` has the ordinal from which on no state needs its blob.
    pub fn blobs(
        &self,
        catalog: &Catalog,
        stored: Vec<Blob>,
        needed: &BTreeSet<Digest>,
        marks: &[(Digest, u64)],
    ) -> BlobChanges {
        let oldest = catalog.series(&Subject::State).first().map_or(0, |state| state.ordinal);
        let mut changes = BlobChanges::default();
        for blob in stored.into_iter().filter(|blob| !needed.contains(&blob.digest)) {
            let own = marks.iter().filter(|(digest, _)| *digest == blob.digest);
            let since = own.map(|(_, ordinal)| *ordinal).max();
            if self.is_removed(&blob.owner) || since.is_some_and(|since| since <= oldest) {
                changes.delete.push(blob);
            } else if since.is_none() {
                changes.mark.push(blob.digest);
            }
        }
        changes
    }

    /// Whether `owner` is a tenant that was removed.
    fn is_removed(&self, owner: &Owner) -> bool {
        owner.as_ref().is_some_and(|tenant| !self.tenants.contains(tenant))
    }

    /// The ordinal of the horizon; 0 if the states do not reach that far back.
    pub(crate) fn horizon(&self, states: &[Snapshot]) -> u64 {
        let Some(cutoff) = self.cutoff else { return 0 };
        let mut age = Duration::ZERO;
        for two in states.windows(2).rev() {
            age += two[1].time.since(two[0].time).min(self.interval.saturating_mul(2));
            if age >= self.retention && two[0].time <= cutoff {
                return two[0].ordinal;
            }
        }
        0
    }

    fn expired_states<'a>(&self, states: &'a [Snapshot], horizon: u64) -> Vec<&'a Snapshot> {
        let (old, young) = states.split_at(states.partition_point(|of| of.ordinal < horizon));
        let mut expired = Vec::from_iter(old);
        let Some(mut kept) = young.first() else { return expired };
        for index in 1..young.len().saturating_sub(RECENT_STATES) {
            let (state, next) = (&young[index], &young[index + 1]);
            let is_ordered = kept.time <= state.time && state.time <= next.time;
            if is_ordered && next.time.since(kept.time) <= self.interval {
                expired.push(state);
            } else {
                kept = state;
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    fn policy() -> Policy {
        Policy {
            retention: Duration::from_secs(3 * HOUR),
            cutoff: Some(Time::from_secs(10_000 * HOUR)),
            interval: Duration::from_secs(HOUR),
            tenants: ["ann".to_owned()].into(),
            distrusted: [Subject::Store("stolen".into())].into(),
            held: BTreeMap::new(),
        }
    }

    /// Uploads in order, from ordinal 1: `state@HOUR`, `STORE@HOUR` or `STORE:TENANT@HOUR`.
    fn catalog(script: &str) -> Catalog {
        let mut catalog = Catalog::default();
        for (ordinal, word) in (1..).zip(script.split_whitespace()) {
            let (name, hour) = word.split_once('@').unwrap();
            let (store, owner) = name.split_once(':').unzip();
            let subject = match store.unwrap_or(name) {
                "state" => Subject::State,
                store => Subject::Store(store.into()),
            };
            let time = Time::from_secs((hour.parse::<f64>().unwrap() * HOUR as f64) as u64);
            let owner = owner.map(str::to_owned);
            catalog.insert(Snapshot { owner, ..Snapshot::new(subject, ordinal, time) });
        }
        catalog
    }

    fn expired(policy: &Policy, script: &str) -> Vec<u64> {
        let mut all = Vec::from_iter(policy.expired(&catalog(script)).iter().map(|of| of.ordinal));
        all.sort_unstable();
        all
    }

    #[test]
    fn snapshots_expire_as_the_table_says() {
        let later = "state@1 state@2 state@3 state@4";
        for (why, script, ordinals) in [
            ("nothing is old", "a@0 a@0 state@0 state@1 state@2".to_owned(), &[][..]),
            ("the newest stays", format!("a@0 {later}"), &[]),
            ("replaced long ago", format!("a@0 a@0 state@0 {later}"), &[1, 3]),
            ("it restores the start of the period", format!("a@0 {later} a@4"), &[]),
            ("a flood pushes nothing out", format!("a@0 {later} {}", "a@4 ".repeat(99)), &[]),
            (
                "a forged one replaces nothing",
                format!("stolen@0 stolen@0 stolen@0 {later} stolen@4"),
                &[],
            ),
            ("and never the oldest", format!("stolen@0 stolen@0 stolen@0 {later}"), &[2]),
            ("a removed tenant", format!("a:bob@0 b:ann@0 {later} a:bob@4"), &[1, 7]),
            ("its copy replaces no other", format!("a@0 a:bob@0 {later}"), &[2]),
            ("a step forward", "a@0 a@0 state@0 state@9000 state@9000.5".to_owned(), &[]),
            ("and back", "a@0 a@0 state@1 state@9000 state@1.5 state@2".to_owned(), &[]),
            ("a step back", "a@9000 a@9000 state@9000 state@1 state@2".to_owned(), &[]),
            ("no state", "a@0 a@1 a@9000".to_owned(), &[]),
        ] {
            assert_eq!(expired(&policy(), &script), ordinals, "{why}");
        }
        let in_doubt = Policy { cutoff: None, ..policy() };
        assert_eq!(expired(&in_doubt, &format!("a@0 a@0 b:bob@0 state@0 {later}")), [3]);
    }

    #[test]
    fn close_states_are_thinned_to_one_per_interval() {
        let recent = "state@2 ".repeat(RECENT_STATES);
        let script = format!("state@0 state@0.25 state@0.5 state@1 state@1.5 {recent}");
        assert_eq!(expired(&policy(), &script), [2, 3, 5]);
        assert_eq!(expired(&policy(), &format!("state@0 state@1 {recent}")), [0_u64; 0]);
    }

    #[test]
    fn a_blob_stays_while_a_state_needs_it() {
        let digest = |byte: u8| Digest([byte; 32]);
        let blob = |byte, owner: Option<&str>| Blob::new(digest(byte), owner.map(str::to_owned));
        let stored = [1, 2, 3, 4].map(|byte| blob(byte, None));
        let stored = [&stored[..], &[blob(5, Some("bob")), blob(6, Some("bob"))]].concat();
        let marks = [(digest(1), 1), (digest(2), 2), (digest(3), 3)];
        let needed = [digest(1), digest(6)].into();
        let changes = policy().blobs(&catalog("a@0 state@0 state@1"), stored, &needed, &marks);
        assert_eq!(changes.delete, [blob(2, None), blob(5, Some("bob"))]);
        assert_eq!(changes.mark, [digest(4)]);
    }
}
