//! Admission refuses the dangers of a write, for every client, until their keys are accepted.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Finished};

use crate::docker;

const DEPLOY: [&str; 6] = ["stack", "deploy", "--detach", "-c", "app.yml", "s"];

fn swarm() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    Ok(daemon)
}

fn write(daemon: &Daemon, services: &str) -> Result<()> {
    let file = format!("{{version: '3.8', services: {{{services}}}}}");
    Ok(fs::write(daemon.dir().join("app.yml"), file)?)
}

fn skep(daemon: &Daemon, args: &[&str], keys: &str) -> Result<Finished> {
    daemon.run(daemon.client().current_dir(daemon.dir()).env("SKEP_ACCEPT", keys).args(args))
}

fn inspect(daemon: &Daemon, field: &str) -> Result<String> {
    daemon.skep(&["service", "inspect", "-f", &format!("{{{{.Spec.{field}}}}}"), "s_web"])?.ok()
}

fn variables(daemon: &Daemon) -> Result<String> {
    inspect(daemon, "TaskTemplate.ContainerSpec.Env")
}

#[test]
fn a_key_accepts_one_danger_once_and_a_rollback_needs_none() -> Result<()> {
    let daemon = swarm()?;
    let deploy = |value: &str, keys: &str| {
        write(&daemon, &format!("web: {{image: 'web:1', environment: {{KEY: '{value}'}}}}"))?;
        skep(&daemon, &DEPLOY, keys)
    };
    deploy("sesame", "")?.ok()?;
    let refused = deploy("${UNSET}", "")?;
    ensure!(refused.stderr.contains("that KEY is read from"), "{refused:?}");
    assert_eq!(variables(&daemon)?, "[KEY=sesame]\n");
    let keys = refused.danger_keys()?;
    deploy("${UNSET}", &keys)?.ok()?;
    assert_eq!(variables(&daemon)?, "[KEY=]\n");

    deploy("sesame", "")?.ok()?;
    assert_ne!(deploy("${UNSET}", &keys)?.danger_keys()?, keys);
    daemon.skep(&["service", "rollback", "--detach", "s_web"])?.ok()?;
    assert_eq!(variables(&daemon)?, "[KEY=]\n");
    Ok(())
}

#[test]
fn a_shell_without_the_last_deploys_variables_changes_nothing() -> Result<()> {
    let daemon = swarm()?;
    let settings = "environment: {KEY: 'shop-${KEY}', LEVEL: '${LEVEL:-info}'}, volumes: ['${DATA:-data}:/data']";
    let file = format!(
        "{{services: {{web: {{image: 'web:1', {settings}}}}}, volumes: {{data: {{}}, live: {{}}}}}}"
    );
    fs::write(daemon.dir().join("app.yml"), file)?;
    let deploy = |set: &[(&str, &str)]| {
        daemon.run(daemon.client().current_dir(daemon.dir()).envs(set.iter().copied()).args(DEPLOY))
    };
    let all = [("KEY", "sesame"), ("DATA", "live"), ("LEVEL", "debug")];
    deploy(&all)?.ok()?;
    let [key, data, level] = all;
    for (set, missing) in [
        ([data, level, level], "KEY"),
        ([key, ("DATA", ""), level], "DATA"),
        ([key, data, data], "LEVEL"),
    ] {
        lacks(&deploy(&set)?, missing)?;
    }
    deploy(&[key, data, ("LEVEL", "info")])?.ok()?;
    assert_eq!(variables(&daemon)?, "[KEY=shop-sesame LEVEL=info]\n");
    deploy(&[("KEY", "new"), data])?.ok().map(drop)
}

#[test]
fn missing_variables_stop_a_rename_and_a_deploy_after_a_rollback() -> Result<()> {
    let daemon = swarm()?;
    let deploy = |name: &str, set: &[(&str, &str)], flags: &[&str]| {
        write(
            &daemon,
            &format!("{name}: {{image: 'web:1', environment: {{KEY: '${{KEY:-test}}'}}}}"),
        )?;
        let mut client = daemon.client();
        daemon.run(
            client.current_dir(daemon.dir()).envs(set.iter().copied()).args(DEPLOY).args(flags),
        )
    };
    deploy("web", &[("KEY", "sesame")], &["--compat=swarm"])?.ok()?;
    lacks(&deploy("renamed", &[], &["--prune"])?, "KEY")?;
    let keys = deploy("web", &[], &[])?.danger_keys()?;
    deploy("web", &[("SKEP_ACCEPT", &keys)], &[])?.ok()?;
    assert_eq!(variables(&daemon)?, "[KEY=test]\n");
    daemon.skep(&["stack", "rollback", "--detach", "s"])?.ok()?;
    lacks(&deploy("web", &[("SKEP_ACCEPT", &keys)], &[])?, "KEY")?;
    assert_eq!(variables(&daemon)?, "[KEY=sesame]\n");
    Ok(())
}

#[test]
fn a_repeated_removal_waits_for_the_stacks_tasks() -> Result<()> {
    let daemon = swarm()?;
    daemon.load("lifecycle", "lifecycle:1")?;
    write(&daemon, "web: {image: 'lifecycle:1', command: [never], stop_grace_period: 3s}")?;
    skep(&daemon, &DEPLOY, "")?.ok()?;
    daemon.wait_running("s_web", 1)?;
    daemon.skep(&["stack", "rm", "--detach", "s"])?.ok()?;
    daemon.skep(&["stack", "rm", "s"])?.ok()?;
    assert_eq!(daemon.skep(&["stack", "ps", "-q", "s"])?.stdout, "");
    Ok(())
}

fn lacks(refused: &Finished, input: &str) -> Result<()> {
    let is_named = refused.stderr.contains(&format!("lacks them: {input}\n"));
    ensure!(refused.danger_keys().is_ok() && is_named, "{refused:?}");
    Ok(())
}

#[test]
fn a_directory_without_the_last_deploys_files_changes_nothing() -> Result<()> {
    let daemon = swarm()?;
    let put = |name: &str, text: &str| fs::write(daemon.dir().join(name), text);
    let remove = |name: &str| fs::remove_file(daemon.dir().join(name));
    let deploy =
        |args: &[&str]| skep(&daemon, &[&["stack", "deploy", "-d", "s"], args].concat(), "");
    let files = |files: &str| format!("services: {{web: {{image: 'web:1', env_file: [{files}]}}}}");
    put("compose.yaml", &files("{path: live.env, required: false}"))?;
    put("live.yaml", "services: {web: {environment: {MODE: live}}}")?;
    put("live.env", "DATABASE=live")?;
    let both = ["-c", "compose.yaml", "-c", "live.yaml"];
    deploy(&both)?.ok()?;
    lacks(&deploy(&[])?, "file live.yaml")?;
    remove("live.env")?;
    lacks(&deploy(&both)?, "env_file live.env")?;
    assert_eq!(variables(&daemon)?, "[DATABASE=live MODE=live]\n");

    // Swarm keeps the quotes, and `name` is a key of Compose's dialect.
    put("live.env", "DATABASE=\"live\"")?;
    put("compose.yaml", &files("live.env"))?;
    lacks(&deploy(&both[..2])?, "Compose's dialect")?;
    deploy(&["-c", "compose.yaml", "--compat=swarm"])?.ok()?;
    deploy(&[])?.ok()?;
    put("compose.yaml", &format!("name: s\n{}", files("live.env")))?;
    lacks(&deploy(&[])?, "Swarm's dialect")?;
    deploy(&["--compat=spec"])?.ok()?;
    assert_eq!(variables(&daemon)?, "[DATABASE=live]\n");
    Ok(())
}

#[test]
fn a_restriction_in_the_wrong_place_is_refused_and_a_shared_network_blocks_egress() -> Result<()> {
    let daemon = swarm()?;
    for misplaced in ["labels: {skep.egress: ''}", "x-skp: {egress: []}"] {
        write(&daemon, &format!("web: {{image: 'web:1', {misplaced}}}"))?;
        let refusal = skep(&daemon, &DEPLOY, "")?.refused()?;
        ensure!(refusal.contains("would run without that restriction"), "{refusal}");
    }
    write(&daemon, "vpn: {image: 'web:1'}, web: {image: 'web:1', network_mode: 'service:vpn'}")?;
    skep(&daemon, &DEPLOY, "")?.ok()?;
    ensure!(inspect(&daemon, "Labels")?.contains("skep.egress:"));
    Ok(())
}

#[test]
fn dockers_client_accepts_with_a_label_that_is_not_stored() -> Result<()> {
    let daemon = swarm()?;
    let deploy = |value: &str, labels: &str| {
        let settings = format!("environment: {{KEY: '{value}'}}, deploy: {{labels: {{{labels}}}}}");
        write(&daemon, &format!("web: {{image: 'web:1', {settings}}}"))?;
        docker::run(&daemon, &DEPLOY)
    };
    deploy("sesame", "")?.ok()?;
    let keys = deploy("${UNSET}", "")?.danger_keys()?;
    assert_eq!(variables(&daemon)?, "[KEY=sesame]\n");
    deploy("${UNSET}", &format!("skep.accept: '{keys}'"))?.ok()?;
    assert_eq!(variables(&daemon)?, "[KEY=]\n");
    ensure!(!inspect(&daemon, "Labels")?.contains("skep.accept"));

    // An update spells its change out.
    for value in ["KEY=sesame", "KEY="] {
        docker::run(&daemon, &["service", "update", "-d", "--env-add", value, "s_web"])?.ok()?;
    }
    assert_eq!(variables(&daemon)?, "[KEY=]\n");
    Ok(())
}

#[test]
fn only_the_write_that_opens_a_protected_route_is_refused() -> Result<()> {
    let daemon = swarm()?;
    let protected = "{host: a.test, path: /admin, allow_from: [10.0.0.0/8]}";
    let service = |routes: &str, version: u8| {
        let options = format!("deploy: {{replicas: 0}}, x-skep: {{routes: [{routes}]}}");
        write(&daemon, &format!("web: {{image: 'web:1', environment: [V={version}], {options}}}"))
    };
    service(&format!("{protected}, a.test"), 1)?;
    skep(&daemon, &DEPLOY, "")?.ok()?;
    service(&format!("{protected}, a.test, www.a.test"), 1)?;
    daemon.skep_accepting(&DEPLOY)?.ok()?;
    service(&format!("{protected}, a.test, www.a.test"), 2)?;
    let later = skep(&daemon, &DEPLOY, "")?;
    ensure!(later.code == 0 && later.stderr.contains("route www.a.test serves"), "{later:?}");
    Ok(())
}

#[test]
fn a_store_neither_splits_nor_leaves_its_keys_behind() -> Result<()> {
    let daemon = swarm()?;
    daemon.load("store-client", "store:1")?;
    let deploy = |stores: [&str; 2]| {
        let [a, b] = stores.map(|it| {
            format!("{{image: 'store:1', deploy: {{replicas: 0}}, x-skep: {{stores: {{default: {{{it}}}}}}}}}")
        });
        write(&daemon, &format!("web: {a}, other: {b}"))?;
        skep(&daemon, &DEPLOY, "")
    };
    let url = "url: 'redis://db.test'";
    let split = deploy([url, ""])?;
    ensure!(split.danger_keys().is_ok() && split.stderr.contains("is not shared"), "{split:?}");
    deploy(["", ""])?.ok()?;
    daemon.skep(&["store", "create", "s/default"])?.ok()?;
    let hidden = deploy([url, url])?;
    ensure!(
        hidden.danger_keys().is_ok() && hidden.stderr.contains("no key is copied"),
        "{hidden:?}"
    );
    Ok(())
}

#[test]
fn log_options_apply_without_a_driver() -> Result<()> {
    let daemon = swarm()?;
    daemon
        .skep(&["service", "create", "-d", "--name=s_web", "--log-opt=max-size=5m", "web:1"])?
        .ok()?;
    daemon.skep(&["service", "update", "-d", "--log-opt=max-file=3", "s_web"])?.ok()?;
    assert_eq!(
        inspect(&daemon, "TaskTemplate.LogDriver.Options")?,
        "map[max-file:3 max-size:5m]\n"
    );
    Ok(())
}
