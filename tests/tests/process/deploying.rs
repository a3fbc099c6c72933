//! How waits end, what a rollback restores, and changes to networks and volumes.

use anyhow::Result;
use skep_tests::free_port;

use crate::client::{output, run, swarm};
use crate::stack::{deploy, ends};

#[test]
fn a_one_shot_converges_or_fails_with_its_log() -> Result<()> {
    let daemon = swarm()?;
    for version in [1, 2, 2] {
        let file = format!(
            "services: {{a: {{image: 'exit:1', environment: [V={version}], deploy: \
             {{restart_policy: {{condition: on-failure}}, update_config: {{monitor: 1s}}}}}}}}"
        );
        ends(&deploy(&daemon, &file, &["s"])?, 0, "Service s_a converged")?;
    }
    for mode in ["replicated", "global", "replicated-job"] {
        let flags = format!("--mode {mode} --restart-condition none");
        let failed = run(&daemon, &format!("service create {flags} exit:1 3"))?;
        ends(&failed, 1, "no further attempt\nthe last failure: task: non-zero exit (3)\n")?;
        ends(&failed, 1, "\n  | ends with 3\n")?;
    }
    Ok(())
}

#[test]
fn a_wait_that_cannot_succeed_names_the_fix_and_changes_nothing() -> Result<()> {
    let daemon = swarm()?;
    let failed = deploy(&daemon, "services: {a: {image: 'exit:1', volumes: ['.:/site']}}", &["s"])?;
    ends(&failed, 2, "s_a: waiting: ")?;
    ends(&failed, 2, "bind mounts are not allowed")?;
    ends(&failed, 2, "--allow-bind PATH")?;
    ends(&run(&daemon, "service scale --timeout 1s s_a=2")?, 124, "waiting for services: s_a")?;
    assert_eq!(output(&daemon, "service ls --format {{.Replicas}}")?, "0/2\n");
    Ok(())
}

#[test]
fn a_rollback_restores_a_pruned_service_with_its_port() -> Result<()> {
    let (daemon, port) = (swarm()?, free_port()?);
    let file = |name: &str, image: &str| {
        format!(
            "services: {{{name}: {{image: '{image}', ports: ['{port}:80'], environment: \
             [EXIT_CODE=1], deploy: {{restart_policy: {{condition: none}}}}}}}}"
        )
    };
    let names = || output(&daemon, "service ls --format {{.Name}}");
    deploy(&daemon, &file("old", "web:1"), &["-d", "s"])?.ok()?;
    deploy(&daemon, &file("new", "web:1"), &["-d", "--prune", "s"])?.ok()?;
    assert_eq!(output(&daemon, "stack history --format {{.Changed}} s")?, "s_new, s_old\ns_old\n");
    for restored in ["s_old\n", "s_new\n"] {
        ends(&run(&daemon, "stack rollback -d s")?, 0, &format!("Restoring service {restored}"))?;
        assert_eq!(names()?, restored);
    }
    let failed =
        deploy(&daemon, &file("bad", "exit:1"), &["--prune", "--rollback-on-failure", "s"])?;
    ends(&failed, 2, "Removing service s_bad\nRestoring service s_new\n")?;
    assert_eq!(names()?, "s_new\n");
    daemon.wait_running("s_new", 1).map(drop)
}

#[test]
fn changes_to_existing_networks_and_volumes_are_applied_or_reported() -> Result<()> {
    let daemon = swarm()?;
    let file = |network: &str, label: &str| {
        format!(
            "services: {{a: {{image: 'exit:1', volumes: ['data:/d'], deploy: {{mode: replicated-job}}}}}}\n\
             networks: {{default: {{{network}}}}}\nvolumes: {{data: {{labels: [{label}]}}}}"
        )
    };
    deploy(&daemon, &file("", "old=1"), &["s"])?.ok()?;
    let changed = file("internal: true, ipam: {config: [{subnet: 10.77.0.0/24}]}", "new=2");
    ends(&deploy(&daemon, &changed, &["--dry-run", "s"])?, 0, "~ network s_default: internal\n")?;
    ends(&deploy(&daemon, &changed, &["s"])?, 0, "`ipam` is not applied: run `skep stack rm s`")?;
    assert_eq!(output(&daemon, "network inspect -f {{.Internal}} s_default")?, "true\n");
    let labels = output(&daemon, "volume inspect -f {{.Labels}} s_data")?;
    assert_eq!(labels, "map[com.docker.stack.namespace:s new:2]\n");
    Ok(())
}
