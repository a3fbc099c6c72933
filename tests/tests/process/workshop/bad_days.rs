//! Classes in which things go wrong. The steps are in `tests/browser/class/`.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, free_port, wait_for};

use super::{browser, own_address};
use crate::editor::{start, start_with};
use crate::guide_examples::run;
use crate::pages::LIMIT;
use crate::source_apps::{add_interpreter, shell};
use crate::tls::issue_certificates;

const DOMAINS: &str =
    "skep swarm update --wasi-0-3 everyone --tenant-domain lab.test --ui-host console.lab.test >&2";

#[test]
fn a_python_class_from_the_guide_is_broken_and_reset_in_a_browser() -> Result<()> {
    let daemon = start()?;
    add_interpreter(&daemon, "Python")?;
    daemon.add_shell_code()?;
    // Not every machine has Landlock.
    let invite = "--starter demo --set require=seccomp --set cpus=unlimited class";
    let steps = ["swarm update", "new --starter", "invite create"];
    let values = [("example.com", "test"), ("--starter demo", invite)];
    let printed = run(&daemon, "tenants/workshop.md", &steps, &values)?;
    let link = printed.lines().last().unwrap_or_default();
    daemon
        .run_within(browser(&daemon, "class/python.mjs")?.env("LINK", link), LIMIT)?
        .ok()
        .map(drop)
}

#[test]
fn a_visitors_unsaved_code_outlasts_every_reset_in_a_browser() -> Result<()> {
    let daemon = start()?;
    let script = format!(
        "{DOMAINS}; skep new --starter static demo >&2
         skep invite create --no-shell-build --set require=seccomp --starter demo class"
    );
    let mut browser = browser(&daemon, "class/drafts.mjs")?;
    daemon.run_within(browser.env("LINK", shell(&daemon, &script)?.trim()), LIMIT)?.ok().map(drop)
}

#[test]
fn a_host_is_told_what_each_change_of_a_class_did_in_a_browser() -> Result<()> {
    let api = free_port()?;
    let args = vec![format!("--allow-host-port={api}")];
    let daemon = start_with(Setup { args, ..Setup::default() })?;
    daemon.load("rt-http", "web:1")?;
    let script = format!(
        "{DOMAINS}; skep new --starter static demo; skep build -t site:1 demo
         echo hunter2-a | skep secret create key -
         skep tenant template create --require seccomp class"
    );
    shell(&daemon, &script)?;
    let mut browser = browser(&daemon, "class/host.mjs")?;
    daemon.run_within(browser.env("API_PORT", api.to_string()), LIMIT)?.ok().map(drop)
}

#[test]
fn a_javascript_app_streams_a_lent_https_api_and_gets_stuck_in_a_browser() -> Result<()> {
    let (files, [trusted, untrusted]) = (issue_certificates()?, [free_port()?, free_port()?]);
    let args = [trusted, untrusted].map(|port| format!("--allow-host-port={port}")).into();
    let env = vec![("SSL_CERT_FILE".into(), files.path().join("ca.pem").display().to_string())];
    let daemon = start_with(Setup { args, env, ..Setup::default() })?;
    add_interpreter(&daemon, "JavaScript")?;
    let lend = |name: &str, port: u16| {
        format!(
            "--upstream name={name},url=https://host.docker.internal:{port},secret=key,allow=/*"
        )
    };
    let script = format!(
        "{DOMAINS}; echo hunter2-a | skep secret create key - >&2; skep new --starter js demo >&2
         skep invite create --no-shell-build --set require=seccomp --set cpus=unlimited \\
           --starter demo class {} {}",
        lend("model", trusted),
        lend("impostor", untrusted)
    );
    let mut browser = browser(&daemon, "class/javascript.mjs")?;
    browser.env("LINK", shell(&daemon, &script)?.trim()).env("CERTIFICATES", files.path());
    browser.env("API_PORTS", format!("{trusted} {untrusted}"));
    daemon.run_within(&mut browser, LIMIT)?.ok().map(drop)
}

/// The class uses the second of three managers, and the script kills the first, which leads.
#[test]
fn a_class_goes_on_during_a_change_of_leader_in_a_browser() -> Result<()> {
    let [api, http, https] = [free_port()?, free_port()?, free_port()?];
    let node = |name: &str, ingress| -> Result<Daemon> {
        let mut args = vec![format!("--node-name={name}"), format!("--allow-host-port={api}")];
        args.push(format!("--listen-addr=127.0.0.1:{}", free_port()?));
        args.extend([format!("--http-port={http}"), format!("--https-port={https}")]);
        Daemon::start_with(Setup { args, ingress, ..Setup::default() })
    };
    let apart = || anyhow::Ok(Some(own_address()?.into()));
    let (first, second) = (node("first", apart()?)?, node("second", None)?);
    let third = node("third", apart()?)?;
    shell(&first, "skep swarm init --advertise-addr 127.0.0.1")?;
    let join = skep_tests::swarm::printed_join(&shell(&first, "skep swarm join-token manager")?)?;
    for other in [&second, &third] {
        other.run(other.client().args(&join).arg("--advertise-addr=127.0.0.1"))?.ok()?;
    }
    let managers = || shell(&second, "skep node ls --format '{{.Hostname}} {{.ManagerStatus}}'");
    let managers = wait_for("three voters", managers, |it| it.matches("Reachable").count() == 2)?;
    ensure!(managers.contains("first Leader"), "{managers}");
    second.load("rt-http", "web:1")?;
    let script = format!(
        "{DOMAINS}; echo hunter2-a | skep secret create key - >&2; mkdir site; echo starter > site/index.html
         echo 'services:
           site: {{build: site, x-skep: {{routes: [\"${{SKEP_TENANT_HOST}}\"]}}}}
           web: {{image: \"web:1\", x-skep: {{routes: [\"api--${{SKEP_TENANT_HOST}}\"]}}}}' > compose.yaml
         skep invite create --no-shell-build --set require=seccomp --starter compose.yaml class \\
           --set constraints=node.hostname==second \\
           --upstream name=api,url=http://host.docker.internal:{api},secret=key,allow=/*,requests=2"
    );
    let mut browser = browser(&second, "class/leader.mjs")?;
    browser.env("LINK", shell(&second, &script)?.trim()).env("API_PORT", api.to_string());
    browser.env("VOTER", third.pid()?.to_string());
    second.run_within(browser.env("LEADER", first.pid()?.to_string()), LIMIT)?.ok().map(drop)
}
