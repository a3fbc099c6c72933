use proptest::prelude::*;
use proptest::sample::select;
use skep_api::{AssignmentItem, AssignmentKey, StoreRecord, TaskState, TaskStatus};

use super::*;
use crate::tests::{Cluster, authority, cluster};
use crate::{Change, FEATURE_LEVEL, Object, assignments, diff};

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const SERVICES: [&str; 3] = ["web", "api", "db"];
const SETTINGS: &str = "replicas=0 replicas=2 replicas=5 image=web:2 net=back net=front:alias no-net=1 \
    port=90:80 host-port=90:80 no-port=1 secret=key config=file attempts=2 delay=0 \
    label=skep.routes:example.com \
    update.order=start-first label=skep.egress:example.com:443 env=HOST={{.Node.Hostname}}";

fn start() -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nnode n3\nnode n4");
    swarm.apply(vec![Change::Create(Object::Authority(authority()))]);
    for (index, node) in NODES.iter().enumerate() {
        play(&mut swarm, &format!("register {node} {}", index + 1));
    }
    swarm.run(
        "net front\nnet back\nsecret key\nconfig file
         svc web replicas=3 net=front port=80:80 attempts=5 delay=0
         svc api net=front host-port=81:81
         svc db replicas=2 net=back
         run",
    );
    swarm
}

fn step() -> impl Strategy<Value = String> {
    let (node, service) = (select(&NODES[..]), select(&SERVICES[..]));
    let setting = select(Vec::from_iter(SETTINGS.split_whitespace()));
    let life = select(&["down", "ready", "drain", "active", "unknown"][..]);
    let rare = ["compat swarm", "egress deny", "history 1", "rm net back", "rm secret key"];
    prop_oneof![
        8 => (service.clone(), setting).prop_map(|(name, set)| format!("update {name} {set}")),
        3 => (service.clone(), 80..83).prop_map(|(name, n)| {
            format!("update {name} image=web:{n} no-port=1 port={n}:80 label=skep.egress:*:{n}")
        }),
        3 => (node.clone(), life).prop_map(|(name, life)| format!("node {name} {life}")),
        2 => (node.clone(), 0..4).prop_map(|(name, n)| format!("register {name} {n}")),
        1 => (service.clone(), node.clone()).prop_map(|(name, at)| format!("store {name} {at}")),
        1 => service.clone().prop_map(|name| format!("bind {name}")),
        1 => service.prop_map(|name| format!("rm {name}")),
        1 => node.prop_map(|name| format!("rm node {name} force")),
        1 => select(rare.to_vec()).prop_map(str::to_owned),
        3 => (0..10).prop_map(|nth| format!("fail {nth}")),
        8 => select(&["run", "decide", "obey 1", "wait 6"][..]).prop_map(str::to_owned),
    ]
}

/// Runs a script line, or one of a few more. Lines about removed objects have no effect.
fn play(swarm: &mut Cluster, line: &str) {
    let view = swarm.view();
    let change = match line.split(' ').collect::<Vec<_>>()[..] {
        ["register", name, n] => view.find_node(name).ok().cloned().map(|mut node| {
            node.status.addr = "192.0.2.1".to_owned();
            node.status.mesh_port = n.parse().unwrap();
            node.description.level =
                if n == "1" { skep_api::membership::PROTOCOL_LEVEL - 1 } else { FEATURE_LEVEL };
            Change::Update(Object::Node(node))
        }),
        ["store", service, home] => view.find_node(home).ok().map(|home| {
            let record = StoreRecord { id: swarm.ids.next(), home: home.id.into() };
            view.put_record(&format!("service:{service}/default"), "", &record)
        }),
        ["bind", name] => view.service_named(name).and_then(|service| {
            let mut spec = service.spec.as_ref().clone();
            spec.endpoint.ports.first_mut()?.host_ip = Some([127, 0, 0, 1].into());
            let write = crate::ServiceWrite::Spec(Box::new(spec));
            crate::admit_update_service(&view, service.id, service.meta.version, write).ok()?.pop()
        }),
        ["fail", nth] => view.tasks().nth(nth.parse().unwrap()).map(|task| {
            let status = TaskStatus { state: TaskState::Failed, ..TaskStatus::default() };
            Change::TaskStatus { task: task.id, status }
        }),
        ["update", name, set] if view.service_named(name).is_none() => {
            return swarm.run(&format!("svc {name} {set}"));
        }
        ["update", name, ..] if view.service_named(name).is_none() => None,
        ["rm", name] if view.service_named(name).is_none() => None,
        ["rm", "net", name] if view.network_named(name).is_none() => None,
        ["rm", "secret", name] if view.secret_named(name).is_none() => None,
        _ => return swarm.run(line),
    };
    swarm.apply(Vec::from_iter(change));
}

/// A node that applies the changes that it is notified of.
#[derive(Default)]
struct Receiver {
    notified: Option<AssignmentSet<()>>,
    sent: Option<AssignmentSet<()>>,
    items: BTreeMap<AssignmentKey, AssignmentItem>,
}

impl Receiver {
    fn catch_up(&mut self) {
        let Some(set) = self.notified.take() else { return };
        for ItemChange { key, old, new } in set.changes_since(self.sent.as_ref()) {
            let replaced = match new {
                Some(new) => self.items.insert(key, new.item.clone()),
                None => self.items.remove(&key),
            };
            if let Some(base) = old.filter(|old| old.cache.is_some()) {
                assert_eq!(replaced.as_ref(), Some(&base.item), "the base of a delta");
            }
        }
        self.sent = Some(set);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(25))]

    /// The assigner skips entries, and nodes lag and reconnect, as `dice` say.
    #[test]
    fn increments_equal_a_full_computation(
        steps in prop::collection::vec(step(), 10..50),
        dice in prop::collection::vec(0_u8..20, 101),
    ) {
        let mut swarm = start();
        let nodes = NODES.map(|name| swarm.view().find_node(name).unwrap().id);
        steps.iter().for_each(|line| play(&mut swarm, line));

        let (mut store, mut assigner) = (Store::new(), Assigner::<()>::default());
        let (mut receivers, mut dice) = (BTreeMap::new(), dice.into_iter().cycle());
        for (index, entry) in (1..).zip(&swarm.entries) {
            store.apply(index, entry).unwrap();
            if dice.next() > Some(15) {
                continue;
            }
            let reassigned = assigner.advance(&store.view()).reassigned;
            for (node, die) in nodes.into_iter().zip(&mut dice) {
                let receiver = receivers.entry(node).or_insert_with(|| {
                    assigner.subscribe(node);
                    Receiver { notified: assigner.assignments(node), ..Receiver::default() }
                });
                if reassigned.contains(&node) {
                    receiver.notified = assigner.assignments(node);
                }
                if die < 14 {
                    receiver.catch_up();
                    let missed = diff(&receiver.items, &assignments(&store.view(), node));
                    prop_assert_eq!((missed.set, missed.remove), (vec![], vec![]), "{:?}", entry);
                } else if die == 19 {
                    assigner.unsubscribe(node);
                    receivers.remove(&node);
                }
            }
        }
    }
}

#[test]
fn only_the_concerned_nodes_are_notified_and_they_share_one_copy() {
    let (mut swarm, mut assigner) = (start(), Assigner::<()>::default());
    let nodes = NODES.map(|name| swarm.view().find_node(name).unwrap().id);
    assigner.advance(&swarm.view());
    nodes.into_iter().for_each(|node| assigner.subscribe(node));
    for (script, notified) in [
        ("config other\nsecret other\nnet other", 0),
        ("node n1 label.zone=a", 0),
        ("svc lone\nrun", 1),
        ("update db replicas=1\nrun", 2),
        ("update web replicas=4\nrun", 4),
    ] {
        swarm.run(script);
        assert_eq!(assigner.advance(&swarm.view()).reassigned.len(), notified, "{script}");
    }
    let copies = nodes.map(|node| {
        let set = assigner.assignments(node).unwrap();
        let changes = set.changes_since(None);
        let port = changes.iter().find(|change| matches!(change.key, AssignmentKey::Port(_, 80)));
        std::ptr::from_ref(port.unwrap().new.unwrap())
    });
    assert_eq!(copies, [copies[0]; 4]);
}
