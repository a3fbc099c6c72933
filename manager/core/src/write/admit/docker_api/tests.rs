use skep_api::{Digest, DirSource, Mount, MountKind, TaskState};

use super::*;
use crate::tests::{Cluster, cluster, service_spec};
use crate::{ServiceWrite, admit_create_access, admit_create_service, admit_update_service};

const VIEWER: &str = "label=skep.docker_api:true";
const OPERATOR: &str = "label=skep.docker_api:operator";

/// A manager and a worker of this release.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("node m manager\nnode w worker");
    for mut node in swarm.view().nodes().cloned() {
        node.description.advertise(&["wasip2"], &[], &[]);
        swarm.apply(vec![Change::Update(Object::Node(node))]);
    }
    swarm.run(script);
    swarm
}

fn create(swarm: &mut Cluster, role: Role, spec: ServiceSpec) -> Result<()> {
    let view = swarm.view();
    let mut changes = admit_create_service(&view, spec, &mut swarm.ids)?.changes;
    crate::admit_owner(&view, None, &mut changes)?;
    admit_docker_api(&view, role, &changes).map(|()| swarm.apply(changes))
}

fn allows(swarm: &Cluster, role: Role, write: ServiceWrite) -> bool {
    let view = swarm.view();
    let web = view.service_named("web").unwrap();
    let changes = admit_update_service(&view, web.id, web.meta.version, write).unwrap();
    admit_docker_api(&view, role, &changes).is_ok()
}

#[test]
fn the_mount_needs_the_option_and_becomes_a_variable() {
    let mounting = |settings: &[&str]| {
        let mut spec = service_spec("web", settings);
        let kind = MountKind::Bind { source: "//var/run/docker.sock".to_owned() };
        spec.task.component.mounts.push(Mount { kind, target: "/d.sock".into(), read_only: true });
        spec
    };
    let mut swarm = swarm("");
    let error = create(&mut swarm, Role::Admin, mounting(&[])).unwrap_err();
    assert!(error.hint.unwrap().contains("docker_api: true"));
    let error = create(&mut swarm, Role::Operator, mounting(&[VIEWER])).unwrap_err();
    assert_eq!(error.kind, ErrorKind::PermissionDenied);

    create(&mut swarm, Role::Admin, mounting(&[VIEWER])).unwrap();
    swarm.run("run");
    let grant = crate::grant(&swarm.view(), &swarm.find("web.1")).unwrap();
    assert!(grant.env.contains(&(DockerApi::VARIABLE.to_owned(), "/d.sock".to_owned())));
    assert!(!grant.dirs.iter().any(|dir| matches!(dir.source, DirSource::Host(_))));
}

#[test]
fn tasks_run_only_on_managers() {
    let view = swarm(&format!("svc web replicas=3 {VIEWER}\nrun")).view();
    let running = view.tasks().filter(|task| task.status.state == TaskState::Running);
    let manager = view.nodes().find(|node| node.description.hostname == "m").map(|node| node.id);
    assert_eq!(Vec::from_iter(running.map(|task| task.node)), [manager; 3]);
}

#[test]
fn a_role_ends_with_its_task_and_never_exceeds_either_spec() {
    for (first, then, expected) in [
        (OPERATOR, "wait 1", Some(Role::Operator)),
        (OPERATOR, "update web label=skep.docker_api:true", Some(Role::Viewer)),
        (VIEWER, "update web label=skep.docker_api:operator", Some(Role::Viewer)),
        (VIEWER, "update web label=skep.docker_api:false", None),
        ("replicas=1", "update web label=skep.docker_api:true", None),
        (VIEWER, "state web.1 failed", None),
        (VIEWER, "rm web", None),
    ] {
        let mut swarm = swarm(&format!("svc web {first}\nrun"));
        let task = DockerApi::task_of(DockerApi::caller(swarm.find("web.1").id)).unwrap();
        swarm.run(then);
        assert_eq!(swarm.view().role_of_task(task), expected, "{first}, {then}");
    }
}

#[test]
fn an_operator_can_scale_but_not_update_or_restore_a_granted_spec() {
    let mut swarm = swarm(&format!("svc web {VIEWER}\nrun"));
    for (change, expected) in [("replicas=2", true), ("image=web:2", false), (OPERATOR, false)] {
        let write = ServiceWrite::Spec(Box::new(service_spec("web", &[VIEWER, change])));
        assert_eq!(allows(&swarm, Role::Operator, write.clone()), expected, "{change}");
        assert!(allows(&swarm, Role::Admin, write), "{change}");
    }
    swarm.run("update web label=skep.docker_api:false\nrun\nwait 60\nrun");
    assert!(!allows(&swarm, Role::Operator, ServiceWrite::Rollback));
    assert!(allows(&swarm, Role::Admin, ServiceWrite::Rollback));
}

#[test]
fn a_stack_has_either_the_option_or_a_writer_of_its_own() {
    let in_stack = |stack: &str| {
        service_spec(stack, &[VIEWER, &format!("label={}:{stack}", skep_api::STACK_LABEL)])
    };
    let mut swarm = swarm("");
    create(&mut swarm, Role::Admin, in_stack("tools")).unwrap();
    let Caller::User(reserved) = DockerApi::caller(Id::from_u128(1)) else { panic!("a user") };
    for (stack, role, proof, expected) in [
        ("tools", Role::Config, Digest([1; 32]), false),
        ("tools", Role::Viewer, Digest([2; 32]), true),
        ("shop", Role::Operator, reserved, false),
        ("shop", Role::Operator, Digest([3; 32]), true),
    ] {
        let (view, name) = (swarm.view(), stack.to_owned());
        let spec = AccessSpec {
            stack: Some(name.clone()),
            name,
            role,
            templates: Vec::new(),
            proof,
            expires_at: None,
        };
        let changes = admit_create_access(&view, spec, swarm.now, &mut swarm.ids).unwrap().changes;
        let result = admit_docker_api(&view, Role::Admin, &changes).map(|()| swarm.apply(changes));
        assert_eq!(result.is_ok(), expected, "{stack}, {role}");
    }
    let error = create(&mut swarm, Role::Admin, in_stack("shop")).unwrap_err();
    assert_eq!(error.kind, ErrorKind::FailedPrecondition);
}
