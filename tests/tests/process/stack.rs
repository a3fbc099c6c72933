//! What `skep stack` adds to Docker's client: waiting, dry runs, rotation, rollback and exporting a
//! running stack.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Finished, wait_for};

/// Writes a compose file and deploys it, with further arguments.
pub(crate) fn deploy(daemon: &Daemon, text: &str, more: &[&str]) -> Result<Finished> {
    let file = daemon.dir().join("compose.yaml");
    fs::write(&file, text)?;
    let file = file.to_string_lossy();
    daemon.skep(&[&["stack", "deploy", "-c", &file], more].concat())
}

const MONITOR: &str = "deploy: {update_config: {monitor: 100ms}}";

fn site(content: &str, image: &str) -> String {
    format!(
        "name: site\nservices:\n  web:\n    image: {image}\n    configs: [page]\n    depends_on: [db]\n    {MONITOR}\n  \
         db:\n    image: web:1\n    {MONITOR}\nconfigs:\n  page:\n    content: {content}\n"
    )
}

pub(crate) fn ends(finished: &Finished, code: i32, text: &str) -> Result<()> {
    let said = format!("{}{}", finished.stdout, finished.stderr);
    ensure!(finished.code == code && said.contains(text), "not {code} and `{text}`: {finished:?}");
    Ok(())
}

#[test]
fn a_stack_is_rehearsed_deployed_changed_and_put_back() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let one = site("one", "web:1");
    let rehearsed = deploy(&daemon, &one, &["--dry-run"])?;
    ends(&rehearsed, 0, "+ network site_default\n+ config site_page\n")?;
    ends(&daemon.skep(&["stack", "ps", "site"])?, 1, "nothing found in stack: site")?;

    // The name is in the file, and the command returns once everything runs.
    ends(&deploy(&daemon, &one, &[])?, 0, "Creating service site_web")?;
    assert_eq!(daemon.wait_running("site_web", 1)?.len(), 1);
    ends(&deploy(&daemon, &one, &["--dry-run"])?, 0, "nothing would change")?;

    let two = site("two", "web:1");
    ends(&deploy(&daemon, &two, &["--dry-run"])?, 0, "+ config site_page-v2\n")?;
    ends(&deploy(&daemon, &two, &["--dry-run"])?, 0, "~ service site_web: configs\n")?;
    ends(&deploy(&daemon, &two, &["--timeout", "5m"])?, 0, "Creating config site_page-v2")?;
    let file = daemon.skep(&["stack", "config", "site"])?.ok()?;
    ensure!(file.contains("content: two"), "{file}");
    ends(&deploy(&daemon, &file, &["--dry-run"])?, 0, "nothing would change")?;
    let fixed = site("three", "web:1")
        .replace("name: site\n", "")
        .replace("    content: three\n", "    file: compose.yaml\n");
    let refused = deploy(&daemon, &fixed, &["--compat=swarm", "site"])?;
    ends(&refused, 1, "only updates to Labels are allowed")?;

    let history =
        daemon.skep(&["stack", "history", "--format", "{{.Revision}} {{.Changed}}", "site"])?;
    assert_eq!(history.ok()?, "1 site_web\n2 site_db, site_web\n");
    ends(&daemon.skep(&["stack", "rollback", "site"])?, 0, "Rolling back service site_web")?;
    let file = daemon.skep(&["stack", "config", "site"])?.ok()?;
    ensure!(file.contains("content: one"), "{file}");
    let unprefixed = daemon.skep_input(&["config", "rotate", "page", "-"], b"x")?.refused()?;
    assert!(unprefixed.contains("STACK_NAME"), "{unprefixed}");
    let by_hand = daemon.skep_input(&["config", "rotate", "site_page", "-"], b"by hand")?;
    ends(&by_hand, 0, "Creating config site_page-v3\nUpdating service site_web (id: ")?;
    ends(&by_hand, 0, "if the compose file of site has this config, change it there too")?;
    let file = daemon.skep(&["stack", "config", "site"])?.ok()?;
    ensure!(file.contains("content: by hand"), "{file}");

    ends(&daemon.skep(&["stack", "rm", "site"])?, 0, "Removing config site_page-v2")?;
    assert_eq!(daemon.skep(&["config", "ls", "-q"])?.ok()?, "");
    ends(&daemon.skep(&["stack", "ps", "site"])?, 1, "nothing found in stack: site")
}

#[test]
fn a_deploy_that_does_not_work_says_so_with_its_exit_code() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.load("trap", "trap:1")?;
    let nowhere = "services: {web: {image: 'web:1', deploy: {placement: {constraints: \
                   ['node.labels.no==way']}}}}";
    let stuck = deploy(&daemon, nowhere, &["s"])?;
    ends(&stuck, 2, "s_web: no node can accept a task: ")?;
    ends(&stuck, 2, "node.labels.no==way")?;
    ends(
        &deploy(&daemon, nowhere, &["--timeout", "1s", "s"])?,
        124,
        "timed out waiting for services: s_web",
    )?;
    daemon.skep(&["stack", "rm", "s"])?.ok()?;

    ends(&deploy(&daemon, &site("one", "web:1"), &[])?, 0, "")?;
    let broken = site("one", "trap:1");
    let put_back = deploy(&daemon, &broken, &["--rollback-on-failure"])?;
    ends(&put_back, 2, "stack site was rolled back: site_web: ")?;
    let file = daemon.skep(&["stack", "config", "site"])?.ok()?;
    ensure!(!file.contains("trap"), "{file}");
    // Its dependency is missing: its tasks wait and give the reason.
    let alone = "services: {a: {image: 'web:1', labels: {x: y}, deploy: {labels: \
                 {skep.depends_on: nobody}}}}";
    ends(&deploy(&daemon, alone, &["--detach", "alone"])?, 0, "Creating service alone_a")?;
    let shown = daemon.skep(&["stack", "ps", "--no-trunc", "alone"])?.ok()?;
    ensure!(shown.contains("alone_a.1"), "{shown}");
    Ok(())
}

#[test]
fn a_timeout_gives_the_fix_for_the_last_failure() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("trap", "trap:1")?;
    let wait = || deploy(&daemon, "services: {a: {image: 'trap:1'}}", &["--timeout", "1s", "s"]);
    let failed = wait_for("a failure", wait, |it| it.stderr.contains("the last failure"))?;
    ends(&failed, 124, "the swarm keeps trying; correct the cause")
}

#[test]
fn pasted_input_gets_a_hint() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let nameless = deploy(&daemon, "services: {a: {image: 'x:1'}}", &[])?;
    ends(&nameless, 1, "requires the stack's name, or `name:` in the file")?;
    let slip = deploy(&daemon, "services: {a: {image: 'x:1', deploy: {replica: 3}}}", &["s"])?;
    ends(&slip, 1, "did you mean `replicas`?")?;
    ends(&slip, 1, "line 1, column 39")?;
    let flags =
        deploy(&daemon, "services: {a: {image: 'x:1', volumes: ['source=a, target=/b']}}", &["s"])?;
    ends(&flags, 1, "write a:/b")?;
    let file = daemon.dir().join("compose.yaml");
    let forgot = daemon.skep(&["stack", "deploy", &file.to_string_lossy()])?;
    ends(&forgot, 1, "did you mean `skep stack deploy -c ")?;
    ends(&daemon.skep(&["service", "create", "--replica", "2", "x:1"])?, 125, "--replicas")
}
