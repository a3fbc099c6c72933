//! Lists and assignments that are far larger than any request.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, Visitor, free_port, http, wait_for};

#[test]
fn a_task_list_of_70_mb_arrives_through_a_follower() -> Result<()> {
    let leader = Daemon::start_swarm()?;
    let follower = join(&leader)?;
    leader.load("hello-http", "web:1")?;
    // Each row repeats the spec, so the list is large while the state is small.
    let mut create = leader.client();
    create.args(["service", "create", "-d", "--name=web", "--replicas=700"]);
    create.args(["--constraint=node.hostname==none", "web:1", &"x".repeat(100_000)]);
    leader.run(&mut create)?.ok()?;
    let list = || Ok(follower.skep(&["service", "ps", "-q", "web"])?.ok()?.lines().count());
    wait_for("all tasks", list, |count| *count == 700).map(drop)
}

#[test]
#[ignore = "encrypts hundreds of megabytes: cargo xtask soak node"]
fn large_lists_and_assignments_arrive_through_a_follower() -> Result<()> {
    // More than the 64 MiB at which clients and workers once stopped reading.
    const CONFIGS: usize = 68;
    let leader = Daemon::start_swarm()?;
    leader.load("hello-http", "web:1")?;
    let mut service = leader.client();
    service.args(["service", "create", "-d", "--name=web", "--constraint=node.hostname==second"]);
    for name in (0..CONFIGS).map(|n| format!("c{n}")) {
        leader.skep_input(&["config", "create", &name, "-"], &vec![b'x'; 1_000_000])?.ok()?;
        service.args(["--config", &name]);
    }
    let follower = join(&leader)?;

    let list = || follower.skep(&["config", "ls", "-q"])?.ok();
    wait_for("the CLI's list", list, |ids| ids.lines().count() == CONFIGS)?;
    let count = |response: http::Answer| -> Result<_> {
        ensure!(response.status == 200, "{response:?}");
        Ok(response.json()?.as_array().map_or(0, Vec::len))
    };
    let list = || count(http::get_unix(&follower.socket(), "/configs")?);
    wait_for("the Docker API's list", list, |count| *count == CONFIGS)?;
    let list =
        || count(Visitor::enter(&follower.skep(&["ui"])?.ok()?)?.ask("GET", "/api/configs", "")?);
    wait_for("the web UI's list", list, |count| *count == CONFIGS)?;
    leader.run(service.arg("web:1"))?.ok()?;
    leader.wait_running("web", 1).map(drop)
}

/// Starts a second manager.
fn join(leader: &Daemon) -> Result<Daemon> {
    let args = vec!["--node-name=second".to_owned()];
    let follower = Daemon::start_with(Setup { args, ..Setup::default() })?;
    let printed = leader.skep(&["swarm", "join-token", "manager"])?.ok()?;
    let join = printed.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let own = format!("127.0.0.1:{}", free_port()?);
    let addresses = ["swarm", "join", "--advertise-addr", &own, "--listen-addr", &own];
    // On a busy machine the join continues in the background.
    follower.run(follower.client().args(addresses).args(join))?;
    Ok(follower)
}
