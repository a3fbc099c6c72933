use serde::{Deserialize, Serialize};
use skep_api::{ScheduleStatus, Tenant};

use super::*;
use crate::tests::cluster;
use crate::{Entry, Store};

fn strict() -> SwarmSettings {
    SwarmSettings { strict_imports: true, ..Default::default() }
}

/// The stored form of a record with any name and content.
fn raw(name: &str, data: &[u8]) -> Config {
    let hash = Sha256::digest(name);
    let id = Id::from_u128(u128::from_be_bytes(hash[..16].try_into().unwrap()));
    let data = Arc::new(data.to_vec());
    let spec = ConfigSpec { name: name.to_owned(), labels: Default::default(), data };
    Config { id, meta: Meta::default(), spec }
}

#[test]
fn records_are_stored_apart_from_configs_and_belong_to_their_stack() {
    let mut swarm = cluster("node n1");
    for value in [SwarmSettings::default(), strict()] {
        let view = swarm.view();
        let changes = [("a", "shop"), ("A", "blog"), (SwarmSettings::KEY, "")]
            .map(|(key, stack)| view.put_record(key, stack, &value));
        swarm.apply(changes.into());
    }
    let view = Store::restore(swarm.view().snapshot()).unwrap().view();
    assert_eq!((view.records::<SwarmSettings>().count(), view.configs().count()), (3, 0));
    assert_eq!(
        Vec::from_iter(view.all::<SwarmSettings>().map(|(key, _)| key)),
        ["A", "a", "swarm"]
    );
    let shop = view.of_stack("shop");
    assert_eq!(shop.settings(), strict());
    assert_eq!([shop.record("a"), shop.record("A")], [Some(strict()), None]);
    assert_eq!([shop.get("a"), shop.get("A")], [Some(&strict()), None]);
    assert!(std::ptr::eq(shop.swarm_settings(), view.swarm_settings()), "decoded only once");

    swarm.apply(Vec::from_iter(view.remove_record::<SwarmSettings>("a")));
    assert_eq!(swarm.view().record::<SwarmSettings>("a"), None);
    assert_eq!(swarm.view().get::<SwarmSettings>("a"), None);
}

#[test]
fn a_damaged_settings_record_is_refused_and_never_read_as_the_default() {
    let mut swarm = cluster("node n1");
    swarm.apply(vec![swarm.view().put_record(SwarmSettings::KEY, "", &strict())]);
    let snapshot = swarm.view().snapshot();
    let meta = swarm.view().record_meta::<SwarmSettings>(SwarmSettings::KEY).unwrap().clone();
    for (data, reason) in [
        ("", "invalid JSON at line 1, column 0"),
        (r#"{"strict_imports":tr"#, "invalid JSON at line 1, column 20"),
        (r#"{"signing_keys":"hidden"}"#, "a missing or invalid value at line 1, column 24"),
        ("null", "a missing or invalid value at line 1, column 4"),
        (" []", "it is a JSON array instead of an object"),
    ] {
        let expected = format!("record `settings/swarm` is damaged: {reason}");
        let record = Config { meta: meta.clone(), ..raw("settings/swarm", data.as_bytes()) };
        let damaged = Object::Config(record);
        assert_eq!(damaged.check_record().unwrap_err().to_string(), expected);

        let mut store = Store::restore(snapshot.clone()).unwrap();
        let changes = vec![Change::Level(9), Change::Update(damaged.clone())];
        assert!(store.apply(99, &Entry { changes, ..Entry::default() }).is_err(), "{data}");
        assert_eq!(store.view(), swarm.view());

        let mut snapshot = snapshot.clone();
        snapshot.objects.retain(|object| object.key() != damaged.key());
        snapshot.objects.push(damaged);
        assert_eq!(Store::restore(snapshot).unwrap_err().to_string(), expected);
    }
    let misplaced = Config { id: Id::from_u128(1), ..raw("settings/swarm", b"{}") };
    let error = Object::Config(misplaced).check_record().unwrap_err();
    assert!(error.to_string().ends_with("its ID does not match its name"), "{error}");
}

#[test]
fn every_released_kind_is_known_and_checked() {
    let released = "acme-account certificate certificate-renewal pruned-service readmission \
        retired-certificate route-ca schedule settings store tenant tenant-defaults tombstones";
    for kind in released.split(' ') {
        assert!(kinds::KINDS.contains(&kind), "{kind}");
    }
    for kind in kinds::KINDS {
        let changes = vec![Change::Create(Object::Config(raw(&format!("{kind}/key"), b"{")))];
        assert!(changes[0].check_record().is_err(), "{kind}");
        assert!(Store::new().apply(1, &Entry { changes, ..Entry::default() }).is_err(), "{kind}");
    }
}

#[test]
fn unknown_kinds_and_fields_survive_a_snapshot_byte_for_byte() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Foreign(u32);
    impl Record for Foreign {
        const KIND: &'static str = "foreign";
    }

    let mut swarm = cluster("node n1");
    let stored = [
        raw("later/a/b", b"\xff not JSON"),
        raw("settings/swarm", br#"{ "later": 1, "strict_imports": true }"#),
    ];
    swarm.apply(stored.iter().cloned().map(Object::Config).map(Change::Create).collect());
    swarm.apply(vec![swarm.view().put_record("key", "", &Foreign(7))]);

    let view = Store::restore(swarm.view().snapshot()).unwrap().view();
    for record in stored {
        let mut objects = view.objects();
        assert!(objects.any(|found| matches!(found, Object::Config(c) if c.spec == record.spec)));
    }
    assert_eq!(view.settings(), strict());
    assert_eq!(Vec::from_iter(view.records()), [("key", Foreign(7))]);
}

#[test]
fn a_record_affects_only_the_services_that_its_kind_declares() {
    let mut swarm = cluster("node n1\nsvc a\nsvc b");
    let view = swarm.view();
    let [a, b] = ["a", "b"].map(|name| view.service_named(name).unwrap());
    let mut owned = b.clone();
    owned.meta.stack = "ann".to_owned();
    swarm.apply(vec![Change::Update(Object::Service(owned))]);
    for (change, expected) in [
        (view.put_record(&a.id.to_string(), "", &ScheduleStatus::default()), vec![a.id]),
        (view.put_record("ann", "ann", &Tenant::new("1".to_owned(), "ann")), vec![b.id]),
        (view.put_record(SwarmSettings::KEY, "", &strict()), vec![]),
    ] {
        let Change::Create(Object::Config(record)) = change.clone() else { panic!("{change:?}") };
        swarm.apply(vec![change]);
        assert_eq!(swarm.view().services_affected_by(record.id), expected, "{}", record.spec.name);
    }
}
