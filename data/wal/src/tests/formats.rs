//! The stored formats, and rebuilding from them.

use std::io;

use skep_api::{Id, StoreRecord, Time};

use super::*;

const STORE: Id<StoreRecord> = Id::from_u128(0x0102);

/// Page `number` of a SQL database of two pages, filled with `fill`.
fn page(number: u32, fill: u8, end: End) -> Vec<u8> {
    Segment::new(StoreFile::Sql, 2, &[number], &[fill; 512], end).unwrap().into_bytes()
}

fn commit(number: u32, fill: u8, seconds: u64) -> Vec<u8> {
    [page(number, fill, End::Commit), encode_commit_time(Time::from_secs(seconds)).to_vec()]
        .concat()
}

/// Commits at 10, 20 and 30 s. The last one spans two logs, and an unfinished round follows.
fn generation(store: Id<StoreRecord>, first_id: u64) -> Vec<Vec<u8>> {
    let snapshot = ObjectHeader::snapshot(store, Time::from_secs(5), first_id);
    let log = snapshot.next(first_id + 1);
    vec![
        [snapshot.encode(), page(1, 1, End::More), commit(2, 1, 10)].concat(),
        [log.encode(), commit(1, 2, 20), page(1, 3, End::More)].concat(),
        [log.next(first_id + 2).encode(), commit(2, 3, 30), page(1, 4, End::More)].concat(),
    ]
}

/// The time and the fill of both pages, or the error with the time that it reached.
fn rebuilt(objects: &[&[u8]], at: Option<u64>) -> String {
    let directory = tempfile::tempdir().unwrap();
    let objects = objects.iter().map(|object| io::Result::Ok(*object));
    let seconds = |time: Time| time.since(Time::ZERO).as_secs();
    match rebuild(STORE, objects, at.map(Time::from_secs), directory.path()) {
        Ok(time) => {
            assert_eq!(directory.path().read_dir().unwrap().count(), 1);
            let file = fs::read(directory.path().join(StoreFile::Sql.name())).unwrap();
            format!("{} s: {} {}", seconds(time), file[0], file[512])
        }
        Err(RebuildError::Read { reached, error }) => {
            format!("{:?}: {error}", reached.map(seconds))
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_encodings_are_pinned() {
    let segment = Segment::new(StoreFile::Sql, 0x0304, &[0x0102], &[7; 512], End::Commit).unwrap();
    let (head, data) = segment.as_bytes().split_at(16);
    assert_eq!(head, [1, 1, 1, 9, 0, 0, 3, 4, 0, 0, 0, 1, 0, 0, 1, 2]);
    assert_eq!(data, [7; 512]);
    let header = ObjectHeader::snapshot(STORE, Time::from_nanos(3), 4).next(5);
    let expected = b"skepdb\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02\
                     \0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x04";
    assert_eq!(header.encode(), expected);
    assert_eq!(encode_commit_time(Time::from_nanos(0x0102)), [0, 0, 0, 0, 0, 0, 1, 2]);
}

#[test]
fn a_segment_outside_the_bounds_is_refused() {
    let valid = page(1, 0, End::More);
    let changes = [(0, 2), (1, 2), (2, 2), (3, 8), (3, 17), (3, 200), (4, 255), (7, 0), (8, 255)];
    for (offset, byte) in changes.into_iter().chain([(11, 0), (11, 2), (15, 0), (15, 3)]) {
        let mut bytes = valid.clone();
        bytes[offset] = byte;
        assert!(Segment::read_from(&mut &bytes[..]).is_err(), "{byte} at {offset}");
    }
    for length in [1, 12, valid.len() - 1] {
        assert!(Segment::read_from(&mut &valid[..length]).is_err(), "{length} bytes");
    }
    assert!(Segment::from_bytes([&valid[..], &[0]].concat()).is_err());
    assert!(Segment::read_from(&mut io::empty()).unwrap().is_none());
}

#[test]
fn a_store_is_rebuilt_at_the_last_commit_up_to_a_time() {
    let objects = generation(STORE, 1);
    let objects = Vec::from_iter(objects.iter().map(Vec::as_slice));
    for (at, expected) in [
        (Some(9), "the backup's earliest state is that of 1970-01-01T00:00:10Z"),
        (Some(10), "10 s: 1 1"),
        (Some(19), "10 s: 1 1"),
        (Some(29), "20 s: 2 1"),
        (Some(99), "30 s: 3 3"),
        (None, "30 s: 3 3"),
    ] {
        assert_eq!(rebuilt(&objects, at), expected);
    }
}

#[test]
fn a_missing_damaged_or_swapped_object_is_detected() {
    let own = generation(STORE, 1);
    let (snapshot, first, second) = (&own[0][..], &own[1][..], &own[2][..]);
    let other_generation = generation(STORE, 7);
    let other_store = generation(Id::from_u128(9), 1);
    let cases: [(&[&[u8]], &str); 9] = [
        (&[], "None: its snapshot is incomplete"),
        (&[&snapshot[..56 + 528], first], "None: its snapshot is incomplete"),
        (&[first, second], "None: object 0 is missing"),
        (&[snapshot, second, first], "Some(10): object 1 is missing"),
        (&[snapshot, first, first], "Some(20): object 2 is missing"),
        (&[snapshot, &other_generation[1]], "Some(10): object 1 does not continue"),
        (&[&other_store[0]], "None: object 0 belongs to store"),
        (&[snapshot, &other_store[1]], "Some(10): object 1 belongs to store"),
        (&[snapshot, &first[..100]], "Some(10): a segment must have"),
    ];
    for (objects, expected) in cases {
        let outcome = rebuilt(objects, None);
        assert!(outcome.starts_with(expected), "{outcome}");
    }
    assert_eq!(rebuilt(&[snapshot, first, first], Some(20)), "20 s: 2 1");
}
