//! What a set should contain. This is a stored format.
//!
//! The newest snapshot of each subject, its logs and the blobs form the newest *restore point*. A
//! manifest is not encrypted, because the leader compares it with the target and has no secret key.
//!
//! | an object that is | becomes |
//! |---|---|
//! | listed, but not in the manifest | an entry without a checksum |
//! | listed with another size | damaged |
//! | not listed, and the newest snapshot of its subject | damaged, so no older one passes for it |
//! | not listed otherwise | forgotten |

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use skep_api::{Digest, Error, ErrorKind, Result, Time};

use crate::Catalog;
use crate::layout::{self, Blob, Snapshot};

/// The snapshots and blobs of one set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    set: String,
    /// When the set's marker was last written.
    pub marked: Time,
    /// The objects, by name.
    pub objects: BTreeMap<String, ManifestEntry>,
    #[serde(default, skip_serializing_if = "crate::lineage::is_default")]
    pub lineage: crate::lineage::SetLineage,
}

/// A snapshot with its logs, or a blob.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManifestEntry {
    /// The size of the ciphertext.
    pub bytes: u64,
    /// Its digest, if the upload was recorded.
    pub checksum: Option<Digest>,
    /// When it was last written.
    pub written: Time,
    /// Whether it or one of its logs is missing or altered.
    pub damaged: bool,
    /// The sequence number of its last log.
    pub position: u64,
    /// The size of its logs.
    pub log_bytes: u64,
    /// The logs from the first on whose uploads were recorded.
    pub recorded: LogSummary,
    /// A volume's salted digest, and when its node last found the same.
    pub content: Option<(Digest, Time)>,
    /// The files of a volume that it lacks, or that changed while they were read.
    #[serde(skip_serializing_if = "is_zero")]
    pub flaws: u64,
    /// Set if it has the files that a restore replaced: the time for the command that undoes that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<Time>,
    /// The ordinal of a tenant's next snapshot, which its budget may have deleted since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replaced_by: Option<u64>,
    #[serde(skip_serializing_if = "crate::lineage::is_default")]
    pub lineage: crate::lineage::Provenance,
}

/// Consecutive logs, in constant space: a generation can have 86,400.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// Their number.
    pub count: u64,
    bytes: u64,
    checksum: Option<Digest>,
}

/// Computes the size and the digest of a stream.
pub struct Checksum(u64, Box<Context>);

impl Manifest {
    /// The manifest of an empty set.
    pub fn new(set: &str) -> Self {
        Self { set: set.to_owned(), ..Self::default() }
    }

    /// The prefix of a set's manifests. The greatest name is the newest.
    pub fn prefix(set: &str) -> String {
        format!("{set}/manifests/")
    }

    /// A line with the digest of the rest, which is JSON.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let json = serde_json::to_string(self).map_err(|it| Error::internal(it.to_string()))?;
        Ok(format!("{}\n{json}", Digest::of(json.as_bytes())).into_bytes())
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let parts = std::str::from_utf8(bytes).ok().and_then(|text| text.split_once('\n'));
        let intact = parts.filter(|(sum, json)| *sum == Digest::of(json.as_bytes()).to_string());
        intact.and_then(|(_, json)| serde_json::from_str(json).ok()).ok_or_else(|| {
            Error::new(ErrorKind::FailedPrecondition, "the backup's manifest is damaged")
        })
    }

    /// The names of the snapshots and blobs that should exist.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.objects.keys().map(String::as_str)
    }

    /// The snapshots that should exist.
    pub fn catalog(&self) -> Catalog {
        Catalog::parse(&self.set, &Vec::from_iter(self.objects.keys().cloned()))
    }

    /// The entry of a snapshot.
    pub fn entry(&self, snapshot: &Snapshot) -> Option<&ManifestEntry> {
        self.objects.get(&snapshot.name(&self.set))
    }

    pub(crate) fn entry_mut(&mut self, snapshot: &Snapshot) -> Option<&mut ManifestEntry> {
        self.objects.get_mut(&snapshot.name(&self.set))
    }

    /// The number of logs that a generation has at least.
    pub fn position(&self, snapshot: &Snapshot) -> u64 {
        self.entry(snapshot).map_or(0, |entry| entry.position)
    }

    /// When a volume last had the content of this snapshot.
    pub fn confirmed(&self, snapshot: &Snapshot) -> Time {
        self.entry(snapshot).and_then(|entry| entry.content).map_or(snapshot.time, |it| it.1)
    }

    /// Whether an object or one of its logs was found missing or altered.
    pub fn is_damaged(&self, name: &str) -> bool {
        self.objects.get(name).is_some_and(|entry| entry.damaged)
    }

    /// Records an upload.
    pub fn record(&mut self, name: String, (bytes, checksum): (u64, Digest), written: Time) {
        let checksum = Some(checksum);
        self.objects.insert(name, ManifestEntry { bytes, checksum, written, ..Default::default() });
    }

    /// Applies the module's table, and returns the names of the newly lost or damaged objects.
    /// `before` is this manifest from before the listing, which may lack later uploads.
    pub fn compare(&mut self, before: &Self, listed: &BTreeMap<String, u64>) -> Vec<String> {
        for (name, &bytes) in listed {
            let time = Snapshot::parse(&self.set, name).map(|snapshot| snapshot.time);
            if let Some(written) = time.or_else(|| Blob::parse(&self.set, name).map(|_| Time::ZERO))
            {
                let adopted = ManifestEntry { bytes, written, ..Default::default() };
                self.objects.entry(name.clone()).or_insert(adopted);
            }
        }
        let catalog = self.catalog();
        let newest = catalog.all().filter_map(<[Snapshot]>::last);
        let newest = BTreeSet::from_iter(newest.map(|snapshot| snapshot.name(&self.set)));
        let mut faults = Vec::new();
        self.objects.retain(|name, entry| {
            let is_same = before.objects.get(name).is_some_and(|it| it.checksum == entry.checksum);
            if !is_same || listed.get(name) == Some(&entry.bytes) {
                return true;
            }
            if !std::mem::replace(&mut entry.damaged, true) {
                faults.push(name.clone());
            }
            listed.contains_key(name) || newest.contains(name)
        });
        faults
    }
}

impl ManifestEntry {
    /// Records the upload of a log. A repeated one only takes space: restores read the first copy.
    pub fn record_log(&mut self, sequence: u64, sum: (u64, Digest)) {
        if sequence == self.recorded.count + 1 && sequence > self.position {
            self.recorded.push(sum);
        }
        self.position = self.position.max(sequence);
        self.log_bytes += sum.0;
    }

    /// Adds the listed logs that an earlier leader did not record.
    pub fn adopt_logs(&mut self, listed: &BTreeMap<String, u64>) {
        let sequences = listed.keys().filter_map(|name| Some(layout::parse_log(name)?.0));
        self.position = sequences.fold(self.position, u64::max);
        self.log_bytes = listed.values().sum();
    }

    /// Whether a listing has every log, and the recorded ones with their total size. Copies of
    /// a log may differ in size, and any of them may be the recorded one.
    pub fn has_logs(&self, listed: &BTreeMap<String, u64>) -> bool {
        let (chain, _) = layout::log_chain(listed.keys().cloned().collect());
        let mut sizes = BTreeMap::<u64, (u64, u64)>::new();
        for (name, &bytes) in listed {
            let Some((sequence, _)) = layout::parse_log(name) else { continue };
            let size = sizes.entry(sequence).or_insert((bytes, bytes));
            *size = (size.0.min(bytes), size.1.max(bytes));
        }
        let recorded = sizes.values().take(self.recorded.count as usize);
        let (least, most) = recorded.fold((0_u64, 0_u64), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        chain.len() as u64 >= self.position && (least..=most).contains(&self.recorded.bytes)
    }

    /// Whether checksums cover the object and all of its logs.
    pub fn is_verifiable(&self) -> bool {
        self.checksum.is_some() && self.recorded.count == self.position
    }
}

impl LogSummary {
    /// Adds the size and the digest of the next log.
    pub fn push(&mut self, (bytes, digest): (u64, Digest)) {
        let previous = self.checksum.map_or([0; 32], |it| it.0);
        self.checksum = Some(Digest::of(&[previous, digest.0].concat()));
        self.count += 1;
        self.bytes += bytes;
    }
}

impl Default for Checksum {
    fn default() -> Self {
        Self(0, Box::new(Context::new(&SHA256)))
    }
}

impl Checksum {
    /// Adds the next piece.
    pub fn update(&mut self, piece: &[u8]) {
        self.0 += piece.len() as u64;
        self.1.update(piece);
    }

    /// The size and the digest.
    pub fn finish(self) -> (u64, Digest) {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.1.finish().as_ref());
        (self.0, Digest(digest))
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Subject;

    const SUM: (u64, Digest) = (5, Digest([0; 32]));

    #[test]
    fn the_format_is_pinned_and_damage_is_refused() {
        let json = concat!(
            r#"{"set":"s","marked":1,"objects":{"o":{"bytes":2,"checksum":"SUM","written":3,"#,
            r#""damaged":true,"position":4,"log_bytes":5,"#,
            r#""recorded":{"count":6,"bytes":7,"checksum":"SUM"},"content":["SUM",8]}}}"#,
        );
        let json = json.replace("SUM", &SUM.1.to_string());
        let text = format!("{}\n{json}", Digest::of(json.as_bytes()));
        assert_eq!(Manifest::decode(text.as_bytes()).unwrap().encode().unwrap(), text.as_bytes());
        assert!(Manifest::decode(text.replace("true", "false").as_bytes()).is_err());
    }

    #[test]
    fn the_golden_manifest_keeps_its_bytes_and_its_meaning() {
        let stored = include_bytes!("../../../tests/golden/level-7.manifest");
        let manifest = Manifest::decode(stored).unwrap();
        assert_eq!(manifest.encode().unwrap(), stored);
        let catalog = manifest.catalog();
        let [state, store, volume] = Vec::from_iter(catalog.all().flatten())[..] else {
            panic!("{catalog:?}");
        };
        let sum = |content: &str| {
            let mut sum = Checksum::default();
            sum.update(content.as_bytes());
            sum.finish()
        };
        assert_eq!(manifest.entry(state).unwrap().checksum, Some(sum("data").1));
        let mut logs = LogSummary::default();
        logs.push(sum("one"));
        logs.push(sum("two"));
        assert_eq!((manifest.entry(store).unwrap().recorded, manifest.position(store)), (logs, 2));
        assert_eq!(manifest.entry(store).unwrap().replaced_by, Some(4));
        assert_eq!(manifest.confirmed(volume), Time::from_secs(9));
        assert!(manifest.is_damaged(&Blob::new(sum("blob").1, None).name(&manifest.set)));
    }

    #[test]
    fn a_listing_is_compared_as_the_table_says() {
        let name = |ordinal| Snapshot::new(Subject::State, ordinal, Time::ZERO).name("s");
        let mut manifest = Manifest::new("s");
        for ordinal in 2..=5 {
            manifest.record(name(ordinal), SUM, Time::ZERO);
        }
        let listed = BTreeMap::from([(name(1), 9), (name(2), 5), (name(3), 4)]);
        assert!(manifest.compare(&Manifest::new("s"), &listed).is_empty(), "uploaded meanwhile");
        let before = manifest.clone();
        assert_eq!(manifest.compare(&before, &listed), [3, 4, 5].map(name));
        let damaged = [1, 2, 3, 4, 5].map(|at| Some(manifest.objects.get(&name(at))?.damaged));
        assert_eq!(damaged, [Some(false), Some(false), Some(true), None, Some(true)]);
    }

    #[test]
    fn a_gap_a_lost_tail_and_a_cut_log_are_noticed() {
        let listing = |logs: &[(u64, u64)]| {
            let name = |sequence| layout::log("s", "g", sequence, Time::ZERO);
            BTreeMap::from_iter(logs.iter().map(|&(sequence, bytes)| (name(sequence), bytes)))
        };
        let mut entry = ManifestEntry { checksum: Some(SUM.1), ..Default::default() };
        for sequence in [1, 1, 2] {
            entry.record_log(sequence, SUM);
        }
        for logs in [&[(1, 5)][..], &[(2, 5)], &[(1, 5), (2, 4)]] {
            assert!(!entry.has_logs(&listing(logs)), "{logs:?}");
        }
        let longer = listing(&[(1, 5), (2, 5), (3, 7)]);
        assert!(entry.has_logs(&longer) && entry.is_verifiable());
        entry.adopt_logs(&longer);
        assert!(entry.has_logs(&longer) && !entry.is_verifiable());
    }
}
