//! Which parts must be computed again after a change.
//!
//! | changed | services | networks | nodes |
//! |---|---|---|---|
//! | a task | its own | its own | those of its slot |
//! | a service | itself | its own and its tasks' | its tasks'; all if it has local traffic |
//! | a node | its tasks' | its tasks' | itself; all if it holds a store |
//! | any of these | | | the home nodes of the stores that those services may open |
//! | a service with standby tasks, their record or their node | itself | its own | those in the record |
//! | a service or a node | also those with retained routes or ports, which may give way to it | | |
//! | retained routes, ports or egress lists | all that have or had some | their tasks' | their tasks' |
//! | which nodes suit a staying replica | its own | its tasks' | its tasks' |
//! | anything | | | those that own a slot whose held task has dependencies |
//! | a new secret | those with `basic_auth` | | all, if the swarm has an upstream |
//! | an image, unless it is a shell or shared, or a service has a scoped image | | | |
//! | a record of volumes | | | their node |
//! | a record | | | as its kind declares, in `state/records/kinds.rs` |
//! | anything else | all | all | all |

use std::collections::BTreeSet;

use skep_api::{Id, Mode, Network, Node, Service, Task};

use crate::query::live::retaining;
use crate::query::nodes::is_meant_for;
use crate::query::owned_slot::{last_established, stays};
use crate::state::{Difference, Recompute, ScopedImage, Standby, View, networks};
use crate::write::stores::{self, StoreName};

/// The parts whose inputs changed.
#[derive(Default)]
pub(super) struct Stale {
    /// An input of every part changed.
    pub(super) everything: bool,
    /// An input of the swarm's part changed.
    pub(super) swarm: bool,
    pub(super) services: BTreeSet<Id<Service>>,
    pub(super) networks: BTreeSet<Id<Network>>,
    pub(super) nodes: BTreeSet<Id<Node>>,
    pub(super) all_nodes: bool,
}

impl Stale {
    pub(super) fn new(view: &View, difference: &Difference<'_>) -> Self {
        let Difference { before, nodes, services, tasks, records, swarm, other, secrets, .. } =
            difference;
        let everything = *swarm
            || *other
            || records.contains(&Recompute::Everything)
            || has_assigned_image(view, difference);
        let mut stale = Self {
            everything,
            swarm: records.contains(&Recompute::SwarmPart),
            nodes: difference.volume_holders.clone(),
            all_nodes: everything || records.contains(&Recompute::NodeParts),
            ..Self::default()
        };
        for service in services.iter().flatten().flatten() {
            stale.networks.extend(networks(&service.spec));
            stale.all_nodes |= service.spec.options().is_local;
            if stale.services.insert(service.id) {
                view.tasks_of(service.id).for_each(|task| stale.add(task));
            }
        }
        stale.add_standbys(view, difference);
        stale.add_retained(view, difference);
        stale.add_owned_slots(view, difference);
        if records.contains(&Recompute::Triggers) {
            for service in crate::write::triggers::changed(before, view) {
                stale.nodes.extend(view.tasks_of(service).filter_map(|task| task.node));
                stale.nodes.extend(
                    view.get_by_id::<Standby>(service).into_iter().flat_map(Standby::nodes),
                );
            }
        }
        if everything {
            stale.services.extend(view.services().map(|service| service.id));
            return stale;
        }
        if *secrets {
            stale.all_nodes |= crate::write::admit::upstreams::any_exists(view);
            let protected = view.routes().filter(|(_, route)| route.basic_auth.is_some());
            stale.services.extend(protected.map(|(service, _)| service.id));
        }
        let mut slots = BTreeSet::new();
        for task in tasks.iter().flatten().flatten() {
            stale.add(task);
            if slots.insert((task.service, task.slot)) {
                stale.nodes.extend(view.tasks_in(task.service, task.slot).filter_map(|t| t.node));
            }
        }
        if stale.services.is_empty() && nodes.is_empty() {
            return stale;
        }
        let homes: BTreeSet<_> =
            StoreName::all_shared(view).filter_map(|(_, record)| record.home.node()).collect();
        let members: BTreeSet<_> = crate::write::replication::members(view).collect();
        for node in nodes.iter().filter_map(|[old, new]| old.or(*new)) {
            stale.nodes.insert(node.id);
            stale.all_nodes |= homes.contains(&node.id) || members.contains(&node.id);
            view.tasks_on(node.id).for_each(|task| stale.add(task));
        }
        if !homes.is_empty() {
            stale.nodes.extend(stores::homes_serving(before, view, &stale.services));
        }
        stale
    }

    fn add_owned_slots(&mut self, view: &View, difference: &Difference<'_>) {
        let Difference { before, nodes, .. } = difference;
        for (_, task) in view.held() {
            let may_be_gated = view.service(task.service).is_some_and(|service| {
                stays(view, service)
                    && !view.service_settings(service).options.depends_on.is_empty()
            });
            if may_be_gated && last_established(view, task.service, task.slot).is_some() {
                self.nodes.extend(task.node);
            }
        }
        if nodes.is_empty() {
            return;
        }
        for service in view.services().filter(|it| it.spec.mode != Mode::Global && stays(view, it))
        {
            let suits =
                |view, node: Option<&Node>| node.is_some_and(|it| is_meant_for(view, service, it));
            if nodes.iter().any(|[old, new]| suits(*before, *old) != suits(view, *new)) {
                view.tasks_of(service.id).for_each(|task| self.add(task));
            }
        }
    }

    fn add_retained(&mut self, view: &View, difference: &Difference<'_>) {
        let Difference { before, nodes, services, records, .. } = difference;
        if records.contains(&Recompute::Routes) {
            let recorded = retaining(before).chain(retaining(view));
            for service in recorded {
                self.services.insert(service);
                view.tasks_of(service).for_each(|task| self.add(task));
            }
        } else if !(services.is_empty() && nodes.is_empty()) {
            self.services.extend(retaining(view));
        }
    }

    fn add_standbys(&mut self, view: &View, difference: &Difference<'_>) {
        let Difference { before, nodes, services, records, .. } = difference;
        let mut changed = BTreeSet::from_iter(services.iter().flatten().flatten().map(|it| it.id));
        if records.contains(&Recompute::Standbys) || !nodes.is_empty() {
            let nodes = BTreeSet::from_iter(nodes.iter().flatten().flatten().map(|node| node.id));
            for (one, other) in [(*before, view), (view, *before)] {
                let differing = Standby::all(one).filter(|(service, record)| {
                    record.nodes().any(|node| nodes.contains(&node))
                        || other.get_by_id::<Standby>(*service) != Some(*record)
                });
                changed.extend(differing.map(|(service, _)| service));
            }
        }
        if records.contains(&Recompute::Volumes) {
            changed.extend(Standby::all(view).map(|(service, _)| service));
        }
        for service in changed {
            for record in
                [*before, view].into_iter().filter_map(|of| of.get_by_id::<Standby>(service))
            {
                self.services.insert(service);
                self.nodes.extend(record.nodes());
                self.networks
                    .extend(view.service(service).into_iter().flat_map(|it| networks(&it.spec)));
            }
        }
    }

    fn add(&mut self, task: &Task) {
        self.services.insert(task.service);
        self.networks.extend(task.addresses.iter().map(|address| address.network));
        self.nodes.extend(task.node);
    }
}

/// Whether an image has changed that an assignment reads from the swarm's list.
fn has_assigned_image(view: &View, difference: &Difference<'_>) -> bool {
    let changed = BTreeSet::from_iter(difference.images.iter().flatten().flatten().map(|it| it.id));
    !changed.is_empty()
        && [difference.before, view].into_iter().any(|view| {
            view.all::<ScopedImage>().next().is_some()
                || view.shells().chain(view.shared_images()).any(|it| changed.contains(&it.id))
        })
}

#[cfg(test)]
mod tests {
    use skep_api::{
        Bytes, Digest, ImageInfo, RouteCertificate, Schedule, StoreRecord, SwarmSettings, Tenant,
        TenantDefaults, Tombstones, WorkloadKind,
    };

    use super::*;
    use crate::tests::{Cluster, cluster, service_spec};
    use crate::write::hosting::admit_share_image;
    use crate::{Change, admit_create_service, admit_put_image};

    #[test]
    fn a_scheduled_run_recomputes_only_its_own_job() {
        let mut swarm = cluster("node n1\nnode n2\nnode n3\nnet front");
        swarm.run("svc web replicas=3 net=front port=80:80");
        for (name, cron) in [("job", "*/10 * * * *"), ("other", "@yearly")] {
            let mut spec = service_spec(name, &["mode=job:1/1"]);
            spec.labels.insert(Schedule::LABEL.to_owned(), cron.to_owned());
            let admitted = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap();
            swarm.apply(admitted.changes);
        }
        let view = swarm.view();
        let job = view.service_named("job").unwrap().id;
        // Every node is the home of a store, but the job can open none of them.
        for node in view.nodes() {
            let record = StoreRecord { id: swarm.ids.next(), home: node.id.into() };
            let name = format!("service:web/{}", node.description.hostname);
            swarm.apply(vec![view.put_record(&name, "", &record)]);
        }
        swarm.run("run");

        for script in ["wait 600\nrun", "state job.0 complete\nrun"] {
            let before = swarm.view();
            swarm.run(script);
            let view = swarm.view();
            let difference = view.difference(&before);
            assert!(!difference.records.is_empty(), "the run is recorded");
            let stale = Stale::new(&view, &difference);
            assert!(!stale.everything && !stale.swarm && !stale.all_nodes, "{script}");
            assert_eq!(stale.services, BTreeSet::from([job]));
            assert_eq!(stale.nodes, BTreeSet::from([swarm.find("job.0").node.unwrap()]));
            assert!(stale.networks.is_empty());
        }
    }

    #[test]
    fn only_an_image_that_assignments_read_makes_them_stale() {
        let mut swarm = cluster("node n1");
        let load = |swarm: &mut Cluster, name: &str, digest: u8| {
            let info = ImageInfo {
                tags: Vec::new(),
                digest: Digest([digest; 32]),
                component: Digest([0; 32]),
                size: Bytes(1),
                kind: WorkloadKind::Http,
                imports: Vec::new(),
                exports: Vec::new(),
                created_secs: 0,
            };
            let before = swarm.view();
            let changes = admit_put_image(&before, name, info, &mut swarm.ids).unwrap();
            swarm.apply(changes);
            let view = swarm.view();
            Stale::new(&view, &view.difference(&before)).everything
        };
        assert!(!load(&mut swarm, "web:1", 1));
        assert!(!load(&mut swarm, "web:1", 2));
        assert!(load(&mut swarm, &format!("{}:1.0.0", skep_api::shell::REPOSITORY), 3));

        let view = swarm.view();
        let shared = admit_share_image(&view, &[view.image_named("web:1").unwrap()], true);
        swarm.apply(Vec::from_iter(shared.unwrap()));
        assert!(load(&mut swarm, "web:1", 4));
        assert!(!load(&mut swarm, "db:1", 5));

        let key = Id::<Service>::from_u128(1).to_string();
        let scoped = swarm.view().put_record(&key, "", &ScopedImage {});
        swarm.apply(vec![scoped]);
        assert!(load(&mut swarm, "db:1", 6));
    }

    #[test]
    fn a_record_makes_stale_what_its_kind_declares() {
        let mut swarm = cluster("node n1");
        let empty = swarm.view();
        let home = empty.find_node("n1").unwrap().id;
        let store = StoreRecord { id: Id::from_u128(1), home: skep_api::StoreHome::Node(home) };
        // Everything, the swarm's part, and each node's own part.
        for (put, expected) in [
            (empty.put_record("swarm", "", &SwarmSettings::default()), [true, false, true]),
            (empty.put_record("ann", "", &Tenant::new("1".to_owned(), "ann")), [true, false, true]),
            (empty.put_record("a.test", "", &RouteCertificate::default()), [false, true, false]),
            (empty.put_record("tenants", "", &Tombstones::default()), [false, true, false]),
            (empty.put_record("shop/default", "", &store), [false, false, true]),
            (empty.put_record("swarm", "", &TenantDefaults::default()), [false; 3]),
        ] {
            let Change::Create(record) = &put else { panic!("{put:?}") };
            for change in [put.clone(), Change::Remove(record.key())] {
                let before = swarm.view();
                swarm.apply(vec![change]);
                let view = swarm.view();
                let stale = Stale::new(&view, &view.difference(&before));
                let found = [stale.everything, stale.swarm, stale.all_nodes];
                assert_eq!(found, expected, "{}", record.name());
            }
        }
    }
}
