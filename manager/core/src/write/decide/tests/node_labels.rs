//! Templates that read node labels.

use skep_api::{TEMPLATE_DRIVER_LABEL, TaskState, UpdateState};

use crate::tests::{Cluster, cluster, config_spec, service_spec};
use crate::{Change, Object, admit_create_config, admit_create_service, grant};

const SITE: &str = "env=SITE={{.Node.Labels.site}}";

fn swarm(settings: &str) -> Cluster {
    let mut swarm = cluster("node a label.site=barn\nnode b label.site=well");
    swarm.run(&format!("svc m {SITE} {settings}\nrun"));
    swarm
}

/// The whole environment of the slot's newest task, which must run.
#[track_caller]
fn env(swarm: &Cluster, slot: &str) -> String {
    let task = swarm.find(slot);
    assert_eq!(task.status.state, TaskState::Running);
    grant(&swarm.view(), &task).unwrap().env.into_iter().map(|(_, value)| value).collect()
}

#[test]
fn a_changed_label_replaces_only_that_nodes_task() {
    let mut swarm = swarm("mode=global restart=none");
    let other = swarm.find("m.b").id;
    swarm.run("node a label.site=pump\nnode b label.unread=1");
    assert_eq!(env(&swarm, "m.a"), "barn", "frozen");
    swarm.run("decide\nnode a label.site=mill\nrun");
    assert_eq!([env(&swarm, "m.a"), env(&swarm, "m.b")], ["mill", "well"]);
    assert_eq!(swarm.find("m.b").id, other);
}

#[test]
fn a_missing_label_holds_a_new_task_and_stops_no_running_one() {
    let mut swarm = swarm("mode=global");
    swarm.run("node c\nrun");
    let held = swarm.find("m.c");
    assert!(held.node.is_none() && held.status.err.ends_with("missing node label `site`"));
    let mut node = swarm.view().find_node("a").unwrap().clone();
    node.spec.labels.clear();
    swarm.apply(vec![Change::Update(Object::Node(node))]);
    swarm.run(&format!("node c label.site=pump\nnode b label.site={}\nrun", "x".repeat(4096)));
    assert_eq!(["m.a", "m.b", "m.c"].map(|slot| env(&swarm, slot)), ["barn", "well", "pump"]);
    swarm.run(&format!("svc r replicas=2 {SITE}\nrun"));
    assert_eq!(["r.1", "r.2"].map(|slot| env(&swarm, slot)), ["pump"; 2]);
}

#[test]
fn a_node_that_takes_no_tasks_keeps_its_value_until_it_does() {
    for (away, back) in [("down", "ready"), ("pause", "active")] {
        let mut swarm = swarm("mode=global label=skep.stay_on_disconnect:true");
        swarm.run(&format!("node a {away} label.site=pump\nrun"));
        assert_eq!(env(&swarm, "m.a"), "barn");
        swarm.run(&format!("node a {back}\nrun"));
        assert_eq!(env(&swarm, "m.a"), "pump");
    }
}

#[test]
fn labels_may_change_at_every_step_of_an_update() {
    for order in ["stop-first", "start-first"] {
        for steps in 0..10 {
            let mut swarm = swarm(&format!("mode=global update.order={order}"));
            swarm.run("update m image=m:2 env=V=2\ndecide");
            swarm.run(&"obey 1\ndecide\n".repeat(steps));
            swarm.run("node a label.site=pump\nnode b label.site=mill");
            swarm.run(&"run\nwait 60\n".repeat(4));
            assert_eq!([env(&swarm, "m.a"), env(&swarm, "m.b")], ["pump2", "mill2"]);
            let update = swarm.view().service_named("m").unwrap().update_status.clone();
            assert_eq!(update.unwrap().state, UpdateState::Completed, "{order}, {steps}");
        }
    }
}

#[test]
fn an_update_stops_no_task_while_its_successor_lacks_a_label() {
    for order in ["", "update.order=stop-first", "update.order=start-first"] {
        let mut swarm = swarm(&format!("mode=global {order}"));
        swarm.run("update m env=V={{.Node.Labels.baud}}\nrun\nwait 10\nrun");
        assert_eq!([env(&swarm, "m.a/a"), env(&swarm, "m.b/a")], ["barn", "well"]);
        swarm.run("node a label.baud=1\nnode b label.baud=2\nrun\nwait 60\nrun");
        assert_eq!([env(&swarm, "m.a"), env(&swarm, "m.b")], ["barn1", "well2"]);
    }
}

#[test]
fn a_config_that_reads_the_whole_map_follows_every_label() {
    let mut swarm = swarm("");
    let mut spec = config_spec("all", "{{json .Node.Labels}}");
    spec.labels.insert(TEMPLATE_DRIVER_LABEL.to_owned(), "golang".to_owned());
    let admitted = admit_create_config(&swarm.view(), spec, &mut swarm.ids).unwrap();
    swarm.apply(admitted.changes);
    swarm.run("svc c mode=global config=all\nrun\nnode a label.more=1\nrun");
    let count = |task| swarm.find(task).node_labels.as_ref().unwrap().values.len();
    assert_eq!(["c.a/a", "c.a", "c.b"].map(count), [1, 2, 1]);
}

#[test]
fn node_labels_are_refused_where_they_cannot_work() {
    let repeated = format!("env=A={}", "{{.Node.Labels.a}}".repeat(257));
    for (setting, reason) in [
        ("volume={{.Node.Labels.site}}", "cannot use .Node.Labels"),
        (repeated.as_str(), "bytes of labels"),
    ] {
        let mut swarm = cluster("");
        let spec = service_spec("m", &[setting]);
        let error = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap_err();
        assert!(error.message.contains(reason), "{error}");
    }
}
