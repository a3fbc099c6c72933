//! Secrets on their way to a worker.

use skep_api::{AssignmentItem, KeyText, RouteCertificate};
use skep_wire::pb::assignment_item::Item;
use skep_wire::{SecretOpener, SecretSealer, pb};

fn secret(item: &pb::AssignmentItem) -> Option<Vec<u8>> {
    let Some(Item::Secret(content)) = &item.item else { return None };
    Some(content.data.clone())
}

fn message(secrets: &[&[u8]]) -> pb::AssignmentsMessage {
    let content = |data: &&[u8]| pb::Content { id: "key".to_owned(), data: data.to_vec() };
    let items = secrets.iter().map(content).map(Item::Secret);
    let config = Item::Config(pb::Content { id: "config".to_owned(), data: b"open".to_vec() });
    let set = items.chain([config]).map(|item| pb::AssignmentItem { item: Some(item) });
    pb::AssignmentsMessage { set: set.collect(), ..Default::default() }
}

#[test]
fn secrets_travel_encrypted_and_arrive() {
    let (mut opener, key) = SecretOpener::new();
    let mut sealer = SecretSealer::new(&key).expect("a key");
    let sent = [message(&[b"bees", b"bees"]), message(&[]), message(&[b"", b"queen"])];
    for sent in sent {
        let mut travels = sent.clone();
        sealer.seal(&mut travels).expect("seals");
        let data: Vec<_> = travels.set.iter().filter_map(secret).collect();
        assert!(data.iter().all(|data| data.len() >= 16), "{data:?}");
        assert!(data.windows(2).all(|pair| pair[0] != pair[1]), "each has its own key");
        opener.open(&mut travels).expect("opens");
        assert_eq!(travels.set, sent.set);
    }
}

#[test]
fn certificates_travel_encrypted_and_arrive() {
    let (mut opener, key) = SecretOpener::new();
    let mut sealer = SecretSealer::new(&key).expect("a key");
    let certificate = RouteCertificate { pem: KeyText("PRIVATE KEY".into()), ..Default::default() };
    let item = AssignmentItem::certificates([certificate]).remove(0);
    assert!(item.is_secret());
    let mut travels = pb::AssignmentsMessage { set: vec![(&item).into()], ..Default::default() };
    sealer.seal(&mut travels).expect("seals");
    let bytes = prost::Message::encode_to_vec(&travels);
    assert!(!String::from_utf8_lossy(&bytes).contains("PRIVATE KEY"));
    opener.open(&mut travels).expect("opens");
    assert_eq!(AssignmentItem::try_from(travels.set.remove(0)), Ok(item));
}

#[test]
fn the_error_for_damaged_certificates_quotes_no_key() {
    let shard = pb::CertificateShard { shard: 0, json: br#"["PRIVATE KEY"]"#.to_vec() };
    let item = pb::AssignmentItem { item: Some(Item::Certificates(shard)) };
    let error = AssignmentItem::try_from(item).expect_err("damaged").to_string();
    assert_eq!(error, "CertificateShard.json: invalid route certificates");
}

#[test]
fn missing_or_changed_data_is_detected() {
    let (mut opener, key) = SecretOpener::new();
    let mut sealer = SecretSealer::new(&key).expect("a key");
    let mut first = message(&[b"bees"]);
    sealer.seal(&mut first).expect("seals");
    opener.open(&mut first).expect("opens");
    let (mut lost, mut next) = (message(&[b"bees"]), message(&[b"bees"]));
    sealer.seal(&mut lost).expect("seals");
    sealer.seal(&mut next).expect("seals");
    let error = opener.open(&mut next).expect_err("one is missing").to_string();
    assert_eq!(error, "Content.data: cannot be decrypted");
    assert!(SecretSealer::new(b"short").is_err());
    assert!(SecretSealer::new(&[]).is_err());
}
