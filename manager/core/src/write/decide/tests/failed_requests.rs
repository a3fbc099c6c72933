//! Updates and stages that fail on requests.

use skep_api::{LatestRequests, RequestOutcomes, Workload, WorkloadKind};

use crate::state::{NodeFaults, RequestFindings};
use crate::tests::{Cluster, cluster};
use crate::{
    Change, Object, Promotion, RequestTally, RolloutStatus, admit_promote_rollout, rollout_status,
};

const CANARY: &str = r#"{"count":1,"watch":"10s"}"#;

/// Four HTTP replicas in the first stage of an update.
struct Staged {
    swarm: Cluster,
    tally: RequestTally,
    /// What the next reports say.
    unanswered: u64,
}

impl Staged {
    fn new(stage: &str) -> Self {
        Self::with(&format!("label=skep.rollout:[{stage}]"))
    }

    fn with(settings: &str) -> Self {
        let mut swarm = cluster("node n1");
        swarm.run(&format!("svc web replicas=4 {settings}\nrun"));
        swarm.run("update web image=web:2\nrun");
        let mut web = swarm.view().service_named("web").unwrap().clone();
        web.workload = Some(Workload::new(WorkloadKind::Http, ""));
        swarm.apply(vec![Change::Update(Object::Service(web))]);
        Self { swarm, tally: RequestTally::default(), unanswered: 0 }
    }

    /// Reports the failed and total requests of a task during the roll-out, and before it.
    fn report(&mut self, task: &str, recent: (u64, u64), earlier: (u64, u64)) {
        self.report_with(task, [recent, earlier], LatestRequests::default());
    }

    fn report_with(&mut self, task: &str, counts: [(u64, u64); 2], latest: LatestRequests) {
        let task = self.swarm.find(task);
        let [mut all, earlier] = counts.map(|it| RequestOutcomes::new(it.0, it.1));
        all += earlier;
        let (view, latest) = (self.swarm.view(), (latest, self.unanswered));
        self.tally.report(&view, task.node.unwrap(), task.id, (all, earlier), latest);
        self.after(0);
    }

    fn after(&mut self, seconds: u64) -> RolloutStatus {
        self.swarm.run(&format!("wait {seconds}\nrun"));
        self.swarm.apply(self.tally.judge(&self.swarm.view(), self.swarm.now));
        self.swarm.run("run");
        let view = self.swarm.view();
        rollout_status(&view, view.service_named("web").unwrap(), self.swarm.now)
    }

    fn promote(&mut self, promotion: Promotion) -> skep_api::Result<()> {
        let id = self.swarm.find("web.1").service;
        admit_promote_rollout(&self.swarm.view(), id, promotion).map(|it| self.swarm.write(it))
    }
}

#[test]
fn a_canary_fails_on_the_errors_that_the_previous_version_does_not_have() {
    for (new, previous, earlier, expected) in [
        ((40, 40), (0, 0), (0, 0), "paused"),
        ((6, 100), (0, 100), (0, 0), "paused"),
        ((5, 100), (0, 100), (0, 0), "watching"),
        ((1, 1), (0, 100), (0, 0), "watching"),
        ((40, 40), (12, 40), (0, 0), "paused"),
        ((18, 40), (12, 40), (0, 0), "watching"),
        ((12, 40), (0, 3), (300, 1000), "watching"),
        // An outage of a database now, and one in the past.
        ((40, 40), (40, 40), (0, 9000), "watching"),
        ((40, 100), (0, 100), (5000, 9000), "paused"),
    ] {
        let mut staged = Staged::new(CANARY);
        staged.report("web.1", new, (0, 0));
        staged.report("web.2", previous, earlier);
        assert_eq!(staged.after(3).state, expected, "{new:?} {previous:?} {earlier:?}");
    }
}

#[test]
fn a_version_that_answers_nothing_holds_its_update_and_then_fails() {
    for answers in [true, false] {
        let mut update = Staged::with("update.parallelism=0 update.monitor=5");
        update.unanswered = 20;
        update.report("web.1", (0, 0), (0, 0));
        assert_eq!(update.after(30).state, "updating");
        if answers {
            update.unanswered = 0;
            update.report("web.1", (0, 20), (0, 0));
            assert_eq!(update.after(1).state, "completed");
        } else {
            update.after(30);
            assert_eq!(update.after(3).state, "paused");
        }
    }
}

#[test]
fn an_update_is_watched_while_every_request_has_failed() {
    for (next, seconds, expected) in
        [((5, 5), 3, "paused"), ((2, 3), 3, "completed"), ((2, 2), 30, "completed")]
    {
        let mut update = Staged::with("update.parallelism=0 update.monitor=5");
        update.report("web.1", (1, 1), (0, 0));
        assert_eq!(update.after(40).state, "updating");
        update.report("web.1", (2, 2), (0, 0));
        assert_eq!(update.after(40).state, "updating");
        update.report("web.1", next, (0, 0));
        assert_eq!(update.after(seconds).state, expected, "{next:?}");
    }
}

#[test]
fn an_outage_that_only_the_last_previous_task_has_seen_fails_nothing() {
    let latest =
        |failed: u32| (0..63).fold(LatestRequests::default(), |it, at| it.with(at >= 63 - failed));
    let mut staged = Staged::new(r#"{"count":3,"watch":"10s"}"#);
    for stopped in ["web.1/a", "web.2/a", "web.3/a"] {
        staged.report_with(stopped, [(0, 10), (0, 900)], latest(0));
    }
    staged.report_with("web.4", [(20, 30), (0, 900)], latest(20));
    staged.report("web.1", (87, 91), (0, 0));
    assert_eq!(staged.after(3).state, "watching");
}

#[test]
fn a_server_is_watched_once_the_clients_of_its_predecessor_have_come() {
    let mut swarm = cluster("node n1");
    swarm.run("svc web update.order=start-first update.monitor=5\nrun\nupdate web env=A=1\ndecide");
    swarm.run("state web.1 running\ndecide");
    let (old, mut tally) = (swarm.find("web.1/a"), RequestTally::default());
    let counts = (RequestOutcomes::new(0, 50), RequestOutcomes::default());
    tally.report(&swarm.view(), old.node.unwrap(), old.id, counts, Default::default());
    let mut is_complete_after = |script: &str| {
        swarm.run(script);
        swarm.apply(tally.judge(&swarm.view(), swarm.now));
        swarm.run("decide");
        swarm.view().service_named("web").unwrap().update_state()
            == Some(skep_api::UpdateState::Completed)
    };
    let steps = ["wait 3", "wait 7", "state web.1/a shutdown\nwait 4", "wait 2"];
    assert_eq!(steps.map(&mut is_complete_after), [false, false, false, true]);
}

#[test]
fn failures_that_are_spread_over_the_canaries_add_up() {
    let mut staged = Staged::new(r#"{"count":3,"watch":"10s"}"#);
    for (task, failed) in [("web.1", 3), ("web.2", 3), ("web.3", 0)] {
        staged.report(task, (failed, 3), (0, 0));
    }
    let status = staged.after(3);
    assert!(
        status.message.ends_with("2 of 3 replicas failed (6 of 6 requests failed)"),
        "{status:?}"
    );
    assert_eq!(status.failures[0].reason, "3 of 3 requests failed");
}

#[test]
fn failures_at_the_end_of_the_watch_and_the_baseline_outlast_the_leader() {
    let mut staged = Staged::new(CANARY);
    staged.after(11);
    staged.report("web.1", (40, 40), (0, 0));
    staged.tally = RequestTally::default();
    let status = staged.after(9);
    assert_eq!((status.state, status.stage), ("paused", Some(0)));

    let mut staged = Staged::new(CANARY);
    staged.report("web.1/a", (0, 0), (40, 40));
    staged.tally = RequestTally::default();
    staged.report("web.1", (40, 40), (0, 0));
    assert_eq!(staged.after(13).stage, Some(1));
}

#[test]
fn a_stage_that_awaits_its_promotion_still_fails() {
    let mut staged = Staged::new(r#"{"count":1,"manual":true}"#);
    assert_eq!(staged.after(60).state, "awaiting_promotion");
    staged.report("web.1", (40, 40), (0, 0));
    assert!(staged.promote(Promotion::AfterPass).is_err());
    assert_eq!(staged.after(3).state, "paused");
    staged.promote(Promotion::Forced).unwrap();
    staged.after(0);
    assert_eq!(staged.after(9).state, "completed");
}

#[test]
fn requests_are_not_judged_without_a_limit() {
    let mut staged = Staged::new(r#"{"count":1,"max_failed_requests":"100%"}"#);
    staged.report("web.1", (40, 40), (0, 0));
    assert_eq!(staged.after(13).stage, Some(1));
}

/// The last requests of a task: `failed` failures, before `good` successes.
fn latest(failed: usize, good: usize) -> LatestRequests {
    let all = [vec![false; 63], vec![true; failed], vec![false; good]].concat();
    all.into_iter().fold(LatestRequests::default(), LatestRequests::with)
}

#[test]
fn an_update_without_stages_follows_its_failure_action() {
    for (settings, failed, expected) in [
        ("", 40, "paused"),
        ("", 1, "completed"),
        ("update.action=rollback", 40, "rollback_completed"),
        ("update.action=continue", 40, "completed"),
        ("update.ratio=0.25", 40, "completed"),
    ] {
        let mut update = Staged::with(settings);
        update.after(4);
        update.report("web.1", (failed, 40), (0, 0));
        update.after(2);
        assert_eq!(update.after(9).state, expected, "{settings} {failed}");
    }
}

#[test]
fn an_outage_that_began_just_before_the_update_fails_nothing() {
    for (failed_before, expected) in [(4, "completed"), (0, "paused")] {
        let mut update = Staged::with("");
        update.report_with("web.1/a", [(0, 0), (4, 9000)], latest(failed_before, 0));
        update.report_with("web.1", [(400, 400), (0, 0)], latest(63, 0));
        update.after(2);
        assert_eq!(update.after(9).state, expected);
    }
}

#[test]
fn a_task_that_has_recovered_is_cleared_and_only_then_can_its_update_resume() {
    let mut update = Staged::with("");
    update.report_with("web.1", [(20, 20), (0, 0)], latest(20, 0));
    update.report_with("web.1", [(20, 60), (0, 0)], latest(20, 40));
    assert_eq!(update.after(9).state, "completed");

    let mut update = Staged::with("");
    update.report_with("web.1", [(20, 20), (0, 0)], latest(20, 0));
    assert_eq!(update.after(2).message, "update paused because 20 of 20 requests failed");
    update.swarm.run("update web image=web:2\nrun");
    assert_eq!(update.after(9).state, "paused");
    update.report_with("web.1", [(20, 60), (0, 0)], latest(20, 40));
    update.swarm.run("update web image=web:2\nrun");
    assert_eq!(update.after(9).state, "completed");
}

#[test]
fn a_fault_of_the_previous_version_stops_no_task_of_a_rotation() {
    for (was_closed, update, expected) in [
        (false, "image=web:2", (true, true)),
        (true, "image=web:2", (true, false)),
        (true, "secret=key", (false, false)),
        (false, "image=web:2 update.action=continue", (true, false)),
        (false, "replicas=2", (false, false)),
    ] {
        let mut swarm = cluster("node n1\nsecret key\nsvc web port=80:80\nrun");
        let (task, mut faults) = (swarm.find("web.1"), NodeFaults::default());
        faults.unreachable_ports.extend(was_closed.then_some(task.id));
        swarm.apply(Vec::from_iter(faults.admit(&swarm.view(), task.node.unwrap()).unwrap()));
        swarm.run(&format!("update web {update}\ndecide"));
        let view = swarm.view();
        let newest = view.tasks_of(task.service).max_by_key(|it| it.spec_version).unwrap();
        let found = crate::query::rollout::start_conditions(&view, newest);
        assert_eq!((found.usable_check, found.listeners), expected, "{update}");
    }
}

#[test]
fn the_stored_format_is_pinned() {
    let stored = concat!(
        r#"{"baseline":{"total":9,"failed":1},"#,
        r#""slots":{"2":{"requests":{"total":8,"failed":7},"suspected_at":5}}}"#
    );
    let requests = serde_json::from_str::<RequestFindings>(stored).unwrap();
    let record = crate::state::Rollout { requests, ..Default::default() };
    assert!(serde_json::to_string(&record).unwrap().contains(&format!(r#""requests":{stored}"#)));
}
