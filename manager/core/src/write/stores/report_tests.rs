//! Reports, adoption, moves and scopes, with the records that they write.

use skep_api::{Record, StoreIdentity, Tenant};
use skep_data_core::placement::Source;

use super::*;
use crate::state::{StoreCopy, StoreDisk};
use crate::tests::{Cluster, cluster, service_spec};
use crate::{FEATURE_LEVEL, Object, admit_create_service};

const NAME: &str = "shop/default";

struct Swarm(Cluster);

impl Swarm {
    /// Three nodes of this release, `n1` to `n3`.
    fn new() -> Self {
        let mut swarm = cluster("node n1\nnode n2\nnode n3");
        let mut changes = Vec::new();
        for mut node in swarm.view().nodes().cloned() {
            node.description.level = FEATURE_LEVEL;
            node.description.advertise(&["wasip2"], &[], &[]);
            changes.push(Change::Update(Object::Node(node)));
        }
        swarm.apply(changes);
        Self(swarm)
    }

    /// A swarm whose store is at home on `n1`, which has reported it from the disk `disk1`.
    fn with_store() -> (Self, HeldStore) {
        let mut swarm = Self::new();
        let held = swarm.held(NAME);
        let record = StoreRecord { id: held.id, home: swarm.node("n1").into() };
        swarm.0.apply(vec![name().admit_put(&swarm.view(), record, None).unwrap()]);
        swarm.report("n1", "disk1", &[&held], &[]);
        (swarm, held)
    }

    fn view(&self) -> View {
        self.0.view()
    }

    fn node(&self, host: &str) -> Id<Node> {
        self.view().find_node(host).unwrap().id
    }

    fn held(&mut self, name: &str) -> HeldStore {
        let identity = StoreName::parse(name).unwrap().identity(&self.view());
        HeldStore::new(self.0.ids.next(), identity)
    }

    fn restore(&mut self) {
        self.0.apply(begin_store_survey(&self.view()));
    }

    /// Handles a report as the leader does. `responding` are the nodes that a probe would reach.
    fn report(
        &mut self,
        host: &str,
        disk: &str,
        stores: &[&HeldStore],
        responding: &[(&str, &[&HeldStore])],
    ) -> ReportOutcome {
        let owned = |stores: &[&HeldStore]| Vec::from_iter(stores.iter().copied().cloned());
        let mut report = StoreReport::new(self.node(host).into(), disk.as_bytes(), owned(stores));
        self.0.apply(report.admit_rejoin(&self.view()));
        let rivals = report.rivals(&self.view());
        let probed = responding
            .iter()
            .map(|(host, stores)| (skep_api::StoreHome::Node(self.node(host)), owned(stores)));
        report.probed = probed.filter(|(node, _)| rivals.contains(node)).collect();
        for held in report.adoptions(&self.view()) {
            self.0.apply(report.admit_adoption(&self.view(), held).unwrap());
        }
        let (changes, outcome) = report.admit_rest(&self.view());
        self.0.apply(changes);
        outcome
    }

    fn home(&self) -> Option<String> {
        name().record(&self.view()).map(|record| copies::host_name(&self.view(), record.home))
    }

    fn remove(&mut self) {
        let view = self.view();
        let mut changes = name().retire(&view, name().record(&view), Retirement::Delete);
        changes.extend(view.remove_record::<StoreRecord>(NAME));
        self.0.apply(changes);
    }

    fn declare(&mut self, service: &str, stores: &str) -> Result<()> {
        let mut spec = service_spec(service, &["label=com.docker.stack.namespace:shop"]);
        spec.labels.insert(StoreSpec::OPTION.to_owned(), stores.to_owned());
        let changes = admit_create_service(&self.view(), spec, &mut self.0.ids)?.changes;
        admit_store_scopes(&self.view(), &changes)?;
        self.0.apply(changes);
        Ok(())
    }
}

fn name() -> StoreName {
    StoreName::parse(NAME).unwrap()
}

#[test]
fn a_store_follows_its_disk_to_a_new_node_id_and_no_other_disk() {
    let (mut swarm, held) = Swarm::with_store();
    assert!(swarm.report("n2", "disk1", &[&held], &[]).is_undecided, "n1 is not down yet");
    swarm.0.run("node n1 down");
    swarm.report("n3", "disk3", &[&held], &[]);
    assert_eq!(swarm.home().unwrap(), "n1");
    assert_eq!(swarm.report("n2", "disk1", &[&held], &[]), ReportOutcome::default());
    assert_eq!(swarm.home().unwrap(), "n2");
    let view = swarm.view();
    assert_eq!(
        Vec::from_iter(StoreCopy::listed(&view).map(|it| it.home)),
        [skep_api::StoreHome::Node(swarm.node("n3"))]
    );
}

#[test]
fn a_new_leader_does_not_wait_for_a_node_that_has_rejoined() {
    let mut swarm = Swarm::new();
    let held = swarm.held(NAME);
    let record = StoreRecord { id: held.id, home: swarm.node("n1").into() };
    swarm.0.apply(vec![name().admit_put(&swarm.view(), record, None).unwrap()]);
    let [first, second, third] = ["1", "2", "3"].map(|digit| digit.repeat(32));
    swarm.report("n1", &first, &[&held], &[]);
    swarm.0.run("node n1 unknown");
    swarm.report("n2", &format!("{second}{first}"), &[&held], &[]);
    assert_eq!(swarm.home().unwrap(), "n2");

    // Another copy of the first disk proves nothing about the second node.
    swarm.0.run("node n2 unknown");
    swarm.report("n3", &format!("{third}{first}"), &[&held], &[]);
    assert!(!swarm.view().is_lost(swarm.node("n2")));
}

#[test]
fn a_clone_of_a_live_home_never_takes_over() {
    let (mut swarm, held) = Swarm::with_store();
    assert!(!swarm.report("n2", "disk1", &[&held], &[("n1", &[&held])]).is_undecided);
    swarm.0.run("node n1 down");
    swarm.report("n2", "disk1", &[&held], &[]);
    assert_eq!(swarm.home().unwrap(), "n1");

    let copy = name().find_copy(&swarm.view(), "").unwrap();
    swarm.0.apply(name().admit_adopt(&swarm.view(), &copy).unwrap());
    swarm.0.run("node n1 ready\nnode n2 down");
    swarm.report("n1", "disk1", &[&held], &[]);
    assert_eq!(swarm.home().unwrap(), "n2", "the replaced data does not come back");
}

#[test]
fn a_removed_store_is_deleted_when_its_disk_returns_and_its_copies_stay_unused() {
    let (mut swarm, held) = Swarm::with_store();
    let other = swarm.held(NAME);
    swarm.0.run("node n1 down");
    swarm.restore();
    swarm.report("n3", "disk3", &[&other], &[]);
    swarm.remove();
    swarm.0.run("node n1 gone");
    assert_eq!(swarm.report("n2", "disk1", &[&held], &[]).delete, [held.id]);
    swarm.report("n2", "disk1", &[], &[]);
    swarm.report("n3", "disk3", &[&other], &[]);
    assert_eq!(swarm.home(), None);
    assert_eq!(name().admit_first_use(&swarm.view()), Ok(()));
    assert_eq!(Vec::from_iter(StoreCopy::all(&swarm.view()).map(|it| it.id)), [other.id]);
}

#[test]
fn after_a_restore_no_store_is_created_until_every_node_has_reported() {
    let mut swarm = Swarm::new();
    let held = swarm.held(NAME);
    assert_eq!(name().admit_first_use(&swarm.view()), Ok(()));
    swarm.restore();
    swarm.report("n1", "", &[], &[]);
    assert!(swarm.report("n2", "disk2", &[&held], &[]).is_undecided);
    swarm.0.run("node n3 down");
    swarm.report("n2", "disk2", &[&held], &[]);
    assert_eq!(swarm.home().unwrap(), "n2");

    let unused = StoreName::parse("shop/other").unwrap();
    let error = unused.admit_first_use(&swarm.view()).unwrap_err();
    assert!(error.message.ends_with("restored: n3"), "{error}");
    swarm.0.run("node n3 gone");
    assert_eq!(unused.admit_first_use(&swarm.view()), Ok(()));
}

#[test]
fn a_disk_that_has_reported_under_a_new_node_id_is_not_awaited() {
    let (mut swarm, held) = Swarm::with_store();
    swarm.restore();
    swarm.0.run("node n1 down");
    swarm.report("n3", "", &[], &[]);
    swarm.report("n2", "disk1", &[&held], &[]);
    assert_eq!(StoreName::parse("shop/other").unwrap().admit_first_use(&swarm.view()), Ok(()));
}

#[test]
fn two_candidates_are_named_and_an_administrator_chooses() {
    let mut swarm = Swarm::new();
    let [first, second] = [(); 2].map(|()| swarm.held(NAME));
    swarm.restore();
    swarm.report("n3", "", &[], &[]);
    for _ in 0..2 {
        swarm.report("n1", "disk1", &[&first], &[]);
        swarm.report("n2", "disk2", &[&second], &[]);
    }
    let error = name().admit_first_use(&swarm.view()).unwrap_err();
    for copy in [format!("{} on node n1", first.id), format!("{} on node n2", second.id)] {
        assert!(error.message.contains(&copy), "{error}");
    }
    assert!(name().find_copy(&swarm.view(), "").is_err());
    let copy = name().find_copy(&swarm.view(), "n2").unwrap();
    swarm.0.apply(name().admit_adopt(&swarm.view(), &copy).unwrap());
    assert_eq!(swarm.home().unwrap(), "n2");
    assert_eq!(name().copies(&swarm.view())[0].id, first.id);
}

#[test]
fn a_name_alone_is_adopted_only_after_a_restore_and_only_for_its_owner() {
    for (is_restored, swarm_id, tenant, is_adopted, is_choosable) in [
        (true, None, "", true, true),
        (false, None, "", false, true),
        (true, Some("another"), "", false, true),
        (true, None, "removed", false, false),
    ] {
        let mut swarm = Swarm::new();
        swarm.0.run("node n2 gone\nnode n3 gone");
        let mut held = swarm.held(NAME);
        held.identity.swarm = swarm_id.map_or(held.identity.swarm, str::to_owned);
        held.identity.tenant = tenant.to_owned();
        if is_restored {
            swarm.restore();
        }
        swarm.report("n1", "disk1", &[&held], &[]);
        let case = format!("{is_restored} {swarm_id:?} {tenant}");
        assert_eq!(swarm.home().is_some(), is_adopted, "{case}");
        if !is_adopted {
            assert_eq!(name().find_copy(&swarm.view(), "").is_ok(), is_choosable, "{case}");
            assert_eq!(name().admit_first_use(&swarm.view()).is_err(), is_choosable, "{case}");
        }
    }
}

#[test]
fn a_new_tenant_gets_no_data_of_an_earlier_stack() {
    let mut swarm = Swarm::new();
    let held = swarm.held(NAME);
    swarm.report("n1", "disk1", &[&held], &[]);
    let mut tenant = Tenant::new("1".to_owned(), "shop");
    tenant.fresh_stacks.insert("shop".to_owned());
    swarm.0.apply(vec![swarm.view().put_record("shop", "shop", &tenant)]);
    assert!(name().find_copy(&swarm.view(), "n1").is_err());
    assert_eq!(name().admit_first_use(&swarm.view()), Ok(()));
}

#[test]
fn an_import_is_refused_if_its_store_node_or_owner_has_changed() {
    let (mut swarm, _) = Swarm::with_store();
    let (view, home) = (swarm.view(), StoreHome::Node(swarm.node("n2")));
    let source = Source::Upload(name().record(&view));
    let plan = name().plan_at(&view, source, home, &mut swarm.0.ids).unwrap();
    assert!(plan.admit_commit(&view).is_ok());
    let refusal = |swarm: &Swarm| plan.admit_commit(&swarm.view()).unwrap_err().message;
    swarm.remove();
    assert!(refusal(&swarm).contains("replaced or removed"));
    swarm.0.run("node n2 gone");
    assert!(refusal(&swarm).contains("not in the swarm"));
    let tenant = Tenant::new("1".to_owned(), "shop");
    swarm.0.apply(vec![swarm.view().put_record("shop", "shop", &tenant)]);
    assert!(refusal(&swarm).contains("the owner of store"));
}

#[test]
fn a_move_either_completes_or_is_cancelled_by_the_report_of_its_fence() {
    for is_report_first in [true, false] {
        let (mut swarm, mut held) = Swarm::with_store();
        let to = StoreRecord { id: swarm.0.ids.next(), home: swarm.node("n2").into() };
        let (_, version) = name().admit_move(&swarm.view(), to.home).unwrap();
        held.successor = Some(to);
        if is_report_first {
            assert_eq!(swarm.report("n1", "disk1", &[&held], &[]).resume, [to.id]);
            assert!(name().admit_moved(&swarm.view(), version, to).is_err());
        } else {
            swarm.0.apply(name().admit_moved(&swarm.view(), version, to).unwrap());
            let named = HeldStore::new(to.id, held.identity.clone());
            let outcome = swarm.report("n1", "disk1", &[&held], &[("n2", &[&named])]);
            assert_eq!((outcome.delete, outcome.resume), (vec![held.id], Vec::new()));
        }
    }
}

#[test]
fn moved_data_is_kept_until_its_successor_has_the_stores_name() {
    // A report that was sent while the job ran shows no fence.
    let (mut swarm, old) = Swarm::with_store();
    let to = StoreRecord { id: swarm.0.ids.next(), home: swarm.node("n2").into() };
    let (_, version) = name().admit_move(&swarm.view(), to.home).unwrap();
    swarm.0.apply(name().admit_moved(&swarm.view(), version, to).unwrap());
    let waits = ReportOutcome { is_undecided: true, ..ReportOutcome::default() };
    let mut new = HeldStore::new(to.id, StoreIdentity::default());
    assert_eq!(swarm.report("n1", "disk1", &[&old], &[]), waits);
    assert_eq!(swarm.report("n1", "disk1", &[&old], &[("n2", &[&new])]), waits);
    new.identity = old.identity.clone();
    assert_eq!(swarm.report("n1", "disk1", &[&old], &[("n2", &[&new])]).delete, [old.id]);
    swarm.0.run("node n2 gone");
    assert_eq!(swarm.report("n1", "disk1", &[&old], &[]).delete, [old.id]);
}

#[test]
fn a_restore_that_forgot_a_move_finds_the_new_home_and_does_not_lift_the_fence() {
    let (mut swarm, mut old) = Swarm::with_store();
    let new = swarm.held(NAME);
    old.successor = Some(StoreRecord { id: new.id, home: swarm.node("n2").into() });
    swarm.0.run("node n3 gone");
    swarm.restore();
    assert_eq!(swarm.report("n1", "disk1", &[&old], &[]).resume, []);
    swarm.report("n2", "disk2", &[&new], &[("n1", &[&old])]);
    assert_eq!(swarm.home().unwrap(), "n2");
}

#[test]
fn a_fence_from_before_a_restore_is_lifted_only_if_no_node_has_the_store() {
    for has_moved_twice in [true, false] {
        let (mut swarm, mut old) = Swarm::with_store();
        let newest = swarm.held(NAME);
        old.successor = Some(StoreRecord { id: swarm.0.ids.next(), home: swarm.node("n2").into() });
        swarm.restore();
        swarm.report("n2", "disk2", &[], &[]);
        assert_eq!(swarm.report("n1", "disk1", &[&old], &[]).resume, []);
        let held = Vec::from_iter(has_moved_twice.then_some(&newest));
        swarm.report("n3", "disk3", &held, &[("n1", &[&old])]);
        assert_eq!(swarm.report("n1", "disk1", &[&old], &[]).resume.is_empty(), has_moved_twice);
        assert_eq!(name().copies(&swarm.view()).len(), held.len());
    }
}

#[test]
fn a_fence_from_before_a_restore_stays_if_the_store_has_returned_to_its_node() {
    let (mut swarm, mut old) = Swarm::with_store();
    let newest = swarm.held(NAME);
    old.successor = Some(StoreRecord { id: swarm.0.ids.next(), home: swarm.node("n2").into() });
    swarm.restore();
    swarm.report("n2", "disk2", &[], &[]);
    swarm.report("n3", "disk3", &[], &[]);
    for _ in 0..2 {
        assert_eq!(swarm.report("n1", "disk1", &[&old, &newest], &[]).resume, []);
    }
    assert_eq!(name().find_copy(&swarm.view(), "").unwrap().id, newest.id);
}

#[test]
fn a_per_node_store_is_granted_then_recorded_and_follows_a_rejoin() {
    let mut swarm = Swarm::new();
    swarm.declare("shop_agent", r#"{"default": {"scope": "node"}}"#).unwrap();
    swarm.0.run("task shop_agent.1 running n1");
    let [n1, n2] = ["n1", "n2"].map(|host| swarm.node(host));
    let service = swarm.view().service_named("shop_agent").unwrap().id;
    let table = |swarm: &Swarm| match assignments(&swarm.view(), n1).pop() {
        Some(AssignmentItem::Stores(table)) => table,
        other => panic!("{other:?}"),
    };
    let held = swarm.held(&format!("{NAME}@{n1}"));
    assert_eq!(table(&swarm).per_node[&service]["default"].identity, held.identity);

    swarm.report("n3", "disk3", &[&held], &[]);
    assert_eq!(StoreName::all(&swarm.view()).count(), 0, "only its own node reports it");
    swarm.report("n1", "disk1", &[&held], &[]);
    assert!(table(&swarm).per_node.is_empty());
    assert_eq!(table(&swarm).locations[&service]["default"].record.id, held.id);
    assert_eq!(StoreName::resolve(&swarm.view(), "shop/default@n1"), Ok(name().on(n1)));
    assert_eq!(name().on(n1).display(&swarm.view()), "shop/default@n1");

    swarm.0.run("node n1 down");
    let mut rejoined = swarm.held(&format!("{NAME}@{n2}"));
    rejoined.earlier_ids = vec![held.id];
    swarm.report("n2", "disk1", &[&rejoined], &[]);
    assert_eq!(Vec::from_iter(StoreName::all(&swarm.view()).map(|it| it.0)), [name().on(n2)]);
    assert_eq!(StoreName::counted(&swarm.view()), [name()].into());
}

#[test]
fn adopting_a_copy_of_a_per_node_store_keeps_the_replaced_data() {
    let mut swarm = Swarm::new();
    swarm.declare("shop_agent", r#"{"default": {"scope": "node"}}"#).unwrap();
    let own = name().on(swarm.node("n1"));
    let current = swarm.held(&own.to_string());
    let rescued = swarm.held(&own.to_string());
    swarm.report("n1", "disk1", &[&current], &[]);
    swarm.report("n1", "disk1", &[&current, &rescued], &[]);
    let copy = own.find_copy(&swarm.view(), &rescued.id.to_string()).unwrap();
    let changes = own.admit_adopt(&swarm.view(), &copy).unwrap();
    swarm.0.apply(changes);

    assert_eq!(swarm.report("n1", "disk1", &[&current, &rescued], &[]), ReportOutcome::default());
    let view = swarm.view();
    assert_eq!(own.find(&view).unwrap().id, rescued.id);
    assert_eq!(Vec::from_iter(own.copies(&view).iter().map(|it| it.id)), [current.id]);
}

#[test]
fn a_scope_that_disagrees_with_a_service_or_with_data_is_refused() {
    let per_node = r#"{"default": {"scope": "node"}}"#;
    let refusal = |result: Result<()>| result.unwrap_err().message;
    let (mut swarm, _) = Swarm::with_store();
    assert!(refusal(swarm.declare("shop_a", per_node)).ends_with("the scope `swarm`"));
    swarm.remove();
    swarm.declare("shop_a", per_node).unwrap();
    assert!(refusal(swarm.declare("shop_b", r#"{"default": {}}"#)).contains("different scopes"));
    assert!(refusal(name().admit_first_use(&swarm.view())).contains("shop_a"));
    let imported = StoreRecord { id: swarm.held(NAME).id, home: swarm.node("n1").into() };
    assert!(refusal(name().admit_put(&swarm.view(), imported, None).map(drop)).contains("shop_a"));

    let held = swarm.held(&format!("{NAME}@{}", swarm.node("n2")));
    swarm.report("n2", "disk2", &[&held], &[]);
    swarm.0.run("rm shop_a");
    assert!(refusal(swarm.declare("shop_b", r#"{"default": {}}"#)).ends_with("the scope `node`"));
    assert!(refusal(name().admit_first_use(&swarm.view())).ends_with("the scope `node`"));
}

#[test]
fn a_home_outside_the_tenants_policy_is_flagged_and_can_be_left() {
    let (mut swarm, _) = Swarm::with_store();
    let mut tenant = Tenant::new("1".to_owned(), "shop");
    tenant.policy.nodes = ["n2".to_owned()].into();
    swarm.0.apply(vec![swarm.view().put_record("shop", "shop", &tenant)]);
    let view = swarm.view();
    let warnings = name().warnings(&view, name().find(&view).unwrap());
    assert!(warnings[0].contains("skep store move shop/default"), "{warnings:?}");
    assert!(name().admit_move(&view, swarm.node("n2").into()).is_ok());
    assert!(name().admit_move(&view, swarm.node("n3").into()).is_err());
}

#[test]
fn a_report_claims_no_label_or_name_without_a_reason() {
    let mut swarm = Swarm::new();
    swarm.0.run("node n3 gone");
    let per_node = swarm.held(&format!("{NAME}@{}", swarm.node("n1")));
    swarm.report("n1", "disk1", &[&per_node], &[]);
    assert_eq!(name().admit_first_use(&swarm.view()), Ok(()));
    swarm.declare("shop_web", r#"{"default": {}}"#).unwrap();

    let mut tenant = Tenant::new("1".to_owned(), "ann");
    tenant.policy.nodes = ["n2".to_owned()].into();
    swarm.0.apply(vec![swarm.view().put_record("ann", "ann", &tenant)]);
    swarm.restore();
    let [excluded, late] = ["ann/default", NAME].map(|name| swarm.held(name));
    swarm.report("n2", "", &[], &[]);
    swarm.report("n1", "disk1", &[&excluded], &[]);
    for _ in 0..2 {
        swarm.report("n1", "disk1", &[&excluded, &late], &[]);
    }
    assert_eq!(StoreName::all(&swarm.view()).count(), 0);
    assert_eq!(StoreCopy::listed(&swarm.view()).count(), 2);
}

#[test]
fn a_report_is_bounded() {
    let (mut swarm, held) = Swarm::with_store();
    for (unlisted, error) in [
        (4096, None),
        (4097, Some("a report has at most 4096 stores that the swarm does not list, got 4097")),
        (10_000, Some("a report has at most 10000 stores, got 10001")),
    ] {
        let others = (0..unlisted).map(|_| HeldStore { id: swarm.0.ids.next(), ..held.clone() });
        let stores = others.chain([held.clone()]).collect();
        let checked =
            StoreReport::new(swarm.node("n1").into(), b"", stores).check_limits(&swarm.view());
        assert_eq!(checked.err().map(|error| error.message).as_deref(), error);
    }
}

#[test]
fn the_stored_forms_are_stable() {
    fn check<T: Record>(kind: &str, json: &str) {
        let value: T = serde_json::from_str(json).unwrap();
        assert_eq!((T::KIND, serde_json::to_string(&value).unwrap().as_str()), (kind, json));
    }
    let id = "0000000000000000000000001";
    let identity = r#"{"name":"a/b","swarm":"s","tenant":"t"}"#;
    for state in ["unclaimed", "spare", "removed"] {
        let json =
            format!(r#"{{"id":"{id}","node":"{id}","identity":{identity},"state":"{state}"}}"#);
        check::<StoreCopy>("store-copy", &json);
    }
    check::<StoreDisk>("store-disk", r#"{"key_digests":["00"],"survey":2}"#);
    let survey = format!(r#"{{"number":1,"nodes":["{id}"],"at_ns":7,"group_copies":["{id}"]}}"#);
    check::<StoreSurvey>("store-survey", &survey);
    let late = format!(r#""id":"{id}","node":"{id}","identity":{identity},"state":"spare""#);
    check::<StoreCopy>("store-copy", &format!(r#"{{{late},"is_late":true}}"#));
    assert_eq!(StoreIdentity::split_name("a@b/c"), ("a@b/c", None));
}
