//! A deploy's exit code, for versions whose tasks run and do not work.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use skep_tests::{Daemon, Finished, Setup, free_port, http, wait_for};

/// A swarm, and the port of its routes.
fn start() -> Result<(Daemon, u16)> {
    let port = free_port()?;
    let args = vec![format!("--http-port={port}"), "--https-port=0".to_owned()];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("http-socket", "socket:1")?;
    Ok((daemon, port))
}

fn deploy(daemon: &Daemon, monitor: &str, mut service: Value) -> Result<Finished> {
    service["image"] = "socket:1".into();
    service["stop_grace_period"] = "1ms".into();
    service["deploy"] = json!({
        "update_config": {"monitor": monitor, "failure_action": "rollback"},
        "rollback_config": {"monitor": "1ms"},
    });
    let file = json!({"services": {"web": service}}).to_string();
    daemon.skep_input(&["stack", "deploy", "-c", "-", "shop"], file.as_bytes())
}

fn status(port: u16) -> Result<u16> {
    Ok(http::get_over(TcpStream::connect(("127.0.0.1", port))?, "a.test", "/")?.status)
}

#[test]
fn a_server_that_fails_its_requests_is_rolled_back_behind_a_route_and_a_port() -> Result<()> {
    let ((daemon, routed), published) = (start()?, free_port()?);
    let version = |monitor: &str, status: &str| {
        let service = json!({
            "environment": {"STATUS": status},
            "ports": [format!("{published}:3000")],
            "x-skep": {"routes": ["a.test"]},
        });
        deploy(&daemon, monitor, service)
    };
    version("1ms", "200")?.ok()?;
    for port in [routed, published] {
        let is_over = AtomicBool::new(false);
        let failed = std::thread::scope(|scope| {
            // A request fails when its task stops.
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    let _ = status(port);
                }
            });
            let failed = version("1h", "500");
            is_over.store(true, Ordering::Relaxed);
            failed
        })?;
        ensure!(failed.code == 2 && failed.stderr.contains(" requests failed"), "{failed:?}");
        wait_for("the previous version", || status(port), |status| *status == 200)?;
    }
    Ok(())
}

#[test]
fn a_route_without_a_listener_fails_the_deploy_until_any_listener_is_set() -> Result<()> {
    let (daemon, port) = start()?;
    let version = |bind: &str, route_port: u16, any_listener: bool| {
        let options = json!({"routes": [{"host": "a.test", "port": route_port}], "any_listener": any_listener});
        deploy(&daemon, "1ms", json!({"environment": {"BIND": bind}, "x-skep": options}))
    };
    version("0.0.0.0:3000", 3000, false)?.ok()?;
    let failed = version("127.0.0.1:3000", 3000, false)?;
    ensure!(failed.code == 2 && failed.stderr.contains("only on 127.0.0.1:3000"), "{failed:?}");
    assert_eq!(status(port)?, 200);

    // This replaces no task, so the task's node must find the fault.
    let deployed = || version("0.0.0.0:3000", 3001, false);
    let failed = wait_for("the failure", deployed, |it| it.code == 2)?;
    ensure!(failed.stderr.contains("a route leads to port 3001"), "{failed:?}");
    ensure!(daemon.skep(&["problems"])?.stdout.contains("route-unreachable"));
    version("127.0.0.1:3000", 3001, true)?.ok()?;
    assert_eq!(status(port)?, 200);
    Ok(())
}

#[test]
fn a_health_check_that_cannot_run_passes_no_new_version() -> Result<()> {
    let (daemon, port) = start()?;
    daemon.supply_shell()?;
    let version = |status: &str, test: &str| {
        let service = json!({
            "environment": {"STATUS": status},
            "healthcheck": {"test": test, "interval": "50ms"},
            "x-skep": {"routes": ["a.test"]},
        });
        deploy(&daemon, "1ms", service)
    };
    let refusal = version("200", "pgrep app && true")?.refused()?;
    ensure!(refusal.contains("a task has no `pgrep`") && refusal.contains("TCP"), "{refusal}");

    // The first version has no predecessor to protect, so it runs.
    let typo = "./helthcheck.sh && true";
    let failed = wait_for("the failure", || version("200", typo), |it| it.code == 2)?;
    ensure!(failed.stderr.contains("helthcheck.sh"), "{failed:?}");
    let problems = daemon.skep(&["problems"])?.stdout;
    ensure!(problems.contains("health-check-unusable"), "{problems} {failed:?}");
    assert_eq!(status(port)?, 200);
    ensure!(version("500", typo)?.refused()?.contains("it cannot run"));

    let failed = version("500", "curl --http3 localhost:3000 || exit 1; true")?;
    ensure!(failed.code == 2 && failed.stderr.contains("the option --http3"), "{failed:?}");
    assert_eq!(status(port)?, 200);
    version("201", "true; true")?.ok()?;
    wait_for("the new version", || status(port), |status| *status == 201).map(drop)
}
