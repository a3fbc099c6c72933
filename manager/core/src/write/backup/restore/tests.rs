use skep_api::ServiceSpec;

use super::*;
use crate::state::Orphans;
use crate::tests::{Cluster, cluster, service_spec};
use crate::{StackRequest, admit_stack};

const WAITS: &str = "label=skep.depends_on:migrate:completed_successfully";

fn request(services: Vec<ServiceSpec>) -> StackRequest {
    StackRequest { stack: "shop".to_owned(), services, ..StackRequest::default() }
}

/// Each line has a service's name and settings.
fn deploy(swarm: &mut Cluster, file: &str) {
    let lines = file.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let specs = lines.map(|words| service_spec(words[0], &words[1..])).collect();
    let (changes, _) = admit_stack(&swarm.view(), request(specs), &mut swarm.ids).unwrap();
    swarm.write(changes);
    swarm.run("run");
}

fn shop(file: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    deploy(&mut swarm, file);
    swarm
}

fn back_up(swarm: &Cluster) -> (StackRequest, RestoredData) {
    let view = swarm.view();
    let specs = view.services().map(|it| saved_spec(&view, it)).collect();
    (request(specs), RestoredData { runs: Runs::of(&view, "shop"), ..RestoredData::default() })
}

fn begin(swarm: &mut Cluster, abandon: &[&str]) -> Result<u64> {
    let abandon = abandon.iter().map(|it| (*it).to_owned()).collect();
    let order = Order { replaces_data: true, abandon, ..Order::default() };
    let (changes, attempt) = admit_begin(&swarm.view(), "shop", order)?;
    swarm.write(changes);
    Ok(attempt)
}

fn restore(swarm: &mut Cluster, (request, data): (StackRequest, RestoredData)) {
    let attempt = begin(swarm, &[]).unwrap();
    swarm.run("run");
    assert_eq!(running(swarm), "");
    swarm.write(admit_saved(&swarm.view(), "shop", attempt, None).unwrap());
    let finished = admit_finish(&swarm.view(), request, (attempt, &data), &mut swarm.ids);
    swarm.write(finished.unwrap().0);
    swarm.run("run");
    assert_eq!(swarm.view().get::<StackRestore>("shop"), None);
}

/// The images of the running tasks.
fn running(swarm: &Cluster) -> String {
    let view = swarm.view();
    let tasks = view.tasks().filter(|task| task.status.state == TaskState::Running);
    let mut all = Vec::from_iter(tasks.map(|it| &*view.spec_of(it).unwrap().task.component.image));
    all.sort_unstable();
    all.join(" ")
}

fn release(mode: &str, number: u32) -> String {
    format!(
        "migrate {mode} restart=none volume=db image=m:{number}\nweb image=web:{number} {WAITS}"
    )
}

#[test]
fn a_migration_of_that_time_does_not_run_and_a_later_one_runs_with_the_next_deploy() {
    for (mode, slot) in
        [("", "1"), ("mode=job:1/1", "0"), ("mode=global", "n1"), ("mode=global-job", "n1")]
    {
        let complete = format!("state migrate.{slot} complete\nrun\nwait 60\nrun");
        let mut swarm = shop(&release(mode, 1));
        swarm.run(&complete);
        let backup = back_up(&swarm);
        for _ in 0..2 {
            deploy(&mut swarm, &release(mode, 2));
            assert_eq!(running(&swarm), "m:2 web:1", "{mode}");
            swarm.run(&complete);
            assert_eq!(running(&swarm), "web:2", "{mode}");
            restore(&mut swarm, backup.clone());
            assert_eq!(running(&swarm), "web:1", "{mode}");
        }
    }
}

#[test]
fn a_migration_runs_only_if_the_restored_data_may_lack_it() {
    for (state, volume_secs, keeps_data, expected) in [
        ("complete", 2000, false, "web:1"),
        ("complete", 1, false, "m:1"),
        ("running", 2000, false, "m:1"),
        ("running", 2000, true, "web:1"),
        ("failed", 2000, false, "web:1"),
    ] {
        let mut swarm = shop(&release("", 1));
        swarm.run(&format!("state migrate.1 {state}\nrun"));
        let (request, mut data) = back_up(&swarm);
        let node = swarm.slot("n1").node().unwrap();
        data.volumes.push(("db".to_owned(), node, Time::from_secs(volume_secs)));
        data.keeps_data = keeps_data;
        restore(&mut swarm, (request, data));
        assert_eq!(running(&swarm), expected, "{state} {volume_secs} {keeps_data}");
    }
}

#[test]
fn a_time_during_a_migration_gives_the_code_that_was_serving() {
    let mut swarm = shop(&release("", 1));
    swarm.run("state migrate.1 complete\nrun\nwait 60\nrun");
    deploy(&mut swarm, &release("", 2));
    let backup = back_up(&swarm);
    restore(&mut swarm, backup);
    assert_eq!(running(&swarm), "web:1");
    deploy(&mut swarm, &release("", 2));
    assert_eq!(running(&swarm), "m:2 web:1");
}

#[test]
fn the_restored_code_starts_without_stages_later_services_or_an_unproven_version() {
    let web = |number| format!("web replicas=2 label=skep.rollout:1 image=web:{number}");
    let mut swarm = shop(&format!("{}\nother image=other:1", web(1)));
    deploy(&mut swarm, &web(2));
    assert_eq!(running(&swarm), "other:1 web:1 web:2");
    let backup = back_up(&swarm);
    swarm.run("rm other");
    deploy(&mut swarm, &format!("{}\nother mode=global\nadded", web(3)));
    restore(&mut swarm, backup);
    assert_eq!(running(&swarm), "other:1 web:1 web:1");
    assert!(swarm.view().services().all(|it| it.previous.is_none() && it.update_status.is_none()));
}

#[test]
fn a_later_attempt_keeps_the_first_undo_and_excludes_other_writers() {
    let mut swarm = shop("web");
    let mut attempts = Vec::new();
    for secs in [1, 2] {
        let (attempt, undo) = (begin(&mut swarm, &[]).unwrap(), Some(Time::from_secs(secs)));
        admit_saved(&swarm.view(), "shop", attempt, undo).unwrap_err();
        swarm.run("lead\nrun");
        swarm.write(admit_saved(&swarm.view(), "shop", attempt, undo).unwrap());
        attempts.push(attempt);
    }
    let view = swarm.view();
    let undo = |attempt| StackRestore::of_attempt(&view, "shop", attempt).map(|it| it.undo).ok();
    assert_eq!([undo(attempts[0]), undo(attempts[1])], [None, Some(Some(Time::from_secs(1)))]);
    admit_cancel(&view, "shop", attempts[1]).unwrap_err();
    let other = request(vec![service_spec("web", &["image=web:2"])]);
    check_writes(&view, &admit_stack(&view, other, &mut swarm.ids).unwrap().0).unwrap_err();
}

#[test]
fn a_cancelled_restore_starts_the_present_code_whatever_its_restart_policy() {
    let mut swarm = shop("web restart=none\neach mode=global");
    let attempt = begin(&mut swarm, &[]).unwrap();
    swarm.run("run");
    swarm.write(admit_cancel(&swarm.view(), "shop", attempt).unwrap());
    swarm.run("run");
    assert_eq!(running(&swarm), "web:1 web:1");
}

#[test]
fn a_running_job_or_an_offline_node_prevents_a_restore() {
    let error = begin(&mut shop("seed mode=job:1/1"), &[]).unwrap_err();
    assert_eq!(error.message, "job seed is running");
    let mut swarm = shop("web");
    swarm.run("node n1 down\nrun");
    assert!(begin(&mut swarm, &[]).unwrap_err().message.contains("offline node n1"));
    begin(&mut swarm, &["n1"]).unwrap();
    swarm.run("run");
    assert!(swarm.view().get::<StackRestore>("shop").unwrap().is_stopped);
}

#[test]
fn a_node_may_run_its_tasks_however_long_it_has_been_down() {
    for (before, after) in [("decide", "node n1 ready"), ("rm web", "node n1 gone")] {
        let mut swarm = shop("web");
        swarm.run(&format!("history 0\nnode n1 down\ndecide\n{before}\nwait 90000\ndecide"));
        assert!(swarm.view().tasks().all(|task| task.node.is_none()), "{before}");
        let error = begin(&mut swarm, &[]).unwrap_err();
        assert_eq!(error.message, "service web may still run on the offline node n1");
        let view = swarm.view();
        let (_, record) = view.all::<Orphans>().next().unwrap();
        assert_eq!(serde_json::to_string(record).unwrap(), r#"{"stacks":{"shop":"web"}}"#);
        begin(&mut swarm, &["n1"]).unwrap();
        swarm.run(&format!("{after}\nrun"));
        begin(&mut swarm, &[]).unwrap();
        assert_eq!(swarm.view().all::<Orphans>().count(), 0);
    }
}

#[test]
fn the_stored_and_sent_forms_are_stable() {
    const RECORD: &str = r#"{"attempt":7,"order":{"to":"5m","at":1,"command":"skep","keeps_data":false,"replaces_data":true,"abandon":["n2"]},"tenant":"t1","is_stopped":true,"is_saved":true,"undo":2,"completed":{"migrate":["0000000000000000000000002"]}}"#;
    const RUNS: &str = r#"{"a":{"completed":{"migrated":{"0000000000000000000000002":1},"owed":[]}},"b":"migrating","c":"incomplete"}"#;
    let record: StackRestore = serde_json::from_str(RECORD).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), RECORD);
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Runs>(RUNS).unwrap()).unwrap(), RUNS);
}
