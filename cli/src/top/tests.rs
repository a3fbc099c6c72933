use skep_api::{
    Bytes, Id, IdGen, Meta, Node, NodeDescription, NodeRole, NodeSpec, NodeState, NodeStatus,
    Service, ServiceSpec, Slot, Task, TaskState,
};
use skep_wire::pb;

use super::model::Model;
use super::tables::{Line, LineStyle, Order, page, tables};

const SPAN_NS: u64 = 2_000_000_000;

/// Two nodes with a task each, of which the second is down.
fn seen() -> Model {
    let mut ids = IdGen::new([7; 32]);
    let spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
    let service = Service::new(ids.next(), spec);
    let mut seen = Model::default();
    for (slot, name, state) in [(1, "n2", NodeState::Ready), (2, "n10", NodeState::Down)] {
        let node = node(ids.next(), name, state);
        let mut task = Task::new(ids.next(), &service, Slot::Number(slot));
        task.node = Some(node.id);
        if state == NodeState::Ready {
            task.status.state = TaskState::Running;
            seen.add(vec![usage(&node, &task)]);
        }
        seen.nodes.push(node);
        seen.tasks.push(task);
    }
    seen.services.push((service, [1, 2]));
    seen
}

fn node(id: Id<Node>, name: &str, state: NodeState) -> Node {
    Node {
        id,
        meta: Meta::default(),
        spec: NodeSpec::default(),
        description: NodeDescription { hostname: name.to_owned(), ..Default::default() },
        status: NodeStatus { state, ..NodeStatus::default() },
        role: NodeRole::Worker,
        seat: None,
    }
}

/// A node that is half busy, with a task that is a quarter busy.
fn usage(node: &Node, task: &Task) -> pb::NodeUsage {
    let used = pb::Usage {
        cpu_ns: SPAN_NS / 4,
        memory_bytes: Bytes::mib(5).0,
        requests: 250,
        failures: 3,
    };
    let all = pb::Usage { cpu_ns: SPAN_NS / 2, memory_bytes: Bytes::mib(64).0, ..used };
    pb::NodeUsage {
        node: node.id.to_string(),
        span_ns: SPAN_NS,
        usage: Some(all),
        services: vec![pb::ServiceUsage { service: task.service.to_string(), usage: Some(used) }],
        tasks: vec![pb::TaskUsage { task: task.id.to_string(), usage: Some(used) }],
        ..Default::default()
    }
}

fn text(lines: &[Line]) -> String {
    lines.iter().map(|line| format!("{}\n", line.text)).collect()
}

#[test]
fn a_page_shows_rates_and_problems() {
    let page = page(&seen(), Order::Cpu, "", 24);
    expect_test::expect![[r#"
        0.50 CPUs, 64MiB, 125 req/s    sort by [c]pu [m]emory [r]equests [n]ame    [q]uit

        NODE      STATUS    AVAILABILITY   ROLE      CPU %     MEMORY    REQ/S     FAIL/S
        n2        Ready     Active         Worker    50.0      64MiB     125       1.5
        n10       Down      Active         Worker

        SERVICE   REPLICAS   CPU %     MEMORY    REQ/S     FAIL/S
        web       1/2        25.0      5MiB      125       1.5

        TASK      NODE      STATE     CPU %     MEMORY    REQ/S     FAIL/S
        web.1     n2        Running   25.0      5MiB      125       1.5
        web.2     n10       New
    "#]]
    .assert_eq(&text(&page));
    let troubled = page.iter().filter(|line| line.look == LineStyle::Trouble);
    let troubled: Vec<_> = troubled.filter_map(|line| line.text.split(' ').next()).collect();
    assert_eq!(troubled, ["n10", "web", "web.2"]);
}

#[test]
fn hidden_rows_are_counted_and_tables_share_the_screen() {
    let mut seen = seen();
    seen.nodes =
        (0..50).map(|n| node(Id::from_u128(n), &format!("n{n}"), NodeState::Ready)).collect();
    let lines = page(&seen, Order::Name, "", 20);
    assert_eq!(lines.len(), 20);
    let text = text(&lines);
    assert!(
        ["\nn8 ", "\n… and 41 more", "\nweb ", "\nweb.2 "].iter().all(|part| text.contains(part)),
        "{text}"
    );
    for rows in 0..8 {
        assert!(page(&seen, Order::Name, "", rows).len() <= rows.max(1), "{rows}");
    }
}

#[test]
fn tables_are_sorted_by_what_is_asked_for_and_then_by_name() {
    let mut seen = seen();
    let nodes = |seen: &Model, order| {
        let table = tables(seen, order)[0].to_string();
        table
            .lines()
            .skip(1)
            .filter_map(|line| line.split(' ').next())
            .collect::<Vec<_>>()
            .join(" ")
    };
    seen.nodes.push(node(Id::from_u128(1), "n1", NodeState::Ready));
    assert_eq!(nodes(&seen, Order::Name), "n1 n2 n10");
    assert_eq!(nodes(&seen, Order::Memory), "n2 n1 n10");
}
