//! Steps of the calendar. Swarm time starts at 08:16:40 UTC.

use std::collections::BTreeSet;

use skep_api::{
    AccessSpec, CertificateSource, Digest, Id, Record, Role, RouteCertificate, Schedule,
    ScheduleStatus, TaskState,
};

use super::step::STEPS_MAX;
use super::*;
use crate::state::Expired;
use crate::tests::{Cluster, authority, cluster, service_spec};
use crate::write::certificates;
use crate::{
    Change, Object, ReadmissionApproval, Store, TenantRequest, admit_create_access,
    admit_create_service, admit_put_tenants,
};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

fn swarm() -> Cluster {
    cluster("wait 1800000000\nnode n1")
}

fn plus(time: Time, seconds: i64) -> Time {
    shift(time, seconds * 1_000_000_000)
}

fn date(swarm: &Cluster) -> Time {
    swarm.view().date(swarm.now)
}

fn move_calendar(swarm: &mut Cluster, seconds: i64, clock: SwarmClock) {
    let to = plus(date(swarm), seconds);
    swarm.apply(follow(&swarm.view(), swarm.now, to, clock));
    assert!(Skew::between(date(swarm), to).size() < Duration::from_millis(1));
    swarm.run("run");
}

/// The clock of a running leader is set.
fn step(swarm: &mut Cluster, seconds: i64) {
    move_calendar(swarm, seconds, SwarmClock::Current);
}

/// The only manager starts with a clock that is this far from the last entry's date.
fn boot(swarm: &mut Cluster, seconds: i64) {
    swarm.run("lead");
    move_calendar(swarm, seconds, SwarmClock::Resumed);
}

fn wait(swarm: &mut Cluster, seconds: i64) {
    swarm.run(&format!("wait {seconds}\nrun"));
}

fn accept(swarm: &mut Cluster) -> String {
    let accepted = admit_accept_time(&swarm.view(), swarm.now).unwrap();
    swarm.apply(accepted.changes);
    swarm.run("run");
    [accepted.credentials, accepted.tenants].concat().join(" ")
}

fn token(swarm: &mut Cluster, name: &str, lifetime: i64) {
    let changes = admit_token(swarm, name, lifetime);
    swarm.apply(changes);
}

fn admit_token(swarm: &mut Cluster, name: &str, lifetime: i64) -> Vec<Change> {
    let spec = AccessSpec {
        name: name.to_owned(),
        role: Role::Viewer,
        stack: None,
        templates: Vec::new(),
        proof: Digest([name.as_bytes()[0]; 32]),
        expires_at: Some(plus(date(swarm), lifetime)),
    };
    admit_create_access(&swarm.view(), spec, swarm.now, &mut swarm.ids).unwrap().changes
}

fn valid_tokens(swarm: &Cluster) -> String {
    let view = swarm.view();
    let valid = view.accesses().filter(|access| !view.has_expired(access, swarm.now));
    let names: BTreeSet<_> = valid.map(|access| access.spec.name.as_str()).collect();
    Vec::from_iter(names).join(" ")
}

fn tenant(swarm: &mut Cluster, name: &str, expires: &str, suspended: Option<bool>) {
    let settings = [("expires".to_owned(), expires.to_owned())].into();
    let request = TenantRequest { name: name.to_owned(), settings, proof: None, suspended };
    let admitted = admit_put_tenants(&swarm.view(), &[request], swarm.now, &mut swarm.ids);
    swarm.apply(admitted.unwrap().0);
}

/// A swarm with a job whose first run is due in 200 s, if `cron` is every ten minutes.
fn with_job(cron: &str) -> Cluster {
    let mut swarm = swarm();
    let mut spec = service_spec("job", &["mode=job:1/1"]);
    let schedule = format!(r#"{{"cron": "{cron}", "overlap": "replace"}}"#);
    spec.labels.insert(Schedule::LABEL.to_owned(), schedule);
    let admitted = admit_create_service(&swarm.view(), spec, &mut swarm.ids);
    swarm.apply(admitted.unwrap().changes);
    swarm.run("run");
    swarm
}

fn schedule(swarm: &Cluster) -> ScheduleStatus {
    swarm.view().all::<ScheduleStatus>().next().unwrap().1.clone()
}

/// How many runs have started, and the seconds until the leader wakes for the next.
fn runs(swarm: &Cluster) -> (u64, u64) {
    let wait = crate::wake_at(&swarm.view()).unwrap().0.since(swarm.now);
    (schedule(swarm).iteration, wait.as_secs_f64().round() as u64)
}

#[test]
fn a_step_moves_no_delay() {
    for seconds in [DAY, -DAY] {
        let mut swarm = swarm();
        swarm.run("svc web\nrun\nstate web.1 failed\ndecide");
        let before = crate::wake_at(&swarm.view());
        assert!(before.is_some(), "the restart is delayed");
        step(&mut swarm, seconds);
        assert_eq!(crate::wake_at(&swarm.view()), before);
    }
}

#[test]
fn a_schedule_follows_a_step_forward_with_one_run() {
    let mut swarm = with_job("*/10 * * * *");
    step(&mut swarm, 9 * HOUR);
    assert_eq!(runs(&swarm), (1, 200));
    wait(&mut swarm, 200);
    assert_eq!(runs(&swarm), (2, 600));
}

#[test]
fn a_step_back_repeats_no_run() {
    let mut swarm = with_job("*/10 * * * *");
    for seconds in [200].into_iter().chain([600; 11]) {
        wait(&mut swarm, seconds);
    }
    assert_eq!(runs(&swarm), (12, 600));
    step(&mut swarm, -6000);
    assert_eq!(runs(&swarm), (12, 6600), "also those that the status no longer lists");
    step(&mut swarm, 6000);
    assert_eq!(runs(&swarm), (12, 600));
}

#[test]
fn a_large_step_back_is_a_correction_and_undoing_it_starts_no_run() {
    let mut swarm = with_job("0 * * * *");
    for seconds in [2600].into_iter().chain([HOUR; 11]) {
        wait(&mut swarm, seconds);
    }
    step(&mut swarm, -10 * HOUR);
    assert_eq!(runs(&swarm), (12, 3600));
    step(&mut swarm, 10 * HOUR + 60);
    assert_eq!(runs(&swarm), (12, 3540));

    let mut swarm = with_job("*/10 * * * *");
    step(&mut swarm, -300 * DAY);
    step(&mut swarm, 300 * DAY + 10);
    assert_eq!(runs(&swarm), (0, 190));
}

#[test]
fn a_schedule_recovers_from_one_start_with_the_clock_ahead() {
    let mut swarm = with_job("*/10 * * * *");
    boot(&mut swarm, 200 * DAY);
    boot(&mut swarm, -200 * DAY);
    assert_eq!(runs(&swarm), (1, 800), "the first run has started early");
    wait(&mut swarm, 800);
    assert_eq!(runs(&swarm), (2, 600));
}

#[test]
fn a_swarm_whose_time_an_earlier_release_moved_ahead_recovers() {
    let mut swarm = with_job("*/10 * * * *");
    token(&mut swarm, "old", 30 * DAY);
    let created_at = swarm.view().time();
    // Nothing recorded this jump, nor the dates that the schedule has followed.
    wait(&mut swarm, 200 * DAY);
    let create = admit_token(&mut swarm, "new", HOUR).pop();
    swarm.apply(Vec::from_iter(create));
    let mut status = schedule(&swarm);
    status.followed.clear();
    let key = swarm.view().service_named("job").unwrap().id.to_string();
    swarm.apply(vec![swarm.view().put_record(&key, "", &status)]);
    let jumped_at = swarm.view().time();

    boot(&mut swarm, 60 - 200 * DAY);
    assert_eq!(runs(&swarm), (1, 740));
    assert_eq!(swarm.view().date_of_past(created_at), created_at);
    assert!(swarm.view().date_of_past(jumped_at) <= date(&swarm));
    assert!(swarm.view().calendar_warning(swarm.now).unwrap().contains("4799h59m0s ahead of"));
    assert_eq!(accept(&mut swarm), "old");
    assert_eq!(swarm.view().calendar_warning(swarm.now), None);
    wait(&mut swarm, HOUR);
    assert_eq!(valid_tokens(&swarm), "old", "the new one had an hour");
}

#[test]
fn a_step_back_revives_no_credential_until_it_is_accepted() {
    let mut swarm = swarm();
    token(&mut swarm, "minute", 60);
    token(&mut swarm, "hour", HOUR);
    token(&mut swarm, "year", 365 * DAY);
    wait(&mut swarm, 61);
    step(&mut swarm, 9 * HOUR);
    assert_eq!(valid_tokens(&swarm), "year");
    step(&mut swarm, -10 * HOUR);
    token(&mut swarm, "fresh", 600);
    assert_eq!(valid_tokens(&swarm), "fresh year");
    assert_eq!(accept(&mut swarm), "hour", "the minute has elapsed whatever the date");
    assert_eq!(valid_tokens(&swarm), "fresh hour year");
    wait(&mut swarm, HOUR);
    assert_eq!(valid_tokens(&swarm), "year", "a step back extends no lifetime");
}

#[test]
fn an_expiry_is_written_down_so_that_it_survives_a_restart_with_an_earlier_clock() {
    let mut swarm = swarm();
    token(&mut swarm, "hour", HOUR);
    let approval = ReadmissionApproval::new(plus(date(&swarm), HOUR).as_nanos(), None);
    swarm.apply(vec![swarm.view().put_record("node", "", &approval)]);
    assert_eq!(crate::wake_at(&swarm.view()).unwrap().1, "a credential expires");
    wait(&mut swarm, HOUR + 1);
    assert_eq!(crate::wake_at(&swarm.view()), None);
    let view = Store::restore(swarm.view().snapshot()).unwrap().view();
    assert!(view.accesses().all(|access| view.has_expired(access, Time::ZERO)));
    assert_eq!(view.approval_expiry("node"), None);
}

#[test]
fn accepting_resumes_only_the_tenants_that_a_wrong_date_suspended() {
    let mut swarm = swarm();
    step(&mut swarm, -9 * HOUR);
    tenant(&mut swarm, "early", "30d", None);
    tenant(&mut swarm, "banned", "30d", Some(true));
    tenant(&mut swarm, "over", "1h", None);
    let active = |swarm: &Cluster| {
        let view = swarm.view();
        Vec::from_iter(view.tenants().filter(|of| !of.suspended).map(|of| of.name.clone()))
    };
    step(&mut swarm, 9 * HOUR);
    assert_eq!(active(&swarm), ["early"]);
    boot(&mut swarm, 200 * DAY);
    boot(&mut swarm, -200 * DAY);
    assert!(active(&swarm).is_empty());
    assert_eq!(accept(&mut swarm), "early");
    assert_eq!(active(&swarm), ["early"]);
}

#[test]
fn no_step_deletes_a_credential_a_task_or_a_removed_nodes_entry() {
    for clock in [SwarmClock::Current, SwarmClock::Resumed] {
        let mut swarm = swarm();
        swarm.apply(vec![Change::Create(Object::Authority(authority()))]);
        swarm.run("svc web\nrun\nnode n1 down\nnode a down\nnode b down\nrm node a\nrun");
        token(&mut swarm, "old", 30 * DAY);
        move_calendar(&mut swarm, 200 * DAY, clock);
        wait(&mut swarm, 2 * HOUR);
        token(&mut swarm, "new", HOUR);
        swarm.run("rm node b");
        let view = swarm.view();
        assert_eq!(view.accesses().count(), 2);
        assert_eq!(view.authority().unwrap().removed.len(), 2);
        let is_running = |swarm: &Cluster| {
            swarm.view().tasks().any(|task| task.status.state == TaskState::Running)
        };
        assert!(is_running(&swarm), "its node has been down for two hours");
        wait(&mut swarm, 22 * HOUR + 1);
        assert!(!is_running(&swarm), "it is orphaned after a day");
    }
}

#[test]
fn the_cutoff_for_deletions_needs_both_kinds_of_time_and_no_doubt() {
    let day = Duration::from_secs(DAY.unsigned_abs());
    let age = |swarm: &Cluster| {
        let cutoff = swarm.view().deletion_cutoff(swarm.now, day)?;
        Some((date(swarm).since(cutoff).as_secs_f64() / 3600.0).round() as i64)
    };
    let mut swarm = swarm();
    assert_eq!(age(&swarm), Some(24));
    boot(&mut swarm, 100 * HOUR);
    assert_eq!(age(&swarm), Some(124), "time without managers has not elapsed");
    wait(&mut swarm, 25 * HOUR);
    step(&mut swarm, 50 * HOUR);
    assert_eq!(age(&swarm), None);
    wait(&mut swarm, 2 * HOUR);
    assert_eq!(age(&swarm), Some(74));
    wait(&mut swarm, 23 * HOUR);
    assert_eq!(age(&swarm), Some(24));

    step(&mut swarm, -500 * HOUR);
    wait(&mut swarm, 2 * HOUR);
    assert_eq!(age(&swarm), None, "it is behind a date that it has shown");
    step(&mut swarm, 500 * HOUR);
    wait(&mut swarm, 2 * HOUR);
    assert_eq!(age(&swarm), Some(504), "what was written meanwhile looks older than it is");
}

#[test]
fn local_certificates_follow_the_calendar() {
    let mut swarm = swarm();
    swarm.run("svc web label=skep.routes:a.test");
    let signs = |swarm: &mut Cluster| {
        let now = swarm.now.since(Time::ZERO).as_secs();
        let view = swarm.view();
        let plan = certificates::plan(&view, now, &BTreeSet::new(), &|_, _| panic!("no secret"));
        for host in &plan.sign {
            let mut new = RouteCertificate::default();
            new.host.clone_from(host);
            new.source = CertificateSource::Local;
            new.not_before = certificates::date(&view, now) - 3600;
            new.not_after = new.not_before + 90 * DAY.unsigned_abs();
            swarm.apply(certificates::install(&view, &new, now));
        }
        !plan.sign.is_empty()
    };
    assert!(signs(&mut swarm));
    for (seconds, expected) in [(DAY, false), (200 * DAY, true), (-600, false), (-DAY, true)] {
        let inputs = certificates::inputs(&swarm.view());
        step(&mut swarm, seconds);
        assert_ne!(certificates::inputs(&swarm.view()), inputs);
        assert_eq!([signs(&mut swarm), signs(&mut swarm)], [expected, false], "{seconds}");
    }
}

#[test]
fn stored_times_are_shown_as_dates_in_their_order() {
    let mut swarm = swarm();
    let start = swarm.now;
    let mut times = Vec::new();
    for (seconds, clock) in [
        (DAY, SwarmClock::Current),
        (200 * DAY, SwarmClock::Resumed),
        (-200 * DAY, SwarmClock::Resumed),
    ] {
        times.push(plus(swarm.now, 30));
        wait(&mut swarm, 60);
        move_calendar(&mut swarm, seconds, clock);
    }
    let view = swarm.view().of_stack("shop");
    let shown = times.iter().map(|time| view.date_of_past(*time).since(start).as_secs_f64());
    assert_eq!(Vec::from_iter(shown.map(|secs| secs.round() as i64)), [30, DAY + 90, DAY + 150]);
}

#[test]
fn the_history_is_bounded_and_forgets_no_skip() {
    let mut swarm = swarm();
    let start = swarm.now;
    for _ in 0..2 * STEPS_MAX {
        swarm.run("wait 60");
        boot(&mut swarm, DAY);
    }
    let view = swarm.view();
    assert_eq!(view.calendar().steps.len(), STEPS_MAX);
    assert_eq!(view.calendar_warning(swarm.now), None, "restarts are normal");
    assert!(view.deadline(start, Duration::from_secs(6 * 3600)) > swarm.now);
    assert!(view.deadline(start, Duration::from_secs(4 * 3600)) < swarm.now);
}

#[test]
fn workers_that_did_not_follow_a_step_dispute_the_calendar() {
    for (stepped, workers, is_disputed) in [
        (DAY, &[-DAY, -DAY][..], true),
        (-DAY, &[DAY, DAY, 0, DAY], true),
        (DAY, &[-DAY], false),
        (DAY, &[-DAY, -DAY, 0], false),
        (DAY, &[-DAY, -2 * DAY], false),
        (0, &[-DAY, -DAY], false),
    ] {
        let mut swarm = swarm();
        swarm.run("node n1 seated");
        step(&mut swarm, stepped);
        for (number, seconds) in workers.iter().enumerate() {
            swarm.run(&format!("node w{number}"));
            let mut node = swarm.view().find_node(&format!("w{number}")).unwrap().clone();
            node.status.clock = Skew::from_nanos_ahead(seconds * 1_000_000_000);
            swarm.apply(vec![Change::Update(Object::Node(node))]);
        }
        let expected = is_disputed.then_some(Skew::from_nanos_ahead(stepped * 1_000_000_000));
        assert_eq!(disputed_by_workers(&swarm.view()), expected, "{stepped} {workers:?}");
    }
}

#[test]
fn the_records_keep_their_format() {
    fn check<T: Record>(json: &str) {
        let value: T = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), json);
    }
    check::<Calendar>(
        r#"{"steps":[{"at":9,"offset_ns":-4,"skipped_ns":2}],"stepped_at":9,"set_back_from":8,"latest":8}"#,
    );
    let id = Id::<skep_api::Access>::from_u128(1);
    check::<Expired>(&format!(r#"{{"credentials":["{id}"],"tenants":["ann"]}}"#));
    check::<ScheduleStatus>(
        r#"{"cron":"@daily","timezone":"UTC","next":9,"queued":null,"iteration":2,"runs":[],"followed":[[1,3]]}"#,
    );
    assert_eq!([Calendar::KIND, Expired::KIND], ["calendar", "expired"]);
}
