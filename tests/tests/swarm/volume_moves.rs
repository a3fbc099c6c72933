//! A volume moves with its task, and keeps every acknowledged write.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::{Finished, files_below, wait_for};

pub(crate) fn skep(swarm: &Swarm, line: &str) -> Result<Finished> {
    swarm["m1"].skep(&Vec::from_iter(line.split(' ')))
}

/// Starts the service `db` on w1.
pub(crate) fn start(workers: usize) -> Result<Swarm> {
    let swarm = Swarm::form(1, workers)?;
    swarm.load("rt-http", "web:1")?;
    swarm["w1"].skep(&["volume", "create", "data"])?.ok()?;
    wait_for("w1's report", || skep(&swarm, "volume move data w1")?.ok(), |_| true)?;
    let volume = "--mount src=data,dst=/data";
    skep(&swarm, &format!("service create -d --name db -p 8080:80 {volume} web:1"))?.ok()?;
    Ok(swarm)
}

/// Keeps writing until the task on `node` has acknowledged a write. Each must follow all before it.
pub(crate) fn write_until_on(swarm: &Swarm, node: &str, last: &mut u64) -> Result<()> {
    let file = swarm[node].data().join("worker/volumes/data/_data/count");
    let write = || {
        let count: u64 = swarm.get("m1", 8080, "/count/data")?.body.parse()?;
        assert!(count > *last, "write {count} follows write {last}");
        *last = count;
        Ok(fs::metadata(&file)?.len() == count)
    };
    wait_for(&format!("a write on {node}"), write, |is_there| *is_there).map(drop)
}

#[test]
fn a_drain_moves_a_volume_despite_a_crash_and_a_move_back_keeps_only_a_changed_copy() -> Result<()>
{
    let (mut swarm, mut last) = (start(1)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    skep(&swarm, "node update --availability drain w1")?.ok()?;
    swarm["w1"].kill()?;
    swarm["w1"].restart()?;
    write_until_on(&swarm, "m1", &mut last)?;
    skep(&swarm, "node update --availability active w1")?.ok()?;
    fs::write(swarm["w1"].data().join("worker/volumes/data/_data/edited"), "by hand")?;
    let moved = skep(&swarm, "volume move data w1")?.ok()?;
    ensure!(moved.contains("stay there as volume data.old-1"), "{moved}");
    write_until_on(&swarm, "w1", &mut last)?;
    for node in ["m1", "w1"] {
        skep(&swarm, &format!("volume move data {node}"))?.ok()?;
        write_until_on(&swarm, node, &mut last)?;
    }
    let listed = skep(&swarm, "volume ls --all --format {{.Name}}@{{.Node}}:{{.Status}}")?.ok()?;
    assert_eq!(
        listed,
        "data@m1:old copy; the data is on w1\ndata@w1:\ndata.old-1@w1:set aside from volume data\n"
    );
    Ok(())
}

#[test]
fn a_moved_volume_outlasts_a_reboot_a_crash_and_a_prune() -> Result<()> {
    let (mut swarm, mut last) = (start(2)?, 0);
    let on =
        |swarm: &Swarm, node: &str, line: &str| swarm[node].skep(&Vec::from_iter(line.split(' ')));
    write_until_on(&swarm, "w1", &mut last)?;
    skep(&swarm, "service update -d --constraint-add node.hostname==w2 db")?.ok()?;
    write_until_on(&swarm, "w2", &mut last)?;
    skep(&swarm, "service update -d --constraint-rm node.hostname==w2 db")?.ok()?;
    skep(&swarm, "swarm update --volume-affinity preferred")?.ok()?;
    let refused = on(&swarm, "w1", "volume export -o old.tar data")?.refused()?;
    ensure!(refused.contains("not the current copy (old copy; the data is on w2)"), "{refused}");
    on(&swarm, "w1", "volume export --earlier -o old.tar data")?.ok()?;

    swarm["w2"].stop()?;
    let tasks = || skep(&swarm, "service ps --no-trunc db")?.ok();
    wait_for("the task to wait for w2", tasks, |it| it.contains("to restart"))?;
    swarm["w2"].restart()?;
    write_until_on(&swarm, "w2", &mut last)?;

    swarm["w2"].kill()?;
    swarm.wait_tasks("m1", "db", 1, |node| node == "m1")?;
    on(&swarm, "w1", "volume prune --all --force")?.ok()?;
    let listed = |swarm: &Swarm| on(swarm, "w1", "volume ls --format {{.Name}}:{{.Status}}")?.ok();
    let apart = "data:old copy; m1 has another volume of that name\n";
    wait_for("the new record", || listed(&swarm), |it| it == apart)?;
    swarm["w2"].restart()?;
    wait_for("the return", || listed(&swarm), |it| it == "data:old copy; the data is on w2\n")?;
    write_until_on(&swarm, "w2", &mut last)?;
    for node in ["m1", "w1", "w2"] {
        on(&swarm, node, "volume prune --all --force")?.ok()?;
    }
    assert_eq!(listed(&swarm)?, "");
    write_until_on(&swarm, "w2", &mut last)
}

#[test]
fn a_task_waits_for_the_reboot_of_the_leader_but_not_for_a_node_that_has_left() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    swarm.load("rt-http", "web:1")?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let other = swarm.managers_but(&[&leader]).remove(0);
    let on =
        |swarm: &Swarm, line: &str| swarm[&*other].skep(&Vec::from_iter(line.split(' ')))?.ok();
    let pin = format!("node.hostname=={leader}");
    on(
        &swarm,
        &format!("service create --name db --constraint {pin} --mount src=data,dst=/data web:1"),
    )?;
    on(&swarm, &format!("service update --constraint-rm {pin} db"))?;
    on(&swarm, "swarm update --volume-affinity preferred")?;
    let report = || on(&swarm, &format!("volume move data {leader}"));
    wait_for("the leader's report", report, |_| true)?;

    swarm[&*leader].stop()?;
    let tasks = || on(&swarm, "service ps --no-trunc db");
    wait_for("the task to wait for the leader", tasks, |it| it.contains("to restart"))?;
    swarm[&*leader].restart()?;
    swarm.wait_tasks(&other, "db", 1, |node| node == leader)?;

    swarm[&*leader].skep(&["swarm", "leave", "--force"])?.ok()?;
    swarm.wait_tasks(&other, "db", 1, |node| node != leader).map(drop)
}

#[test]
fn a_rebuild_uses_the_sources_backup_until_the_destination_has_one() -> Result<()> {
    let swarm = start(1)?;
    write_until_on(&swarm, "w1", &mut 0)?;
    let (target, public) =
        (swarm["m1"].dir().join("target"), skep(&swarm, "backup keygen -o key")?.ok()?);
    let enable = format!("backup enable {} --recipient {}", target.display(), public.trim());
    for line in
        [enable.as_str(), "backup now", "volume move data m1", "backup now", "backup disable"]
    {
        skep(&swarm, line)?.ok()?;
    }
    let m1 = skep(&swarm, "node inspect --format {{.ID}} m1")?.ok()?;
    let mut later = files_below(&target)?;
    later.retain(|file| file.to_string_lossy().contains(m1.trim()));
    ensure!(!later.is_empty(), "m1 has made no backup");
    later.iter().try_for_each(fs::remove_file)?;
    let drill = skep(&swarm, &format!("backup drill {} --key-file key", target.display()))?.ok()?;
    ensure!(drill.contains("volume data@m1 as of"), "{drill}");
    Ok(())
}

#[test]
fn a_move_loses_nothing_when_either_node_or_the_leader_is_killed() -> Result<()> {
    let (mut swarm, mut last) = (start(2)?, 0);
    write_until_on(&swarm, "w1", &mut last)?;
    skep(&swarm, "node update --availability pause m1")?.ok()?;
    let content = Vec::from_iter((0..16_u32 << 20).flat_map(u32::to_le_bytes));
    fs::write(swarm["w1"].data().join("worker/volumes/data/_data/large"), &content)?;
    for (from, to, victim) in [("w1", "w2", "w1"), ("w2", "w1", "w1"), ("w1", "w2", "m1")] {
        let volumes = swarm[to].data().join("worker/volumes");
        skep(&swarm, &format!("node update --availability drain {from}"))?.ok()?;
        wait_for("the copy to begin", || Ok(volumes.join(".new-+data").exists()), |it| *it)?;
        swarm[victim].kill()?;
        swarm[victim].restart()?;
        write_until_on(&swarm, to, &mut last)?;
        ensure!(fs::read(volumes.join("data/_data/large"))? == content, "the file differs on {to}");
        skep(&swarm, &format!("node update --availability active {from}"))?.ok()?;
    }
    Ok(())
}

#[test]
fn a_restored_stack_gets_its_data_and_not_what_a_scale_down_left() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm.load("rt-http", "web:1")?;
    let run = |line: &str| skep(&swarm, line)?.ok();
    let id = |node: &str| run(&format!("node inspect --format {{{{.ID}}}} {node}"));
    // Backups are listed by node ID, so the leftover's comes last.
    let other = if id("m1")? < id("w1")? { "w1" } else { "m1" };
    let file = "services:\n  db:\n    image: web:1\n    ports: ['8080:80']\n    \
                volumes: ['data:/data']\n    x-skep: {backup_volumes: [data]}\n    \
                deploy: {placement: {max_replicas_per_node: 1}}\nvolumes: {data: {}}\n";
    fs::write(swarm["m1"].dir().join("shop.yml"), file)?;
    run(&format!("node update --availability pause {other}"))?;
    run("stack deploy --detach=false -c shop.yml shop")?;
    run(&format!("node update --availability active {other}"))?;
    let count = || anyhow::Ok(swarm.get("m1", 8080, "/count/data")?.body.parse::<u64>()?);
    let saved = wait_for("a write", count, |_| true)?;
    run("service scale shop_db=2")?;
    run("service scale shop_db=1")?;
    let volumes = || run("volume ls --all --format {{.Name}}");
    wait_for("both volumes", volumes, |it| it == "shop_data\nshop_data\n")?;

    let (target, public) = (swarm["m1"].dir().join("target"), run("backup keygen -o key")?);
    run(&format!("backup enable {} --recipient {}", target.display(), public.trim()))?;
    run("backup now")?;
    let date = std::process::Command::new("date").args(["-u", "+%FT%T.%6NZ"]).output()?;
    let time = String::from_utf8(date.stdout)?;
    assert_eq!(wait_for("a later write", count, |_| true)?, saved + 1);
    run(&format!("restore stack shop --to {} --key-file key --force --detach=false", time.trim()))?;
    assert_eq!(wait_for("a write after the restore", count, |_| true)?, saved + 1);
    Ok(())
}
