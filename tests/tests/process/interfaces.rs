//! The host interfaces beyond core WASI, and the swarm's settings for imports.

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Finished, wait_for};

fn swarm() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("interfaces", "guest:1")?;
    daemon.skep_input(&["secret", "create", "token", "-"], b"sesame")?.ok()?;
    daemon.skep_input(&["config", "create", "motto", "-"], b"buzz")?.ok()?;
    Ok(daemon)
}

/// Creates the service `name`, which runs the guest's check of that name. The guest imports an
/// interface that nothing provides.
fn create(daemon: &Daemon, name: &str) -> Result<Finished> {
    let command = format!(
        "service create --detach --name {name} --restart-condition none --env COLOR=red \
         --secret token --config motto guest:1 {name}"
    );
    let args = Vec::from_iter(command.split(' '));
    let first = daemon.skep(&args)?;
    if first.danger_keys().is_ok() { daemon.skep_accepting(&args) } else { Ok(first) }
}

fn wait_for_output(daemon: &Daemon, command: &[&str], text: &str) -> Result<String> {
    let output = || daemon.skep(command).map(|done| done.stdout + &done.stderr);
    wait_for(text, output, |output| output.contains(text) || output.contains("panicked"))
}

/// Runs one of the guest's checks and returns the service's log.
fn check(name: &str) -> Result<String> {
    let daemon = swarm()?;
    create(&daemon, name)?.ok()?;
    let log = wait_for_output(&daemon, &["service", "logs", "--raw", name], "passed")?;
    ensure!(log.contains(&format!("{name} passed")), "{log}");
    Ok(log)
}

#[test]
fn wasi_config_reads_environment_configs_and_secrets() -> Result<()> {
    check("config").map(drop)
}

#[test]
fn spin_variables_read_environment_configs_and_secrets() -> Result<()> {
    check("variables").map(drop)
}

#[test]
fn log_records_keep_their_level() -> Result<()> {
    let log = check("logging")?;
    assert_eq!(log, "INFO started\nlogging passed\nCRITICAL db: first\nCRITICAL db: second\n");
    Ok(())
}

#[test]
fn wasi_keyvalue_has_atomics_and_batches() -> Result<()> {
    check("keyvalue").map(drop)
}

#[test]
fn compare_and_swap_reports_a_conflict_and_can_retry() -> Result<()> {
    check("cas").map(drop)
}

#[test]
fn all_key_value_interfaces_share_one_store() -> Result<()> {
    check("spin-key-value").map(drop)
}

#[test]
fn sqlite_returns_every_type_of_value() -> Result<()> {
    check("sqlite").map(drop)
}

#[test]
fn a_missing_import_stops_the_deploy_and_traps_when_called() -> Result<()> {
    let daemon = swarm()?;
    daemon.skep(&["service", "create", "--name", "missing", "guest:1"])?.danger_keys()?;
    assert_eq!(daemon.skep(&["service", "ls", "-q"])?.ok()?, "");
    let created = create(&daemon, "missing")?;
    assert_eq!(created.code, 0, "{}", created.stderr);
    assert!(created.stderr.contains("office:printer/status@1.0.0"), "{}", created.stderr);
    let trap = "called `office:printer/status@1.0.0#ping`, which Skep does not provide";
    let tasks = wait_for_output(&daemon, &["service", "ps", "--no-trunc", "missing"], trap)?;
    assert!(tasks.contains(trap), "{tasks}");
    Ok(())
}

#[test]
fn swarm_settings_refuse_new_services_and_new_tasks() -> Result<()> {
    for (setting, reason) in
        [("--strict-imports=true", "office:printer"), ("--wasi-0-3=off", "WASI 0.3")]
    {
        let daemon = swarm()?;
        create(&daemon, "config")?.ok()?;
        daemon.skep(&["swarm", "update", setting])?.ok()?;
        let error = create(&daemon, "logging")?.refused()?;
        assert!(error.contains(reason), "{error}");
        daemon.skep(&["service", "scale", "--detach", "config=2"])?.ok()?;
        let tasks = wait_for_output(&daemon, &["service", "ps", "--no-trunc", "config"], reason)?;
        assert!(tasks.contains(reason), "{tasks}");
    }
    Ok(())
}
