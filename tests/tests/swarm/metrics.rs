//! A real Prometheus that scrapes a swarm.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use skep_tests::swarm::{CLIENT, Swarm};
use skep_tests::{Setup, http, wait_for};

const SCRAPED: u16 = 9323;
const WEB: u16 = 9090;

/// A Prometheus beside the nodes, killed on drop.
struct Prometheus<'a> {
    swarm: &'a Swarm,
    process: Child,
}

impl<'a> Prometheus<'a> {
    fn start(swarm: &'a Swarm, dir: &std::path::Path) -> Result<Self> {
        let nodes = swarm.nodes().map(|node| format!("'{}:{SCRAPED}'", node.address()));
        let nodes = nodes.collect::<Vec<_>>().join(", ");
        let config = format!(
            "global: {{ scrape_interval: 1s }}\n\
             scrape_configs:\n  - job_name: skep\n    static_configs: [{{ targets: [{nodes}] }}]\n"
        );
        let file = dir.join("prometheus.yml");
        std::fs::write(&file, config)?;
        let launcher = swarm.network().launcher(CLIENT);
        let process = Command::new(&launcher[0])
            .args(&launcher[1..])
            .arg("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", dir.join("data").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{WEB}"))
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(dir.join("log"))?)
            .spawn()?;
        Ok(Self { swarm, process })
    }

    /// Evaluates a single-valued expression.
    fn ask(&self, expression: &str) -> Result<f64> {
        let hex = expression.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        let stream =
            self.swarm.network().connect(CLIENT, SocketAddr::from(([127, 0, 0, 1], WEB)))?;
        let answer = http::get_over(stream, "prometheus", &format!("/api/v1/query?query={hex}"))?;
        let answer: Value = answer.json()?;
        let value = answer["data"]["result"][0]["value"][1].as_str();
        Ok(value.with_context(|| format!("{expression}: {answer}"))?.parse()?)
    }
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_prometheus_that_scrapes_all_nodes_sees_one_swarm() -> Result<()> {
    let args = vec!["--metrics-addr".to_owned(), format!("0.0.0.0:{SCRAPED}")];
    let swarm = Swarm::form_with(1, 2, &Setup { args, ..Setup::default() }, &[])?;
    swarm["m1"].load("hello-http", "web:1")?;
    let create = ["service", "create", "-d", "--name", "web", "--replicas", "2", "-p", "8080:80"];
    let place = ["--constraint", "node.role==worker", "-e", "TASK={{.Task.Slot}}", "web:1"];
    swarm["m1"].skep(&[&create[..], &place].concat())?.ok()?;
    swarm.wait_tasks("m1", "web", 2, |node| node.starts_with('w'))?;
    // The node may learn of one task later than the other.
    for slot in [1, 2, 1, 2] {
        let greeting = format!("Hello from {slot}\n");
        let of_slot = |answer: &http::Answer| answer.body.contains(&greeting);
        wait_for(&greeting, || swarm.get("m1", 8080, "/"), of_slot)?;
    }
    let dir = tempfile::tempdir()?;
    let prometheus = Prometheus::start(&swarm, dir.path())?;
    for (expression, least, most) in [
        ("sum(up{job=\"skep\"})", 3.0, 3.0),
        ("count(skep_raft_leads == 1)", 1.0, 1.0),
        ("sum(skep_node_up)", 3.0, 3.0),
        ("sum(skep_node_managed)", 3.0, 3.0),
        ("sum(skep_service_replicas_running{service=\"web\"})", 2.0, 2.0),
        ("sum(skep_service_tasks_running{service=\"web\"})", 2.0, 2.0),
        ("count(skep_service_requests_total{service=\"web\",outcome=\"ok\"} > 0)", 2.0, 2.0),
        ("sum(skep_ingress_requests_total{service=\"web\"})", 4.0, 100.0),
        ("sum(skep_peer_connect_duration_seconds_count)", 4.0, 100.0),
        ("min(skep_peer_bytes_total{direction=\"out\"} > 0)", 1000.0, 1e9),
    ] {
        let fits = |value: &f64| (least..=most).contains(value);
        let result = wait_for(expression, || prometheus.ask(expression), fits);
        ensure!(result.is_ok(), "{result:?}");
    }
    Ok(())
}
