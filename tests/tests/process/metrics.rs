//! A node's metrics, in Prometheus and in `skep top`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skep_tests::{Daemon, Setup, binary, free_port, http, repository, wait_for};

/// The value of a series, by its name and labels.
fn value(page: &str, series: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn promtool(args: &[&str], stdin: &str) -> Result<()> {
    let mut command = Command::new("promtool");
    let child = command.args(args).current_dir(repository());
    let child = child.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context("promtool is in Debian's `prometheus`")?;
    child.stdin.take().context("a pipe")?.write_all(stdin.as_bytes())?;
    let ended = child.wait_with_output()?;
    let said = [ended.stdout, ended.stderr].concat();
    ensure!(ended.status.success(), "{args:?}: {}", String::from_utf8_lossy(&said));
    Ok(())
}

#[test]
fn a_full_socket_serves_the_next_client_or_says_why_not() -> Result<()> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, raised)?;
    let port = free_port()?;
    let args = vec!["--metrics-addr".to_owned(), format!("127.0.0.1:{port}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let idle = (0..1500).map(|_| TcpStream::connect(("127.0.0.1", port)));
    let idle = idle.collect::<Result<Vec<_>, _>>()?;
    assert_eq!(http::get(port, "/metrics")?.status, 200);
    drop(idle);

    let mut streams = Vec::new();
    for index in 0..=1024 {
        let (mut stream, mut status) = (UnixStream::connect(daemon.socket())?, [0; 12]);
        stream.write_all(b"GET /events HTTP/1.1\r\nHost: d\r\n\r\n")?;
        stream.read_exact(&mut status)?;
        assert_eq!(&status[9..], if index < 1024 { b"200" } else { b"503" });
        streams.push(stream);
    }
    let error = daemon.skep(&["service", "ls"])?.refused()?;
    ensure!(error.contains("limit of 1024 connections"), "{error}");
    drop(streams);
    wait_for("a free place", || daemon.skep(&["service", "ls"]), |done| done.code == 0).map(drop)
}

#[test]
fn a_node_reports_every_metric_and_promtool_finds_no_fault() -> Result<()> {
    let port = free_port()?;
    let address = format!("127.0.0.1:{port}");
    let args = vec!["--metrics-addr".to_owned(), address];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    let outside = http::get(port, "/metrics")?.body;
    ensure!(outside.contains("skep_build_info") && !outside.contains("skep_raft"), "{outside}");

    daemon.init_swarm()?;
    daemon.load_uncompiled("hello-http", "web:1")?;
    let published = free_port()?;
    let publish = format!("{published}:80");
    daemon.skep(&["service", "create", "--name", "web", "-p", &publish, "web:1"])?.ok()?;
    wait_for("an answer", || http::get(published, "/"), |answer| answer.status == 200)?;

    let rewound = || {
        (0..3).try_for_each(|_| http::get(published, "/").map(drop))?;
        let page = http::get(port, "/metrics")?.body;
        Ok(value(&page, r#"skep_service_requests_rewound_total{service="web"}"#))
    };
    wait_for("a rewound instance", rewound, |count| *count > Some(0.0))?;

    let page = http::get_unix(&daemon.socket(), "/metrics")?;
    ensure!(page.header("content-type").is_some_and(|kind| kind.contains("version=0.0.4")));
    promtool(&["check", "metrics"], &page.body)?;
    for (series, least) in [
        (r#"skep_service_requests_total{service="web",outcome="ok"}"#, 1.0),
        (r#"skep_service_request_duration_seconds_count{service="web"}"#, 1.0),
        (r#"skep_service_cpu_seconds_total{service="web"}"#, 0.0001),
        (r#"skep_service_starts_total{service="web"}"#, 1.0),
        (r#"skep_ingress_requests_total{service="web"}"#, 1.0),
        (r#"skep_ingress_bytes_total{service="web",direction="out"}"#, 10.0),
        (r#"skep_service_replicas_running{service="web"}"#, 1.0),
        (r#"skep_start_duration_seconds_count{phase="compile"}"#, 1.0),
        (r#"skep_start_duration_seconds_count{phase="instantiate"}"#, 1.0),
        (r#"skep_tasks{state="running"}"#, 1.0),
        (r#"skep_queue_limit{queue="proposals"}"#, 256.0),
        ("skep_raft_commit_duration_seconds_count", 3.0),
        ("skep_scheduler_decision_duration_seconds_count", 1.0),
        ("skep_dispatcher_sessions", 1.0),
        ("process_resident_memory_bytes", 1e6),
        ("process_start_time_seconds", 1e9),
    ] {
        let sample = value(&page.body, series);
        ensure!(
            sample.is_some_and(|sample| sample >= least),
            "{series}: {sample:?}\n{}",
            page.body
        );
    }
    let documented = std::fs::read_to_string(repository().join("docs/reference/metrics.md"))?;
    let rows = documented.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    for metric in rows {
        ensure!(page.body.contains(&format!("# TYPE {metric} ")), "{metric} is never told");
    }
    ensure!(http::get(port, "/metrics")?.body.contains("skep_raft_leads 1"));
    ensure!(http::get(port, "/services")?.status == 404, "nothing else is told there");
    Ok(())
}

/// The words of the first line that begins so.
fn words(text: &str, name: &str) -> Vec<String> {
    let line = text.lines().find(|line| line.split(' ').next() == Some(name));
    line.unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

#[test]
fn top_shows_what_tasks_use_once_and_on_a_terminal_until_q() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let port = free_port()?;
    daemon
        .skep(&["service", "create", "--name", "web", "-p", &format!("{port}:80"), "web:1"])?
        .ok()?;
    let once = daemon.skep(&["top"])?.ok()?;
    let task = words(&once, "web.1");
    ensure!(task.len() == 7 && task[2] == "Running" && task[4].ends_with('B'), "{once}");

    // It gives the program a terminal.
    let mut terminal = Command::new("script")
        .args(["-qefc", &format!("{} top", binary()?.display()), "/dev/null"])
        .env("SKEP_HOST", daemon.host())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("`script` is in Debian's `bsdutils`")?;
    let (mut keys, mut screen) = (terminal.stdin.take(), terminal.stdout.take());
    let shown = Arc::new(Mutex::new(String::new()));
    let writer = shown.clone();
    let reading = std::thread::spawn(move || {
        let mut part = [0; 4096];
        while let Some(count @ 1..) = screen.as_mut().and_then(|screen| screen.read(&mut part).ok())
        {
            let text = String::from_utf8_lossy(&part[..count]);
            writer.lock().push_str(&text);
        }
    });
    let look = || {
        http::get(port, "/")?;
        let all = shown.lock().clone();
        let last = all.rsplit("\x1b[H").nth(1).unwrap_or_default().replace("\x1b[K", "");
        Ok(words(&last, "web"))
    };
    // Its name, replicas, CPU, memory, requests and failures.
    let is_asked = |web: &Vec<String>| web.get(4).is_some_and(|requests| requests != "0");
    let seen = wait_for("requests to be shown", look, is_asked);
    keys.as_mut().context("a pipe")?.write_all(b"q")?;
    let ended = terminal.wait()?;
    reading.join().expect("no panic");
    let all = shown.lock();
    ensure!(seen.is_ok() && ended.success(), "{seen:?} {ended} {all}");
    ensure!(all.trim_end().ends_with("\x1b[?1049l"), "what was there before is back: {all:?}");
    Ok(())
}

/// All expressions of a dashboard, as Prometheus gets them from Grafana.
fn expressions(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let asked = targets.filter_map(|target| target["expr"].as_str());
    asked.map(|asked| asked.replace("$__rate_interval", "1m").replace("$service", ".*")).collect()
}

#[test]
fn the_dashboard_and_the_alerts_ask_for_what_there_is() -> Result<()> {
    let read = |path: &str| std::fs::read_to_string(repository().join(path));
    let (documented, alerts) =
        (read("docs/reference/metrics.md")?, read("docs/monitoring/alerts.yml")?);
    let asked = expressions(&serde_json::from_str(&read("docs/monitoring/dashboard.json")?)?);
    ensure!(asked.len() > 20, "{asked:?}");
    let all = format!("{alerts} {}", asked.join(" "));
    for word in all.split(|c: char| !c.is_alphanumeric() && c != '_') {
        let histogram = ["_bucket", "_sum", "_count"].iter().find_map(|end| word.strip_suffix(end));
        let metric = histogram.unwrap_or(word);
        let is_known = documented.contains(&format!("`{metric}`"));
        ensure!(is_known || !metric.starts_with("skep_"), "there is no metric `{metric}`");
    }
    let rules = asked
        .iter()
        .enumerate()
        .map(|(number, expr)| json!({ "record": format!("dashboard:{number}"), "expr": expr }));
    let rules = json!({ "groups": [{ "name": "dashboard", "rules": rules.collect::<Vec<_>>() }] });
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("dashboard.yml");
    std::fs::write(&file, rules.to_string())?;
    promtool(&["check", "rules", &file.to_string_lossy()], "")?;
    promtool(&["check", "rules", "docs/monitoring/alerts.yml"], "")?;
    promtool(&["test", "rules", "tests/tests/alerts_test.yml"], "")
}
