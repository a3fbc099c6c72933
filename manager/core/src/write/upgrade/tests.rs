//! Upgrades of a swarm whose nodes are played by the test.

use skep_api::{NodeState, RaftSeat, StoreGroup, capability};

use super::*;
use crate::Object;
use crate::tests::{Cluster, cluster};

const THREE_MANAGERS: &str = "node m1 manager\nnode m2 manager\nnode m3 manager\n";
const WORKERS: &str = "node w1\nnode w2\nnode w3 label.ring=lab\nnode w4\n";

struct Swarm {
    cluster: Cluster,
    managers: Managers,
}

impl Swarm {
    /// Every node runs 1.0.0, and has a key unless it is `keyless`. `m1` leads.
    fn new(script: &str, keyless: &[&str]) -> Self {
        let mut swarm = Self { cluster: cluster(script), managers: Managers::default() };
        for mut node in Vec::from_iter(swarm.cluster.view().nodes().cloned()) {
            let name = node.description.hostname.clone();
            node.description.engine_version = "1.0.0".to_owned();
            if let Some(raft_id) = name.strip_prefix('m').map(|it| it.parse().unwrap()) {
                node.role = NodeRole::Manager;
                node.seat = Some(RaftSeat { raft_id, addr: name.clone() });
                swarm.managers.reachable.insert(raft_id);
            }
            if !keyless.contains(&name.as_str()) {
                node.description.capabilities.insert(capability::UPGRADES.to_owned());
            }
            swarm.cluster.apply(vec![Change::Update(Object::Node(node))]);
            swarm.report(&name, "1.0.0", UpgradeProgress::Idle);
        }
        swarm.managers.leader = 1;
        swarm
    }

    fn start(&mut self, rollout: &str, parallelism: u64) -> Result<()> {
        let asked = Upgrade {
            version: "1.0.1".to_owned(),
            builds: ["skep-x86_64".to_owned()].into(),
            rollout: rollout.to_owned(),
            parallelism,
            timeout_secs: 60,
            ..Upgrade::default()
        };
        let view = self.cluster.view();
        let planned = plan(&view, asked, Time::from_secs(1), &|_| true)?;
        self.cluster.apply(vec![admit_start(&view, &planned)?]);
        Ok(())
    }

    fn report(&mut self, name: &str, version: &str, progress: UpgradeProgress) {
        let view = self.cluster.view();
        let report = UpgradeReport {
            version: version.to_owned(),
            build: "skep-x86_64".to_owned(),
            attempt: view.upgrade().map_or(0, |it| it.attempt),
            progress,
            ..UpgradeReport::default()
        };
        self.cluster.apply(admit_report(&view, view.find_node(name).unwrap().id, report));
    }

    fn decide(&mut self) {
        for _ in 0..5 {
            let changes = reconcile(&self.cluster.view(), &self.managers, self.cluster.now);
            self.cluster.apply(changes);
        }
    }

    /// Idle nodes that have an offer become ready. Returns the nodes that then have a turn.
    fn turns(&mut self) -> Vec<String> {
        self.decide();
        let view = self.cluster.view();
        let upgrade = view.upgrade().unwrap();
        for node in view.nodes().filter(|it| it.status.state == NodeState::Ready) {
            if view.upgrade_order(node.id).is_some() && upgrade.report_of(&view, node).is_none() {
                self.report(&node.description.hostname, "1.0.0", UpgradeProgress::Ready);
            }
        }
        self.decide();
        let view = self.cluster.view();
        let turns = view.upgrade().unwrap().turns.keys();
        let names = turns.map(|id| view.node(*id).unwrap().description.hostname.clone());
        Vec::from_iter(BTreeSet::from_iter(names))
    }

    /// Lets every node with a turn succeed, until none has one. Returns the groups in their order.
    fn run(&mut self) -> String {
        let mut groups = Vec::new();
        for _ in 0..20 {
            let turns = self.turns();
            turns.iter().for_each(|name| self.report(name, "1.0.1", UpgradeProgress::Idle));
            groups.extend((!turns.is_empty()).then(|| turns.join("+")));
            self.cluster.run("wait 10");
        }
        groups.join(" ")
    }

    fn resume(&mut self, skip: &[String]) {
        let changes = admit_resume(&self.cluster.view(), skip, self.cluster.now).unwrap();
        self.cluster.apply(changes);
    }

    fn state(&self) -> (UpgradeState, bool) {
        let view = self.cluster.view();
        let upgrade = view.upgrade().unwrap();
        (upgrade.state, is_busy(&view, upgrade))
    }
}

#[test]
fn the_leader_is_the_last_manager_and_an_offline_worker_follows_when_it_returns() {
    let mut swarm = Swarm::new(&format!("{THREE_MANAGERS}{WORKERS}node w4 down"), &["w2"]);
    swarm.start("", 5).unwrap();
    swarm.managers.reachable.remove(&3);
    assert!(swarm.turns().is_empty(), "another manager's restart would cost the quorum");
    swarm.managers.reachable.insert(3);
    let order = swarm.run();
    assert!(["m2 m3 m1 w1+w3", "m3 m2 m1 w1+w3"].contains(&order.as_str()), "{order}");
    assert_eq!(swarm.state(), (UpgradeState::Running, false));
    swarm.cluster.run("node w4 ready");
    assert_eq!(swarm.run(), "w4");
    assert_eq!(swarm.state(), (UpgradeState::Completed, false));
}

#[test]
fn no_worker_is_upgraded_while_a_manager_cannot_be() {
    let mut swarm = Swarm::new(&format!("{THREE_MANAGERS}{WORKERS}"), &["m2"]);
    assert!(swarm.start("", 1).unwrap_err().message.ends_with("cannot take 1.0.1: m2"));
}

#[test]
fn a_failure_or_a_silent_node_pauses_the_rest_until_it_is_resumed() {
    let mut swarm = Swarm::new("node m1 manager\nnode w1\nnode w2\nnode w3", &[]);
    swarm.report("m1", "1.0.1", UpgradeProgress::Idle);
    swarm.start("", 1).unwrap();
    let first = swarm.turns();
    swarm.report(&first[0], "1.0.0", UpgradeProgress::Failed);
    assert_eq!((swarm.run().as_str(), swarm.state()), ("", (UpgradeState::Paused, false)));
    swarm.resume(&first);
    let second = swarm.turns();
    assert!(second.len() == 1 && second != first, "{second:?}");
    swarm.cluster.run("wait 241");
    assert_eq!((swarm.run().as_str(), swarm.state().0), ("", UpgradeState::Paused));
    swarm.resume(&[]);
    assert_eq!(swarm.run().len(), "w1 w2".len());
    assert_eq!(swarm.state().0, UpgradeState::Completed);
}

#[test]
fn a_stage_needs_one_of_its_nodes_and_then_waits_for_its_promotion() {
    let mut swarm = Swarm::new(&format!("node m1 manager\n{WORKERS}node w3 down"), &[]);
    let stages = r#"[{"constraint": "node.labels.ring == lab", "manual": true}, {"count": 3}]"#;
    swarm.start(stages, 9).unwrap();
    assert_eq!((swarm.run().as_str(), swarm.state()), ("m1", (UpgradeState::Running, false)));
    swarm.cluster.run("node w3 ready");
    assert_eq!((swarm.run().as_str(), swarm.state().0), ("w3", UpgradeState::AwaitingPromotion));
    swarm.resume(&[]);
    assert_eq!(Vec::from_iter(swarm.run().split(' ').map(str::len)), ["w1+w2".len(), 2]);
}

#[test]
fn the_replicas_of_a_service_do_not_restart_together() {
    let script = "node m1 manager drain\nnode w1\nnode w2\nsvc web replicas=2\nrun";
    let mut swarm = Swarm::new(script, &[]);
    swarm.start("", 9).unwrap();
    assert!(["m1 w1 w2", "m1 w2 w1"].contains(&swarm.run().as_str()));
}

#[test]
fn a_node_whose_window_closes_returns_its_turn_and_an_abort_ends_the_offers() {
    let mut swarm = Swarm::new("node m1 manager\nnode w1", &[]);
    swarm.start("", 1).unwrap();
    assert_eq!(swarm.turns(), ["m1"]);
    swarm.report("m1", "1.0.0", UpgradeProgress::Window);
    assert_eq!((swarm.turns().len(), swarm.state()), (0, (UpgradeState::Running, false)));
    swarm.cluster.apply(admit_abort(&swarm.cluster.view()).unwrap());
    let view = swarm.cluster.view();
    assert!(view.nodes().all(|node| view.upgrade_order(node.id).is_none()));
    assert!(swarm.start("", 1).is_ok());
}

#[test]
fn a_task_that_fails_during_a_turn_or_a_watch_pauses_the_rest() {
    for is_watched in [false, true] {
        let mut swarm =
            Swarm::new(&format!("node m1 manager\n{WORKERS}svc web mode=global\nrun"), &[]);
        swarm.report("m1", "1.0.1", UpgradeProgress::Idle);
        swarm.start(r#"[{"count": 1, "watch": "1h"}]"#, 1).unwrap();
        let canary = swarm.turns().remove(0);
        swarm.report(&canary, "1.0.1", UpgradeProgress::Idle);
        if is_watched {
            swarm.decide();
        }
        swarm.cluster.run(&format!("wait 1\nstate web.{canary} failed"));
        assert_eq!((swarm.run().as_str(), swarm.state().0), ("", UpgradeState::Paused));
    }
}

#[test]
fn a_task_that_runs_once_ends_with_the_restart_and_pauses_nothing() {
    let mut swarm = Swarm::new(
        &format!("node m1 manager\n{WORKERS}svc web mode=global restart=none\nrun"),
        &[],
    );
    swarm.report("m1", "1.0.1", UpgradeProgress::Idle);
    swarm.start("", 1).unwrap();
    let first = swarm.turns().remove(0);
    swarm.report(&first, "1.0.1", UpgradeProgress::Idle);
    swarm.cluster.run(&format!("wait 1\nstate web.{first} failed"));
    swarm.run();
    assert_eq!(swarm.state().0, UpgradeState::Completed);
}

#[test]
fn a_stage_without_a_worker_is_refused_also_after_a_skip() {
    let mut swarm = Swarm::new(&format!("node m1 manager\n{WORKERS}"), &[]);
    assert!(swarm.start("node.labels.ring==labb", 1).unwrap_err().message.contains("no worker"));
    swarm.start("node.labels.ring==lab", 1).unwrap();
    let skipped = admit_resume(&swarm.cluster.view(), &["w3".to_owned()], Time::ZERO);
    assert!(skipped.unwrap_err().message.contains("no worker"));
}

#[test]
fn a_member_that_the_replicated_stores_cannot_spare_waits() {
    let mut swarm = Swarm::new(&format!("node m1 manager\n{WORKERS}node w3 down"), &[]);
    let view = swarm.cluster.view();
    let members = ["w1", "w2", "w3"].map(|name| view.find_node(name).unwrap().id).into();
    let group = StoreGroup {
        id: Id::from_u128(1),
        members,
        wanted: BTreeSet::new(),
        revision: 1,
        founder: None,
        leader: None,
        retired: Default::default(),
        survey: 0,
    };
    swarm.cluster.apply(vec![view.put_record("", "", &group)]);
    swarm.start("", 9).unwrap();
    assert_eq!((swarm.run().as_str(), swarm.state()), ("m1 w4", (UpgradeState::Running, false)));
    swarm.cluster.run("node w3 ready");
    assert_eq!(swarm.run().len(), "w1 w2 w3".len());
}

#[test]
fn a_new_manager_without_a_key_pauses_the_upgrade_and_a_restore_ends_it() {
    let mut swarm = Swarm::new("node m1 manager\nnode w1", &[]);
    swarm.start("", 1).unwrap();
    let view = swarm.cluster.view();
    let mut node = Node { role: NodeRole::Manager, ..view.find_node("w1").unwrap().clone() };
    node.description.capabilities.clear();
    swarm.cluster.apply(vec![Change::Update(Object::Node(node))]);
    assert_eq!((swarm.run().as_str(), swarm.state().0), ("", UpgradeState::Paused));
    swarm.cluster.apply(end_after_restore(&swarm.cluster.view()));
    assert_eq!(swarm.state(), (UpgradeState::Aborted, false));
}

#[test]
fn an_upgrade_has_succeeded_only_once_every_node_with_a_key_runs_the_release() {
    for (build, expected) in
        [("skep-x86_64", UpgradeVerdict::Succeeded), ("skep-arm", UpgradeVerdict::Incomplete)]
    {
        let mut swarm = Swarm::new(&format!("node m1 manager\n{WORKERS}node w4 down"), &["w2"]);
        let judged = |swarm: &Swarm| {
            let view = swarm.cluster.view();
            verdict(&view, view.upgrade().unwrap())
        };
        swarm.start("", 5).unwrap();
        let view = swarm.cluster.view();
        let (version, build) = ("1.0.0".to_owned(), build.to_owned());
        let report = UpgradeReport { version, build, ..UpgradeReport::default() };
        swarm.cluster.apply(admit_report(&view, view.find_node("w1").unwrap().id, report));
        assert_eq!(judged(&swarm), UpgradeVerdict::InProgress);
        swarm.run();
        assert_eq!(judged(&swarm), UpgradeVerdict::Waiting);
        swarm.cluster.run("node w4 ready");
        swarm.run();
        assert_eq!(judged(&swarm), expected);
    }
}
