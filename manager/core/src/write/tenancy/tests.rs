mod revocation;
mod routes;

use skep_api::{Author, Mount, MountKind, Quota, ServiceSpec, TaskState, UpdateState};

use super::*;
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::admit::audit::note_scoped_deed;
use crate::{admit_create_service, admit_owner, admit_remove_stack, note_deed};

/// Two nodes, and the tenants `ann` with `settings` and `bob` with the defaults.
fn swarm(settings: &str) -> Cluster {
    let mut swarm = cluster("");
    ["n1", "n2"].into_iter().for_each(|name| join(&mut swarm, name));
    put(&mut swarm, "ann", settings).unwrap();
    put(&mut swarm, "bob", "").unwrap();
    swarm
}

fn join(swarm: &mut Cluster, name: &str) {
    swarm.run(&format!("node {name} cpu=2 memory=1g"));
}

fn put(swarm: &mut Cluster, name: &str, settings: &str) -> Result<Vec<String>> {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let settings = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let mut request = TenantRequest { name: name.to_owned(), settings, ..Default::default() };
    request.suspended = request.settings.remove("suspended").map(|text| text == "true");
    let (changes, _, warnings) =
        admit_put_tenants(&swarm.view(), &[request], swarm.now, &mut swarm.ids)?;
    admit_tenant_limits(&swarm.view(), &changes)?;
    swarm.apply(changes);
    Ok(skep_api::Note::texts(warnings.into_notes()))
}

fn create(swarm: &mut Cluster, scope: &str, line: &str) -> Result<()> {
    let words: Vec<_> = line.split_whitespace().collect();
    create_spec(swarm, scope, service_spec(words[0], &words[1..]))
}

fn create_spec(swarm: &mut Cluster, scope: &str, spec: ServiceSpec) -> Result<()> {
    let view = swarm.view();
    let mut changes = admit_create_service(&view, spec, &mut swarm.ids)?.changes;
    admit_owner(&view, Some(scope), &mut changes)?;
    admit_tenant_limits(&view, &changes)?;
    swarm.apply(changes);
    Ok(())
}

/// The nodes of the running tasks once the cluster has settled.
fn running(swarm: &mut Cluster) -> Vec<String> {
    swarm.settle();
    let view = swarm.view();
    let tasks = view.tasks().filter(|task| task.status.state == TaskState::Running);
    let nodes = tasks.filter_map(|task| view.node(task.node?));
    let mut names: Vec<_> = nodes.map(|node| node.description.hostname.clone()).collect();
    names.sort();
    names
}

#[test]
fn a_tenants_templates_read_no_node_labels() {
    let mut swarm = swarm("");
    let error = create(&mut swarm, "ann", "ann_web env=A={{.Node.Labels.site}}").unwrap_err();
    assert!(error.message.contains("cannot read .Node.Labels"), "{error}");

    let view = swarm.view();
    let mut spec = crate::tests::config_spec("ann_conf", "{{json .Node.Labels}}");
    spec.labels.insert(skep_api::TEMPLATE_DRIVER_LABEL.to_owned(), "golang".to_owned());
    let mut changes = crate::admit_create_config(&view, spec, &mut swarm.ids).unwrap().changes;
    admit_owner(&view, Some("ann"), &mut changes).unwrap();
    assert_eq!(admit_tenant_limits(&view, &changes).unwrap_err().kind, error.kind);

    // As if the config were older than the tenant.
    swarm.apply(changes);
    create(&mut swarm, "ann", "ann_web config=ann_conf").unwrap();
    swarm.settle();
    let (view, task) = (swarm.view(), swarm.find("ann_web.1"));
    assert!(task.node.is_some());
    assert_eq!(crate::query::node_labels::values(&view, &task, view.spec_of(&task).unwrap()), None);
}

#[test]
fn a_refusal_names_the_quota_or_policy() {
    for (settings, service, refusal) in [
        ("", "replicas=9", ""),
        ("", "replicas=10", "quota `tasks` exceeded for tenant ann: 1 in use, 11 needed, limit 10"),
        ("tasks=unlimited", "replicas=99", ""),
        ("tasks=2", "mode=global", "3 needed"),
        ("tasks=2 nodes=n1", "mode=global", ""),
        ("", "label=skep.scale_to_zero:idle=5s,max=10", "11 needed"),
        ("", "mode=job:1/101", "`job-completions`"),
        ("", "replicas=2 reserve-cpu=0.1", "0.2 needed, limit 0.1"),
        ("", "reserve-memory=33m", "`reserved-memory`"),
        ("", "generic=gpu", "`generic-resources`"),
        ("services=1", "", "`services`"),
        ("object-size=4k", &format!("env=A={}", "x".repeat(4096)), "`object-size`"),
        ("", "port=20004:20004", ""),
        ("", "port=20005:20005", "port 20005 (ports: 20000-20004)"),
        ("", "host-port=20000:20000", "host mode"),
        ("host-ports=true", "host-port=20000:20000", ""),
        ("", "label=skep.egress:*:*", "egress to *:* (egress: none)"),
        ("egress=*.example:*", "label=skep.egress:a.example:1", ""),
        ("egress=a.example:1", "label=skep.egress:a.example:*", "egress to"),
        ("", "label=skep.routes:a.example", "(domains: none)"),
        ("domains=a.example", "label=skep.routes:*.a.example", ""),
        ("domains=a.example", "label=skep.routes:ba.example", "a route for"),
        ("domains=example", "label=skep.routes:www.bob.example", "a route for"),
        ("domains=example", "label=skep.routes:*.example", "a route for"),
        ("domains=example", "label=skep.routes:*.shop.example", ""),
    ] {
        let mut swarm = swarm(settings);
        put(&mut swarm, "bob", "domains=bob.example").unwrap();
        create(&mut swarm, "ann", "ann_first").unwrap();
        create(&mut swarm, "bob", "bob_web replicas=10").unwrap();
        match create(&mut swarm, "ann", &format!("ann_web {service}")) {
            Ok(()) => assert_eq!(refusal, "", "{service}"),
            Err(error) => {
                assert!(!refusal.is_empty() && error.message.contains(refusal), "{error}")
            }
        }
    }
}

#[test]
fn a_bind_mount_stays_within_the_tenants_directories() {
    for source in ["/srv/ann/x", "/srv/anna", "/srv/ann/../bob", "/srv/ann/{{.Node.ID}}"] {
        let mut spec = service_spec("ann_web", &[]);
        let kind = MountKind::Bind { source: source.to_owned() };
        spec.task.component.mounts.push(Mount { kind, target: "/d".to_owned(), read_only: true });
        let result = create_spec(&mut swarm("bind-mounts=/srv/ann"), "ann", spec);
        assert_eq!(result.is_ok(), source == "/srv/ann/x", "{source}");
    }
}

#[test]
fn a_global_service_stays_within_quota_as_nodes_join() {
    let mut swarm = swarm("tasks=2");
    create(&mut swarm, "ann", "ann_web mode=global").unwrap();
    swarm.settle();
    join(&mut swarm, "n3");
    assert_eq!(running(&mut swarm), ["n1", "n2"]);
    assert!(tasks::waits_for_quota(&swarm.find("ann_web.n3")));
    put(&mut swarm, "ann", "tasks=9").unwrap();
    assert_eq!(running(&mut swarm), ["n1", "n2", "n3"]);
}

#[test]
fn an_update_overlaps_old_and_new_tasks_only_within_quota() {
    for (quota, order) in [(2, "stop-first"), (3, "start-first")] {
        let mut swarm = swarm(&format!("tasks={quota}"));
        create(&mut swarm, "ann", "ann_web replicas=2").unwrap();
        swarm
            .run(&format!("run\nupdate ann_web force=1 update.parallelism=0 update.order={order}"));
        swarm.decide();
        assert_eq!(swarm.view().tasks().filter(|task| task.node.is_some()).count(), quota);
        assert_eq!(running(&mut swarm).len(), 2);
        assert_eq!(swarm.find("ann_web.2").status.state, TaskState::Running);
    }
}

#[test]
fn tasks_of_every_mode_follow_expiry_resumption_and_the_node_policy() {
    for mode in ["replicas=1", "mode=global", "mode=job:1/1", "mode=global-job"] {
        let mut swarm = swarm("expires=1h nodes=n1");
        create(&mut swarm, "ann", &format!("ann_web {mode} restart=none")).unwrap();
        assert_eq!(running(&mut swarm), ["n1"], "{mode}");
        swarm.run("wait 3601");
        assert!(running(&mut swarm).is_empty(), "{mode}");
        assert!(put(&mut swarm, "ann", "suspended=false").is_err());
        put(&mut swarm, "ann", "suspended=false expires=never").unwrap();
        assert_eq!(running(&mut swarm), ["n1"], "{mode}");
        put(&mut swarm, "ann", "nodes= constraints=node.hostname!=n1").unwrap();
        assert_eq!(running(&mut swarm), ["n2"], "{mode}");
    }
}

#[test]
fn egress_follows_the_ceiling_and_ends_with_the_service() {
    let mut swarm = swarm("egress=*:*");
    create(&mut swarm, "ann", "ann_web label=skep.egress:a.example:*").unwrap();
    swarm.settle();
    let task = swarm.find("ann_web.1");
    let egress = |swarm: &Cluster| crate::grant(&swarm.view(), &task).unwrap().egress;
    put(&mut swarm, "ann", "egress=*:443").unwrap();
    assert_eq!(egress(&swarm), ["a.example:443".parse().unwrap()]);
    swarm.run("rm ann_web");
    assert_eq!(egress(&swarm), []);
}

#[test]
fn a_stack_that_is_given_to_a_tenant_restarts_and_shares_its_quotas() {
    let mut swarm = swarm("tasks=3");
    create(&mut swarm, "lab", "lab_web replicas=2 port=80:80").unwrap();
    swarm.settle();
    let before = swarm.find("lab_web.1").id;
    assert!(put(&mut swarm, "ann", "stacks=lab adopt=lab").unwrap()[0].contains("port 80"));
    assert!(running(&mut swarm).is_empty());
    put(&mut swarm, "ann", "ports=80").unwrap();
    assert_eq!(running(&mut swarm).len(), 2);
    assert_ne!(swarm.find("lab_web.1").id, before);
    assert!(put(&mut swarm, "bob", "stacks=lab").is_err());
    assert!(put(&mut swarm, "ann", "stacks=").is_err());

    create(&mut swarm, "ann", "lab_extra").unwrap();
    assert!(create(&mut swarm, "lab", "ann_web").unwrap_err().message.contains("`tasks`"));
    let (changes, actions) = admit_remove_stack(&swarm.view(), "lab").unwrap();
    assert_eq!(actions.len(), 2);
    swarm.apply(changes);
    put(&mut swarm, "ann", "stacks=").unwrap();
}

#[test]
fn removal_leaves_nothing_to_the_next_tenant_of_that_name() {
    let mut swarm = swarm("");
    create(&mut swarm, "ann", "ann_web").unwrap();
    create(&mut swarm, "bob", "bob_web").unwrap();
    let old = swarm.view().tenant("ann").unwrap().clone();
    swarm.apply(admit_remove_tenant(&swarm.view(), &old).unwrap());
    put(&mut swarm, "ann", "").unwrap();
    let view = swarm.view();
    assert_ne!(view.tenant("ann").unwrap().id, old.id);
    assert!(quota_use(&view, |_| true).iter().map(|(_, used)| used[&Quota::Services]).eq([0, 1]));
}

#[test]
fn invalid_tenants_are_refused() {
    let mut swarm = swarm("");
    put(&mut swarm, "a_b", "expires=2200-01-01").unwrap();
    for name in ["", "Eve", "a/b", "a.b", "-a", "a-b", "library", &"x".repeat(41)] {
        assert!(put(&mut swarm, name, "").is_err(), "{name}");
    }
    for setting in ["expires=soon", "expires=0s", "constraints=x", "signing-keys=x", "stacks=BOB"] {
        assert!(put(&mut swarm, "eve", setting).is_err(), "{setting}");
    }
}

#[test]
fn a_tenant_displaces_only_its_own_audit_entries() {
    let mut swarm = swarm("");
    swarm.run("svc web");
    let scopes = [None, Some("bob")].into_iter().chain([Some("ann"); 1001]).chain([None]);
    for scope in scopes {
        let view = swarm.view();
        let web = view.service_named("web").unwrap().clone();
        let mut changes = vec![Change::Update(Object::Service(web))];
        let by = Author { name: scope.unwrap_or("admin").to_owned(), ..Author::default() };
        match scope {
            None => note_deed(&view, by, &mut swarm.ids, &mut changes),
            _ => note_scoped_deed(&view, scope, by, &mut swarm.ids, &mut changes),
        }
        swarm.apply(changes);
    }
    let count = |name: &str| swarm.view().deeds().filter(|deed| deed.by.name == name).count();
    assert_eq!(["admin", "bob", "ann"].map(count), [2, 1, 100]);
}

#[test]
fn a_task_is_told_to_stop_in_the_entry_that_removes_its_service() {
    let mut swarm = swarm("");
    create(&mut swarm, "ann", "ann_web").unwrap();
    swarm.decide();
    let node = swarm.find("ann_web.1").node.unwrap();
    swarm.run("rm ann_web");
    let desired =
        crate::assignments(&swarm.view(), node).into_values().filter_map(|item| match item {
            skep_api::AssignmentItem::Task(task) => Some(task.desired),
            _ => None,
        });
    assert_eq!(Vec::from_iter(desired), [TaskState::Remove]);
}

#[test]
fn a_failed_update_rolls_back_only_within_quota() {
    for (quota, expected) in [(2, UpdateState::RollbackStarted), (1, UpdateState::Paused)] {
        let mut swarm = swarm(&format!("routes={quota} domains=a.example"));
        create(&mut swarm, "ann", "ann_web label=skep.routes:a.example").unwrap();
        swarm.run("run\nupdate ann_web force=1 label=skep.routes: update.action=rollback");
        swarm.settle();
        create(&mut swarm, "ann", "ann_api label=skep.routes:api.a.example").unwrap();
        swarm.run("state ann_web.1 failed \"boom\"");
        swarm.decide();
        let status = swarm.view().find_service("ann_web").unwrap().update_status.clone().unwrap();
        assert_eq!(status.state, expected, "{}", status.message);
        assert_eq!(status.message.contains("quota `routes` exceeded"), quota == 1);
    }
}
