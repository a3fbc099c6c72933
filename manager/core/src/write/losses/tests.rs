use skep_api::{BLOBS_DIRECTORY, MountKind};

use super::*;
use crate::state::{BackupSettings, NodeFaults};
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::backup::restore::{RestoredData, plan_removals};
use crate::{Content, Prune, ServiceWrite, admit_stack, admit_update_service};

/// Each service is a name and its settings. The volume `blobs` becomes the default one for blobs, and
/// `NAME-unsaved` is the volume `NAME`, opted out of backups.
fn request(services: &[&str], prune: Prune) -> StackRequest {
    let spec = |text: &&str| {
        let words = Vec::from_iter(text.split(' '));
        let mut spec = service_spec(&format!("s_{}", words[0]), &words[1..]);
        for mount in spec.task.component.mounts.iter_mut().filter(|it| it.target == "/blobs") {
            BLOBS_DIRECTORY.clone_into(&mut mount.target);
            if let MountKind::Volume { source: Some(source), .. } = &mut mount.kind {
                *source = source.replace("blobs-own", &format!("{}-blobs", spec.name));
            }
        }
        for mount in &mut spec.task.component.mounts {
            let MountKind::Volume { source: Some(source), labels, .. } = &mut mount.kind else {
                continue;
            };
            if let Some(name) = source.strip_suffix("-unsaved") {
                labels.insert(skep_api::BackupPlan::LABEL.to_owned(), "false".to_owned());
                *source = name.to_owned();
            }
        }
        spec
    };
    StackRequest {
        stack: "s".to_owned(),
        networks: Vec::new(),
        secrets: Vec::new(),
        configs: Vec::new(),
        services: services.iter().map(spec).collect(),
        external_networks: Vec::new(),
        prune,
        content: Content::Rotates,
    }
}

fn deployed(services: &[&str]) -> Cluster {
    let mut swarm = cluster("node n1");
    let settings = BackupSettings { enabled: true, ..Default::default() };
    swarm.apply(vec![swarm.view().put_record("swarm", "", &settings)]);
    let admitted = admit_stack(&swarm.view(), request(services, Prune::Keep), &mut swarm.ids);
    swarm.write(admitted.unwrap().0);
    swarm.run("run\nwait 30\nrun");
    swarm
}

fn listed(swarm: &mut Cluster, services: &[&str], prune: Prune) -> String {
    let (view, request) = (swarm.view(), request(services, prune));
    let (changes, _) = admit_stack(&view, request.clone(), &mut swarm.ids).unwrap();
    let lines = losses(&view, &changes, Occasion::Deploy(&request), None).into_notes();
    lines.join("\n").replace("service s_web: this change ", "")
}

#[test]
fn a_deploy_lists_what_it_gives_up_and_an_ordinary_one_nothing() {
    let saved = "web volume=data label=skep.backup_volumes:data";
    let route = |keys: &str| format!(r#"web label=skep.routes:[{{"host":"a.test"{keys}}}]"#);
    let server = |at: &str| format!("web image=external.invalid/redis label=skep.external:{at}");
    for (before, after, expected) in [
        (saved, &*format!("{saved} image=web:2 env=A=1 replicas=2 volume=more"), ""),
        (saved, "web volume=data", ""),
        ("web volume=data", "web volume=data-unsaved", "ends the backups of volume data"),
        (saved, &saved.replace("web", "renamed"), ""),
        ("web volume=data", "web", "removes the mount of volume data at /data; its files stay"),
        ("web volume=data", "renamed", "leaves volume data unused; its files stay"),
        (
            "web volume=data",
            "web volume=data-new",
            "mounts volume data-new instead of volume data at /data; no file is copied",
        ),
        (
            "web volume=blobs-own",
            "web volume=blobs-other",
            "keeps its blobs in volume blobs-other; those in volume s_web-blobs are not copied",
        ),
        ("web volume=blobs-shared", "renamed volume=blobs-shared", ""),
        (&route(r#","maintenance":true"#), &route(""), "ends the maintenance of route a.test"),
        (&route(""), &route(r#","maintenance":true"#), ""),
        (&route(""), &route(r#","tls":"off""#), "turns off the `tls` of route a.test"),
        (
            &server("new.test:7000"),
            &server("old.test:7000"),
            "replaces new.test:7000 with old.test:7000 as the address of its external server",
        ),
        (&server("db.test:7000"), &server("db.test:7000,db.test:7001"), ""),
        (&server("db.test:7000"), "web", "stops using the external server at db.test:7000"),
    ] {
        assert_eq!(listed(&mut deployed(&[before]), &[after], Prune::Remove), expected, "{after}");
    }
}

#[test]
fn a_change_that_may_follow_from_the_clients_shell_or_directory_is_a_danger() {
    let bind = |source: &str, read_only| {
        let mut request = request(&["web"], Prune::Keep);
        let (kind, target) = (MountKind::Bind { source: source.to_owned() }, "/data".to_owned());
        request.services[0].task.component.mounts.push(skep_api::Mount { kind, target, read_only });
        request
    };
    let service = |text| request(&[text], Prune::Remove);
    for (before, after, is_danger) in [
        (service("web env=URL=db"), service("web env=URL="), true),
        (service("web env=URL=db"), service("web env=URL"), true),
        (service("web env=TOKEN=a"), service("web"), false),
        (bind("/a/data", false), bind("/b/data", false), true),
        (bind("/a/data", true), bind("/b/data", true), false),
        (bind("/a/data", false), bind("/a/other", false), false),
        (service("web volume=blobs-own"), service("app volume=blobs-own"), true),
    ] {
        let mut swarm = cluster("node n1");
        let admitted = admit_stack(&swarm.view(), before, &mut swarm.ids);
        swarm.write(admitted.unwrap().0);
        let (changes, _) = admit_stack(&swarm.view(), after.clone(), &mut swarm.ids).unwrap();
        let Warnings { notes, dangers } =
            losses(&swarm.view(), &changes, Occasion::Deploy(&after), None);
        assert_eq!(
            (dangers.len(), notes.len()),
            if is_danger { (1, 0) } else { (0, 1) },
            "{after:?}"
        );
    }
}

#[test]
fn a_rollback_and_a_restore_list_what_the_earlier_version_lacks() {
    let route = |keys: &str| format!(r#"web label=skep.routes:[{{"host":"a.test"{keys}}}]"#);
    let server = |at: &str| format!("web image=external.invalid/redis label=skep.external:{at}");
    for (earlier, present, expected) in [
        ("web volume=data-unsaved", "web volume=data", "ends the backups"),
        ("web", "web volume=data", "removes the mount of volume data"),
        ("web volume=blobs-own", "web volume=blobs-other", "those in volume blobs-other are not"),
        (&route(r#","tls":"off""#), &route(""), "turns off the `tls`"),
        (&server("old.test:7000"), &server("new.test:7000"), "replaces new.test:7000 with old"),
    ] {
        let mut swarm = deployed(&[earlier]);
        let deploy = admit_stack(&swarm.view(), request(&[present], Prune::Keep), &mut swarm.ids);
        swarm.write(deploy.unwrap().0);
        swarm.run("run\nwait 30\nrun");
        let (view, data) = (swarm.view(), RestoredData::default());
        let web = view.service_named("s_web").unwrap();
        let back = admit_update_service(&view, web.id, web.meta.version, ServiceWrite::Rollback);
        let plan = plan_removals(&view, request(&[earlier], Prune::Keep), &data, &mut swarm.ids);
        for said in [removal_warnings(&view, &back.unwrap()), plan] {
            assert!(said.concat().contains(expected), "{present}: {said:?}");
        }
    }
}

#[test]
fn a_volume_at_another_target_is_lost_at_the_old_one() {
    let view = deployed(&["web volume=data volume=more"]).view();
    let said = |targets: [&str; 2]| {
        let mut next = view.service_named("s_web").unwrap().clone();
        let mut spec = skep_api::ServiceSpec::clone(&next.spec);
        for (mount, target) in spec.task.component.mounts.iter_mut().zip(targets) {
            target.clone_into(&mut mount.target);
        }
        next.spec = spec.into();
        let mut lost = Warnings::default();
        data::mounts(
            &view,
            view.service(next.id).unwrap(),
            Some(&next),
            Occasion::Update,
            &mut lost,
        );
        Note::texts(lost.notes)
    };
    assert_eq!(said(["/data/", "/more"]), [""; 0]);
    assert_eq!(
        said(["/srv", "/more"]),
        ["removes the mount of volume data at /data; its files stay"]
    );
    assert_eq!(
        said(["/more", "/data"]),
        [
            "mounts volume more instead of volume data at /data; no file is copied",
            "mounts volume data instead of volume more at /more; no file is copied"
        ]
    );
}

#[test]
fn a_renamed_service_starts_without_its_blobs_whether_or_not_the_old_one_stays() {
    let mut swarm = deployed(&["web volume=blobs-own"]);
    let expected = "leaves its blobs in volume s_web-blobs, and starts s_app without them";
    for prune in [Prune::Remove, Prune::Keep] {
        assert_eq!(listed(&mut swarm, &["app volume=blobs-own"], prune), expected);
    }
    let both = ["web volume=blobs-own", "app volume=blobs-own"];
    assert_eq!(listed(&mut swarm, &both, Prune::Keep), "");
}

#[test]
fn only_a_task_that_has_written_and_will_end_loses_its_layer() {
    let mut swarm = deployed(&["web replicas=2"]);
    assert_eq!(listed(&mut swarm, &["web replicas=2 image=web:2"], Prune::Keep), "");
    let task = swarm.find("s_web.2");
    let faults = NodeFaults { written_layers: [task.id].into(), ..Default::default() };
    swarm.apply(Vec::from_iter(faults.admit(&swarm.view(), task.node.unwrap()).unwrap()));
    for (after, is_lost) in [
        ("web replicas=2 image=web:2", true),
        ("web replicas=0", true),
        ("other", true),
        ("web replicas=2", false),
        ("web replicas=3 label=note:x", false),
    ] {
        let said = listed(&mut swarm, &[after], Prune::Remove);
        assert_eq!(
            said.starts_with("deletes the files that s_web.2 wrote"),
            is_lost,
            "{after}: {said}"
        );
        assert_eq!(said.is_empty(), !is_lost, "{after}: {said}");
    }
    let said = listed(&mut swarm, &["web replicas=1"], Prune::Keep);
    assert!(said.starts_with("may delete the files that s_web.2 wrote"), "{said}");
    let view = swarm.view();
    let unchanged = Change::Update(Object::Service(view.service(task.service).unwrap().clone()));
    assert_eq!(losses(&view, &[unchanged], Occasion::Restore, None).notes.len(), 1);
}

/// `web` starts on `b`. The lines of `before` run until `a` is held, and those of `since` later.
fn with_held_node(web: &str, before: &str, since: &str) -> Cluster {
    let [before, since] = [before, since].map(|lines| lines.replace("; ", "\nrun\n"));
    cluster(&format!(
        "node b\nnet n\nnet other\nsvc web {web}\nrun\nnode a\nrun\n{before}\nrun\nwait 30\n\
         node a old unknown\nrun\nwait 30\n{since}\nrun\nwait 30\nrun"
    ))
}

/// What a write of `web` breaks, and where. `change` has its new settings, or is `rollback` or `rm`.
fn broken(swarm: &Cluster, change: &str, scope: Option<&str>) -> String {
    let view = swarm.view();
    let web = view.service_named("web").unwrap();
    let update = |write| admit_update_service(&view, web.id, web.meta.version, write);
    let changes = match change {
        "rm" => crate::admit_remove_service(&view, web.id),
        "rollback" => update(ServiceWrite::Rollback),
        _ => {
            let mut spec = skep_api::ServiceSpec::clone(&web.spec);
            crate::tests::set_all(&mut spec, &Vec::from_iter(change.split(' ')));
            update(ServiceWrite::Spec(Box::new(spec)))
        }
    };
    let lines = losses(&view, &changes.unwrap(), Occasion::Update, scope).notes.join("\n");
    lines.replace("service web: this change breaks ", "")
}

#[test]
fn a_change_lists_what_it_breaks_on_a_held_node() {
    const NEW: &str = "image=web:2";
    const PORT: &str = "port=81:8080";
    const CALLER: &str = "svc app net=n constraint=node.hostname==a";
    const ALL: &str = "port=81:8080 net=n label=skep.routes:a.test";
    for (web, before, since, change, expected) in [
        (PORT, "", "", NEW, "port 81/tcp"),
        (PORT, "", "node a ready", NEW, "port 81/tcp"),
        (PORT, "", "", "force=1", "port 81/tcp"),
        (PORT, "", "", "replicas=0", "port 81/tcp"),
        (PORT, "node a pause; update web image=web:0; wait 30", "", "rollback", "port 81/tcp"),
        ("label=skep.routes:a.test", "", "", NEW, "route a.test"),
        ("net=n", CALLER, "", NEW, "calls to it by name"),
        (ALL, CALLER, "", NEW, "port 81/tcp, route a.test and calls to it by name"),
        // No task ends, or one that the node knows stays.
        (PORT, "", "", "label=note:x", ""),
        (PORT, "", "", "replicas=2", ""),
        ("port=81:8080 replicas=2", "", "", "replicas=1", ""),
        (PORT, "update web replicas=2", "", NEW, ""),
        ("port=81:8080 mode=global", "", "", NEW, ""),
        (PORT, "", "node b old unknown", NEW, ""),
        // The node does not use the service.
        ("net=n", "", "", NEW, ""),
        ("net=other", CALLER, "", NEW, ""),
        ("net=n label=skep.traffic:local", CALLER, "", NEW, ""),
        ("host-port=81:8080", "", "", NEW, ""),
        (PORT, "node a lowest-port=1024", "", NEW, ""),
        // It has lost the service already, or every node does.
        (PORT, "", "update web force=1", NEW, ""),
        (PORT, "", "", "no-port=yes image=web:2", ""),
        ("net=n", CALLER, "", "no-net=yes", ""),
        (ALL, CALLER, "", "rm", ""),
        (PORT, "", "node a upgraded ready", NEW, ""),
    ] {
        let rest = " on the held node a, which cannot reach new tasks; upgrade it first";
        let expected = if expected.is_empty() { String::new() } else { [expected, rest].concat() };
        let said = broken(&with_held_node(web, before, since), change, None);
        assert_eq!(said, expected, "{web}: {before}: {since}: {change}");
    }
}

#[test]
fn many_held_nodes_are_counted() {
    let others = ["c", "d", "e", "f"].map(|host| format!("node {host} old unknown")).join("; ");
    assert_eq!(
        broken(&with_held_node("port=81:8080", &others, ""), "image=web:2", None),
        "port 81/tcp on the held nodes a, c, d and 2 more, which cannot reach new tasks; upgrade \
         them first"
    );
}

#[test]
fn a_limited_caller_does_not_learn_where_other_tasks_run() {
    let swarm = with_held_node("net=n", "svc app net=n constraint=node.hostname==a", "");
    assert_ne!(broken(&swarm, "image=web:2", None), "");
    assert_eq!(broken(&swarm, "image=web:2", Some("shop")), "");
}
