//! Nodes with a condition are the scheduler's last resort.

use expect_test::expect;
use skep_api::NodeCondition;

use crate::tests::{Cluster, cluster};
use crate::{Change, Object};

pub(super) fn set_conditions(swarm: &mut Cluster, name: &str, conditions: &[NodeCondition]) {
    let mut node = swarm.view().find_node(name).unwrap().clone();
    node.description.conditions = conditions.iter().copied().collect();
    swarm.apply(vec![Change::Update(Object::Node(node))]);
}

#[test]
fn a_node_with_a_condition_gets_only_the_tasks_that_fit_nowhere_else() {
    for condition in NodeCondition::ALL {
        let mut swarm = cluster("node n1 label.zone=a\nnode n2 label.zone=b");
        set_conditions(&mut swarm, "n1", &[*condition]);
        swarm.expect(
            "svc agent mode=global
             svc limited replicas=3 max-per-node=2
             svc web replicas=2 spread=node.labels.zone
             run
             show",
            expect![[r#"
                agent.n1 running n1
                agent.n2 running n2
                limited.1 running n2
                limited.2 running n2
                limited.3 running n1
                web.1 running n2
                web.2 running n2
                --
            "#]],
        );
    }
}

#[test]
fn running_tasks_stay_but_an_update_leaves_and_a_rebalance_waits() {
    let image = |digit: &str| format!("image=web@sha256:{}", digit.repeat(64));
    let mut swarm = cluster(&format!(
        "node n1\nnode n2\nsvc web replicas=2 label=skep.rebalance:true {}\nrun",
        image("1")
    ));
    let on_n1 = |swarm: &Cluster| {
        let view = swarm.view();
        view.load(view.find_node("n1").unwrap().id).tasks
    };
    set_conditions(&mut swarm, "n1", &[NodeCondition::DiskReadOnly]);
    swarm.run("run");
    assert_eq!(on_n1(&swarm), 1);
    swarm.run(&format!("update web {}\nrun\nwait 60\nrun", image("2")));
    assert_eq!(on_n1(&swarm), 0);
    set_conditions(&mut swarm, "n1", &[]);
    swarm.run("run");
    assert_eq!(on_n1(&swarm), 1);
}
