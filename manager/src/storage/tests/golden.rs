//! Stored data must stay readable: `tests/golden` has a log and a snapshot for each feature level,
//! written by the first version with that level.
//!
//! `UPDATE_EXPECT=1` (`cargo xtask fix`) creates the files of a new level. It never overwrites
//! existing files.

mod typed_fields;

use std::path::PathBuf;

use prost::Message;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use skep_api::{
    Access, AccessSpec, Author, Authority, Deed, Digest, Image, ImageInfo, Role, RootCa,
    RootRotation, StoreGroup, StoreHome, StoreRecord, SwarmSettings, Tenant, WorkloadKind,
};
use skep_manager_core::{FEATURE_LEVEL, Store};

use super::*;
use crate::encode::{entry_from_pb, entry_to_pb, snapshot_from_pb, snapshot_to_pb};

fn file(level: u32, file_kind: &str) -> PathBuf {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden");
    PathBuf::from(format!("{directory}/level-{level}.{file_kind}"))
}

fn authority() -> Authority {
    let secret = |byte| SecretBytes::new(vec![byte; 16]);
    let root = |byte| RootCa { cert: vec![byte; 9], key: secret(byte) };
    Authority {
        id: Id::from_u128(6),
        meta: Meta::default(),
        root: root(1),
        worker_secret: secret(2),
        manager_secret: secret(3),
        rotation: Some(RootRotation {
            root: root(4),
            cross_signed: vec![5; 9],
            since: Time::from_secs(6),
        }),
        succession: vec![vec![7; 9]],
        removed: BTreeMap::from([(Id::from_u128(99), Time::from_secs(7))]),
        unlock_key: Some(SecretBytes::new(vec![8; 32])),
    }
}

fn image() -> Image {
    let info = ImageInfo {
        tags: Vec::new(),
        digest: Digest([9; 32]),
        component: Digest([10; 32]),
        size: skep_api::Bytes(11),
        kind: WorkloadKind::Http,
        imports: vec!["wasi:http/types@0.2.0".to_owned()],
        exports: vec!["wasi:http/incoming-handler@0.2.0".to_owned()],
        created_secs: 12,
    };
    Image { id: Id::from_u128(7), meta: Meta::default(), name: "web:1".to_owned(), info }
}

fn access() -> Access {
    let spec = AccessSpec {
        name: "ann".to_owned(),
        role: Role::Operator,
        stack: Some("shop".to_owned()),
        templates: Vec::new(),
        proof: Digest([12; 32]),
        expires_at: Some(Time::from_secs(99)),
    };
    Access { id: Id::from_u128(8), meta: Meta::default(), spec }
}

fn audit_entry() -> Deed {
    let [name, from, call] = ["ann", "192.0.2.7 at n1", "RemoveService"].map(str::to_owned);
    let changes = vec!["remove service shop_web".to_owned()];
    Deed { id: Id::from_u128(9), meta: Meta::default(), by: Author { name, from, call }, changes }
}

/// A config that belongs to a stack.
fn owned() -> Config {
    let meta = Meta { stack: "shop".to_owned(), ..Meta::default() };
    let spec = ConfigSpec { name: "shop_conf".to_owned(), ..config().spec };
    Config { id: Id::from_u128(10), meta, spec }
}

/// Records of a service whose types are private to the core, in their stored form.
fn private_records() -> [Change; 3] {
    let route = json!({"host": "a", "basic_auth": {"secret": "s", "realm": "Restricted"}});
    let retained = json!({"versions": [{"until": 1, "is_previous": true, "routes": [route]}]});
    let ids = json!({"old": Id::<()>::from_u128(1), "new": Id::<()>::from_u128(2), "name": "a"});
    let rotation = json!({"versions": [1], "replacements": [{"secret": ids}, {"config": ids}]});
    let all =
        [("retained-routes", retained), ("rotation", rotation), ("scoped-volumes", json!({}))];
    all.map(|(kind, value)| record(format!("{kind}/{}", Id::<()>::from_u128(10)), &value))
}

/// The records that level 9 added or extended.
fn level_9_records() -> [Change; 11] {
    let [id, other] = [12, 14].map(Id::<()>::from_u128);
    let faults = json!({
        "failing_requests": [id], "failing_triggers": [id], "full_stores": [id],
        "failing_devices": {"/dev/i2c-1@0x48": "silent"},
        "unreachable_routes": [id], "unreachable_ports": [id], "unusable_checks": [id],
    });
    let order = json!({
        "to": "5m", "at": 1, "command": "skep", "keeps_data": false, "replaces_data": true,
        "abandon": ["n2"],
    });
    let restore = json!({
        "attempt": 7, "order": order, "tenant": "t1", "is_stopped": true, "is_saved": true,
        "undo": 2, "completed": {"migrate": [id]},
    });
    let moving = json!({
        "volumes": ["data"], "from": id, "to": other, "phase": "draining", "returning": ["db.1"],
        "error": "full", "failed_on": [other], "retry_at": 7,
    });
    let home = json!({
        "node": id, "hostname": "n1", "volumes": ["data"], "since_ns": 7, "missed": [other],
        "is_binding": true,
    });
    let rollback = json!({"to": "3f9a1c07be52", "unconfirmed": "2"});
    let revision = json!({
        "id": "3f9a1c07be52", "services": {}, "at": 1, "author": "ann",
        "provenance": {"commit": "", "message": "", "origin": {"rollback": rollback}},
        "is_automatic_rollback": false, "setback": "failed", "is_spare": true, "left_by": rollback,
    });
    [
        record(format!("acknowledgement/node-down/{id}"), &json!({"until": 5})),
        record(format!("node-faults/{id}"), &faults),
        record(format!("old-volume/data@{other}"), &json!({"successor": id})),
        record(format!("node-runs/{id}/{id}"), &json!({"totals": {"complete": 57}})),
        record(format!("orphans/{id}"), &json!({"stacks": {"shop": "shop_web"}})),
        record("revision/shop/0".to_owned(), &revision),
        record("stack-restore/shop".to_owned(), &restore),
        record(
            format!("update-override/{id}"),
            &json!({"services": {(id.to_string()): [7, [id]]}}),
        ),
        record(
            format!("update-readiness/{id}"),
            &json!({"since": 5, "services": {(id.to_string()): [7, "locked"]}}),
        ),
        record("volume-home/db.1".to_owned(), &home),
        record(format!("volume-move/data@{id}"), &moving),
    ]
}

/// The records that level 10 added or extended.
fn level_10_records() -> [Change; 4] {
    let [id, other] = [12, 14].map(Id::<()>::from_u128);
    let copy = json!({
        "node": other, "cause": "left", "slots": ["db.1"], "is_final": true, "is_removed": true,
    });
    let volume = json!({
        "name": "logs", "stack": "shop", "tenant": "t1", "node": id, "hostname": "n1",
        "slots": {"db.1": 7}, "bound_ns": 8, "is_removed": true, "earlier": [copy],
    });
    let returning = json!({
        "volumes": ["logs"], "from": other, "to": other, "phase": "requested",
        "returning": ["db.1"], "error": "", "failed_on": [], "retry_at": null,
        "awaits_check": true, "is_return": true,
    });
    let order = json!({
        "to": "", "at": null, "command": "skep", "keeps_data": false, "replaces_data": false,
        "abandon": [], "images": ["web:1"],
    });
    let restore = json!({
        "attempt": 7, "order": order, "tenant": null, "is_stopped": false, "is_saved": false,
        "undo": null, "completed": null,
    });
    [
        record("stack-restore/blog".to_owned(), &restore),
        record(format!("orderly-stop/{id}"), &json!({})),
        record(format!("volume/logs@{id}"), &volume),
        record(format!("volume-move/logs@{other}"), &returning),
    ]
}

/// The records that level 12 extended.
fn level_12_records() -> [Change; 3] {
    let expiry = json!({"expires_at_ns": 7, "set_at_ns": 5, "lasts": true});
    [
        record(
            "stack-variables/preview".to_owned(),
            &json!({"names": ["TAG"], "earlier_names": ["KEY"], "earlier_specs": ["0"]}),
        ),
        record("stack-expiry/preview".to_owned(), &expiry),
        record("pushed-image/r.example/web:1".to_owned(), &json!({"digest": "sha256:0"})),
    ]
}

/// The records that level 11 extended.
fn level_11_records() -> [Change; 7] {
    let [id, other] = [12, 14].map(Id::<()>::from_u128);
    let rival = json!({"node": other, "cause": "unknown", "is_rival": true});
    let volume = json!({
        "name": "mail", "node": id, "hostname": "n1", "released": ["db.1"], "earlier": [rival],
    });
    let queued = json!({
        "volumes": ["mail"], "from": id, "to": null, "phase": "draining", "returning": [],
        "error": "", "failed_on": [], "retry_at": null, "is_queued": true, "bytes": 7,
        "failed_copies": 2,
    });
    let held = json!({"mail": {"created_secs": 1, "moves": 2, "opts_out": true}});
    let missing = json!({"volumes": {}, "missing": {"logs": {"created_secs": 1}}});
    let digest = format!("sha256:{}", "07".repeat(32));
    let upgrade = json!({
        "version": "1.0.1", "release": {"checksums": "sums", "signatures": "MEU="}, "image": digest,
        "builds": ["skep-x86_64"], "rollout": "1", "parallelism": 2, "timeout_secs": 60, "attempt": 7,
        "state": "awaiting-promotion", "stage": 1, "watched_since": 8, "turns": {id.to_string(): 9},
        "failed": {other.to_string(): "full"}, "skipped": [id], "other_keys": [digest],
        "overridden": [other],
    });
    let report = json!({
        "version": "1.0.0", "build": "skep-x86_64", "keys": "pem", "attempt": 7, "progress": "failed",
        "error": "full",
    });
    let followed =
        json!({"written": digest, "failed": [digest], "is_scoped": true, "error": "away"});
    [
        record(format!("followed-tag/{id}"), &followed),
        record("upgrade/swarm".to_owned(), &upgrade),
        record(format!("upgrade-report/{id}"), &report),
        record(format!("node-volumes/{id}"), &json!({"volumes": held, "restored_ns": 7})),
        record(format!("node-volumes/{id}/1"), &missing),
        record(format!("volume/mail@{id}"), &volume),
        record(format!("volume-move/mail@{id}"), &queued),
    ]
}

/// The records of a lent key, from level 9.
fn loan_records() -> [Change; 2] {
    let upstream = json!({
        "name": "api", "url": "https://a.test", "secret": "key", "header": "X-Key", "allow": ["/a"],
        "budget": {"each": 2, "total": 3},
    });
    [
        record("loan/class".to_owned(), &json!({"upstreams": [upstream]})),
        record("loan-use/class".to_owned(), &json!({"api": 1})),
    ]
}

fn record(name: String, value: &serde_json::Value) -> Change {
    let hash = Sha256::digest(&name);
    let id = Id::from_u128(u128::from_be_bytes(hash[..16].try_into().expect("16 bytes")));
    let data = value.to_string().into_bytes().into();
    let spec = ConfigSpec { name, labels: BTreeMap::new(), data };
    Change::Create(Object::Config(Config { id, meta: Meta::default(), spec }))
}

/// Labels hold a service's parts and its bucket.
fn composed_with_blobs() -> Service {
    let digest = Digest([13; 32]);
    let bucket = json!({"bucket": "s3://media/shop", "credentials_secret": "s3"});
    let labels = json!({
        "skep.blobs": bucket.to_string(),
        "skep.libraries": "./markdown",
        "skep.middleware": "auth:1",
        "io.skep.part.main": format!("build@{digest}"),
        "io.skep.part.library.1": format!("./markdown@{digest}"),
        "io.skep.part.middleware.1": format!("auth:1@{digest}"),
    });
    let labels = serde_json::from_value(labels).expect("labels");
    Service { id: Id::from_u128(30), ..service(ServiceSpec { labels, ..named("uploads") }, 0) }
}

#[test]
fn stored_labels_still_give_a_services_parts_and_bucket() {
    let spec = composed_with_blobs().spec;
    assert_eq!(skep_api::ComposedPart::declared(&spec).len(), 2);
    assert_eq!(spec.labels.keys().filter(|it| skep_api::ComposedPart::is_label(it)).count(), 3);
    let bucket = spec.options().blobs.clone().expect("a bucket");
    assert_eq!(bucket.credentials_path, "/run/secrets/s3");
}

/// Every kind of change and of object that this version writes.
fn all_entries() -> Vec<Entry> {
    let applied = history().into_iter().filter_map(|entry| match entry.payload {
        // Entry 9 is rejected, so no store ever contained it.
        EntryPayload::Normal(changes) if entry.log_id.index != 9 => Some(changes.as_ref().clone()),
        _ => None,
    });
    let objects = [
        Object::Authority(authority()),
        Object::Image(image()),
        Object::Access(access()),
        Object::Deed(audit_entry()),
        Object::Config(owned()),
        Object::Service(composed_with_blobs()),
    ];
    let used = Change::ServiceDemand { service: Id::from_u128(10), tasks: 3 };
    let status = TaskStatus { state: TaskState::Failed, has_served: true, ..TaskStatus::default() };
    let trapped = Change::TaskStatus { task: Id::from_u128(21), status };
    let changes = objects.into_iter().map(Change::Create).chain([trapped]);
    let mut settings = SwarmSettings::default();
    settings.reserved_names.insert("www".to_owned());
    settings.requires_volumes = Some(true);
    settings.stack_image_quota = Some(1 << 30);
    let mut tenant = Tenant::new("t1".to_owned(), "ann");
    tenant.fresh_stacks.insert("ann".to_owned());
    let mut group = StoreGroup::new(Id::from_u128(11));
    group.members.insert(Id::from_u128(12));
    let replicated = StoreRecord { id: Id::from_u128(13), home: StoreHome::Group };
    let view = Store::new().view();
    let records = [
        view.put_record(SwarmSettings::KEY, "", &settings),
        view.put_record("ann", "ann", &tenant),
        view.put_record(StoreGroup::KEY, "", &group),
        view.put_record("shop/default", "shop", &replicated),
    ];
    let records =
        records.into_iter().chain(private_records()).chain(level_9_records()).chain(loan_records());
    let records =
        records.chain(level_10_records()).chain(level_11_records()).chain(typed_fields::changes());
    let records = records.chain(level_12_records());
    let changes = changes.chain([used]).chain(records).chain([Change::Level(FEATURE_LEVEL)]);
    let last = Entry { time: Time::from_secs(50), changes: changes.collect() };
    applied.chain([last]).collect()
}

/// Keeps the history's log indexes, because its tasks refer to specs by version.
fn store_of(entries: &[Entry]) -> Store {
    let mut store = Store::new();
    for entry in entries {
        let index = entry.time.as_nanos() / 1_000_000_000;
        store.apply(index, entry).expect("applies");
    }
    store
}

fn write(level: u32) {
    let entries = all_entries();
    let log: Vec<u8> =
        entries.iter().flat_map(|e| entry_to_pb(e).encode_length_delimited_to_vec()).collect();
    let snapshot = snapshot_to_pb(&store_of(&entries).view().snapshot()).encode_to_vec();
    for (file_kind, bytes) in [("log", log), ("snapshot", snapshot)] {
        let path = file(level, file_kind);
        if !path.exists() {
            fs::write(&path, bytes).expect("written");
        }
    }
}

#[test]
fn data_of_every_feature_level_is_read_without_loss() {
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        write(FEATURE_LEVEL);
    }
    for level in 1..=FEATURE_LEVEL {
        let read = |file_kind| {
            let path = file(level, file_kind);
            fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        };
        let log = read("log");
        let (mut rest, mut entries, mut needed) = (log.as_slice(), Vec::new(), 0);
        let mut again = Vec::new();
        while !rest.is_empty() {
            let entry = pb::Entry::decode_length_delimited(&mut rest).expect("an entry");
            needed = needed.max(entry.level);
            let read = entry_from_pb(entry).expect("readable");
            let written = entry_to_pb(&read);
            assert_eq!(entry_from_pb(written.clone()).expect("readable"), read, "for a follower");
            again.extend(written.encode_length_delimited_to_vec());
            entries.push(read);
        }
        assert_eq!(needed, level, "the log records its feature level");
        // A field that is not read any more would be missing here. Earlier levels are migrated.
        let is_current = level == FEATURE_LEVEL;
        assert!(!is_current || again == log, "the log changed in a round trip");

        let bytes = read("snapshot");
        let snapshot = pb::Snapshot::decode(bytes.as_slice()).expect("a snapshot");
        let snapshot = snapshot_from_pb(snapshot).expect("readable");
        let written = snapshot_to_pb(&snapshot);
        assert!(!is_current || written.encode_to_vec() == bytes, "the snapshot changed");
        assert_eq!(snapshot_from_pb(written).expect("readable"), snapshot, "level {level}");
        let restored = Store::restore(snapshot).expect("restored");
        assert_eq!(restored.view().snapshot(), store_of(&entries).view().snapshot());
    }
}
