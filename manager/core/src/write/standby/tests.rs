use std::collections::BTreeMap;

use skep_api::{Assignment, AssignmentItem, AssignmentKey, StoreRecord};

use super::*;
use crate::tests::{Cluster, cluster};
use crate::{Assigner, FEATURE_LEVEL, Object, assignments, demand, diff};

/// `web` has run on n1 and is asleep. `more` adds to its spec.
fn asleep(more: &str) -> Cluster {
    let mut swarm = cluster("node n1 label.site=a\nnode n2\nnet front\nsecret key\nconfig file");
    let current = |node: &Node| {
        let mut node = node.clone();
        node.description.level = FEATURE_LEVEL;
        node.description.advertise(&["wasip1", "wasip2"], &["command", "http"], &[]);
        Change::Update(Object::Node(node))
    };
    swarm.apply(swarm.view().nodes().map(current).collect());
    swarm.run(&format!(
        "svc web net=front port=80:80 config=file constraint=node.labels.site==a \
         label=skep.scale_to_zero:idle=60s {more}\nrun"
    ));
    swarm.apply(record_standbys(&swarm.view()));
    assert_eq!(record_standbys(&swarm.view()), []);
    assert_eq!(held(&swarm, "n1"), None, "it is awake");
    swarm.run("wait 100\nrun");
    assert_eq!((swarm.view().tasks().count(), record_standbys(&swarm.view())), (0, Vec::new()));
    swarm
}

fn items(swarm: &Cluster, node: &str) -> BTreeMap<AssignmentKey, AssignmentItem> {
    assignments(&swarm.view(), swarm.view().find_node(node).unwrap().id)
}

fn held(swarm: &Cluster, node: &str) -> Option<Assignment> {
    items(swarm, node).into_values().find_map(|item| match item {
        AssignmentItem::Task(task) if task.desired == TaskState::Accepted => Some(*task),
        _ => None,
    })
}

fn wake(swarm: &mut Cluster) {
    let view = swarm.view();
    let web = view.service_named("web").unwrap().id;
    swarm.apply(Vec::from_iter(demand(&view, web, 1, swarm.now)));
}

#[test]
fn the_node_that_ran_a_sleeping_service_has_all_that_a_task_needs() {
    let mut swarm = asleep("");
    let view = swarm.view();
    let web = view.service_named("web").unwrap();
    let record =
        StoreRecord { id: swarm.ids.next(), home: view.find_node("n2").unwrap().id.into() };
    swarm.apply(vec![view.put_record("service:web/default", "", &record)]);

    let task = held(&swarm, "n1").unwrap();
    assert_eq!((held(&swarm, "n2"), &task.ports), (None, &web.endpoint.ports));
    let network = &task.grant.networks[0];
    assert!(web.endpoint.virtual_ips.iter().any(|vip| vip.addr == network.addr));
    let own = items(&swarm, "n1");
    let Some(AssignmentItem::Names(names)) = own.get(&AssignmentKey::Names(network.id)) else {
        panic!("{own:?}")
    };
    assert_eq!((names.services[0].tasks.len(), names.callers[0].task), (0, task.task));
    assert!(own.contains_key(&AssignmentKey::Config(web.spec.task.component.configs[0].id)));
    assert!(own.contains_key(&AssignmentKey::Stores));

    let stored = swarm.view();
    let (_, encoded) = stored.encoded_records::<Standby>().next().unwrap();
    let json = format!(r#"{{"slots":{{"{}":1}}}}"#, view.find_node("n1").unwrap().id);
    assert_eq!(
        (&encoded.spec.name, &**encoded.spec.data),
        (&format!("standby/{}", web.id), json.as_bytes())
    );

    wake(&mut swarm);
    assert_eq!(held(&swarm, "n1"), None);
    swarm.run("rm web");
    swarm.apply(record_standbys(&swarm.view()));
    assert_eq!(swarm.view().all::<Standby>().count(), 0);
}

#[test]
fn secrets_stay_on_the_node_only_if_they_are_offline_secrets() {
    for (more, is_kept) in
        [("secret=key", false), ("secret=key label=skep.offline_secrets:1h", true)]
    {
        let swarm = asleep(more);
        let secret = AssignmentKey::Secret(swarm.view().secret_named("key").unwrap().id);
        let found = (held(&swarm, "n1").is_some(), items(&swarm, "n1").contains_key(&secret));
        assert_eq!(found, (is_kept, is_kept), "{more}");
    }
}

#[test]
fn a_standby_task_follows_its_service_and_node_in_incremental_assignments() {
    let mut swarm = asleep("");
    let n1 = swarm.view().find_node("n1").unwrap().id;
    let mut assigner = Assigner::<()>::default();
    assigner.advance(&swarm.view());
    assigner.subscribe(n1);
    for (script, is_held) in [
        ("node n1 drain", false),
        ("node n1 active", true),
        ("node n1 label.site=b", false),
        ("node n1 label.site=a", true),
        ("forget", false),
        ("update web env=A=1\nrun", false),
        ("record", false),
        ("wait 6\nrun\nwait 100\nrun", true),
        ("rm web", false),
    ] {
        let view = swarm.view();
        let key = view.services().next().unwrap().id.to_string();
        match script {
            "forget" => swarm.apply(Vec::from_iter(view.remove_record::<Standby>(&key))),
            "record" => swarm.apply(record_standbys(&view)),
            script => swarm.run(script),
        }
        assert_eq!(held(&swarm, "n1").is_some(), is_held, "{script}");
        assigner.advance(&swarm.view());
        let set = assigner.assignments(n1).unwrap();
        let changes = set.changes_since(None).into_iter();
        let sent = changes.filter_map(|change| Some((change.key, change.new?.item.clone())));
        let missed = diff(&sent.collect(), &items(&swarm, "n1"));
        assert_eq!((missed.set, missed.remove), (vec![], vec![]), "{script}");
    }
}
