//! With default settings, no task starts without its data, and no backup leaves a volume out unseen.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Finished, wait_for};

use crate::volume_moves::{skep, start, write_until_on};

fn on(swarm: &Swarm, node: &str, line: &str) -> Result<Finished> {
    swarm[node].skep(&Vec::from_iter(line.split(' ')))
}

fn volumes(swarm: &Swarm, node: &str) -> PathBuf {
    swarm[node].data().join("worker/volumes")
}

/// Waits until the only problem about a volume has this kind, and returns its cause.
fn problem(swarm: &Swarm, kind: &str) -> Result<String> {
    let listed = || {
        let all = skep(swarm, "problems --format {{.Kind}}:{{.Cause}}")?.stdout;
        Ok(Vec::from_iter(all.lines().filter(|it| it.starts_with("volume-")).map(str::to_owned)))
    };
    let found = wait_for(kind, listed, |it| matches!(&it[..], [one] if one.starts_with(kind)))?;
    Ok(found.concat())
}

fn enable_backups(swarm: &Swarm) -> Result<()> {
    let (target, public) =
        (swarm["m1"].dir().join("target"), skep(swarm, "backup keygen -o key")?.ok()?);
    let enable = format!("backup enable {} --recipient {}", target.display(), public.trim());
    skep(swarm, &enable)?.ok().map(drop)
}

fn restart_without_disk(swarm: &mut Swarm, node: &str) -> Result<PathBuf> {
    let detached = swarm[node].dir().join(format!("disk-{}", swarm[node].pid()?));
    swarm[node].stop()?;
    fs::rename(volumes(swarm, node), &detached)?;
    swarm[node].restart()?;
    Ok(detached)
}

#[test]
fn a_missing_volume_is_awaited_until_it_is_attached_restored_or_abandoned() -> Result<()> {
    let (mut swarm, mut last) = (start(1)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    let detached = restart_without_disk(&mut swarm, "w1")?;
    problem(&swarm, "volume-missing")?;
    let refusal = on(&swarm, "w1", "volume create data")?.refused()?;
    ensure!(refusal.contains("`skep volume abandon data`"), "{refusal}");
    ensure!(!volumes(&swarm, "w1").join("data").exists(), "the volume was created again");
    fs::rename(detached.join("data"), volumes(&swarm, "w1").join("data"))?;
    write_until_on(&swarm, "w1", &mut last)?;

    enable_backups(&swarm)?;
    skep(&swarm, "backup now")?.ok()?;
    restart_without_disk(&mut swarm, "w1")?;
    // Until the node is ready, the command names another.
    let command = "`skep restore volume data@w1 --key-file FILE`";
    wait_for(command, || problem(&swarm, "volume-missing"), |cause| cause.contains(command))?;
    skep(&swarm, "restore volume data@w1 --key-file key --force")?.ok()?;
    write_until_on(&swarm, "w1", &mut last)?;

    restart_without_disk(&mut swarm, "w1")?;
    problem(&swarm, "volume-missing")?;
    skep(&swarm, "volume abandon --node w1 data")?.ok()?;
    let count =
        wait_for("a write", || swarm.get("m1", 8080, "/count/data"), |it| it.status == 200)?;
    assert_eq!(count.body, "1");
    Ok(())
}

#[test]
fn a_run_gets_the_data_or_is_refused_and_a_job_waits_for_it() -> Result<()> {
    let (mut swarm, mut last) = (start(1)?, 0);
    swarm.load("files", "files:1")?;
    write_until_on(&swarm, "w1", &mut last)?;
    let listed = skep(&swarm, "run --rm -v data:/data files:1 ls /data")?.ok()?;
    assert_eq!(listed, "ls /data: count\n");
    let refusal = skep(&swarm, "run -d -v data:/data files:1 wait")?.refused()?;
    ensure!(refusal.contains("volume data is on node w1"), "{refusal}");

    swarm["w1"].stop()?;
    problem(&swarm, "volume-unavailable")?;
    let job = "--name job --mode replicated-job --mount src=data,dst=/data files:1 ls /data";
    skep(&swarm, &format!("service create -d {job}"))?.ok()?;
    let waits = |it: &String| it.contains("waiting for volume data on w1");
    wait_for("the wait", || skep(&swarm, "service ps --no-trunc job")?.ok(), waits)?;
    swarm["w1"].restart()?;
    wait_for("the job", || skep(&swarm, "service logs --raw job")?.ok(), |it| *it == listed)?;
    ensure!(!volumes(&swarm, "m1").join("data").exists(), "an empty copy was created");
    Ok(())
}

#[test]
fn the_last_copy_of_a_volume_outlasts_a_prune_and_a_removal_by_name() -> Result<()> {
    let (swarm, mut last) = (start(1)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    for line in ["volume move data m1", "service scale db=0"] {
        skep(&swarm, line)?.ok()?;
    }
    let removal = || skep(&swarm, "volume rm data")?.refused();
    wait_for("the refusal", removal, |it| it.contains("`skep volume rm --force`"))?;
    fs::remove_dir_all(volumes(&swarm, "m1").join("data"))?;
    on(&swarm, "w1", "volume prune --all --force")?.ok()?;
    on(&swarm, "w1", "volume rm data")?.refused()?;

    let command = "volume move --replace --from w1 data w1";
    ensure!(problem(&swarm, "volume-missing")?.contains(command));
    for line in [command, "service scale db=1"] {
        skep(&swarm, line)?.ok()?;
    }
    write_until_on(&swarm, "w1", &mut last)?;
    skep(&swarm, "service scale db=0")?.ok()?;
    wait_for("the removal", || on(&swarm, "w1", "volume rm --force data")?.ok(), |_| true)?;
    ensure!(!volumes(&swarm, "w1").join("data").exists());
    Ok(())
}

#[test]
fn a_task_waits_for_a_crashed_node_whose_backup_is_listed_apart() -> Result<()> {
    let (mut swarm, mut last) = (start(1)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    let mounts = "--mount src=part{{.Task.Slot}},dst=/a \
                  --mount src=cache,dst=/b,volume-label=skep.backup=false";
    let create =
        format!("service create --name more --constraint node.role==manager {mounts} web:1");
    skep(&swarm, &create)?.ok()?;
    enable_backups(&swarm)?;
    let report = skep(&swarm, "backup now")?.ok()?;
    ensure!(report.contains("cache@m1: it has the label skep.backup=false"), "{report}");
    let saved = skep(&swarm, "backup status --format {{.Kind}}:{{.Name}}")?.ok()?;
    let saved = Vec::from_iter(saved.lines().filter(|it| it.starts_with("volume:")));
    assert_eq!(BTreeSet::from_iter(saved), ["volume:data", "volume:part1"].into());

    swarm["w1"].kill()?;
    let cause = problem(&swarm, "volume-unavailable")?;
    ensure!(cause.contains("`skep volume abandon --node w1 data`"), "{cause}");
    ensure!(!volumes(&swarm, "m1").join("data").exists(), "the task has started elsewhere");
    let report = skep(&swarm, "backup now")?.ok()?;
    ensure!(report.contains("Offline nodes:\n  w1: volume data has a backup of"), "{report}");
    swarm["w1"].restart()?;
    write_until_on(&swarm, "w1", &mut last)?;

    skep(&swarm, "backup now")?.ok()?;
    swarm["w1"].kill()?;
    problem(&swarm, "volume-unavailable")?;
    skep(&swarm, "restore volume data@w1 --node m1 --key-file key --force")?.ok()?;
    write_until_on(&swarm, "m1", &mut last)
}

#[test]
fn a_task_runs_again_on_its_drained_node_if_its_copy_fails() -> Result<()> {
    let (swarm, mut last) = (start(1)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    // The check for room passes, but the copy cannot take this name.
    std::os::unix::fs::symlink("unmounted", volumes(&swarm, "m1").join("data"))?;
    skep(&swarm, "node update --availability drain w1")?.ok()?;
    problem(&swarm, "volume-move-failing")?;
    write_until_on(&swarm, "w1", &mut last)
}

#[test]
fn a_restore_ignores_the_backup_of_a_leftover_that_a_later_move_has_replaced() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm.load("rt-http", "web:1")?;
    let deploy = "update_config: {monitor: 1ms}, placement: {max_replicas_per_node: 1}";
    let web = format!("image: 'web:1', volumes: ['data:/data'], deploy: {{{deploy}}}");
    let compose = format!("{{volumes: {{data: {{name: data}}}}, services: {{web: {{{web}}}}}}}");
    let note = |node| volumes(&swarm, node).join("data/_data/note");
    skep(&swarm, "node update --availability pause m1")?.ok()?;
    swarm["m1"].skep_input(&["stack", "deploy", "-c", "-", "app"], compose.as_bytes())?.ok()?;
    fs::write(note("w1"), "in use")?;
    skep(&swarm, "node update --availability active m1")?.ok()?;
    for line in ["service scale app_web=2", "service scale app_web=1"] {
        skep(&swarm, line)?.ok()?;
    }
    swarm.wait_tasks("m1", "app_web", 1, |node| node == "w1")?;
    enable_backups(&swarm)?;
    // The leftover has the newer backup.
    for text in ["spare", "still spare"] {
        fs::write(note("m1"), text)?;
        skep(&swarm, "backup now")?.ok()?;
    }
    let now = std::time::UNIX_EPOCH.elapsed()?;
    let flags = format!("--to {}.{:09} --key-file key --force", now.as_secs(), now.subsec_nanos());
    skep(&swarm, "node update --availability drain w1")?.ok()?;
    swarm.wait_tasks("m1", "app_web", 1, |node| node == "m1")?;
    for what in ["stack app", "volume data"] {
        fs::write(note("m1"), "later")?;
        skep(&swarm, &format!("restore {what} {flags}"))?.ok()?;
        assert_eq!(fs::read_to_string(note("m1"))?, "in use", "{what}");
    }
    Ok(())
}
