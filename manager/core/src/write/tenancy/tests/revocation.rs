//! What a suspension or a narrower policy does to the tasks that already run.

use std::time::Duration;

use super::*;
use crate::admit_kill_task;

#[test]
fn a_withdrawn_port_or_domain_stops_its_service_until_it_is_allowed_again() {
    for (allowed, service, narrower, reason) in [
        ("ports=80", "port=80:80", "ports=81", "port 80"),
        ("ports=80", "port=0:80", "ports=", "ports"),
        ("ports=80", "port=80:80 mode=job:1/1", "ports=81", "port 80"),
        ("host-ports=true", "host-port=20000:20000", "host-ports=false", "host mode"),
        ("domains=a.example", "label=skep.routes:a.example", "domains=b.example", "a.example"),
    ] {
        let mut swarm = swarm(allowed);
        create(&mut swarm, "ann", &format!("ann_web {service} restart=none")).unwrap();
        create(&mut swarm, "ann", "ann_other").unwrap();
        assert_eq!(running(&mut swarm).len(), 2, "{service}");
        let other = swarm.find("ann_other.1").id;

        let warnings = put(&mut swarm, "ann", narrower).unwrap();
        assert!(warnings[0].contains("it is stopped until"), "{warnings:?}");
        assert_eq!(running(&mut swarm).len(), 1, "{service}");
        let view = swarm.view();
        let waiting = view.tasks().find(|task| task.status.state == TaskState::New).unwrap();
        assert!(waiting.status.err.contains(reason), "{}", waiting.status.err);

        put(&mut swarm, "ann", allowed).unwrap();
        assert_eq!(running(&mut swarm).len(), 2, "{service}");
        assert_eq!(swarm.find("ann_other.1").id, other);
    }
}

#[test]
fn withdrawing_a_port_of_an_earlier_version_gives_a_warning() {
    let mut swarm = swarm("ports=80-81");
    create(&mut swarm, "ann", "ann_web port=80:80").unwrap();
    assert_eq!(running(&mut swarm).len(), 1);
    swarm.run("update ann_web image=web:2 no-port= port=81:80");
    let warnings = put(&mut swarm, "ann", "ports=81").unwrap().concat();
    assert!(warnings.contains("port 80") && warnings.contains("earlier version"), "{warnings}");
}

#[test]
fn a_withdrawn_directory_stops_the_tasks_that_mount_it() {
    let mut swarm = swarm("bind-mounts=/srv/ann");
    let mut spec = service_spec("ann_web", &[]);
    let kind = MountKind::Bind { source: "/srv/ann/x".to_owned() };
    spec.task.component.mounts.push(Mount { kind, target: "/d".to_owned(), read_only: true });
    create_spec(&mut swarm, "ann", spec).unwrap();
    for (directory, tasks) in [("/srv/ann/x", 1), ("/srv/ann/y", 0), ("/srv", 1)] {
        put(&mut swarm, "ann", &format!("bind-mounts={directory}")).unwrap();
        assert_eq!(running(&mut swarm).len(), tasks, "{directory}");
    }
}

#[test]
fn a_serial_port_needs_a_policy_entry_for_as_long_as_it_is_used() {
    let mut swarm = swarm("");
    let mut node = swarm.view().find_node("n1").unwrap().clone();
    node.description.devices = vec![vec!["/a".to_owned()]];
    swarm.apply(vec![Change::Update(crate::Object::Node(node))]);
    let service = "ann_meter label=skep.devices:/a";
    let refused = create(&mut swarm, "ann", service).unwrap_err().message;
    assert!(refused.contains("the device /a (devices: none)"), "{refused}");
    let of_stack = create(&mut swarm, "shop", "shop_meter label=skep.devices:/a").unwrap_err();
    assert!(of_stack.message.contains("the device `/a`"), "{of_stack}");
    put(&mut swarm, "ann", "devices=/a").unwrap();
    create(&mut swarm, "ann", service).unwrap();
    for (allowed, tasks) in [("/a", 1), ("/b", 0), ("/a,/b", 1)] {
        put(&mut swarm, "ann", &format!("devices={allowed}")).unwrap();
        assert_eq!(running(&mut swarm).len(), tasks, "{allowed}");
    }
}

#[test]
fn a_stopped_service_runs_again_once_it_complies() {
    let mut swarm = swarm("domains=a.example,b.example");
    create(&mut swarm, "ann", "ann_web label=skep.routes:a.example").unwrap();
    swarm.settle();
    put(&mut swarm, "ann", "domains=b.example").unwrap();
    assert!(running(&mut swarm).is_empty());
    swarm.run("update ann_web label=skep.routes:b.example");
    assert_eq!(running(&mut swarm).len(), 1);
}

#[test]
fn a_service_under_the_swarms_tenant_domain_follows_that_setting() {
    let mut swarm = swarm("");
    let set = |swarm: &mut Cluster, domain: &str| {
        let values = [("tenant-domain".to_owned(), domain.to_owned())].into();
        let change = crate::admit_update_settings(&swarm.view(), &values).unwrap();
        swarm.apply(Vec::from_iter(change));
    };
    set(&mut swarm, "old.example");
    create(&mut swarm, "ann", "ann_web label=skep.routes:ann.old.example").unwrap();
    assert_eq!(running(&mut swarm).len(), 1);
    set(&mut swarm, "new.example");
    assert!(running(&mut swarm).is_empty());
}

#[test]
fn a_chosen_port_moves_into_the_new_range() {
    let mut swarm = swarm("ports=8000");
    create(&mut swarm, "ann", "ann_web port=0:80").unwrap();
    swarm.settle();
    assert!(put(&mut swarm, "ann", "ports=9000").unwrap().is_empty());
    assert_eq!(running(&mut swarm).len(), 1);
    assert_eq!(swarm.find("ann_web.1").ports[0].published, 9000);
    assert_eq!(swarm.view().find_service("ann_web").unwrap().endpoint.ports[0].published, 9000);
}

#[test]
fn stopped_tasks_outlast_a_suspension_in_every_mode() {
    for compat in ["skep", "swarm"] {
        for mode in ["replicas=2", "mode=global", "mode=job:2/2", "mode=global-job"] {
            let mut swarm = swarm("");
            swarm.run(&format!("compat {compat}"));
            create(&mut swarm, "ann", &format!("ann_web {mode} restart=none")).unwrap();
            swarm.settle();
            let ran = Vec::from_iter(swarm.view().tasks().map(|task| task.id));
            for (suspended, tasks) in [(true, 0), (false, 2)] {
                put(&mut swarm, "ann", &format!("suspended={suspended}")).unwrap();
                assert_eq!(running(&mut swarm).len(), tasks, "{compat} {mode}");
                let view = swarm.view();
                assert!(ran.iter().all(|id| view.task(*id).is_some()), "{compat} {mode}");
            }
        }
    }
}

#[test]
fn no_history_is_trimmed_until_a_suspension_ends() {
    for script in ["history 1", "update ann_web replicas=0"] {
        let mut swarm = swarm("");
        create(&mut swarm, "ann", "ann_web").unwrap();
        swarm.settle();
        let ran = swarm.find("ann_web.1").id;
        put(&mut swarm, "ann", "suspended=true").unwrap();
        swarm.run(&format!("run\n{script}\nrun"));
        assert!(swarm.view().task(ran).is_some(), "{script}");
        put(&mut swarm, "ann", "suspended=false").unwrap();
        swarm.settle();
        assert!(swarm.view().task(ran).is_none(), "{script}");
    }
}

#[test]
fn a_tenants_task_has_at_most_a_minute_to_stop() {
    let hour = Duration::from_secs(3600);
    let mut swarm = swarm("");
    let mut spec = service_spec("lab_web", &[]);
    spec.task.component.stop_grace_period = Some(hour);
    create_spec(&mut swarm, "lab", spec).unwrap();
    swarm.settle();
    let task = swarm.find("lab_web.1");
    let expect = |view: &View, grace: Duration| {
        assert_eq!(crate::grant(view, &task).unwrap().stop_grace, grace);
        let kill = admit_kill_task(view, task.id, hour).unwrap();
        assert_eq!(kill, [Change::TaskKill { task: task.id, grace }]);
    };
    expect(&swarm.view(), hour);
    put(&mut swarm, "ann", "stacks=lab adopt=lab").unwrap();
    expect(&swarm.view(), Duration::from_secs(60));
}

#[test]
fn a_stopped_service_can_be_scaled_down_and_get_other_secrets() {
    let mut swarm = swarm("ports=80");
    swarm.run("secret key");
    create(&mut swarm, "ann", "ann_web port=80:80").unwrap();
    put(&mut swarm, "ann", "ports=81").unwrap();
    let view = swarm.view();
    let service = view.service_named("ann_web").unwrap();
    for (change, is_admitted) in [("replicas=0", true), ("secret=key", true), ("env=A=1", false)] {
        let spec = service_spec("ann_web", &["port=80:80", change]);
        let write = crate::ServiceWrite::Spec(Box::new(spec));
        let changes = crate::admit_update_service(&view, service.id, service.meta.version, write);
        assert_eq!(admit_tenant_limits(&view, &changes.unwrap()).is_ok(), is_admitted, "{change}");
    }
}
