//! Each version is an image `web:N`.

use skep_api::{AssignmentItem, FileSource, Slot, TaskState};

use super::*;
use crate::state::{RetainedConnectivity, Rotation};
use crate::tests::{Cluster, cluster, secret_spec, service_spec};
use crate::*;

const STAGED: &str = r#"label=skep.rollout:[{"count":1,"watch":"10s","manual":true}]"#;
const RELEASE: &str = "update web image=web:2\nrun";

fn deployed(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1 memory=1g\nsecret key\nnet back");
    swarm.run(&format!("svc web {settings}\nrun"));
    swarm
}

fn web(swarm: &Cluster) -> Service {
    swarm.view().service_named("web").unwrap().clone()
}

/// For each slot after `script`, the version that runs and the secret that it started with.
fn after(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&format!("{script}\nrun"));
    swarm.store = Store::restore(swarm.view().snapshot()).unwrap();
    swarm.run("lead\nrun");
    let (view, web) = (swarm.view(), web(swarm));
    let slots = (1..=web.replicas().unwrap()).map(|slot| {
        let mut tasks = view.tasks_in(web.id, Slot::Number(slot));
        let task = tasks.find(|it| it.is_wanted() && it.status.state == TaskState::Running)?;
        let grant = grant(&view, task)?;
        let secret = match grant.files.first().map(|file| file.source) {
            Some(FileSource::Secret(id)) => match view.secret(id)? {
                secret if secret.meta.created_at > task.meta.created_at => "stale",
                secret => str::from_utf8(secret.spec.data.expose()).unwrap(),
            },
            _ => "",
        };
        Some(format!("{}{secret}", &grant.image[4..5]))
    });
    Vec::from_iter(slots.map(|slot| slot.unwrap_or("-".to_owned()))).join(" ")
}

fn rotate(swarm: &mut Cluster, content: &str) {
    let content = SecretBytes::new(content.as_bytes().to_vec());
    let (changes, _) = admit_rotate_secret(&swarm.view(), "key", content, &mut swarm.ids).unwrap();
    swarm.write(changes);
}

fn abort(swarm: &mut Cluster) {
    swarm.write(admit_abort_rollout(&swarm.view(), web(swarm).id).unwrap());
}

/// Replaces the whole spec, as a deploy does.
fn replace(swarm: &mut Cluster, settings: &str) {
    let spec = service_spec("web", &Vec::from_iter(settings.split(' ')));
    let (Service { id, meta, .. }, write) = (web(swarm), ServiceWrite::Spec(Box::new(spec)));
    swarm.write(admit_update_service(&swarm.view(), id, meta.version, write).unwrap());
}

#[test]
fn nothing_of_a_version_can_be_removed_until_its_successor_is_complete() {
    let mut swarm = deployed("secret=key net=back");
    let kept = |view: &View| {
        [
            admit_remove_secret(view, view.secret_named("key").unwrap().id).is_err(),
            admit_remove_network(view, view.network_named("back").unwrap().id).is_err(),
            live_images(view).any(|image| image == "web:1"),
        ]
    };
    for version in ["2", "3"] {
        replace(&mut swarm, &format!("image=web:{version}"));
        assert_eq!(after(&mut swarm, "history 0"), version);
        assert_eq!(kept(&swarm.view()), [true; 3]);
    }
    swarm.run("wait 6\nrun");
    assert_eq!(kept(&swarm.view()), [false; 3]);
}

#[test]
fn a_login_stays_with_its_registry() {
    let mut swarm = deployed("image=a.test/web:1 auth=password");
    for (image, has_login) in [
        ("a.test/other:2", true),
        ("b.test/web:2", false),
        ("a.test:5000/web:2", false),
        ("web:2", false),
        ("a.test/web:2", true),
    ] {
        replace(&mut swarm, &format!("image={image}"));
        assert_eq!(web(&swarm).spec.task.component.registry_auth.is_some(), has_login, "{image}");
    }
    let mut swarm = deployed("image=b.test/web:1");
    swarm.run("update web image=a.test/web:2 auth=password\nrollback web");
    assert_eq!(web(&swarm).spec.task.component.registry_auth, None);
}

#[test]
fn no_task_stops_for_an_image_that_cannot_be_had() {
    let pinned = format!("image=web:1@sha256:{}", "1".repeat(64));
    for (settings, outcome) in [
        ("image=web:1".to_owned(), "state web.1 rejected"),
        (pinned.clone(), "state web.1 rejected"),
        (format!("{pinned} reserve-memory=600m"), "run"),
    ] {
        let mut swarm = deployed(&settings);
        let old = swarm.find("web.1").id;
        swarm.run(&format!("update web image=web:2\ndecide\n{outcome}\ndecide"));
        assert!(swarm.view().task(old).unwrap().is_active(), "{settings}");
        assert_eq!(web(&swarm).update_status.unwrap().state, UpdateState::Paused, "{settings}");
    }
}

#[test]
fn a_slot_whose_node_rejects_the_update_returns_to_the_previous_version() {
    let mut swarm = deployed("");
    swarm.run("update web image=web:2\ndecide\nstate web.1 rejected\ndecide");
    swarm.run("state web.1/a failed\ndecide\nstate web.1 rejected\nwait 60\ndecide");
    assert_eq!(after(&mut swarm, "wait 60"), "1");
}

#[test]
fn no_rollback_leads_to_a_version_that_failed() {
    let fails = "state web.1 failed\nrun";
    for ending in [
        format!("update web image=web:3\nrun\n{fails}\nrollback web"),
        format!("update web image=web:3 update.action=rollback\nrun\n{fails}"),
        "update web label=note:x\nrun\nrollback web".to_owned(),
    ] {
        let mut swarm = deployed("");
        assert_eq!(after(&mut swarm, &format!("{RELEASE}\n{fails}\n{ending}")), "1", "{ending}");
    }
    let unplaceable = "update web image=web:2 reserve-memory=9g\nrun\nupdate web image=web:3\nrun";
    assert_eq!(after(&mut deployed(""), &format!("{unplaceable}\nrollback web")), "1");
}

#[test]
fn a_rotation_reaches_every_version_and_outlasts_an_abort() {
    for settings in ["", "update.order=start-first"] {
        let mut swarm = deployed(&format!("replicas=3 secret=key {STAGED} {settings}"));
        assert_eq!(after(&mut swarm, RELEASE), "2hush 1hush 1hush");
        rotate(&mut swarm, "a");
        assert_eq!(after(&mut swarm, "rm secret key"), "2a 1a 1a");
        rotate(&mut swarm, "b");
        abort(&mut swarm);
        assert_eq!(after(&mut swarm, "run\nwait 6"), "1b 1b 1b");
        assert_eq!(swarm.view().all::<Rotation>().count(), 0);
    }
}

#[test]
fn a_rotation_reaches_the_stages_that_have_passed() {
    let stages = r#"label=skep.rollout:[1,{"count":2,"manual":true}]"#;
    let mut swarm = deployed(&format!("replicas=3 secret=key {stages}"));
    assert_eq!(after(&mut swarm, &format!("{RELEASE}\nwait 6")), "2hush 2hush 1hush");
    rotate(&mut swarm, "a");
    assert_eq!(after(&mut swarm, ""), "2a 2a 1a");
}

#[test]
fn a_stage_awaits_its_promotion_only_after_the_restarts_of_a_rotation() {
    for (replicas, script, expected) in [
        (2, "decide", "updating"),
        (2, "run\nstate web.2 failed\ndecide", "blocked"),
        (2, "run\nstate web.2 failed\nrun\nwait 6\nrun", "awaiting_promotion"),
        (3, "run", "awaiting_promotion"),
        (3, "decide\nstate web.2 rejected", "blocked"),
    ] {
        let state = |it: &Cluster| rollout_status(&it.view(), &web(it), it.view().time()).state;
        let mut swarm = deployed(&format!("replicas={replicas} secret=key {STAGED}"));
        replace(&mut swarm, &format!("replicas={replicas} image=web:2 {STAGED}"));
        swarm.run("run\nwait 11\nrun");
        assert_eq!(state(&swarm), "awaiting_promotion");
        rotate(&mut swarm, "a");
        assert_eq!(state(&swarm), "updating");
        swarm.run(script);
        assert_eq!(state(&swarm), expected, "{script}");
    }
}

#[test]
fn a_rotation_reaches_a_secret_that_only_the_previous_version_uses() {
    let mut swarm = deployed(&format!("replicas=2 secret=key {STAGED}"));
    replace(&mut swarm, &format!("replicas=2 image=web:2 {STAGED}"));
    rotate(&mut swarm, "a");
    assert_eq!(after(&mut swarm, ""), "2 1a");
    assert_eq!(after(&mut swarm, "rollback web"), "1a 1a");

    let mut swarm = deployed("secret=key");
    rotate(&mut swarm, "a");
    swarm.run("node n1 pause\nrun");
    replace(&mut swarm, "image=web:2");
    abort(&mut swarm);
    assert_eq!(after(&mut swarm, "node n1 active"), "1a");
}

#[test]
fn a_rotation_outlasts_a_failed_release_and_its_own_failure() {
    for (before, later) in [(RELEASE, ""), ("", RELEASE), ("", "")] {
        let mut swarm = deployed("secret=key update.action=rollback");
        swarm.run(before);
        rotate(&mut swarm, "a");
        assert_eq!(
            after(&mut swarm, &format!("run\n{later}\nstate web.1 failed\nrun\nwait 6")),
            "1a"
        );
    }
}

#[test]
fn content_that_the_previous_version_cannot_start_with_stops_no_further_task() {
    for order in ["stop-first", "start-first"] {
        let mut swarm = deployed(&format!("replicas=3 secret=key {STAGED} update.order={order}"));
        swarm.run(RELEASE);
        let last = swarm.find("web.3");
        rotate(&mut swarm, "a");
        for _ in 0..3 {
            swarm.run("decide\nstate web.2 failed\nwait 10\ndecide");
        }
        assert_eq!(swarm.find("web.3"), last, "{order}");
        assert_eq!(after(&mut swarm, "wait 60\nrun\nwait 6"), "2a 1a 1a");
    }
}

#[test]
fn a_deploy_of_a_changed_secret_alone_is_a_rotation() {
    let mut swarm = cluster("node n1");
    for (image, content, expected) in [
        ("image=web:1", "a", "1a 1a"),
        ("image=web:2", "a", "2a 1a"),
        ("image=web:2", "b", "2b 1b"),
    ] {
        let request = StackRequest {
            stack: "shop".to_owned(),
            secrets: vec![secret_spec("key", content)],
            services: vec![service_spec("web", &["replicas=2", "secret=key", STAGED, image])],
            ..StackRequest::default()
        };
        let (changes, _) = admit_stack(&swarm.view(), request, &mut swarm.ids).unwrap();
        swarm.write(changes);
        assert_eq!(after(&mut swarm, ""), expected);
    }
}

#[test]
fn the_stored_format_of_a_rotation_is_pinned() {
    let ids = r#"{"old":"0000000000000000000000001","new":"0000000000000000000000002","name":"a"}"#;
    let stored =
        format!(r#"{{"versions":[3],"replacements":[{{"secret":{ids}}},{{"config":{ids}}}]}}"#);
    let record: Rotation = serde_json::from_str(&stored).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
}

#[test]
fn a_version_keeps_its_port_names_and_stores_while_its_successor_fails() {
    let stores = r#"label=skep.stores:{"orders":{}}"#;
    let mut swarm = deployed(&format!("port=8080:80 net=back:shop {stores}"));
    replace(&mut swarm, "image=web:2 port=8080:81");
    swarm.run("decide\nstate web.1 rejected\ndecide");
    let view = swarm.view();
    let items = assignments(&view, view.find_node("n1").unwrap().id).into_values();
    let reachable = items.filter_map(|item| match item {
        AssignmentItem::Port(port) => Some((port.target.to_string(), port.tasks.len())),
        AssignmentItem::Names(table) => {
            table.services.first().map(|web| (web.names.join(" "), web.tasks.len()))
        }
        _ => None,
    });
    assert_eq!(
        BTreeSet::from_iter(reachable),
        [("80".to_owned(), 1), ("shop web".to_owned(), 1)].into()
    );
    assert_eq!(StoreName::parse("service:web/orders").unwrap().services(&view).count(), 1);
}

#[test]
fn a_renumbered_port_leads_to_the_previous_version_and_an_added_one_does_not() {
    for (ports, expected) in [
        ("port=81:80", vec![(80, 1), (81, 1)]),
        ("port=81:82", vec![(80, 1), (81, 1)]),
        ("port=80:80 port=81:80", vec![(80, 1), (81, 0)]),
    ] {
        let mut swarm = deployed("port=80:80");
        replace(&mut swarm, &format!("image=web:2 {ports}"));
        swarm.run("decide\nstate web.1 rejected\ndecide");
        assert_eq!(open_ports(&swarm), expected);
    }
}

/// Each port of `n1`, and the number of tasks behind it.
fn open_ports(swarm: &Cluster) -> Vec<(u16, usize)> {
    let view = swarm.view();
    let items = assignments(&view, view.find_node("n1").unwrap().id).into_values();
    let open = items.filter_map(|item| match item {
        AssignmentItem::Port(port) => Some((port.published, port.tasks.len())),
        _ => None,
    });
    open.collect()
}

#[test]
fn a_port_that_a_release_drops_leads_to_the_previous_version() {
    let unchanged = vec![(80, 2), (81, 1), (82, 1)];
    for (script, expected) in [
        ("lead", unchanged.clone()),
        ("state web.2 failed\nrun\nwait 6", unchanged),
        ("update web no-port=", vec![(81, 1)]),
        ("svc api replicas=3 port=81:80", vec![(80, 2), (81, 3), (82, 1)]),
        ("svc api port=81:80\nrun\nrm api", vec![(80, 2), (82, 1)]),
        ("compat swarm", vec![(80, 2), (82, 1)]),
        ("rollback web", vec![(80, 2), (81, 2)]),
    ] {
        let mut swarm = deployed(&format!("replicas=2 port=80:80 port=81:81 {STAGED}"));
        swarm.run("update web image=web:2 no-port= port=80:80 port=82:82\nrun");
        after(&mut swarm, script);
        assert_eq!(open_ports(&swarm), expected, "{script}");
    }
}

#[test]
fn a_dropped_port_is_given_to_no_other_service_and_closes_with_its_version() {
    let mut swarm = deployed("port=80");
    swarm.run("update web image=web:2 no-port=\ndecide\nsvc api replicas=0 port=80\ndecide");
    assert_eq!(open_ports(&swarm), [(30000, 1), (30001, 0)]);
    assert_eq!(after(&mut swarm, "run\nwait 60"), "2");
    assert_eq!(open_ports(&swarm), [(30001, 0)]);
    assert_eq!(retaining(&swarm.view()).count(), 0);
}

#[test]
fn a_dropped_port_does_not_return_to_an_earlier_host_address() {
    let mut swarm = deployed(&format!("replicas=2 port=80:80 port=81:81 {STAGED}"));
    let Service { id, meta, spec, .. } = web(&swarm);
    let mut spec = ServiceSpec::clone(&spec);
    spec.task.component.image = "web:2".to_owned();
    spec.endpoint.ports[0].set_host_ip([127, 0, 0, 1].into());
    let write = ServiceWrite::Spec(Box::new(spec));
    swarm.write(admit_update_service(&swarm.view(), id, meta.version, write).unwrap());
    swarm.run("run\nupdate web image=web:3 no-port=\nrun");
    let dropped = connectivity::dropped_ports(&swarm.view(), &web(&swarm));
    let public = dropped.iter().filter(|port| port.host_ip.is_none());
    assert_eq!(Vec::from_iter(public.map(|port| port.published)), [81]);
}

#[test]
fn a_task_keeps_its_egress_through_a_release_but_not_through_an_edit() {
    for (script, expected) in [
        ("lead", ["*:3", "*:2"]),
        ("state web.2 failed\nrun\nwait 6", ["*:3", "*:2"]),
        ("update web image=web:3 label=skep.egress:*:4", ["*:4", "*:2"]),
        ("update web label=skep.egress:*:3,*:4", ["*:3,*:4", "*:2,*:4"]),
        ("update web label=skep.egress:*:4", ["*:4", "*:4"]),
        ("update web image=web:1 label=skep.egress:*:4", ["*:4", "*:4"]),
        ("rollback web", ["*:2", "*:2"]),
    ] {
        let mut swarm = deployed(&format!("replicas=2 label=skep.egress:*:1 {STAGED}"));
        swarm.run("update web label=skep.egress:*:2\nrun");
        swarm.run("update web image=web:2 label=skep.egress:*:3\nrun");
        after(&mut swarm, script);
        let lists = ["web.1", "web.2"].map(|slot| {
            let egress = grant(&swarm.view(), &swarm.find(slot)).unwrap().egress;
            Vec::from_iter(egress.iter().map(ToString::to_string)).join(",")
        });
        assert_eq!(lists, expected, "{script}");
    }
}

#[test]
fn retained_connectivity_keeps_its_stored_format() {
    let port = r#"{"protocol":"Tcp","published":80,"target":81,"name":""}"#;
    let stored = format!(r#"{{"entries":[{{"versions":[3],"egress":["*:1"],"ports":[{port}]}}]}}"#);
    let record: RetainedConnectivity = serde_json::from_str(&stored).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
}

#[test]
fn a_scale_down_keeps_a_task_that_runs() {
    let mut swarm = deployed("replicas=1");
    // The lost task still shows as running, and its successor has yet to start.
    swarm.run("node n2\nupdate web replicas=2\nrun\nnode n1 down\ndecide");
    let running = swarm.find("web.2").id;
    swarm.run("update web replicas=1\ndecide");
    assert!(swarm.view().task(running).unwrap().is_wanted());
}
