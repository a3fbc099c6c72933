//! The commands about one node, given to a manager with `--node`.

use anyhow::{Result, ensure};
use serde_json::json;
use skep_tests::{Daemon, Finished, Setup, Tenant, Visitor, edge_binary, free_port, wait_for};

use crate::guide_examples::run;
use crate::source_apps::shell;

fn skep(daemon: &Daemon, line: &str) -> Result<Finished> {
    daemon.skep(&Vec::from_iter(line.split(' ')))
}

/// The same with a token.
fn skep_as(daemon: &Daemon, token: &str, line: &str) -> Result<Finished> {
    daemon.run(daemon.client().env("SKEP_TOKEN", token.trim()).args(line.split(' ')))
}

fn expect_refusal(finished: Finished, words: &str) -> Result<()> {
    let text = finished.refused()?;
    ensure!(text.contains(words), "no `{words}` in: {text}");
    Ok(())
}

/// A manager, and its worker-only node `device`. Each has a volume `data`.
fn with_device() -> Result<(Daemon, Daemon)> {
    let manager = Daemon::start_swarm()?;
    let (binary, args) = (Some(edge_binary()?), vec!["--node-name=device".to_owned()]);
    let device = Daemon::start_with(Setup { binary, args, ..Setup::default() })?;
    let printed = skep(&manager, "swarm join-token worker")?.ok()?;
    let token = printed.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let own = format!("127.0.0.1:{}", free_port()?);
    // On a busy machine the join continues in the background.
    let join = ["join", "--advertise-addr", &own, "--listen-addr", &own];
    device.run(device.client().args(join).args(token))?;
    let create = || skep(&manager, "volume create --node device data");
    wait_for("the device", create, |created| created.code == 0)?;
    skep(&manager, "volume create data")?.ok()?;
    Ok((manager, device))
}

#[test]
fn a_manager_maintains_a_device_and_audits_it() -> Result<()> {
    let (manager, device) = with_device()?;
    let script =
        "mkdir site back; head -c 3000000 /dev/urandom > site/big; tar -cf site.tar -C site .
         skep volume import --node device pages site.tar
         skep volume export --node device pages | tar -x -C back; cmp site/big back/big";
    shell(&manager, script)?;
    for (line, part) in [
        ("volume ls --node device -q", "data\npages\n"),
        ("volume ls --node device -q -f dangling=true", "data\npages\n"),
        ("volume inspect --node device pages", &*device.data().to_string_lossy()),
        ("system df --node device -v", "2.861MiB"),
        ("system metrics --node device", "# TYPE skep_"),
        ("system prune --node device -af --volumes", "Total reclaimed space"),
    ] {
        let output = skep(&manager, line)?.ok()?;
        ensure!(output.contains(part), "{line}: {output}");
    }
    let examples = ["df --node", "rm --node", "restart --node"];
    let printed = run(&manager, "swarm/operations.md", &examples, &[("node2", "device")])?;
    ensure!(printed.contains("\ndata\ndevice restarted with version"), "{printed}");
    ensure!(device.log().contains("stopping for a restart"));
    let pruned = skep(&manager, "volume prune --node device -af")?.ok()?;
    ensure!(pruned.starts_with("Deleted Volumes:\npages\n"), "{pruned}");
    assert_eq!(skep(&manager, "volume ls --node device -q")?.ok()?, "");
    assert_eq!(skep(&manager, "volume ls --node self -q")?.ok()?, "data\n");
    let absent = skep(&manager, "volume export --node device -o out.tar data")?;
    expect_refusal(absent, "node device: get data: no such volume")?;
    let broken = manager.skep_input(&["volume", "import", "--node", "device", "x"], &[1; 3 << 20]);
    expect_refusal(broken?, "node device: ")?;

    let log = skep(&manager, "events --audit --format {{.Name}}:{{.Changes}}")?.ok()?;
    for action in [
        r#"create volume "data""#,
        r#"import into volume "pages""#,
        r#"export volume "pages""#,
        r#"inspect volume "pages""#,
        r#"remove volume "data""#,
        "list the volumes",
        "read the disk usage",
        "read the metrics",
        "prune tagged and untagged images",
        "prune named and anonymous volumes",
        "restart the daemon",
    ] {
        ensure!(log.contains(&format!("admin:{action} on node device\n")), "{action}: {log}");
    }
    Ok(())
}

#[test]
fn another_node_needs_a_swarm_wide_credential_with_the_commands_role() -> Result<()> {
    let (manager, _device) = with_device()?;
    let token = |flags: &str| skep(&manager, &format!("access create {flags}"))?.ok();
    let (viewer, operator) = (token("--role viewer vera")?, token("--role operator otto")?);
    let scoped = token("--role operator --stack shop sam")?;
    let tenant = Tenant::create(&manager, "ann", "", &[])?;
    let reads = ["volume ls", "volume inspect data", "system df", "system metrics"];
    let writes = ["volume export -o out.tar data", "volume create more", "volume rm more"];
    for command in reads.into_iter().chain(writes).chain(["system prune -f"]) {
        let line = format!("{command} --node device");
        expect_refusal(tenant.run(&line)?, "limited to the stack ann")?;
        expect_refusal(skep_as(&manager, &scoped, &line)?, "limited to the stack shop")?;
        match reads.contains(&command) {
            true => drop(skep_as(&manager, &viewer, &line)?.ok()?),
            false => expect_refusal(skep_as(&manager, &viewer, &line)?, "the role operator")?,
        }
        skep_as(&manager, &operator, &line)?.ok()?;
    }
    expect_refusal(skep_as(&manager, &operator, "daemon restart --node device")?, "role admin")?;
    let log = skep(&manager, "events --audit --format {{.Name}}:{{.Changes}}")?.ok()?;
    ensure!(log.contains("otto:remove volume \"more\" on node device"), "{log}");
    ensure!(!log.contains("sam:") && !log.contains("vera:remove"), "{log}");

    let removal = json!({ "act": "remove", "kind": "volume", "name": "data", "node": "device" });
    for (token, status) in [(&scoped, 403), (&viewer, 403), (&operator, 200)] {
        let user = Visitor::enter(&skep_as(&manager, token, "ui")?.ok()?)?;
        assert_eq!(user.ask("POST", "/api/act", &removal.to_string())?.status, status);
    }
    assert_eq!(skep(&manager, "volume ls --node device -q")?.ok()?, "");
    assert_eq!(skep(&manager, "volume ls -q")?.ok()?, "data\n");
    Ok(())
}

#[test]
fn a_node_that_is_unknown_offline_or_turned_off_is_named_and_nothing_is_removed() -> Result<()> {
    let (manager, mut device) = with_device()?;
    let remove = |node: &str| manager.skep(&["volume", "rm", "--node", node, "data"]);
    expect_refusal(remove("other/one")?, "node other/one not found")?;
    expect_refusal(remove("")?, "is not a node's name or ID")?;
    // A worker forwards nothing.
    let at_worker = format!("-H {} volume rm --node device data", device.host());
    expect_refusal(skep(&manager, &at_worker)?, "manager")?;

    device.stop()?;
    let is_offline = |done: &Finished| done.stderr.contains("node device is not ready");
    wait_for("the refusal", || skep(&manager, "daemon restart --node device"), is_offline)?;

    device.set_args(vec!["--node-name=device".to_owned(), "--no-remote-commands".to_owned()]);
    device.restart()?;
    let is_off = |done: &Finished| done.stderr.contains("--no-remote-commands");
    wait_for("the refusal", || skep(&manager, "system df --node device"), is_off)?;
    expect_refusal(remove("device")?, "node device has turned off commands with `--node`")?;
    for host in [manager.host(), device.host()] {
        assert_eq!(skep(&manager, &format!("-H {host} volume ls -q"))?.ok()?, "data\n");
    }
    Ok(())
}

#[test]
fn a_removal_on_a_node_itself_is_audited_under_its_name() -> Result<()> {
    let (mut manager, mut device) = with_device()?;
    let here = |line: &str| {
        let mut client = std::process::Command::new(skep_tests::binary()?);
        device.run(client.args(["-H", &device.host()]).args(line.split(' ')))?.ok()
    };
    for line in ["volume create a", "volume create b", "volume prune -af", "volume create c"] {
        here(line)?;
    }
    manager.stop()?;
    here("volume rm --force c")?;
    device.stop()?;
    device.restart()?;
    manager.restart()?;
    let log = || skep(&manager, "events --audit --format {{.Name}}:{{.Changes}}")?.ok();
    let last = "node device:remove volume \"c\" on node device\n";
    let log = wait_for("the repeated report", log, |log| log.contains(last))?;
    let pruned = r#"node device:remove volume "a" on node device, remove volume "b" on node"#;
    ensure!(log.matches(pruned).count() == 1, "{log}");
    let pending = || Ok(std::fs::read_dir(device.data().join("removals"))?.count());
    wait_for("no pending report", pending, |count| *count == 0).map(drop)
}
