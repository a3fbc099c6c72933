//! The list of problems, and webhooks on loopback. `swarm/problems.rs` loses a node and a leader.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};
use skep_tests::{
    Daemon, Finished, LIMIT, Receiver, Setup, SmallDisk, Tenant, binary, free_port, http,
    repository, wait_for,
};

use crate::client::{output, run, swarm};
use crate::stack::{deploy, ends};

const STUCK: &str = "service create -d --name stuck --constraint node.labels.a==b web:1";
const LIST: &str = "problems --format {{.Kind}}:{{.Object}}";

fn create(daemon: &Daemon, flags: &str, address: &str) -> Result<Finished> {
    let line = format!("webhook create {flags} -");
    daemon.skep_input(&Vec::from_iter(line.split(' ')), format!("{address}\n").as_bytes())
}

/// A receiver whose path `/json` gets the swarm's problems after `delay`.
fn notified(daemon: &Daemon, delay: &str) -> Result<(Receiver, String)> {
    let (receiver, address) = Receiver::start()?;
    create(daemon, &format!("--type json --delay {delay} ops"), &format!("{address}/json"))?
        .ok()?;
    Ok((receiver, address))
}

pub(crate) fn hmac(key: &[u8], content: &str) -> String {
    let pad = |with: u8| Vec::from_iter((0..64_usize).map(|at| key.get(at).unwrap_or(&0) ^ with));
    let inner = Sha256::new().chain_update(pad(0x36)).chain_update(content).finalize();
    STANDARD.encode(Sha256::new().chain_update(pad(0x5c)).chain_update(inner).finalize())
}

#[test]
fn each_kind_of_problem_arrives_once_and_is_resolved() -> Result<()> {
    let args =
        vec![format!("--http-port={}", free_port()?), format!("--https-port={}", free_port()?)];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.load("exit-code", "exit:1")?;
    let vault = tempfile::tempdir()?;
    let path = |name: &str| vault.path().join(name).display().to_string();
    fs::write(path("key.pub"), output(&daemon, &format!("backup keygen -o {}", path("key")))?)?;
    output(&daemon, &format!("backup enable {} --recipient {}", path("target"), path("key.pub")))?;
    output(&daemon, "backup now")?;
    let (receiver, _) = notified(&daemon, "1s")?;
    let (broken, address) = Receiver::start()?;
    broken.refuse();
    create(&daemon, "--type heartbeat --interval 1s alive", &address)?.ok()?;

    fs::rename(path("target"), path("moved"))?;
    fs::write(path("target"), "")?;
    output(&daemon, STUCK)?;
    let job = "--mode replicated-job --restart-condition none";
    output(&daemon, &format!("service create -d --name job {job} exit:1 3"))?;
    output(&daemon, "service create -d --name web --label skep.routes=shop.test web:1")?;
    output(&daemon, "service create -d --name app web:1")?;
    daemon.wait_running("app", 1)?;
    output(&daemon, "service update -d --image exit:1 --args 3 app")?;
    // Nothing listens on this port.
    output(&daemon, &format!("swarm update --acme-directory https://127.0.0.1:{}/", free_port()?))?;
    let problems = [
        "replicas-missing stuck",
        "job-failed job",
        "rollout-failed app",
        "certificate-failing shop.test",
        "backup-failing target",
        "webhook-failing alive",
    ];
    for problem in problems {
        receiver.wait_change("/json", &format!("started {problem}"))?;
        let (kind, object) = problem.split_once(' ').context("a kind and an object")?;
        assert!(output(&daemon, LIST)?.contains(&format!("{kind}:{object}\n")), "{problem}");
        let series = format!(r#"skep_problem{{kind="{kind}",object="{object}""#);
        assert!(http::get_unix(&daemon.socket(), "/metrics")?.body.contains(&series), "{series}");
    }
    ends(&run(&daemon, "problems")?, 0, "a task exited with code 3")?;

    broken.accept();
    fs::remove_file(path("target"))?;
    fs::rename(path("moved"), path("target"))?;
    output(&daemon, "service update -d --constraint-rm node.labels.a==b stuck")?;
    output(&daemon, "service update -d --args 0 job")?;
    output(&daemon, "service rm web app")?;
    for problem in problems {
        let changes = receiver.wait_change("/json", &format!("resolved {problem}"))?;
        assert_eq!(changes.iter().filter(|it| it.ends_with(problem)).count(), 2, "{changes:?}");
    }
    wait_for("no problem", || output(&daemon, LIST), String::is_empty).map(drop)
}

#[test]
fn a_cause_does_not_quote_the_variable_on_which_a_template_fails() -> Result<()> {
    let daemon = swarm()?;
    let create = ["config", "create", "--template-driver", "golang", "brokers", "-"];
    daemon.skep_input(&create, br#"{{range env "BROKERS"}}{{end}}"#)?.ok()?;
    output(&daemon, "service create -d --name app --config brokers -e BROKERS=hunter2 web:1")?;
    let causes = || output(&daemon, "problems --format {{.Cause}}");
    let cause = wait_for("a problem", causes, |cause| !cause.trim().is_empty())?;
    assert!(cause.contains("cannot render `/brokers`") && !cause.contains("hunter2"), "{cause}");
    Ok(())
}

#[test]
fn a_full_disk_is_reported_to_a_webhook() -> Result<()> {
    let disk = SmallDisk::new(64)?;
    let args = vec!["--disk-reserve=16m".to_owned()];
    let daemon = Daemon::start_with(Setup { args, ..disk.setup() })?;
    daemon.init_swarm()?;
    let (receiver, _) = notified(&daemon, "0s")?;
    let node = output(&daemon, "node ls --format {{.Hostname}}")?;
    fs::write(disk.path("ballast"), vec![0; 42 << 20])?;
    receiver.wait_change("/json", &format!("started disk-full {}", node.trim()))?;
    disk.make_room()?;
    let changes = receiver.wait_change("/json", &format!("resolved disk-full {}", node.trim()))?;
    assert_eq!(changes.len(), 2, "{changes:?}");
    Ok(())
}

#[test]
fn a_disk_that_is_too_full_to_store_its_condition_is_reported() -> Result<()> {
    let disk = SmallDisk::new(64)?;
    let args = vec!["--disk-reserve=16m".to_owned()];
    let daemon = Daemon::start_with(Setup { args, ..disk.setup() })?;
    daemon.init_swarm()?;
    let (receiver, _) = notified(&daemon, "0s")?;
    let node = output(&daemon, "node ls --format {{.Hostname}}")?;
    disk.fill()?;
    receiver.wait_change("/json", &format!("started disk-full {}", node.trim()))?;
    assert!(output(&daemon, LIST)?.contains("disk-full:"));
    disk.make_room()?;
    receiver.wait_change("/json", &format!("resolved disk-full {}", node.trim())).map(drop)
}

#[test]
fn a_healthy_swarm_sends_nothing_through_ten_deploys() -> Result<()> {
    let daemon = swarm()?;
    let (receiver, _) = notified(&daemon, "1s")?;
    for round in 0..10 {
        let order = if round % 2 == 0 { "stop-first" } else { "start-first" };
        let file = format!(
            "services:
  migrate:
    image: 'exit:1'
    environment: {{N: '{round}'}}
    x-skep: {{before_update: true}}
    deploy: {{update_config: {{monitor: 1ms}}}}
  web:
    image: 'web:1'
    environment: {{N: '{round}'}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    deploy: {{update_config: {{monitor: 1ms, order: {order}}}}}"
        );
        deploy(&daemon, &file, &["shop"])?.ok()?;
    }
    let metrics = http::get_unix(&daemon.socket(), "/metrics")?.body;
    let finished = r#"skep_service_replicas_wanted{service="shop_migrate"} 0"#;
    assert!(metrics.contains(finished), "{metrics}");
    // Messages arrive in order, so this one shows that there was none before.
    output(&daemon, STUCK)?;
    let control = "started replicas-missing stuck";
    assert_eq!(receiver.wait_change("/json", control)?, [control]);
    Ok(())
}

#[test]
fn a_deploy_that_rolls_itself_back_is_a_problem_until_the_next() -> Result<()> {
    let daemon = swarm()?;
    daemon.load("trap", "trap:1")?;
    let file = |image: &str, round: u32| {
        format!("services:\n  web:\n    image: '{image}'\n    environment: {{N: '{round}'}}\n")
    };
    deploy(&daemon, &file("web:1", 1), &["shop"])?.ok()?;
    let failed = deploy(&daemon, &file("trap:1", 2), &["--rollback-on-failure", "shop"])?;
    assert!(failed.stderr.contains("was rolled back"), "{}", failed.stderr);
    assert!(output(&daemon, LIST)?.contains("rollout-failed:shop_web"));
    deploy(&daemon, &file("web:1", 3), &["shop"])?.ok()?;
    wait_for("no problem", || output(&daemon, LIST), String::is_empty)?;
    // The rollback removes the service at fault, so only the cause can name it.
    let new = "{image: 'exit:1', command: ['2'], deploy: {restart_policy: {condition: none}}}";
    let both = format!("{}  new: {new}", file("web:1", 4));
    let failed = deploy(&daemon, &both, &["--rollback-on-failure", "shop"])?;
    ends(&failed, 2, "to inspect the new service, deploy without")?;
    let listed = output(&daemon, "problems --format json")?;
    assert!(listed.contains("in service shop_new, a task exited with code 2"), "{listed}");
    Ok(())
}

#[test]
fn a_webhook_is_checked_signed_and_never_shown() -> Result<()> {
    let (daemon, (receiver, address)) = (Daemon::start_swarm()?, Receiver::start()?);
    let url = |kind: &str| format!("{address}/{kind}/hunter2");
    for (flags, address, error) in [
        ("--type slack a", "hunter2".to_owned(), "does not start with https://"),
        ("--type slack a", "https://[hunter2".to_owned(), "is not a URL"),
        ("--type slack a", String::new(), "is empty"),
        ("--type slack a-", url("a"), "inner hyphens"),
        ("--type slack a/b", url("a"), "letters, digits"),
        ("--type slack --interval 1s a", url("a"), "only a heartbeat"),
        ("--type heartbeat --interval 0s a", url("a"), "must be from 1s to 24h"),
    ] {
        ends(&create(&daemon, flags, &address)?, 1, error)?;
    }
    ends(&run(&daemon, &format!("webhook create --type ntfy a {}", url("a")))?, 1, "is a secret")?;
    let key = create(&daemon, "--type json json", &url("json"))?.ok()?;
    for kind in ["slack", "discord", "ntfy"] {
        create(&daemon, &format!("--type {kind} {kind}"), &url(kind))?.ok()?;
    }
    output(&daemon, "webhook test json slack discord ntfy")?;
    assert!(receiver.requests("/slack")[0].body.contains("plain_text"));
    assert_eq!(receiver.requests("/discord")[0].target, "/discord/hunter2?wait=true");
    assert!(receiver.requests("/discord")[0].headers["user-agent"].starts_with("DiscordBot ("));
    assert_eq!(receiver.requests("/ntfy")[0].headers["x-title"], "Skep (ntfy): test");
    let signed = receiver.requests("/json").remove(0);
    let key = STANDARD.decode(key.trim().strip_prefix("whsec_").context("a signing key")?)?;
    let (id, timestamp) = (&signed.headers["webhook-id"], &signed.headers["webhook-timestamp"]);
    let signature = hmac(&key, &format!("{id}.{timestamp}.{}", signed.body));
    assert_eq!(signed.headers["webhook-signature"], format!("v1,{signature}"));

    receiver.refuse();
    let refused = run(&daemon, "webhook test slack")?;
    ends(&refused, 1, "responded with 429")?;
    let closed = format!("http://127.0.0.1:{}/hunter2", free_port()?);
    create(&daemon, "--type heartbeat alive", &closed)?.ok()?;
    let problems =
        wait_for("a failure", || output(&daemon, "problems"), |it| it.contains("cannot reach"))?;
    let mut shown = vec![refused.stderr, problems, daemon.log()];
    for line in
        ["webhook ls --format json", "config ls", "secret ls", "events --since 1h --until 0s"]
    {
        shown.push(output(&daemon, line)?);
    }
    assert!(!shown.concat().contains("hunter2"), "{shown:?}");
    output(&daemon, "webhook rm alive")?;
    assert_eq!(output(&daemon, LIST)?, "");
    Ok(())
}

#[test]
fn a_tenant_sees_only_its_own_problems() -> Result<()> {
    let daemon = swarm()?;
    let ann = Tenant::create(&daemon, "ann", "", &["exit-code"])?;
    let (receiver, address) = notified(&daemon, "0s")?;
    create(&daemon, "--type json --delay 0s --tenants all", &format!("{address}/all"))?.ok()?;
    output(&daemon, STUCK)?;
    ann.run("service create -d --name ann_web --restart-condition none ann/exit-code 3")?.ok()?;
    wait_for("two problems", || output(&daemon, LIST), |list| list.lines().count() == 2)?;
    assert_eq!(ann.run(LIST)?.ok()?, "replicas-missing:ann_web\n");
    receiver.wait_change("/all", "started replicas-missing ann_web")?;
    let own = "started replicas-missing stuck";
    assert_eq!(receiver.wait_change("/json", own)?, [own]);
    ends(&ann.run("webhook ls")?, 1, "Permission denied")
}

#[test]
fn a_restored_swarm_sends_no_heartbeat_until_it_is_resumed() -> Result<()> {
    let (mut old, (receiver, address)) = (Daemon::start_swarm()?, Receiver::start()?);
    create(&old, "--type heartbeat --interval 1h alive", &format!("{address}/alive"))?.ok()?;
    wait_for("a heartbeat", || Ok(receiver.requests("/alive").len()), |count| *count == 1)?;
    let file = old.dir().join("swarm.backup").display().to_string();
    let key = output(&old, &format!("swarm backup -q {file}"))?;
    old.kill()?;

    let new = Daemon::start()?;
    let addresses = format!("--advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:{}", free_port()?);
    let line = format!("swarm init --restore {file} {addresses}");
    new.skep_input(&Vec::from_iter(line.split(' ')), key.as_bytes())?.ok()?;
    create(&new, "--type json --delay 0s ops", &format!("{address}/json"))?.ok()?;
    receiver.wait_change("/json", "started webhook-failing alive")?;
    assert_eq!(receiver.requests("/alive").len(), 1);
    output(&new, "webhook resume alive")?;
    wait_for("a heartbeat", || Ok(receiver.requests("/alive").len()), |count| *count == 2).map(drop)
}

#[test]
fn problems_are_listed_in_a_browser() -> Result<()> {
    let daemon = swarm()?;
    output(&daemon, STUCK)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/problems.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", repository().join("target/page"))
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    // It inspects ten pages, which takes minutes on a busy machine.
    daemon.run_within(&mut browser, LIMIT * 3)?.ok().map(drop)
}
