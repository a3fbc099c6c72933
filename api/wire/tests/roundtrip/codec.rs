//! Typed items, sent in the forms that released nodes read.

use std::sync::Arc;

use proptest::prelude::*;
use skep_api::{
    AssignmentItem, AssignmentKey, Assignments, AssignmentsKind, Id, Item, ItemDecoder, ItemKey,
    RouteCertificate, SecretBytes, ServiceRoutes,
};
use skep_wire::pb;

use crate::{sent, strategies};

fn message(kind: AssignmentsKind, set: &[Item], remove: &[ItemKey]) -> Assignments {
    let set = set.iter().cloned().map(Item::encode).collect();
    let remove = remove.iter().copied().map(ItemKey::encode).collect();
    sent::<_, pb::AssignmentsMessage>(&Assignments { kind, set, remove }).expect("valid")
}

proptest! {
    #[test]
    fn typed_items_and_their_removal_survive_the_codec(items in strategies::typed_items()) {
        let keys: Vec<_> = items.iter().map(Item::key).collect();
        for item in &items {
            prop_assert_eq!(item.clone().encode().key(), item.key().encode());
        }
        let mut decoder = ItemDecoder::default();
        for kind in [AssignmentsKind::Complete, AssignmentsKind::Incremental] {
            prop_assert_eq!(&decoder.read(message(kind, &items, &[])).set, &items);
            let removal = message(AssignmentsKind::Incremental, &[], &keys);
            prop_assert_eq!(&decoder.read(removal).remove, &keys);
            prop_assert_eq!(decoder.encoded(..).count() + decoder.errors().count(), 0);
        }
    }
}

#[test]
fn extensions_keep_the_ids_of_the_release_that_introduced_them() {
    let id = 0x1111_1111_1111_1111_0000_0000_0000_0001;
    let config = |id| AssignmentKey::Config(Id::from_u128(id));
    for (key, encoded) in [
        (ItemKey::Grant(Id::from_u128(id)), config(id)),
        (ItemKey::Node, config(0x0000_6e6f_6465_2065_7874_656e_7369_6f6e)),
        (ItemKey::Routes(Id::from_u128(id)), config(0x1111_1111_1111_1110_ff72_6f75_7465_7300)),
        (ItemKey::Backend(Id::from_u128(id)), config(0x1111_1111_1111_1110_ff62_6163_6b65_6e64)),
        (ItemKey::Stores, config(0x0000_0000_0073_746f_7265_2074_6162_6c65)),
        (ItemKey::Tombstones, config(0x0000_0000_0000_746f_6d62_7374_6f6e_6573)),
        (
            ItemKey::Certificates(63),
            AssignmentKey::Secret(Id::from_u128(0x0000_0063_6572_7469_6669_6361_7465_733f)),
        ),
    ] {
        assert_eq!(key.encode(), encoded, "{key:?}");
    }
}

#[test]
fn extensions_keep_their_json() {
    let routes = ServiceRoutes::new(Id::from_u128(1), Vec::new());
    let certificates = [RouteCertificate::default()].into();
    for (item, expected) in [
        (Item::Routes(Arc::new(routes)), r#"{"service":"0000000000000000000000001","routes":[]}"#),
        (Item::Stores(Arc::default()), r#"{"locations":{},"hosted":{},"quotas":{}}"#),
        (Item::Tombstones(Arc::default()), "[]"),
        (
            Item::Certificates(0, certificates),
            r#"[{"host":"","source":"local","issuer":"","not_before":0,"not_after":0,"pem":""}]"#,
        ),
    ] {
        assert!(item.is_extension());
        let json = match item.encode() {
            AssignmentItem::Config(_, json) => json.to_vec(),
            AssignmentItem::Secret(_, json) => json.expose().to_vec(),
            other => panic!("{other:?}"),
        };
        assert_eq!(String::from_utf8_lossy(&json), expected);
    }
}

#[test]
fn the_error_for_damaged_certificates_quotes_no_key() {
    let json = SecretBytes::new(br#"["PRIVATE KEY"]"#.to_vec());
    let set = vec![AssignmentItem::Secret(RouteCertificate::shard_id(0), json)];
    let mut decoder = ItemDecoder::default();
    let update = decoder.read(Assignments { kind: AssignmentsKind::Complete, set, remove: vec![] });
    assert_eq!(update.set, []);
    let error = decoder.error(ItemKey::Certificates(0)).expect("an error");
    assert_eq!(error.message, "invalid route certificates");
}
