//! Shared items, sent as deltas.

use std::sync::Arc;

use proptest::prelude::*;
use prost::Message;
use skep_api::{AssignmentItem, Id, IdGen};
use skep_wire::{SharedItem, Unpacker, WireError, pb};

fn item(content: &[u8]) -> AssignmentItem {
    AssignmentItem::Config(Id::from_u128(1), Arc::new(content.to_vec()))
}

fn read(unpacker: &mut Unpacker, fragment: &[u8]) -> Result<Vec<AssignmentItem>, WireError> {
    Ok(unpacker.read(pb::AssignmentsMessage::decode(fragment).expect("well-formed"))?.set)
}

proptest! {
    #[test]
    fn every_version_arrives_as_an_item_grows_and_shrinks(
        edits in prop::collection::vec((0_usize..600, prop::collection::vec(any::<u8>(), 0..200)), 8),
    ) {
        let (mut content, mut base, mut unpacker) = (Vec::new(), None, Unpacker::default());
        for (kept, added) in edits {
            content.truncate(kept);
            content.extend(added);
            let shared = SharedItem::new(&item(&content));
            let expected = Ok(vec![item(&content)]);
            prop_assert_eq!(&read(&mut unpacker, &shared.packed(base.as_ref())?), &expected);
            base = Some(shared);
        }
    }
}

#[test]
fn a_delta_is_small_is_made_once_and_needs_its_own_base() {
    let mut ids = IdGen::from_u64(1);
    let mut rows: Vec<_> = (0..20_000).map(|_| ids.next::<()>().to_string()).collect();
    let table = |rows: &[String]| SharedItem::new(&item(rows.join(",").as_bytes()));
    let old = table(&rows);
    rows.insert(7000, ids.next::<()>().to_string());
    let new = table(&rows);
    let delta = new.packed(Some(&old)).unwrap();
    assert!(delta.len() < 300, "{} bytes", delta.len());
    assert_eq!(new.packed(Some(&old)).unwrap().as_ptr(), delta.as_ptr());

    for (base, fits) in [(Some(&old), true), (Some(&new), false), (None, false)] {
        let mut unpacker = Unpacker::default();
        if let Some(base) = base {
            read(&mut unpacker, &base.packed(None).unwrap()).unwrap();
        }
        assert_eq!(read(&mut unpacker, &delta).is_ok(), fits);
    }
}
