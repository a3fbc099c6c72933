//! Schedules, autoscaling, and updates that fetch first, on a real daemon.

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Daemon, Sample, Setup, free_port, http, wait_for};

/// Runs a command whose arguments have no spaces.
fn skep(daemon: &Daemon, line: &str) -> Result<String> {
    daemon.skep(&Vec::from_iter(line.split_whitespace()))?.ok()
}

fn inspect(daemon: &Daemon, service: &str) -> Result<Value> {
    http::get_unix(&daemon.socket(), &format!("/services/{service}"))?.json()
}

fn wait_event(daemon: &Daemon, text: &str) -> Result<String> {
    let events = || skep(daemon, "events --since 1h --until 0s --filter type=service");
    wait_for(text, events, |events| events.contains(text))
}

/// Starts requests that stay in flight, because their bodies never arrive.
fn hold_requests(port: u16, host: &str, path: &str, count: usize) -> Result<Vec<TcpStream>> {
    let start = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        write!(stream, "POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: 9\r\n\r\nx")?;
        Ok(stream)
    };
    (0..count).map(start).collect()
}

#[test]
fn the_site_sample_is_routed_scales_and_runs_its_job() -> Result<()> {
    let (port, host) = (free_port()?, "site.localhost");
    let args = vec![format!("--http-port={port}"), format!("--https-port={}", free_port()?)];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("web-alb", "web-alb:1.0")?;
    daemon.load("agent", "agent:1.0")?;
    let mut sample = Sample::new(&daemon, "site");
    sample.set("REPORT_CRON", "*/3 * * * * *");
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    let get = || http::get_over(TcpStream::connect(("127.0.0.1", port))?, host, "/task");
    wait_for("the route", get, |response| response.body.starts_with("site_web.1."))?;
    let _requests = hold_requests(port, host, "/", 10)?;
    daemon.wait_running("site_web", 3)?;
    wait_event(&daemon, "state=complete")?;
    let logs = || skep(&daemon, "service logs site_report");
    wait_for("two reports", logs, |logs| logs.matches("work=").count() >= 2).map(drop)
}

#[test]
fn a_scheduled_job_shows_its_runs_and_keeps_them_across_a_restart() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("exit-code", "job:1")?;
    let label = "skep.schedule=CRON_TZ=Asia/Tokyo 0 0 29 2 *";
    let next = "-02-29T00:00:00+09:00";
    let create = ["service", "create", "--name=job", "--mode=replicated-job", "-l", label, "job:1"];
    let output = daemon.skep(&create)?.ok()?;
    ensure!(output.contains(next), "{output}");
    skep(&daemon, "service update --env-add A=1 job")?;
    ensure!(daemon.tasks("job")?.is_empty());
    skep(&daemon, "service update --force job")?;
    wait_event(&daemon, "state=complete")?;
    daemon.kill()?;
    daemon.restart()?;
    let ps = wait_for("a leader", || daemon.skep(&["service", "ps", "job"]), |ps| ps.code == 0)?;
    for shown in [ps.stderr, skep(&daemon, "service inspect --pretty job")?] {
        ensure!(shown.contains(next) && shown.matches("+09:00  complete").count() == 1, "{shown}");
    }
    Ok(())
}

#[test]
fn requests_scale_a_service_up_and_down() -> Result<()> {
    let (daemon, port) = (Daemon::start_swarm()?, free_port()?);
    daemon.load("rt-http", "web:1")?;
    let policy = "skep.autoscale=max=2,requests=2,scale_down_delay=1s";
    skep(&daemon, &format!("service create -d --name web -p {port}:80 -l {policy} web:1"))?;
    wait_for("the port", || http::get(port, "/served"), |response| response.status == 200)?;
    let requests = hold_requests(port, "localhost", "/echo", 7)?;
    wait_event(&daemon, "requests in flight rose above 2")?;
    daemon.wait_running("web", 2)?;
    ensure!(inspect(&daemon, "web")?["PreviousSpec"].is_null());
    let refusal = daemon.skep(&["service", "scale", "web=5"])?.refused()?;
    ensure!(refusal.contains("autoscales between 1 and 2"), "{refusal}");
    drop(requests);
    wait_event(&daemon, "stayed at or below 2")?;
    daemon.wait_running("web", 1).map(drop)
}

#[test]
fn cpu_autoscaling_can_be_added_to_a_running_service() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("spin", "spin:1")?;
    skep(&daemon, "service create -d --name spin --limit-cpu 0.1 --stop-grace-period 1ms spin:1")?;
    daemon.wait_running("spin", 1)?;
    skep(&daemon, "service update -d --label-add skep.autoscale=max=2,cpu=5% spin")?;
    wait_event(&daemon, "CPU use rose above 0.005")?;
    daemon.wait_running("spin", 2)?;
    let status = inspect(&daemon, "spin")?["AutoscaleStatus"].take();
    ensure!(status == json!({"Min": 1, "Max": 2, "Replicas": 2}), "{status}");
    Ok(())
}

#[test]
fn the_old_task_serves_while_a_stop_first_update_fetches() -> Result<()> {
    let (daemon, port) = (Daemon::start_swarm()?, free_port()?);
    daemon.load("rt-http", "web:1")?;
    daemon.load("web-alb", "web:2")?;
    let flags = format!("--update-order stop-first -p mode=host,target=80,published={port}");
    skep(&daemon, &format!("service create -d --name web {flags} web:1"))?;
    wait_for("the port", || http::get(port, "/served"), |response| response.status == 200)?;
    let silent_registry = TcpListener::bind("127.0.0.1:0")?;
    let image = format!("{}/web@sha256:{}", silent_registry.local_addr()?, "a".repeat(64));
    skep(&daemon, &format!("service update -d --no-resolve-image --image {image} web"))?;
    let fetches = |task: &Value| task["Status"]["State"] == "preparing";
    wait_for("the fetch", || daemon.tasks("web"), |tasks| tasks.iter().any(fetches))?;
    ensure!(http::get(port, "/served")?.status == 200);
    skep(&daemon, "service update -d --image web:2 web")?;
    wait_for("the new version", || http::get(port, "/task"), |r| r.status == 200).map(drop)
}

#[test]
fn only_a_stated_restart_delay_is_fixed() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("exit-code", "job:1")?;
    for (policy, is_fixed) in [(json!({"delay": "5s"}), true), (json!({"max_attempts": 9}), false)]
    {
        let deploy = json!({"replicas": 0, "restart_policy": policy});
        let file = json!({"services": {"a": {"image": "job:1", "deploy": deploy}}}).to_string();
        daemon.skep_input(&["stack", "deploy", "-d", "-c", "-", "s"], file.as_bytes())?.ok()?;
        let labels = inspect(&daemon, "s_a")?["Spec"]["Labels"].take();
        ensure!(labels.get("io.skep.fixed-restart-delay").is_some() == is_fixed, "{labels}");
        ensure!(skep(&daemon, "stack config s")?.contains("delay") == is_fixed);
    }
    Ok(())
}

#[test]
fn a_global_job_runs_after_a_reboot_without_a_manager_and_is_reported_later() -> Result<()> {
    let mut manager = Daemon::start_swarm()?;
    manager.load("exit-code", "job:1")?;
    let args = vec!["--node-name=device".to_owned()];
    let mut device = Daemon::start_with(Setup { args, ..Setup::default() })?;
    let printed = skep(&manager, "swarm join-token worker")?;
    let token = printed.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let own = format!("127.0.0.1:{}", free_port()?);
    let join = ["swarm", "join", "--advertise-addr", &own, "--listen-addr", &own];
    // On a busy machine the join continues in the background.
    device.run(device.client().args(join).args(token))?;
    let create = "service create --name=job --mode=global-job --constraint=node.role==worker -l";
    let create = create.split(' ').chain(["skep.schedule=* * * * * *", "job:1"]);
    manager.skep(&Vec::from_iter(create))?.ok()?;
    wait_event(&manager, "state=complete")?;
    let logs = format!("logs {}", skep(&manager, "service ps -q --no-trunc job")?);
    manager.kill()?;
    device.stop()?;
    device.restart()?;
    let runs = || Ok(skep(&device, &logs)?.lines().count());
    let before = wait_for("the log", runs, |count| *count > 0)?;
    let offline = wait_for("runs offline", runs, |count| *count >= before + 3)?;
    manager.restart()?;
    let reported = || {
        let notes = manager.skep(&["service", "ps", "job"])?.stderr;
        let totals = notes.split("on all nodes: ").nth(1).unwrap_or_default();
        Ok(totals.split(' ').next().and_then(|count| count.parse::<usize>().ok()))
    };
    wait_for("their results", reported, |count| *count >= Some(offline)).map(drop)
}
