//! Events in the swarm: commands, crashes, and disasters with their repairs.

use skep_api::{
    ClusterSpec, Id, Node, Result, ServiceSpec, StoreGroup, StoreHome, StoreRecord, StoreSpec,
};
use skep_data_core::membership::MEMBERS_MIN;
use skep_data_core::placement::{Source, Step};
use skep_manager_core::replication::{self, Survivor};
use skep_manager_core::{
    Change, FEATURE_LEVEL, Object, ServiceWrite, StoreName, StorePlan, admit_create_service,
    admit_init, admit_update_service, backup, begin_store_survey,
};

use super::nodes::Machine;
use super::{Sim, World};
use crate::users;

/// Enough to replace two members of the group.
const NODES: u64 = 5;

/// A run's faults besides crashes and bad connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disaster {
    None,
    /// All voters of the group except one lose their copy.
    LostMajority,
    /// The managers return to an earlier state, and the nodes keep their disks.
    Restore,
    /// All nodes are lost, and the swarm is rebuilt from a current backup.
    Rebuild,
}

impl Disaster {
    pub(super) const ALL: [Self; 4] =
        [Self::None, Self::LostMajority, Self::Restore, Self::Rebuild];
}

impl World {
    pub(super) fn found(&mut self) -> Result<()> {
        self.note(format!("disaster: {:?}", self.disaster));
        let mut nodes = self.new_machines();
        nodes.iter_mut().take(3).for_each(toggle_nomination);
        let (view, authority) = (self.log.view(), users::authority(self.ids.next()));
        let first =
            admit_init(&view, ClusterSpec::default(), authority, nodes.remove(0), &mut self.ids)?;
        self.apply(first.changes)?;
        self.apply(vec![Change::Level(FEATURE_LEVEL)])?;
        self.join(nodes)?;
        for label in 0..self.chance.between(1, 2) {
            self.stores.push(StoreName::parse(&format!("service:app/s{label}"))?);
        }
        let service = admit_create_service(&self.log.view(), self.new_spec(), &mut self.ids)?;
        self.apply(service.changes)?;
        self.log.saved = self.log.view();
        Ok(())
    }

    pub(super) fn inject_faults(&mut self) {
        let node = self.any_node();
        if self.chance.permille(300) {
            self.machine(node).is_down = false;
        }
        if self.fails(8) {
            self.crash(node);
        }
        if self.fails(20) {
            self.lagging = Some(node);
        }
        if self.fails(4) {
            self.crash_leader();
        }
        if self.fails(3) {
            self.log.saved = self.log.view();
        }
        if self.fails(2) {
            self.strike();
        }
    }

    /// Aims a fault at the next step of a placement. Returns the tick at which that step begins.
    pub(super) fn disturb(&mut self, plan: &StorePlan) -> u64 {
        let (step, to) = (plan.placement.step(), plan.placement.to);
        self.note(format!("{} to {} on {}: {step:?}", plan.name, to.id, self.host(to.home)));
        let homes = [to.home, plan.placement.replaced().unwrap_or(to).home];
        let home = self.chance.pick(&homes);
        if step == Step::Reserve {
            let members = replication::holders(
                &self.log.view(),
                StoreRecord { id: to.id, home: StoreHome::Group },
            );
            self.lagging = self.chance.any(&members);
        }
        if step == Step::Commit && homes.contains(&StoreHome::Group) && self.fails(400) {
            self.send(Self::strike);
            return self.tick + self.chance.below(12);
        } else if self.fails(25) {
            self.send(Self::crash_leader);
        } else if let Some(link) = self.connect(home).ok().filter(|_| self.fails(50)) {
            self.send(move |world| world.crash(link.node));
        }
        self.tick
    }

    fn crash(&mut self, node: Id<Node>) {
        let Some(machine) = self.machines.get_mut(&node) else { return };
        machine.is_down = true;
        machine.session += 1;
        machine.own.restart();
        self.note(format!("{} crashes", self.host(StoreHome::Node(node))));
    }

    fn strike(&mut self) {
        match self.disaster {
            Disaster::None => {}
            Disaster::LostMajority => self.lose_majority(),
            Disaster::Restore => self.restore().expect("a restore applies"),
            Disaster::Rebuild => self.lose_all_nodes().expect("a rebuild applies"),
        }
    }

    fn lose_majority(&mut self) {
        let Ok(link) = self.connect(StoreHome::Group) else { return };
        let Some(leader) = self.machine(link.node).leading().filter(|it| it.voters.len() > 2)
        else {
            return;
        };
        let (group, voters) = (leader.group, leader.voters.clone());
        let survivor = self.lagging.filter(|node| voters.contains(node)).unwrap_or(link.node);
        self.note(format!("only {} keeps its copy", self.host(StoreHome::Node(survivor))));
        for node in voters.into_iter().filter(|node| *node != survivor) {
            self.machine(node).replica = None;
        }
        self.ledger.lost_group = Some(group);
    }

    fn restore(&mut self) -> Result<()> {
        self.crash_leader();
        self.note(format!("the state of {:?} is restored", self.log.saved.time()));
        self.log.restore();
        self.apply(begin_store_survey(&self.log.view()))
    }

    fn lose_all_nodes(&mut self) -> Result<()> {
        self.crash_leader();
        if backup::progress(&self.log.view()).is_some() {
            return Ok(());
        }
        self.note("all nodes are lost");
        self.ledger.backup = self.ledger.acknowledged.clone();
        let nodes = self.new_machines();
        self.apply(begin_store_survey(&self.log.view()))?;
        self.apply(backup::lose_nodes(&self.log.view(), nodes[0].id, false))?;
        self.apply(vec![backup::start_rebuild(&self.log.view(), "backup".to_owned())])?;
        self.join(nodes)
    }

    /// Replaces all machines with empty ones.
    fn new_machines(&mut self) -> Vec<Node> {
        self.machines.clear();
        let new = |number| {
            let mut node = users::new_node(self.ids.next(), number, &mut self.chance);
            node.description.level = FEATURE_LEVEL;
            node.description.advertise(&["wasip2"], &[], &[]);
            self.machines.insert(node.id, Machine::default());
            node
        };
        (1..=NODES).map(new).collect()
    }

    fn join(&mut self, nodes: Vec<Node>) -> Result<()> {
        self.apply(nodes.into_iter().map(|node| Change::Create(Object::Node(node))).collect())
    }

    fn any_node(&mut self) -> Id<Node> {
        self.chance.pick(&Vec::from_iter(self.machines.keys().copied()))
    }

    fn new_spec(&mut self) -> ServiceSpec {
        let options = ["{}", r#"{"replicated":true}"#, r#"{"replicated":false}"#];
        let declare = |label| format!(r#""s{label}":{}"#, self.chance.pick(&options));
        let stores = Vec::from_iter((0..self.stores.len()).map(declare)).join(",");
        self.note(format!("declare {stores}"));
        let mut spec = ServiceSpec { name: "app".to_owned(), ..ServiceSpec::default() };
        spec.task.component.image = "app:1".to_owned();
        spec.labels.insert(StoreSpec::OPTION.to_owned(), format!("{{{stores}}}"));
        spec
    }
}

impl Sim {
    pub(super) async fn command(&self) -> Result<()> {
        let view = self.view();
        let (name, node) = self.now(|world| (world.chance.pick(&world.stores), world.any_node()));
        // A restore may rightly undo an import.
        let may_import = self.now(|world| world.disaster != Disaster::Restore);
        let plan = match (self.now(|world| world.chance.below(10)), name.record(&view)) {
            (0..=1 | 9, _) => return self.redeclare().await,
            (2, _) => return self.nominate(node).await,
            (3, replaced) if may_import => {
                let home = name.default_home(&view, replaced, node)?;
                let home =
                    self.now(|world| world.chance.pick(&[home, home, StoreHome::Node(node)]));
                self.plan(&name, Source::Upload(replaced), home)
            }
            (_, None) => self.now(|world| name.plan_first_use(&view, node, &mut world.ids)),
            (_, Some(from)) if from.home.node().is_none_or(|home| home == node) => return Ok(()),
            (_, Some(from)) => self.plan(&name, Source::Home(from), StoreHome::Node(node)),
        };
        self.place(plan?, None).await
    }

    async fn redeclare(&self) -> Result<()> {
        let spec = ServiceWrite::Spec(Box::new(self.now(World::new_spec)));
        let write = self.write(|view, _| {
            let service = view.find_service("app")?;
            admit_update_service(view, service.id, service.meta.version, spec.clone())
        });
        write.await
    }

    async fn nominate(&self, node: Id<Node>) -> Result<()> {
        let write = self.write(|view, _| {
            let mut node = view.find_node(&node.to_string())?.clone();
            toggle_nomination(&mut node);
            let others = view.nodes().filter(|other| other.id != node.id);
            let nominees = others.filter(|it| it.spec.labels.contains_key(StoreGroup::NODE_LABEL));
            if nominees.count() < MEMBERS_MIN && replication::group_outage(view).is_some() {
                node.spec.labels.insert(StoreGroup::NODE_LABEL.to_owned(), "true".to_owned());
            }
            Ok(vec![Change::Update(Object::Node(node))])
        });
        write.await
    }

    /// Runs the command that a disaster calls for. An interrupted one is run again.
    pub(super) async fn repair(&self) -> Result<()> {
        match self.now(|world| world.ledger.lost_group) {
            Some(group) => self.recover(group).await,
            None => self.rebuild().await,
        }
    }

    async fn recover(&self, group: Id<StoreGroup>) -> Result<()> {
        let view = self.view();
        let find = |node| {
            self.now(|world| {
                let copy = world.machine(node).replica.as_ref();
                let copy = copy.filter(|copy| copy.group == group && copy.position > 0)?;
                Some(Survivor::new(node, group, copy.position, copy.term.is_some()))
            })
        };
        let copies =
            Vec::from_iter(replication::possible_survivors(&view).into_iter().filter_map(find));
        self.travel().await?;
        let survivor = replication::choose_survivor(&view, &copies, None)?;
        self.write(|view, ids| {
            Ok(vec![replication::admit_recovery(view, survivor, Some(group), ids)?])
        })
        .await
    }

    async fn rebuild(&self) -> Result<()> {
        let mut request = backup::Request::default();
        self.write(|view, _| backup::advance(view, &request)).await?;
        let view = self.view();
        let Some(item) = backup::progress(&view).and_then(|mut it| it.pending.pop()) else {
            self.now(|world| world.ledger.backup.clear());
            request.release = true;
            return self.write(|view, _| backup::advance(view, &request)).await;
        };
        let Some(node) = item.node else { return Ok(()) };
        let name = StoreName::parse(&item.new_name)?;
        let content = self.now(|world| {
            world.ledger.backup.get(&world.stores.iter().position(|it| *it == name)?).copied()
        });
        let plan = self.plan(&name, Source::Upload(name.record(&view)), StoreHome::Node(node))?;
        self.place(plan, content).await
    }
}

fn toggle_nomination(node: &mut Node) {
    if node.spec.labels.remove(StoreGroup::NODE_LABEL).is_none() {
        node.spec.labels.insert(StoreGroup::NODE_LABEL.to_owned(), "true".to_owned());
    }
}
