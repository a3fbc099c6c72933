//! Tasks as containers.

use skep_api::{ExitInfo, Id, ServiceSpec, Slot, TaskState, Time};

use super::inspect::{Container, Summary};
use super::*;
use crate::network::Networks;

fn web() -> (Task, ServiceSpec) {
    let mut spec = ServiceSpec { name: "web".to_owned(), ..Default::default() };
    spec.task.component.image = "web:1.0@sha256:abcd".to_owned();
    spec.task.component.args = vec!["serve".to_owned(), "80".to_owned()];
    let service = skep_api::Service::new(Id::from_u128(2), spec.clone());
    let mut task = Task::new(Id::from_u128(1), &service, Slot::Number(1));
    task.node = Some(Id::from_u128(3));
    task.status.state = TaskState::Running;
    task.status.started_at = Some(Time::from_secs(1_700_000_000));
    (task, spec)
}

fn wanted(filters: &str) -> Result<Wanted, Failure> {
    let known =
        ["ancestor", "exited", "health", "id", "is-task", "label", "name", "network", "status"];
    let params = [("filters".to_owned(), filters.to_owned())].into_iter().collect();
    Wanted::read(Filters::read(&axum::extract::Query(params), &known)?)
}

#[test]
fn a_running_task_is_a_container_that_is_up() {
    let (task, spec) = web();
    let now = Time::from_secs(1_700_000_300);
    let shown = serde_json::to_value(Summary::new(&task, &spec, &Networks::new(), now));
    let shown = shown.expect("JSON");
    assert_eq!(shown["Names"][0], "/web.1.0000000000000000000000001");
    assert_eq!((&shown["State"], &shown["Status"]), (&"running".into(), &"Up 5 minutes".into()));
    assert_eq!((&shown["Image"], &shown["ImageID"]), (&"web:1.0".into(), &"sha256:abcd".into()));
    assert_eq!(shown["Command"], "serve 80");
    let task_id = "0000000000000000000000001";
    assert_eq!(shown["Labels"]["com.docker.swarm.task.id"], task_id);
    let shown = serde_json::to_value(Container::new(&task, &spec, &Networks::new()));
    let shown = shown.expect("JSON");
    assert_eq!(shown["State"]["StartedAt"], "2023-11-14T22:13:20Z");
    assert_eq!(shown["State"]["FinishedAt"], "0001-01-01T00:00:00Z");
    assert_eq!(shown["Config"]["Tty"], false);
}

#[test]
fn an_ended_task_says_how() {
    let (mut task, spec) = web();
    task.status.state = TaskState::Failed;
    task.status.exit = Some(ExitInfo { code: 137 });
    task.status.at = Time::from_secs(1_700_000_000);
    for (seconds, text) in [
        (0, "Exited (137) Less than a second ago"),
        (1, "Exited (137) 1 second ago"),
        (59, "Exited (137) 59 seconds ago"),
        (61, "Exited (137) About a minute ago"),
        (600, "Exited (137) 10 minutes ago"),
        (3600, "Exited (137) About an hour ago"),
        (7200, "Exited (137) 2 hours ago"),
        (3 * 24 * 3600, "Exited (137) 3 days ago"),
        (21 * 24 * 3600, "Exited (137) 3 weeks ago"),
        (90 * 24 * 3600, "Exited (137) 3 months ago"),
        (800 * 24 * 3600, "Exited (137) 2 years ago"),
    ] {
        let now = Time::from_secs(1_700_000_000 + seconds);
        let shown = serde_json::to_value(Summary::new(&task, &spec, &Networks::new(), now));
        assert_eq!(shown.expect("JSON")["Status"], text);
    }
}

#[test]
fn filters_choose_containers() {
    let (task, spec) = web();
    for (filters, expected) in [
        (r#"{}"#, true),
        (r#"{"name":["web.1"]}"#, true),
        (r#"{"name":["/web.1.0"]}"#, true),
        (r#"{"name":["db"]}"#, false),
        (r#"{"id":["00000000"]}"#, true),
        (r#"{"id":["1"]}"#, false),
        (r#"{"is-task":["true"]}"#, true),
        (r#"{"is-task":["false"]}"#, false),
        (r#"{"status":["running"]}"#, true),
        (r#"{"status":["exited"]}"#, false),
        (r#"{"exited":["0"]}"#, false),
        (r#"{"ancestor":["web:1.0"]}"#, true),
        (r#"{"ancestor":["web"]}"#, false),
        (r#"{"label":["com.docker.swarm.service.name=web"]}"#, true),
        (r#"{"label":["com.docker.compose.project"]}"#, false),
        (r#"{"health":["none"]}"#, true),
    ] {
        let wanted = wanted(filters).expect("known filters");
        assert_eq!(wanted.accepts(&task, &spec), expected, "{filters}");
    }
    assert!(wanted(r#"{"status":["sleepy"]}"#).is_err());
    assert!(wanted(r#"{"exited":["x"]}"#).is_err());
    assert!(wanted(r#"{"network":["net1"]}"#).is_err(), "not as if it had not been asked");
}
