use skep_api::NodeRole;

use super::*;
use crate::admit_create_service;
use crate::tests::{Cluster, cluster, service_spec};

/// A swarm in which the node `old` lacks the capability, and `off` has turned it off.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("");
    swarm.run("node off\nnode new");
    let view = swarm.view();
    let upgraded = view.nodes().cloned().map(|mut node| {
        // Only managers run a task with `docker_api`.
        (node.role, node.spec.role) = (NodeRole::Manager, NodeRole::Manager);
        let description = &mut node.description;
        description.advertise(&["wasip2"], &["command", "http"], &[]);
        if description.hostname == "off" {
            description.capabilities.insert(capability::NO_EXEC.to_owned());
        }
        Change::Update(Object::Node(node))
    });
    swarm.apply(upgraded.collect());
    swarm.run(script);
    swarm.run("run");
    swarm
}

fn request(target: &str) -> StreamRequest<'_> {
    StreamRequest { target, node: None, is_exec: true, role: Role::Operator, stack: None }
}

#[test]
fn a_service_stands_for_a_task_whose_node_can_serve_the_stream() {
    let view = swarm("svc web mode=global\nsvc idle replicas=0").view();
    let chosen = admit_task_stream(&view, request("web")).unwrap();
    assert_eq!(chosen.node, view.find_node("new").unwrap().id);
    let by_name = admit_task_stream(&view, request(&chosen.name)).unwrap();
    assert_eq!(by_name, StreamTarget { service: None, ..chosen.clone() });
    for (target, node, why) in [
        ("web", Some("off"), "node off has turned off `exec`"),
        (&chosen.name, Some("off"), "is not running on node off"),
        ("idle", None, "service idle has no running task"),
        ("web.7", None, "no such task or service: web.7"),
    ] {
        let error =
            admit_task_stream(&view, StreamRequest { node, ..request(target) }).unwrap_err();
        assert!(error.message.contains(why), "{error}");
    }
}

#[test]
fn a_stream_wakes_a_sleeping_service_and_waits_for_its_task() {
    let web = "svc web label=skep.scale_to_zero:idle=60s constraint=node.hostname==new";
    let mut swarm = swarm(&format!("{web}\nsvc stopped replicas=0\nwait 10"));
    let changes = |swarm: &Cluster, request| wake_for_stream(&swarm.view(), request);
    assert!(changes(&swarm, request("web")).is_none());
    swarm.run("wait 600\nrun");
    let foreign = StreamRequest { stack: Some("shop"), ..request("web") };
    for request in [request("stopped"), request("web.1"), foreign] {
        assert!(changes(&swarm, request).is_none(), "{request:?}");
    }
    let wake = changes(&swarm, request("web")).unwrap();
    assert_eq!(wake.len(), 1);
    swarm.apply(wake);
    assert!(changes(&swarm, request("web")).is_some_and(|again| again.is_empty()));
    swarm.run("run");
    assert!(changes(&swarm, request("web")).is_none());

    let open = admit_task_stream(&swarm.view(), request("web")).unwrap();
    for is_due in [false, true].repeat(3) {
        swarm.run("wait 20\nrun");
        let change = open.keep_awake(&swarm.view(), swarm.now);
        assert_eq!((change.is_some(), open.end(&swarm.view())), (is_due, None));
        if let Some(change) = change {
            swarm.apply(vec![change]);
        }
    }
    assert!(changes(&swarm, request("web")).is_none());
}

#[test]
fn a_forward_ends_with_the_task_or_service_that_it_names() {
    let mut swarm = swarm("svc web mode=global");
    let service = admit_task_stream(&swarm.view(), request("web")).unwrap();
    let task = admit_task_stream(&swarm.view(), request(&service.name)).unwrap();
    let ends = |swarm: &Cluster| [&service, &task].map(|target| target.end(&swarm.view()));
    assert_eq!(ends(&swarm), [None, None]);
    swarm.run("state web.new failed");
    assert_eq!(ends(&swarm), [None, Some(format!("task {} has ended", task.name))]);
    swarm.run("rm web");
    assert_eq!(ends(&swarm)[0].as_deref(), Some("service web was removed"));
}

#[test]
fn a_user_reaches_only_a_task_whose_spec_it_could_write() {
    let mut swarm = swarm("secret key\nsvc web mode=global");
    let stack = "label=com.docker.stack.namespace:shop";
    for (name, settings) in [
        ("shop_plain", vec![stack]),
        ("shop_lent", vec![stack, "secret=key"]),
        ("panel", vec!["label=skep.docker_api:true"]),
    ] {
        let spec = service_spec(name, &[&settings[..], &["mode=global"]].concat());
        let view = swarm.view();
        let mut changes = admit_create_service(&view, spec, &mut swarm.ids).unwrap().changes;
        admit_owner(&view, None, &mut changes).unwrap();
        swarm.write(changes);
    }
    swarm.run("run");
    for (target, role, stack, refusal) in [
        ("shop_plain", Role::Operator, Some("shop"), None),
        ("shop_lent", Role::Operator, None, None),
        ("shop_lent", Role::Operator, Some("shop"), Some(ErrorKind::PermissionDenied)),
        ("web", Role::Operator, Some("shop"), Some(ErrorKind::NotFound)),
        ("panel", Role::Operator, None, Some(ErrorKind::PermissionDenied)),
        ("panel", Role::Admin, None, None),
    ] {
        let admitted =
            admit_task_stream(&swarm.view(), StreamRequest { role, stack, ..request(target) });
        assert_eq!(admitted.err().map(|error| error.kind), refusal, "{target} {role} {stack:?}");
    }
}

#[test]
fn a_command_is_checked_before_it_reaches_a_node() {
    let long = "x".repeat(COMMAND_BYTES_MAX);
    for (word, variable, dir, why) in [
        ("sh", "A={{", "/", None),
        ("", "A=1", "", Some("is empty")),
        (&long, "A=1", "", Some("the limit is 65536")),
        ("sh", "A=\0", "", Some("NUL")),
        ("sh", "=1", "", Some("invalid environment variable")),
        ("sh", "A=1", "data", Some("not an absolute path")),
    ] {
        let error = check_exec(&[word.to_owned()], &[variable.to_owned()], dir).err();
        assert_eq!(error.is_some(), why.is_some(), "{error:?}");
        assert!(error.zip(why).is_none_or(|(error, why)| error.message.contains(why)), "{why:?}");
    }
    let error = check_exec(&["sh".to_owned()], &vec!["A".to_owned(); 4096], "").unwrap_err();
    assert!(error.message.contains("has 4097 arguments and variables"), "{error}");
}

#[test]
fn a_user_attaches_to_the_current_run_or_else_to_the_next() {
    let mut swarm = swarm("svc web");
    let node = swarm.view().find_node("off").unwrap().id;
    let attach = |swarm: &Cluster, name, is_from_start| {
        admit_attach(
            &swarm.view(),
            StreamRequest { is_exec: false, ..request(name) },
            is_from_start,
        )
    };
    assert!(attach(&swarm, "web", false).unwrap_err().message.contains("not started by `run`"));
    for (name, replicas) in [("created", "replicas=0"), ("started", "replicas=1")] {
        let mut spec = service_spec(name, &[replicas]);
        spec.task.component.labels.insert(standalone::LABEL.into(), standalone::KEEP.into());
        standalone::place(&mut spec, &node.to_string());
        let changes = admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap().changes;
        swarm.write(changes);
    }
    swarm.run("run");
    let [next, current] =
        ["created", "started"].map(|it| attach(&swarm, it, false).unwrap().unwrap());
    assert_eq!((next.node, next.task, current.node), (node, None, node));
    assert_eq!(current.task, Some(swarm.view().find_task("started.1").unwrap().id));
    assert!(next.end(&swarm.view()).is_none());
    let elsewhere = AttachTarget { node: swarm.view().find_node("new").unwrap().id, ..current };
    assert!(elsewhere.end(&swarm.view()).unwrap().message.contains("on another node"));
    swarm.run("rm created");
    assert_eq!(next.end(&swarm.view()).unwrap().kind, ErrorKind::NotFound);
}
