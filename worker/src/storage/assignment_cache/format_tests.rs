//! The caches of all releases stay readable.

use std::time::Duration;

use skep_api::{
    Assignment, AssignmentKey, Balance, ConnectionSettings, Digest, Grant, KeyText, NameTable,
    NodeSettings, PeerNode, PeerPlace, PortRoute, Protocol, RouteSpec, ServiceRoutes, StoreTable,
    TaskState, TaskStatus, Tenant, Tombstone, Tombstones,
};

use super::*;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden");
const NODE_ID: u128 = 0x0000_6e6f_6465_2065_7874_656e_7369_6f6e;
const LAYERS: &str = r#"{"allows_layers":true}"#;

fn cache(dir: &Path) -> AssignmentCache {
    AssignmentCache::new(dir.to_owned(), SealKey::new(Zeroizing::new([1; SealKey::LEN])))
}

fn read(cache: &mut AssignmentCache) -> Vec<AssignmentItem> {
    let mut items = cache.read().expect("it is readable").items;
    items.sort_by_key(AssignmentItem::key);
    items
}

fn task(id: u128, grant: Grant) -> AssignmentItem {
    AssignmentItem::Task(Box::new(Assignment {
        task: Id::from_u128(id),
        service: Id::from_u128(9),
        name: format!("web.{id}"),
        created_at: Time::ZERO,
        desired: TaskState::Running,
        status: TaskStatus::default(),
        grant: Grant { image: "web:1".to_owned(), ..grant },
        ports: Vec::new(),
        registry_auth: None,
        restart: None,
        kill: None,
    }))
}

fn config(id: u128, content: &str) -> AssignmentItem {
    AssignmentItem::Config(Id::from_u128(id), Arc::new(content.into()))
}

fn secret(id: u128, content: &str) -> AssignmentItem {
    AssignmentItem::Secret(Id::from_u128(id), SecretBytes::new(content.into()))
}

fn port() -> PortRoute {
    PortRoute {
        published: 80,
        protocol: Protocol::Tcp,
        target: 8080,
        service: Id::from_u128(9),
        name: "web".to_owned(),
        kind: None,
        balance: Balance::default(),
        wait: Duration::ZERO,
        proxy_protocol: false,
        sleeps: None,
        tasks: Vec::new(),
    }
}

/// An item of every kind, in the order of their keys.
fn every_kind() -> Vec<AssignmentItem> {
    let connections = r#"{"db:5432": {"pool_size": 10, "max_age": "1m", "ca": "db-ca"}}"#;
    let mut grant = Grant {
        connections: ConnectionSettings::parse_all(connections).unwrap(),
        event_timeout: Some(Duration::from_secs(30)),
        is_only_publisher: true,
        labels: [("tier".to_owned(), "db".to_owned())].into(),
        ..Grant::default()
    };
    grant.storage.shared_interpreters.push(Digest([1; 32]).to_string());
    grant.storage.needs_image_proof = true;
    grant.storage.has_foreign_image_name = true;
    let tenant = Some(Box::new(Tenant::new("t1".to_owned(), "ann").grant()));
    let (network, balance) = (Id::from_u128(7), Balance::default());
    let settings = NodeSettings { web_ui_host: "ui.test".to_owned(), ..Default::default() };
    let routes = RouteSpec::parse_list(r#"[{"host": "a.test", "sticky": true}]"#).unwrap();
    let tombstone = Tombstone { tenant: "t0".to_owned(), ..Default::default() };
    let (host, pem) = ("a.test".to_owned(), KeyText("PRIVATE KEY".to_owned()));
    vec![
        task(1, grant),
        task(2, Grant { tenant, ..Grant::default() }),
        secret(5, "hunter2"),
        config(6, "site"),
        AssignmentItem::Names(NameTable { network, balance, services: vec![], callers: vec![] }),
        AssignmentItem::Port(port()),
        AssignmentItem::Peer(PeerNode { node: Id::from_u128(8), place: PeerPlace::Removed }),
        AssignmentItem::Node(Arc::new(settings)),
        AssignmentItem::Routes(Arc::new(ServiceRoutes::new(Id::from_u128(9), routes))),
        AssignmentItem::Backend(Arc::new(port().into())),
        AssignmentItem::Stores(Arc::<StoreTable>::default()),
        AssignmentItem::Tombstones(Arc::new(Tombstones(vec![tombstone]))),
        AssignmentItem::Certificates(
            63,
            [RouteCertificate { host, pem, ..Default::default() }].into(),
        ),
    ]
}

/// Writes a cache as releases up to 0.7.0 did.
fn write_earlier(cache: &AssignmentCache, listed: &[AssignmentItem], in_files: &[AssignmentItem]) {
    let earlier_items = listed.iter().map(Into::into).collect();
    let saved = pb::Kept { earlier_items, ..Default::default() };
    cache.seal(ASSIGNMENTS, &saved.encode_to_vec()).unwrap();
    for (name, content) in in_files.iter().filter_map(|item| named_content(item, None)) {
        cache.seal(&name, content).unwrap();
    }
}

#[test]
fn an_earlier_cache_is_converted_with_every_kind_of_item() {
    let (root, all) = (tempfile::tempdir().unwrap(), every_kind());
    let tenant = serde_json::json!({ "tenant": Tenant::new("t1".to_owned(), "ann").grant() });
    let routes = r#"{"service":"0000000000000000000000009","routes":[{"host":"a.test","weight":0}],
        "with_options":[{"host":"a.test","sticky":true}]}"#;
    let backend = r#"{"scales_to_zero":false,"service":"0000000000000000000000009","name":"web",
        "is_handler":false,"round_robin":false,"wait":{"secs":0,"nanos":0},"idle":null,"tasks":[]}"#;
    let mut listed = vec![
        config(1, include_str!("../../../../tests/golden/level-7.grant.json")),
        task(1, Grant::default()),
        task(2, Grant::default()),
        config(NODE_ID, r#"{"web_ui_host":"ui.test","allows_layers":true}"#),
        config(0x0000_0000_0000_0009_ff72_6f75_7465_7300, routes),
        config(0x0000_0000_0000_0009_ff62_6163_6b65_6e64, backend),
        config(0x0073_746f_7265_2074_6162_6c65, r#"{"locations":{},"hosted":{},"quotas":{}}"#),
    ];
    listed.extend_from_slice(&all[4..7]);
    let certificates = r#"[{"host":"a.test","source":"local","pem":"PRIVATE KEY"}]"#;
    let in_files = [
        secret(5, "hunter2"),
        config(6, "site"),
        config(2, &tenant.to_string()),
        config(0x746f_6d62_7374_6f6e_6573, r#"[{"tenant":"t0"}]"#),
        secret(0x0063_6572_7469_6669_6361_7465_733f, certificates),
    ];
    let mut cache = cache(root.path());
    write_earlier(&cache, &listed, &in_files);
    let before = fs::read(root.path().join(ASSIGNMENTS)).unwrap();
    assert_eq!(read(&mut cache), all);
    assert_eq!(fs::read(root.path().join(ASSIGNMENTS)).unwrap(), before, "reading changes nothing");

    let converted = cache.read().unwrap();
    cache.write(&converted).unwrap();
    assert_eq!((read(&mut cache), cache.names().unwrap().len()), (all, 3));
}

#[test]
fn an_earlier_cache_never_grants_more_than_it_did() {
    let plain = || task(1, Grant::default());
    let without_layer = task(1, Grant { layer_mib: Some(0), ..Grant::default() });
    for (listed, expected) in [
        (vec![plain()], vec![without_layer]),
        (vec![plain(), config(1, "damaged")], vec![]),
        (vec![AssignmentItem::Port(port()), config(NODE_ID, "damaged")], vec![]),
    ] {
        let root = tempfile::tempdir().unwrap();
        write_earlier(&cache(root.path()), &listed, &[]);
        assert_eq!(read(&mut cache(root.path())), expected);
    }
}

#[test]
fn an_ended_job_is_excluded_from_an_earlier_cache() {
    let root = tempfile::tempdir().unwrap();
    let (mut cache, [ended, other]) =
        (cache(root.path()), [1, 2].map(|id| task(id, Grant::default())));
    write_earlier(&cache, &[ended, other.clone(), config(NODE_ID, LAYERS)], &[]);
    cache.exclude(&[Id::from_u128(1)].into()).unwrap();
    assert_eq!(read(&mut cache), [other, AssignmentItem::Node(Arc::default())]);
}

#[test]
fn the_caches_that_releases_wrote_are_read_whole() {
    for (commit, tasks, tenants, has_stores) in [
        ("9f6a239", 2, 0, false),
        ("a78b6a10", 6, 1, true),
        ("609ef7a0", 6, 1, true),
        ("89de8261", 10, 1, true),
        ("d984dade", 16, 2, true),
        ("0208b475", 24, 3, true),
        ("c2285ece", 26, 3, true),
    ] {
        let root = tempfile::tempdir().unwrap();
        let mut tar = std::process::Command::new("tar");
        tar.current_dir(&root).arg("-xmzf").arg(format!("{GOLDEN}/release-{commit}.tar.gz"));
        assert!(tar.args(["data/seal.key", "data/worker/kept"]).status().unwrap().success());
        let key = fs::read(root.path().join("data/seal.key")).unwrap().try_into().unwrap();
        let dir = root.path().join("data/worker/kept");
        let items = read(&mut AssignmentCache::new(dir, SealKey::new(Zeroizing::new(key))));
        let grants = Vec::from_iter(items.iter().filter_map(|item| match item {
            AssignmentItem::Task(task) => Some(&task.grant),
            _ => None,
        }));
        let confined = grants.iter().filter(|grant| grant.tenant.is_some()).count();
        let configs = items.iter().filter(|it| matches!(it, AssignmentItem::Config(..))).count();
        let stores = items.iter().any(|item| item.key() == AssignmentKey::Stores);
        let found = (grants.len(), confined, configs, stores);
        assert_eq!(found, (tasks, tenants, 1, has_stores), "{commit}");
    }
}

#[test]
fn the_golden_cache_stays_readable() {
    let mut cache = cache(&Path::new(GOLDEN).join("level-11.assignment-cache"));
    if std::env::var_os("UPDATE_EXPECT").is_some() && !cache.dir.exists() {
        cache.write_files(&Kept { items: every_kind(), ..Kept::default() }).unwrap();
    }
    assert_eq!(read(&mut cache), every_kind());
}

#[test]
fn an_earlier_release_refuses_the_cache() {
    let root = tempfile::tempdir().unwrap();
    let mut cache = cache(root.path());
    cache.write(&Kept::default()).unwrap();
    let saved = pb::Kept::decode(cache.open(ASSIGNMENTS).unwrap().unwrap().as_slice()).unwrap();
    // It gives up at the first item that does not convert.
    assert!(AssignmentItem::try_from(saved.earlier_items[0].clone()).is_err());
}
