mod statuses;

use std::time::Duration;

use skep_api::{KeyText, RunState, ScheduleStatus, Tenant};

use super::*;
use crate::Change;
use crate::query::targets::resuming::admit_resuming_report;
use crate::state::{FailingCron, UndoneDeploy, one_line};
use crate::tests::{Cluster, cluster};

fn shown(swarm: &Cluster) -> Vec<String> {
    let problems = list(&swarm.view(), &[], swarm.now);
    problems
        .iter()
        .filter(|it| it.is_alerting())
        .map(|it| format!("{} {}", it.kind, it.object))
        .collect()
}

fn webhook(kind: WebhookType) -> Webhook {
    let url = KeyText("https://example.com/x".to_owned());
    Webhook::new("w1".to_owned(), kind, url, Duration::from_secs(60))
}

fn lost(nodes: std::ops::Range<u64>) -> Vec<Problem> {
    let problem = |n: u64| Problem::new("node-down", &n.to_string(), "n", "lost", Time::ZERO);
    nodes.map(problem).collect()
}

/// The second of each message in `seconds`, with its numbers of started and resolved problems.
fn messages(
    webhook: &mut Webhook,
    seconds: std::ops::Range<u64>,
    problems: impl Fn(u64) -> Vec<Problem>,
) -> Vec<(u64, usize, usize)> {
    let (view, mut sent) = (cluster("node n1").view(), Vec::new());
    let mut watch = Watch::new(Time::from_secs(seconds.start));
    for second in seconds {
        let now = Time::from_secs(second);
        watch.observe(&view, problems(second), now);
        if let Some(message) = watch.next_message(webhook, now) {
            sent.push((second, message.started.len(), message.resolved.len()));
            webhook.delivery.pending = Some(message);
            webhook.record(Ok(()), now);
        }
    }
    sent
}

#[test]
fn only_what_needs_a_person_is_a_problem() {
    let cases: [(&str, &[&str]); 12] = [
        ("svc web replicas=2\ndecide", &[]),
        ("svc web\ndecide\nwait 300", &["replicas-missing web"]),
        ("svc web\nrun\nupdate web image=web:2\ndecide", &[]),
        ("svc web constraint=node.labels.a==b\nrun", &["replicas-missing web"]),
        ("svc web\nrun\nstate web.1 failed \"boom\"\ndecide", &["replicas-missing web"]),
        ("svc web\ndecide\nstate web.1 rejected \"no image\"\ndecide", &["replicas-missing web"]),
        ("svc web restart=none\nrun\nstate web.1 complete\ndecide", &[]),
        ("svc web mode=global-job\ndecide\nstate web.n1 complete\ndecide", &[]),
        ("svc web mode=global-job\ndecide\nstate web.n1 failed \"boom\"", &["job-failed web"]),
        ("node n2\nsvc web mode=global\nrun\nnode n2 down\ndecide", &["node-down n2"]),
        ("node n2 drain\nnode n2 down", &[]),
        ("node n2 manager seated drain\nnode n2 down", &["node-down n2"]),
    ];
    for (script, expected) in cases {
        assert_eq!(shown(&cluster(&format!("node n1\n{script}"))), expected, "{script}");
    }
}

#[test]
fn a_finished_task_is_not_wanted() {
    let view =
        cluster("node n1\nsvc web replicas=2 restart=none\nrun\nstate web.1 complete").view();
    assert_eq!(replicas_wanted(&view, view.service_named("web").unwrap()), 1);
}

#[test]
fn a_crash_loop_lasts_while_its_task_runs_and_quotes_no_guest() {
    let mut swarm = cluster("node n1\nsvc web\nrun");
    for _ in 0..3 {
        assert!(shown(&swarm).is_empty());
        swarm.run("state web.1 failed \"hunter2\"\ndecide");
        let problems = list(&swarm.view(), &[], swarm.now);
        assert!(!problems[0].cause.contains("hunter2"), "{problems:?}");
        swarm.run("wait 60\nrun");
    }
    assert_eq!(shown(&swarm), ["replicas-missing web"]);
    swarm.run("wait 600");
    assert!(shown(&swarm).is_empty());
}

#[test]
fn a_slow_crash_loop_lasts_without_a_history_and_with_any_exit_code() {
    for end in ["failed \"boom\"", "complete"] {
        let mut swarm = cluster("node n1\nhistory 1\nsvc web\nrun");
        for round in 0..8 {
            swarm.run(&format!("state web.1 {end}\ndecide\nwait 510\nrun\nwait 90"));
            assert_eq!(shown(&swarm).len(), usize::from(round >= 2), "{end} {round}");
        }
    }
}

#[test]
fn an_old_task_gets_time_to_resume() {
    let mut swarm = cluster("node n1\nsvc web\nrun\nwait 9000");
    let view = swarm.view();
    let task = view.tasks().next().unwrap();
    let report = admit_resuming_report(&view, task.node.unwrap(), [task.id].into());
    swarm.apply(vec![report.unwrap()]);
    assert!(shown(&swarm).is_empty());
    swarm.run("wait 301");
    assert_eq!(shown(&swarm), ["replicas-missing web"]);
}

#[test]
fn a_node_that_is_off_has_no_conditions() {
    for (settings, count) in [("drain", 1), ("down", 1), ("drain down", 0)] {
        let view = cluster(&format!("node n1\nnode n1 {settings}")).view();
        let mut node = view.nodes().next().unwrap().clone();
        node.description.conditions = [NodeCondition::DiskFull].into();
        assert_eq!(nodes::problems(&view, &node, Time::ZERO).len(), count, "{settings}");
    }
}

#[test]
fn a_scheduled_job_fails_until_a_run_completes() {
    use RunState::{Complete, Failed, Replaced, Running, Skipped};
    let mut swarm = cluster("node n1\nsvc web mode=global-job");
    let id = swarm.view().service_named("web").unwrap().id.to_string();
    swarm.run("wait 4000");
    let cases: [(&[RunState], usize); 7] = [
        (&[Complete, Failed, Running], 1),
        (&[Failed, Complete, Skipped], 0),
        (&[Complete, Replaced, Replaced, Running], 0),
        (&[Complete, Replaced, Replaced, Replaced, Running], 1),
        (&[Complete, Running, Skipped, Skipped], 0),
        (&[Complete, Running, Skipped, Skipped, Skipped], 1),
        (&[[Failed].as_slice(), [Skipped; 20].as_slice()].concat(), 1),
    ];
    for (states, count) in cases {
        let mut status = ScheduleStatus::default();
        for state in states {
            status.add_run(Time::ZERO, *state, Time::ZERO);
        }
        swarm.apply(vec![swarm.view().put_record(&id, "", &status)]);
        assert_eq!(shown(&swarm).len(), count, "{states:?}");
    }
}

#[test]
fn a_scheduled_job_that_is_suspended_is_no_problem() {
    for (replicas, count) in [(1, 1), (0, 0)] {
        let mut swarm = cluster("node n1");
        let mut spec = crate::tests::service_spec("web", &[]);
        spec.mode =
            skep_api::Mode::ReplicatedJob { max_concurrent: 1, total_completions: replicas };
        let created = crate::admit_create_service(&swarm.view(), spec, &mut swarm.ids);
        swarm.apply(created.unwrap().changes);
        let id = swarm.view().service_named("web").unwrap().id.to_string();
        let mut status = ScheduleStatus::default();
        status.add_run(Time::ZERO, RunState::Failed, Time::ZERO);
        swarm.apply(vec![swarm.view().put_record(&id, "", &status)]);
        assert_eq!(shown(&swarm).len(), count);
    }
}

#[test]
fn a_backup_is_a_problem_when_it_fails_or_is_overdue() {
    let view = cluster("node n1").view();
    for (age, error, count) in [(5, "", 0), (6, "", 1), (0, "refused", 1)] {
        let (age, age_limit) = (Duration::from_secs(age), Duration::from_secs(5));
        let (name, error) = ("state".to_owned(), error.to_owned());
        let backup = BackupHealth { name, age, age_limit, error, ..BackupHealth::default() };
        let problems = list(&view, &[backup], Time::ZERO);
        assert_eq!(problems.len(), count);
        assert!(problems.iter().all(|it| !it.is_visible(&view, Some("shop"))));
    }
}

#[test]
fn the_error_of_a_volume_outside_any_stack_is_not_a_cause() {
    let (volume, error) = ("notes".to_owned(), "cannot back up \"/dismissal.txt\"".to_owned());
    let backup = BackupHealth { volume, error, ..BackupHealth::default() };
    let problems = list(&cluster("node n1").view(), &[backup], Time::ZERO);
    let causes = Vec::from_iter(problems.iter().map(|it| it.cause.as_str()));
    assert_eq!(causes, ["the backup fails; an administrator can see why"]);
}

#[test]
fn a_tenant_has_its_backup_problems_unless_it_is_suspended() {
    let mut swarm = cluster("node n1");
    let (stack, error) = ("ann".to_owned(), "hunter2".to_owned());
    let backups = [BackupHealth { stack, error, ..BackupHealth::default() }];
    for (suspended, count) in [(false, 1), (true, 0)] {
        let mut tenant = Tenant::new("1".to_owned(), "ann");
        tenant.suspended = suspended;
        swarm.apply(vec![swarm.view().put_record("ann", "ann", &tenant)]);
        let problems = list(&swarm.view(), &backups, swarm.now);
        assert_eq!(problems.len(), count);
        assert!(problems.iter().all(|it| it.is_of_tenant && !it.cause.contains("hunter2")));
    }
}

#[test]
fn a_closed_target_resolves_no_backup_problem() {
    let (mut swarm, mut hook) = (cluster("node n1"), webhook(WebhookType::Json));
    let damage = Problem::new("backup-failing", "data", "data", "", Time::ZERO);
    hook.delivery.announced.insert(damage.id.clone(), damage);
    swarm.apply(vec![hook.admit_create(&swarm.view(), "ops").unwrap()]);
    for is_closed in [false, true] {
        let target = BackupHealth { is_closed, ..BackupHealth::default() };
        assert_eq!(list(&swarm.view(), &[target], swarm.now).len(), usize::from(is_closed));
    }
}

#[test]
fn a_backup_problem_does_not_pass_to_a_later_tenant_of_the_same_name() {
    let (mut swarm, mut hook) = (cluster("node n1"), webhook(WebhookType::Json));
    let create =
        |view: View, id: &str| view.put_record("ann", "ann", &Tenant::new(id.into(), "ann"));
    swarm.apply(vec![create(swarm.view(), "1")]);
    swarm.run("wait 60");
    let failed = Problem::new("backup-failing", "ann_notes", "ann_notes", "", swarm.now);
    hook.delivery.announced.insert(failed.id.clone(), Problem { stack: "ann".into(), ..failed });
    swarm.apply(vec![hook.admit_create(&swarm.view(), "ops").unwrap()]);
    let closed = [BackupHealth { is_closed: true, ..BackupHealth::default() }];
    let visible = |view: View, now| {
        Vec::from_iter(list(&view, &closed, now).iter().map(|it| it.is_visible(&view, Some("ann"))))
    };
    assert_eq!(visible(swarm.view(), swarm.now), [true]);
    swarm.run("wait 60");
    swarm.apply(vec![create(swarm.view(), "2")]);
    assert_eq!(visible(swarm.view(), swarm.now), [false]);
}

#[test]
fn a_cause_has_only_the_first_clause_of_a_rejection() {
    for (error, cause) in [
        (
            "registry `r:5000` denies access to `app`: wrong password for `hunter2`",
            "registry `r:5000` denies access to `app`",
        ),
        ("cannot render `/url`: at <join hunter2>: wrong number of args", "cannot render `/url`"),
        ("it is refused; hint: credential helper `x` failed with hunter2", "it is refused"),
        ("No such image: web:1; hint: hunter2", "No such image: web:1"),
    ] {
        let kind = if cause == "No such image: web:1" { "no-image" } else { "" };
        let state = format!("state web.1 rejected \"{error}\" {kind}");
        let swarm = cluster(&format!("node n1\nsvc web\ndecide\n{state}\ndecide"));
        let problems = list(&swarm.view(), &[], swarm.now);
        assert!(problems[0].cause.ends_with(&format!("rejected: {cause}")), "{problems:?}");
    }
}

#[test]
fn nodes_come_first_and_tenants_last_in_places_of_their_own() {
    let job = |n: u64| {
        let problem = Problem::new("job-failed", &n.to_string(), "job", "", Time::ZERO);
        Problem { is_of_tenant: n < 300, ..problem }
    };
    let mut watch = Watch::new(Time::ZERO);
    let problems = (0..301).map(job).chain(lost(0..1)).collect();
    watch.observe(&cluster("node n1").view(), problems, Time::ZERO);
    for (has_tenants, counts) in [(false, (2, 2)), (true, (202, 302))] {
        let hook = Webhook { has_tenants, ..webhook(WebhookType::Slack) };
        let message = watch.next_message(&hook, Time::from_secs(60)).unwrap();
        assert_eq!((message.started.len(), message.open), counts);
        assert_eq!(message.started[0].id, "node-down/0");
        assert_eq!(message.started[1].id, "job-failed/300");
    }
}

#[test]
fn a_long_json_message_is_split() {
    let long = |it: Problem| Problem { cause: "x".repeat(300), ..it };
    let problems = |_: u64| lost(100..300).into_iter().map(long).collect();
    let sent = messages(&mut webhook(WebhookType::Json), 0..100, problems);
    assert_eq!(sent, [(60, 106, 0), (61, 94, 0)]);
}

#[test]
fn a_status_can_halve_a_message_or_pause_a_webhook() {
    use WebhookType::{Discord, Json, Ntfy, Slack};
    for (kind, status, expected) in [
        (Json, 413, (2, false)),
        (Json, 404, (4, false)),
        (Json, 410, (4, true)),
        (Json, 401, (4, false)),
        (Discord, 401, (4, true)),
        (Discord, 403, (4, true)),
        (Discord, 404, (4, true)),
        (Discord, 429, (4, false)),
        (Slack, 400, (4, true)),
        (Slack, 403, (4, true)),
        (Slack, 404, (4, true)),
        (Slack, 410, (4, true)),
        (Slack, 500, (4, false)),
        (Ntfy, 403, (4, true)),
        (Ntfy, 404, (4, false)),
    ] {
        let mut hook = webhook(kind);
        hook.delivery.pending = Some(Message { started: lost(0..4), ..Message::default() });
        let failure = Failure { reason: "refused".to_owned(), status, ..Failure::default() };
        hook.record(Err(failure), Time::ZERO);
        assert!(hook.problem("chat", Time::ZERO).unwrap().cause.ends_with("refused"));
        assert_eq!((hook.delivery.pending.unwrap().started.len(), hook.is_paused), expected);
    }
}

#[test]
fn a_failed_heartbeat_is_retried_soon_and_a_test_ends_its_problem() {
    let mut hook = webhook(WebhookType::Heartbeat);
    hook.record(Err(Failure { reason: "refused".to_owned(), ..Failure::default() }), Time::ZERO);
    assert_eq!(hook.heartbeat_interval(), Duration::from_secs(30));
    hook.record_test(Time::ZERO);
    assert_eq!((hook.problem("alive", Time::ZERO), hook.heartbeat_interval()), (None, hook.period));
}

#[test]
fn a_cause_is_one_bounded_line() {
    assert_eq!(one_line("a\nb\u{1b}\u{202e}c", 9), "a b  c");
    assert_eq!(one_line("ééé", 5), "éé...");
}

#[test]
fn brief_problems_and_brief_recoveries_are_not_sent() {
    let mut hook = webhook(WebhookType::Json);
    assert!(messages(&mut hook, 0..500, |at| lost(0..u64::from(at % 120 < 50))).is_empty());
    let looping = |at: u64| lost(0..u64::from(at % 60 < 50));
    assert_eq!(messages(&mut webhook(WebhookType::Json), 0..500, looping), [(60, 1, 0)]);
    let flapping = |at: u64| lost(0..u64::from(at < 100 || (150..200).contains(&at)));
    assert_eq!(messages(&mut hook, 0..500, flapping), [(60, 1, 0), (260, 0, 1)]);
}

#[test]
fn a_short_absence_does_not_undo_the_restart_of_a_short_delay() {
    let mut hook = webhook(WebhookType::Json);
    hook.period = Duration::from_secs(30);
    let blips = |at: u64| lost(0..u64::from(at < 3 || (43..46).contains(&at) || at >= 49));
    assert_eq!(messages(&mut hook, 0..100, blips), [(73, 1, 0)]);
}

#[test]
fn a_hundred_lost_devices_make_one_message() {
    let outage = |at: u64| lost(0..if at < 200 { (5 * at).min(100) } else { 0 });
    let sent = messages(&mut webhook(WebhookType::Slack), 0..500, outage);
    assert_eq!(sent, [(80, 100, 0), (260, 0, 100)]);
}

#[test]
fn a_new_leader_repeats_nothing_and_reports_the_end() {
    let mut hook = webhook(WebhookType::Json);
    assert_eq!(messages(&mut hook, 0..100, |_| lost(0..300)), [(60, 200, 0)]);
    let learnt_late = |at: u64| lost(0..if at < 110 { 0 } else { 300 });
    assert!(messages(&mut hook, 100..300, learnt_late).is_empty());
    assert_eq!(messages(&mut hook, 300..400, |_| Vec::new()), [(360, 0, 200)]);
}

#[test]
fn a_failing_webhook_backs_off_and_is_a_problem() {
    let (mut hook, now) = (webhook(WebhookType::Json), Time::ZERO);
    for (demanded, expected) in [(0, 1), (0, 5), (90, 90), (99_999, 3600)] {
        let retry_after = Duration::from_secs(demanded);
        hook.record(Err(Failure { reason: "refused".to_owned(), retry_after, status: 429 }), now);
        assert_eq!(hook.delivery.retry_at, Time::from_secs(expected));
    }
    let problem = hook.problem("chat", now).unwrap();
    assert!(messages(&mut hook, 0..200, |_| vec![problem.clone()]).is_empty());
    hook.record(Ok(()), now);
    assert_eq!(hook.problem("chat", now), None);
}

#[test]
fn a_restore_pauses_webhooks_until_they_are_resumed() {
    let (mut swarm, hook) = (cluster("node n1"), webhook(WebhookType::Heartbeat));
    assert!(hook.admit_create(&swarm.view(), "a/b").is_err());
    swarm.apply(vec![hook.admit_create(&swarm.view(), "alive").unwrap()]);
    assert!(hook.admit_create(&swarm.view(), "alive").is_err());
    swarm.apply(Webhook::pause_all(&swarm.view()));
    assert!(!hook.is_active(&swarm.view(), "alive"));
    assert_eq!(shown(&swarm), ["webhook-failing alive"]);
    swarm.apply(Webhook::admit_resume(&swarm.view(), "alive").unwrap());
    assert!(hook.is_active(&swarm.view(), "alive"));
}

#[test]
fn the_stored_format_is_pinned() {
    let problem = concat!(
        r#"{"id":"node-down/1","kind":"node-down","object":"n","stack":"","cause":"c","#,
        r#""command":"skep","since":1,"is_of_tenant":true}"#
    );
    let stored = concat!(
        r#"{"id":"w1","type":"json","url":"https://example.com/x","key":"a2V5","#,
        r#""period":{"secs":60,"nanos":0},"has_tenants":true,"is_paused":false,"#,
        r#""delivery":{"announced":{"node-down/1":P},"#,
        r#""pending":{"at":2,"started":[P],"resolved":[P],"open":1},"#,
        r#""retry_at":4,"failures":1,"failing_since":3,"error":"e"}}"#
    );
    let stored = stored.replace('P', problem);
    let hook: Webhook = serde_json::from_str(&stored).unwrap();
    assert_eq!(serde_json::to_string(&hook).unwrap(), stored);
    assert!(!format!("{hook:?}").contains("example.com"));
}

#[test]
fn the_records_of_failed_deploys_and_cron_runs_keep_their_stored_form() {
    let stored = include_str!("../../../../../tests/golden/level-8.problems.json").trim();
    let records: (UndoneDeploy, UndoneDeploy, FailingCron) = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&records).unwrap(), stored);
}
