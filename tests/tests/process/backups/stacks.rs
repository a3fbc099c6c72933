//! `skep restore stack --to` on a stack that runs later code.

use std::os::unix::fs::symlink;

use super::*;

/// A service that performs these actions whenever it starts, and has the volume.
fn service(name: &str, actions: &str, deploy: &str, options: &str) -> String {
    let common = "image: 'files:1', volumes: ['data:/data'], stop_grace_period: 0s";
    format!(
        "  {name}: {{{common}, command: '{actions}', x-skep: {{backup_volumes: [data], {options}}}, \
         deploy: {{update_config: {{monitor: 1ms}}, {deploy}}}}}\n"
    )
}

#[test]
fn later_code_never_runs_on_a_restored_stacks_data() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let vault = Vault::new(&daemon)?;
    daemon.load("files", "files:1")?;
    skep(&daemon, &vault.enable())?.ok()?;
    let deploy = |actions: &str, flags: &str, added: &str| {
        let services = [
            service("app", actions, "", ""),
            service("device", actions, "mode: global", "stay_on_disconnect: true"),
            service("everywhere", actions, "mode: global", ""),
            service(
                "staged",
                actions,
                "replicas: 2",
                "rollout: [{count: 1, watch: 1ms, manual: true}, {percent: 100, watch: 1ms}]",
            ),
            service("seed", "append /data/seeds x", "restart_policy: {condition: none}", ""),
        ];
        let file = format!("services:\n{}{added}volumes: {{data: {{}}}}\n", services.concat());
        daemon.skep_input(&["stack", "deploy", flags, "-c", "-", "shop"], file.as_bytes())?.ok()
    };
    let read = |name: &str| fs::read_to_string(note(&daemon).with_file_name(name));
    let counts = || skep(&daemon, "service ls --format {{.Name}}={{.Replicas}}")?.ok();
    deploy("wait", "-q", "")?;
    fs::write(note(&daemon), "good")?;
    skep(&daemon, "backup now")?.ok()?;
    let (restore, seeds) =
        (format!("restore stack shop -q -f {} {}", to_now()?, vault.key()), read("seeds")?);
    let harm = "write /data/note ruined wait";
    deploy(harm, "-q", &service("added", harm, "", ""))?;
    skep(&daemon, "service rollout promote --force shop_staged")?.ok()?;
    // The roll-out that this leaves open has harmful code as its previous version.
    skep(&daemon, "service update -d --env-add A=b shop_staged")?.ok()?;
    assert_eq!(read("note")?, "ruined");

    skep(&daemon, &format!("node pin {} shop", skep(&daemon, "node ls -q")?.ok()?))?.ok()?;
    let unpin = skep(&daemon, &restore)?.refused()?;
    let unpin = unpin.split('`').find_map(|it| it.strip_prefix("skep ")).context("a command")?;
    skep(&daemon, unpin)?.ok()?;

    // A file that cannot be saved interrupts the restore.
    symlink("/etc", note(&daemon).with_file_name("link"))?;
    refused(&daemon, &restore, "until you repeat or undo")?;
    fs::remove_file(note(&daemon).with_file_name("link"))?;
    skep(&daemon, "backup now")?.ok()?;
    let newest = skep(&daemon, &format!("restore stack shop --dry-run {}", vault.key()))?;
    assert!(newest.stderr.contains("shop_added until the data is restored"), "{newest:?}");

    let done = skep(&daemon, &restore)?;
    ensure!(done.code == 0 && done.stderr.contains("shop_added until the next deploy"), "{done:?}");
    let counts = counts()?;
    for count in ["added=0/0", "app=1/1", "device=1/1", "everywhere=1/1", "staged=2/2"] {
        assert!(counts.contains(count), "{counts}");
    }
    assert_eq!([read("note")?, read("seeds")?], ["good".to_owned(), seeds]);
    Ok(())
}
