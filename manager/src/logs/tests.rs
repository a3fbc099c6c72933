//! Log subscriptions: which nodes get them, when they end, and lost nodes.

use skep_api::{
    Id, LogDriver, Meta, Node, NodeDescription, NodeRole, NodeSpec, NodeState, NodeStatus, Service,
    ServiceSpec, Slot, Task, TaskState, TaskStatus, Time,
};
use skep_manager_core::{Change, Entry, Object, Store, View};
use skep_wire::pb::{self, LogSource};

use super::broker::{Broker, Reading, Scope};
use super::retained::expect_daemon_log;
use super::{is_kept, retain_stack_usage};

const SERVICE: u128 = 100;

struct Swarm(Store);

impl Swarm {
    /// Two nodes that are ready, and a service with one task on the first.
    fn new() -> Self {
        let service = Service::new(Id::from_u128(SERVICE), ServiceSpec::default());
        let mut swarm = Self(Store::new());
        swarm.apply(vec![
            Change::Create(Object::Service(service)),
            Change::Create(Object::Node(node(1))),
            Change::Create(Object::Node(node(2))),
        ]);
        swarm.run_on(1, 1);
        swarm
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let index = self.view().version() + 1;
        let entry = Entry { time: Time::from_secs(index), changes };
        self.0.apply(index, &entry).expect("applies");
    }

    fn run_on(&mut self, node: u128, slot: u64) {
        let view = self.view();
        let service = view.service(Id::from_u128(SERVICE)).expect("made before");
        let mut task =
            Task::new(Id::from_u128(200 + u128::from(slot)), service, Slot::Number(slot));
        task.node = Some(Id::from_u128(node));
        task.status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        self.apply(vec![Change::Create(Object::Task(task))]);
    }

    fn lose(&mut self, node: u128) {
        let mut node = self.view().node(Id::from_u128(node)).expect("made before").clone();
        node.status.state = NodeState::Down;
        self.apply(vec![Change::Update(Object::Node(node))]);
    }

    fn view(&self) -> View {
        self.0.view()
    }
}

fn node(id: u128) -> Node {
    Node {
        id: Id::from_u128(id),
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: NodeDescription { hostname: format!("n{id}"), ..Default::default() },
        status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
        role: NodeRole::Worker,
        seat: None,
    }
}

fn request(follow: bool) -> pb::LogsRequest {
    let services = vec![Id::<Service>::from_u128(SERVICE).to_string()];
    pb::LogsRequest { services, follow, stdout: true, stderr: true, ..Default::default() }
}

fn line(text: &str) -> pb::LogsMessage {
    let line = pb::LogLine { text: text.as_bytes().to_vec(), ..Default::default() };
    pb::LogsMessage { lines: vec![line], ..Default::default() }
}

/// The lines so far, and whether the stream ended.
fn taken(reading: &mut Reading) -> (Vec<String>, bool) {
    let mut lines = Vec::new();
    loop {
        match reading.lines.try_recv() {
            Ok(message) => lines.extend(
                message.lines.iter().map(|line| String::from_utf8_lossy(&line.text).into_owned()),
            ),
            Err(error) => {
                return (lines, error == tokio::sync::mpsc::error::TryRecvError::Disconnected);
            }
        }
    }
}

#[test]
fn a_reader_is_notified_of_logs_that_no_node_keeps() {
    let mut swarm = Swarm::new();
    let mut spec = ServiceSpec { name: "silent".to_owned(), ..ServiceSpec::default() };
    spec.task.log_driver = Some(LogDriver { name: "none".to_owned(), ..Default::default() });
    let silent = Service::new(Id::from_u128(101), spec);
    let task = Task::new(Id::from_u128(301), &silent, Slot::Number(1));
    let (service_id, task_id) = (silent.id.to_string(), task.id.to_string());
    let created = [Object::Service(silent), Object::Task(task)].map(Change::Create);
    swarm.apply(created.into());
    let read = |services: &[&String], tasks: &[&String]| {
        let [services, tasks] = [services, tasks].map(|ids| ids.iter().copied().cloned().collect());
        let request = pb::LogsRequest { services, tasks, ..Default::default() };
        is_kept(&swarm.view(), &request).map_err(|error| error.message)
    };
    let refused = Err("configured logging driver does not support reading".to_owned());
    assert_eq!(read(&[&service_id], &[]), refused);
    assert_eq!(read(&[], &[&task_id]), refused);
    let other = Id::<Service>::from_u128(SERVICE).to_string();
    assert_eq!(read(&[&service_id, &other], &[]), Ok(()), "of one there is something");
    assert_eq!(read(&[], &[]), Ok(()), "all of them");
}

#[tokio::test]
async fn the_nodes_that_have_it_are_asked_once_and_the_reading_ends_with_them() {
    let (swarm, broker) = (Swarm::new(), Broker::default());
    let view = swarm.view();
    let mut reading = broker.open(&view, request(false)).expect("opened");
    let (mut received, mut other) = (Vec::new(), Vec::new());
    let news = broker.news(&view, Id::from_u128(1), &mut received).expect("asked");
    assert_eq!(news.begin.len(), 1);
    assert_eq!(broker.news(&view, Id::from_u128(1), &mut received), None, "once");
    assert_eq!(broker.news(&view, Id::from_u128(2), &mut other), None, "it has nothing");
    let id = news.begin[0].id;
    assert!(broker.publisher(id, Id::from_u128(2)).is_err(), "it was not asked");

    let publisher = broker.publisher(id, Id::from_u128(1)).expect("asked for");
    assert!(publisher.send(line("one")).await);
    assert_eq!(taken(&mut reading), (vec!["one".to_owned()], false));
    drop(publisher);
    assert_eq!(taken(&mut reading), (vec![], true));
    drop(reading);
    let news = broker.news(&view, Id::from_u128(1), &mut received).expect("told");
    assert_eq!(news.end, [id]);
}

#[tokio::test]
async fn a_subscriber_gets_the_later_tasks_of_other_nodes_too() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    let mut reading = broker.open(&swarm.view(), request(true)).expect("opened");
    let mut received = Vec::new();
    assert_eq!(broker.news(&swarm.view(), Id::from_u128(2), &mut received), None);
    swarm.run_on(2, 2);
    let news = broker.news(&swarm.view(), Id::from_u128(2), &mut received).expect("asked");
    let publisher = broker.publisher(news.begin[0].id, Id::from_u128(2)).expect("asked for");
    assert!(publisher.send(line("two")).await);
    drop(publisher);
    assert_eq!(taken(&mut reading), (vec!["two".to_owned()], false), "it waits for more");
}

#[tokio::test]
async fn a_node_that_is_gone_is_named_and_not_waited_for() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    swarm.run_on(2, 2);
    let mut reading = broker.open(&swarm.view(), request(false)).expect("opened");
    assert_eq!(broker.review(&reading, &swarm.view()), None);
    swarm.lose(1);
    swarm.lose(2);
    let warnings = broker.review(&reading, &swarm.view()).expect("said");
    assert_eq!(
        warnings.first().map(String::as_str),
        Some(
            "incomplete log stream: some logs could not be retrieved for the following reasons: \
             node n1 is not available"
        )
    );
    assert_eq!(warnings.len(), 2);
    assert_eq!(broker.review(&reading, &swarm.view()), None, "said once");
    assert_eq!(taken(&mut reading), (vec![], true));
}

#[tokio::test]
async fn a_reading_of_nothing_ends_at_once_and_one_of_no_stream_is_refused() {
    let broker = Broker::default();
    let nothing = pb::LogsRequest { services: Vec::new(), ..request(false) };
    let mut reading = broker.open(&Swarm::new().view(), nothing).expect("opened");
    assert_eq!(taken(&mut reading), (vec![], true));
    let neither = pb::LogsRequest { stdout: false, stderr: false, ..request(false) };
    assert!(broker.open(&Swarm::new().view(), neither).is_err());
}

#[tokio::test]
async fn a_usage_stream_includes_a_node_that_returns() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    let request = pb::LogsRequest { follow: true, ..Default::default() };
    assert!(broker.open(&swarm.view(), request.clone()).is_err(), "neither usage nor lines");
    let now = pb::UsageOf::UsageNow as i32;
    let request = pb::LogsRequest { usage: now, ..request };
    let mut reading = broker.open(&swarm.view(), request).expect("opened");
    // Each session subscribes again.
    for _ in 0..2 {
        let mut received = Vec::new();
        let news = broker.news(&swarm.view(), Id::from_u128(1), &mut received).expect("asked");
        assert_eq!(broker.news(&swarm.view(), Id::from_u128(1), &mut received), None, "once");
        let publisher = broker.publisher(news.begin[0].id, Id::from_u128(1)).expect("asked for");
        let message =
            pb::LogsMessage { usage: vec![pb::NodeUsage::default()], ..Default::default() };
        assert!(publisher.send(message.clone()).await);
        assert_eq!(reading.lines.recv().await, Some(message));
    }
    swarm.lose(2);
    let warnings = broker.review(&reading, &swarm.view()).expect("said");
    assert_eq!(warnings, ["node n2 is not available: its resource usage is unknown"]);
}

#[test]
fn stack_users_see_what_its_tasks_use_and_nothing_else() {
    let mut swarm = Swarm::new();
    let spec = ServiceSpec { name: "shop_web".to_owned(), ..ServiceSpec::default() };
    let mut other = Service::new(Id::from_u128(SERVICE + 1), spec);
    other.meta.stack = "shop".to_owned();
    swarm.apply(vec![Change::Create(Object::Service(other))]);
    let usage = |cpu_ns| Some(pb::Usage { cpu_ns, ..Default::default() });
    let id = |id| Id::<Service>::from_u128(id).to_string();
    let of = |service, cpu_ns| pb::ServiceUsage { service: id(service), usage: usage(cpu_ns) };
    let task = pb::TaskUsage { task: id(201), usage: usage(3) };
    let calls = pb::Calls { from: id(SERVICE), to: id(SERVICE + 1), count: 1 };
    let node = pb::NodeUsage {
        usage: usage(9),
        services: vec![of(SERVICE, 3), of(SERVICE + 1, 4)],
        tasks: vec![task],
        calls: vec![calls],
        ..Default::default()
    };
    let mut part = [node];
    retain_stack_usage(&swarm.view(), "shop", &mut part);
    let expected =
        pb::NodeUsage { usage: usage(4), services: vec![of(SERVICE + 1, 4)], ..Default::default() };
    assert_eq!(part, [expected]);
}

#[tokio::test]
async fn volumes_are_asked_of_all_nodes_that_are_there() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    swarm.lose(2);
    let all = pb::LogsRequest { volumes: true, ..Default::default() };
    let mut reading = broker.open(&swarm.view(), all).expect("opened");
    let warnings = broker.review(&reading, &swarm.view()).expect("said");
    assert_eq!(warnings, ["node n2 is not available: its volumes are not listed"]);
    let news = broker.news(&swarm.view(), Id::from_u128(1), &mut Vec::new()).expect("asked");
    let publisher = broker.publisher(news.begin[0].id, Id::from_u128(1)).expect("asked for");
    let volumes = vec![pb::Volume { name: "data".to_owned(), ..Default::default() }];
    let message = pb::LogsMessage { volumes, ..Default::default() };
    assert!(publisher.send(message.clone()).await);
    drop(publisher);
    assert_eq!(reading.lines.recv().await, Some(message));
    assert_eq!(reading.lines.recv().await, None, "all that are there have answered");
}

#[test]
fn a_read_involves_only_the_selected_nodes_that_hold_the_log() {
    let (view, broker) = (Swarm::new().view(), Broker::default());
    let asked = |source: LogSource, nodes: &[u128]| {
        let scope = Scope { source, nodes: nodes.iter().copied().map(Id::from_u128).collect() };
        let _reading = broker.open_for(&view, None, request(true), scope).expect("opened");
        [1, 2].map(|node| {
            let news = broker.news(&view, Id::from_u128(node), &mut Vec::new());
            news.inspect(|news| assert_eq!(news.begin[0].source(), source)).is_some()
        })
    };
    assert_eq!(asked(LogSource::AllTasks, &[]), [true, false]);
    assert_eq!(asked(LogSource::Daemon, &[2]), [false, true]);
    broker.hold(&view, Id::from_u128(2), [Id::from_u128(SERVICE)].into());
    assert_eq!(asked(LogSource::AllTasks, &[]), [true, true]);
    assert_eq!(asked(LogSource::AllTasks, &[2]), [false, true]);
    assert_eq!(asked(LogSource::ListedTasks, &[]), [true, false]);
}

#[test]
fn a_follower_gets_the_lines_of_a_node_that_was_down_at_first() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    let ready = swarm.view();
    swarm.lose(1);
    let reading = broker.open(&swarm.view(), request(true)).expect("opened");
    assert!(broker.review(&reading, &swarm.view()).is_some());
    assert!(broker.news(&ready, Id::from_u128(1), &mut Vec::new()).is_some());
}

#[test]
fn a_held_node_is_said_to_need_an_upgrade() {
    let (mut swarm, broker) = (Swarm::new(), Broker::default());
    let mut held = swarm.view().node(Id::from_u128(1)).expect("made before").clone();
    (held.description.level, held.status.state) = (10, NodeState::Unknown);
    swarm.apply(vec![Change::Update(Object::Node(held))]);
    let reading = broker.open(&swarm.view(), request(false)).expect("opened");
    let warnings = broker.review(&reading, &swarm.view()).expect("said");
    assert!(warnings[0].ends_with("reasons: node n1 needs an upgrade"), "{warnings:?}");
    let error = expect_daemon_log(&swarm.view(), &[Id::from_u128(1)].into()).unwrap_err();
    assert_eq!(error.message, "node n1 needs an upgrade");
}

#[test]
fn the_daemon_log_of_an_absent_node_is_an_error() {
    let mut swarm = Swarm::new();
    swarm.lose(2);
    for (node, words) in [(2, "n2 is not available"), (3, "not found")] {
        let error = expect_daemon_log(&swarm.view(), &[Id::from_u128(node)].into()).unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
}

#[tokio::test]
async fn a_follower_resumes_after_the_last_line_of_a_node_that_returns() {
    let (view, broker, node) = (Swarm::new().view(), Broker::default(), Id::from_u128(1));
    let mut reading =
        broker.open(&view, pb::LogsRequest { tail: Some(5), ..request(true) }).expect("opened");
    for (expected, at_ns) in [((None, Some(5)), 70), ((Some(71), None), 90), ((Some(91), None), 99)]
    {
        let mut session = Vec::new();
        let begun = broker.news(&view, node, &mut session).expect("asked").begin.remove(0);
        assert_eq!(begun.request.map(|it| (it.since_ns, it.tail)), Some(expected));
        let mut message = line("reading");
        message.lines[0].at_ns = at_ns;
        assert!(broker.publisher(begun.id, node).expect("asked").send(message).await);
        assert_eq!(taken(&mut reading), (vec!["reading".to_owned()], false));
        assert_eq!(broker.news(&view, node, &mut session), None, "once in a session");
    }
}

#[test]
fn the_profile_of_a_task_on_an_absent_node_is_an_error() {
    let mut swarm = Swarm::new();
    swarm.run_on(2, 2);
    swarm.lose(2);
    for (task, words) in [(202, "n2 is not"), (203, "not found")] {
        let task = Id::<Task>::from_u128(task).to_string();
        let error = super::profiles::check(&swarm.view(), &task).unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
}
