//! Everything that a manager reads from disks, peers and users, with mutated input.

use prost::Message;
use skep_manager_core::Store;
use skep_wire::RequestSchema;

use super::*;
use crate::backup::{Backup, BackupKey, Writing};
use crate::encode::{snapshot_from_pb, snapshot_to_pb};
use crate::storage::{log_entry_from_pb, log_entry_to_pb};
use crate::{JoinToken, parse_unlock_key};

fn view() -> View {
    let mut changes = founding();
    let objects = [
        Object::Secret(secret()),
        Object::Config(config()),
        Object::Service(service(named("web"), 0)),
        Object::Task(task(20, 0)),
    ];
    changes.extend(objects.map(Change::Create));
    let mut store = Store::new();
    store.apply(1, &Entry { time: Time::from_secs(1), changes }).expect("applied");
    store.view()
}

#[test]
fn fuzz_log_entries() {
    let samples: Vec<_> = history().iter().map(|e| log_entry_to_pb(e).encode_to_vec()).collect();
    skep_fuzz::bytes(&samples, |bytes| {
        pb::LogEntry::decode(bytes).is_ok_and(|entry| log_entry_from_pb(entry).is_ok())
    });
}

#[test]
fn fuzz_snapshots() {
    skep_fuzz::bytes(&[snapshot_to_pb(&view().snapshot()).encode_to_vec()], |bytes| {
        let snapshot = pb::Snapshot::decode(bytes).ok().and_then(|s| snapshot_from_pb(s).ok());
        snapshot.is_some_and(|snapshot| Store::restore(snapshot).is_ok())
    });
}

#[test]
fn fuzz_backups() {
    let key = BackupKey::fresh().expect("a key");
    let file: Vec<u8> =
        Writing::begin(&view(), &key, 0).flat_map(|p| p.expect("written")).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    skep_fuzz::bytes(&[&file], |bytes| {
        let input = std::io::Cursor::new(bytes.to_vec());
        let opened = runtime.block_on(Backup::open(input, &key.reveal())).is_ok();
        assert_eq!(opened, bytes.starts_with(&file));
        opened
    });
}

#[test]
fn fuzz_key_files() {
    let dir = tempfile::tempdir().expect("a directory");
    KeyRing::create(dir.path()).expect("a key");
    let path = dir.path().join(KEY_FILE);
    skep_fuzz::bytes(&[fs::read(&path).expect("read")], |bytes| {
        fs::remove_file(&path).and_then(|()| fs::write(&path, bytes)).expect("written");
        KeyRing::load(dir.path(), None).is_ok()
    });
}

#[test]
fn fuzz_tokens_and_keys() {
    let token = format!("SWMTKN-1-{}-{}", "1z".repeat(25), "3".repeat(25));
    skep_fuzz::text(&[&token], |text| {
        let Ok(token) = text.parse::<JoinToken>() else { return false };
        assert!(token.reveal().eq_ignore_ascii_case(text.trim()));
        true
    });
    let key = "A".repeat(43);
    skep_fuzz::text(&[&format!("SWMKEY-1-{key}")], |text| parse_unlock_key(text).is_ok());
    skep_fuzz::text(&[&format!("SKEPBACKUP-1-{key}")], |text| BackupKey::parse(text).is_ok());
}

#[test]
fn fuzz_requests() {
    let schema = RequestSchema::of("/skep.v2.Control/DeployStack").expect("a known method");
    let services = vec![rewritten().spec.as_ref().into()];
    let request = pb::DeployStackRequest { services, ..Default::default() };
    skep_fuzz::bytes(&[request.encode_to_vec()], |bytes| {
        if schema.check(bytes).is_err() {
            return false;
        }
        let Ok(request) = pb::DeployStackRequest::decode(bytes) else { return false };
        request.services.into_iter().all(|spec| ServiceSpec::try_from(spec).is_ok())
    });
}
