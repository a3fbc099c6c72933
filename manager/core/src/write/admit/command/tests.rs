use skep_api::{DirSource, Grant};

use super::*;
use crate::tests::{Cluster, cluster, service_spec};
use crate::{StoreName, admit_create_service, admit_rotate_secret};

/// A swarm in which the nodes named `old...` lack the capability.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("");
    swarm.run(script);
    let view = swarm.view();
    let upgraded = view.nodes().cloned().map(|mut node| {
        node.description.level = crate::FEATURE_LEVEL;
        node.description.advertise(&["wasip2"], &["command", "http"], &[]);
        Change::Update(Object::Node(node))
    });
    swarm.apply(upgraded.collect());
    swarm
}

/// Runs a command of `web`, and returns its task and the warnings.
fn run(swarm: &mut Cluster, node: Option<&str>) -> Result<(Task, Vec<String>)> {
    let request = CommandRequest {
        service: "web".to_owned(),
        args: vec!["migrate".to_owned()],
        env: vec!["B=2".to_owned()],
        node: node.map(str::to_owned),
        ..CommandRequest::default()
    };
    let (view, id) = (swarm.view(), swarm.ids.next());
    let (changes, job) = admit_command((&view, &view), &request, id, &mut swarm.ids)?;
    swarm.write(changes);
    swarm.run("run");
    Ok((
        swarm.view().tasks_of(job.id).next().expect("a task").clone(),
        skep_api::Note::texts(job.warnings),
    ))
}

fn grant(swarm: &Cluster, task: &Task) -> Grant {
    crate::grant(&swarm.view(), task).expect("a spec")
}

#[test]
fn a_command_has_what_a_task_has_and_takes_no_traffic() {
    let mut swarm = swarm(
        "node n1\nnet back\nsecret key\nconfig conf\n\
         svc web port=80:8080 net=back:api secret=key config=conf label=skep.routes:a.example \
             label=skep.egress:a.example:1 env=A={{.Service.Name}}.{{.Task.Slot}} \
             volume=data-{{.Service.ID}}-{{.Task.Slot}}",
    );
    swarm.run("run");
    let (task, warnings) = run(&mut swarm, None).unwrap();
    let (own, web) = (grant(&swarm, &task), grant(&swarm, &swarm.find("web.1")));
    assert_eq!(warnings, [""; 0]);
    assert_eq!(own.args, ["web:1", "migrate"]);
    assert_eq!(own.env, [("A".into(), "web.1".into()), ("B".into(), "2".into())]);
    assert!(matches!(own.dirs[0].source, DirSource::Volume(_)));
    assert_eq!((&own.dirs, &own.files, &own.egress), (&web.dirs, &web.files, &web.egress));
    assert_eq!(Vec::from_iter(own.networks.iter().map(|it| &it.name)), ["back"]);

    let view = swarm.view();
    let store = StoreName::granted(&view, task.node.unwrap(), task.id, "default").unwrap();
    assert_eq!(store.to_string(), "service:web/default");
    let job = view.service(task.service).unwrap();
    assert!(job.endpoint.ports.is_empty() && view.routes_of(job.id).is_empty());
    assert_eq!(job.spec.task.networks[0].aliases, [""; 0]);
    assert_eq!(Vec::from_iter(view.volumes().iter().flat_map(|it| it.slots.keys())), ["web.1"]);
}

#[test]
fn a_command_goes_where_the_data_is_or_says_why_it_cannot() {
    let (data, on_n2) = ("svc web volume=data", "task web.1 running n2");
    let both = "svc web replicas=2 volume=data\ntask web.1 running n2\ntask web.2 running n1";
    for (script, wanted, expected) in [
        (format!("svc web\n{on_n2}"), None, "n2"),
        (format!("{data}\n{on_n2}"), None, "n2"),
        (format!("{data}\n{on_n2}\nrun\nupdate web replicas=0\nrun"), None, "n2"),
        (format!("{data}\n{on_n2}"), Some("n1"), "n1 node n1 may have no data of web"),
        (
            both.to_owned(),
            None,
            "n2 web has several tasks; the command gets the local data of web.1",
        ),
        (both.to_owned(), Some("n1"), "n1"),
        (format!("{data}\n{on_n2}\nnode n2 down"), None, "a command of web cannot run on node n2"),
    ] {
        let mut swarm = swarm(&format!("node n1\nnode n2\n{script}"));
        let outcome = run(&mut swarm, wanted).map(|(task, warnings)| {
            let node = swarm.view().node(task.node.unwrap()).unwrap().description.hostname.clone();
            [vec![node], warnings].concat().join(" ")
        });
        let outcome = outcome.unwrap_or_else(|error| error.message);
        let is_exact = outcome == expected || expected.contains(' ');
        assert!(outcome.starts_with(expected) && is_exact, "{script}: {outcome}");
    }
}

#[test]
fn a_running_command_is_not_a_service_of_its_own() {
    let mut swarm = swarm("node n1\nsecret key\nsvc web secret=key\nrun");
    let (task, _) = run(&mut swarm, None).unwrap();
    let view = swarm.view();
    let job = view.service(task.service).unwrap();
    let update = service::draft_update(&view, job, ServiceSpec::clone(&job.spec)).unwrap_err();
    assert!(update.message.ends_with("is a running command of the service web"), "{update}");

    let forged = ServiceSpec { labels: job.spec.labels.clone(), ..service_spec("other", &[]) };
    assert!(admit_create_service(&view, forged, &mut swarm.ids).is_err());

    let data = crate::tests::secret(9);
    let (_, actions) = admit_rotate_secret(&view, "key", data, &mut swarm.ids).unwrap();
    assert_eq!(Vec::from_iter(actions.iter().map(|it| &it.name)), ["key-v2", "web"]);
}

#[test]
fn a_function_call_reaches_its_node() {
    let mut swarm = swarm("node n1\nsvc web\ntask web.1 running n1");
    let (view, id, call) = (swarm.view(), swarm.ids.next(), Some("sum(1, 2)".to_owned()));
    let mut admit = |node: &str| {
        let (service, node, invoke) = ("web".to_owned(), Some(node.to_owned()), call.clone());
        let request = CommandRequest { service, node, invoke, ..CommandRequest::default() };
        admit_command((&view, &view), &request, id, &mut swarm.ids)
    };
    let (changes, _) = admit("n1").unwrap();
    swarm.write(changes);
    let view = swarm.view();
    assert_eq!(view.service_settings(view.service(id).unwrap()).invoke, call);
}

#[test]
fn a_temporary_task_has_the_version_and_the_node_of_the_task_that_it_names() {
    let mut swarm = swarm(
        "node n1\nnode n2\nsvc web env=A=bad\ntask web.1 failed n2 desired=shutdown\n\
         update web image=web:2\ntask web.1 running n1",
    );
    let view = swarm.view();
    let failed = view.tasks().find(|it| it.status.state == TaskState::Failed).unwrap();
    let host = |name: &str| format!("node.id=={}", view.find_node(name).unwrap().id);
    for (service, image, node) in
        [(failed.id.to_string(), "web:1", "n2"), ("web".into(), "web:2", "n1")]
    {
        let request = CommandRequest { service, is_temporary: true, ..CommandRequest::default() };
        let id = swarm.ids.next();
        let (changes, _) = admit_command((&view, &view), &request, id, &mut swarm.ids).unwrap();
        let task = &changes[0].written_service().unwrap().spec.task;
        assert_eq!(task.component.image, image);
        assert_eq!(task.placement.constraints, [host(node)]);
        assert!(crate::has_entry_script(&task.component) && task.component.env[0] == "A=bad");
    }
}
