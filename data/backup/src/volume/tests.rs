use std::fs::File;
use std::io::{self, Read, Write};
use std::time::Duration;

use skep_api::{Id, Time};
use xxhash_rust::xxh3::xxh3_128;

use super::*;
use crate::layout::{Snapshot, Subject};
use crate::retention::Policy;
use crate::{Catalog, Manifest, ManifestEntry};

fn noise(bytes: u64) -> Vec<u8> {
    Vec::from_iter((0..bytes / 16).map(|at| xxh3_128(&at.to_be_bytes()).to_be_bytes())).concat()
}

fn decode(snapshot: &[u8], bases: &[Vec<u8>]) -> io::Result<Vec<u8>> {
    let file = |base: &Vec<u8>| -> io::Result<File> {
        let mut file = tempfile::tempfile()?;
        file.write_all(base).map(|()| file)
    };
    let (bases, mut archive) = (bases.iter().map(file).collect::<io::Result<_>>()?, Vec::new());
    Decoder::new(snapshot, bases)?.read_to_end(&mut archive).map(|_| archive)
}

/// A node's index, and the snapshots of its chain. A generation is a place in that chain.
#[derive(Default)]
struct History(ChunkIndex, Vec<Vec<u8>>);

impl History {
    /// Checks that the archive can be restored, and returns the size of its snapshot.
    fn back_up(&mut self, archive: &[u8]) -> usize {
        let index = ChunkIndex::decode(&self.0.encode()).unwrap().prepare(archive.len() as u64);
        self.1.truncate(index.base().map_or(0, |base| base.parse::<usize>().unwrap() + 1));
        let mut snapshot = Vec::new();
        let mut encoder = Encoder::new(index, &mut snapshot);
        archive.chunks(9000 + self.1.len()).for_each(|piece| encoder.write_all(piece).unwrap());
        self.0 = encoder.finish(self.1.len().to_string()).unwrap();
        match self.1.is_empty() {
            true => assert!(snapshot == archive),
            false => assert!(decode(&snapshot, &self.1).unwrap() == archive),
        }
        self.1.push(snapshot.clone());
        snapshot.len()
    }
}

#[test]
fn a_small_edit_uploads_little_and_a_wrong_base_is_noticed() {
    let (mut history, mut archive) = (History::default(), noise(4 << 20));
    history.back_up(&archive);
    let edits: [fn(&mut Vec<u8>); 4] = [
        |it| it[2 << 20] ^= 1,
        |it| it.insert(1000, 7),
        |it| it.rotate_left(1 << 20),
        |it| it.truncate(3 << 20),
    ];
    for edit in edits {
        edit(&mut archive);
        assert!(history.back_up(&archive) < 500_000);
    }
    assert!(history.back_up(&archive) < 300);
    let (last, mut bases) = (history.1.pop().unwrap(), history.1);
    assert!(decode(&last[..last.len() - 17], &bases).is_err());
    assert!(decode(&last, &bases[..1]).is_err());
    bases[0][3 << 20] ^= 1;
    assert!(decode(&last, &bases).is_err());
}

#[test]
fn a_base_is_chosen_as_the_table_says() {
    let long = |start: &[u64]| [start, &vec![1; CHAIN_MAX - start.len()]].concat();
    for (megabytes, archive, base) in [
        (vec![], 100, None),
        (vec![100, 1], 100, Some("1")),
        (vec![100, 100], 100, None),
        (vec![100], 40, None),
        (long(&[900]), 900, Some("0")),
        (long(&[900, 300, 1, 300]), 900, Some("3")),
    ] {
        let mut index = ChunkIndex::empty(0);
        for (place, size) in megabytes.iter().enumerate() {
            index.push(place.to_string(), size << 20, Vec::new());
        }
        assert_eq!(index.prepare(archive << 20).base(), base, "{megabytes:?}");
    }
    let sizes = [30, 36, 50].map(|bits| ChunkIndex::empty(1 << bits).chunk_bytes);
    assert_eq!(sizes, [64 << 10, 1 << 20, 4 << 20]);
}

#[test]
fn a_chain_that_was_shortened_still_restores() {
    let (mut history, mut archive) = (History::default(), noise(300_000));
    for round in 0..CHAIN_MAX + 2 {
        archive[0] = u8::from(round > 30);
        history.back_up(&archive);
        assert!(history.1.len() <= CHAIN_MAX);
    }
}

#[test]
fn the_formats_are_pinned() {
    let increment = include_bytes!("../../../../tests/golden/level-8.volume-increment");
    let archive = decode(increment, &[b"a full snapshot".to_vec()]).unwrap();
    let mut reader = TrailerReader::new(io::repeat(1).take(5 << 20).chain(&archive[..]));
    io::copy(&mut reader, &mut io::sink()).unwrap();
    let mut trailer = reader.take_trailer().unwrap();
    assert_eq!((&*trailer.volume, &*trailer.labels["team"]), ("data", "shop"));
    assert_eq!(archive, [&b"full\0"[..], &trailer.encode()].concat());

    let mut file = include_bytes!("../../../../tests/golden/level-8.volume-index").to_vec();
    let index = ChunkIndex::decode(&file).unwrap();
    assert_eq!((index.find(&[7; 24]), &index.encode()), (Some((0, 9)), &file));
    let offset = file.len() - 9;
    file[offset] ^= 1;
    assert_eq!(ChunkIndex::decode(&file), None);
}

#[test]
fn the_golden_manifest_keeps_bases_and_the_last_backup_without_flaws() {
    let stored = include_bytes!("../../../../tests/golden/level-8.volume-manifest");
    let mut manifest = Manifest::decode(stored).unwrap();
    assert_eq!(manifest.encode().unwrap(), stored);
    let (catalog, node) = (manifest.catalog(), Id::from_u128(1));
    assert_eq!(manifest.lineage.in_use, [("v".to_owned(), node)].into());
    let volume = Subject::Volume("v".into(), node);
    let entries = catalog.series(&volume).iter().filter_map(|it| manifest.entry(it));
    let noted = Vec::from_iter(entries.map(|it| (it.flaws, it.undo.map(Time::as_nanos))));
    assert_eq!(noted, [(0, None), (0, None), (0, Some(9)), (0, None), (2, None), (1, None)]);

    let (retention, cutoff) = (Duration::from_secs(1), Some(Time::from_secs(7)));
    let mut policy = Policy { retention, interval: retention, cutoff, ..Policy::default() };
    policy.hold("s", &catalog, &manifest);
    let ordinals = |all: Vec<&Snapshot>| Vec::from_iter(all.iter().map(|it| it.ordinal));
    assert_eq!(ordinals(policy.expired(&catalog)), [3, 2]);

    let bases = |manifest: &Manifest, owner: &Option<String>| {
        ordinals(manifest.usable_bases(&catalog, &volume, owner))
    };
    let ann = Some("ann".to_owned());
    assert_eq!([bases(&manifest, &None), bases(&manifest, &ann)], [vec![1, 5, 6], vec![]]);
    let series = catalog.series(&volume);
    manifest.entry_mut(&series[5]).unwrap().checksum = None;
    assert_eq!(bases(&manifest, &None), [1, 5]);
    manifest.entry_mut(&series[4]).unwrap().damaged = true;
    assert_eq!(bases(&manifest, &None), [1]);
    manifest.entry_mut(&series[5]).unwrap().lineage.has_failed = true;
    assert!(bases(&manifest, &None).is_empty());
}

#[test]
fn a_node_builds_only_on_what_the_leader_offers() {
    let (mut history, mut archive) = (History::default(), noise(1 << 20));
    for round in 0..3 {
        archive[round * 300_000] ^= 1;
        history.back_up(&archive);
    }
    for (offered, base) in [("0 1 2 3", Some("2")), ("0 9 2", Some("0")), ("9", None), ("", None)] {
        let bases = Vec::from_iter(offered.split_whitespace().map(str::to_owned));
        assert_eq!(history.0.clone().limit_to(&bases).base(), base, "{offered}");
    }
    history.0 = history.0.limit_to(&["0".to_owned()]);
    assert!((1000..archive.len() / 2 + 100_000).contains(&history.back_up(&archive)));
}

#[test]
fn a_base_stays_while_it_is_needed_and_its_damage_spreads() {
    let volume = Subject::Volume("v".into(), Id::from_u128(1));
    let all = [(1, None), (2, Some(1)), (3, Some(2)), (4, Some(1)), (5, Some(4))]
        .map(|(at, base)| Snapshot { base, ..Snapshot::new(volume.clone(), at, Time::ZERO) });
    let names = all.each_ref().map(|it| it.name("s"));
    assert_eq!(names[4], "s/snapshots/volume/v/~/000000000005.0.swarm.0000000000000000000000001.4");
    let (mut catalog, mut doomed) = (Catalog::parse("s", &names), Vec::from_iter(&all[..4]));
    catalog.spare_bases(&mut doomed);
    assert_eq!(doomed, [&all[2], &all[1]]);

    let mut manifest = Manifest::new("s");
    manifest
        .objects
        .insert(names[1].clone(), ManifestEntry { damaged: true, ..Default::default() });
    let restorable = all.each_ref().map(|it| manifest.is_restorable(&catalog, it));
    assert_eq!(restorable, [true, false, false, true, true]);
    catalog.remove(&all[0]);
    assert!(!manifest.is_restorable(&catalog, &all[4]));
}
