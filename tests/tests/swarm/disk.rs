//! Managers whose disks are full, stalled or damaged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use skep_tests::swarm::{Swarm, wait_refusal};
use skep_tests::{Setup, SmallDisk, wait_for};
use tempfile::TempDir;

use crate::addresses::{serve_on, wait_info};
use crate::failures::check_time;

/// The space left on a full disk: enough for the few bytes that a manager writes when idle.
const LEFT: u64 = 3 << 19;

/// A small disk.
pub(crate) struct Disk(TempDir);

impl Disk {
    pub(crate) fn new() -> Result<Self> {
        let disk = Self(tempfile::tempdir()?);
        let args = ["-t", "tmpfs", "-o", "size=64m", "tmpfs"];
        let status = Command::new("mount").args(args).arg(disk.path()).status()?;
        ensure!(status.success(), "no disk: {status}");
        Ok(disk)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn fill(&self, left: u64) -> Result<()> {
        let disk = statvfs(self.path())?;
        let ballast = File::create(self.path().join("ballast"))?;
        let length = disk.f_bavail * disk.f_frsize - left;
        Ok(fallocate(&ballast, FallocateFlags::empty(), 0, length)?)
    }

    fn make_room(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.path().join("ballast"))?)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A busy mount goes away with its last user.
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}

/// Managers with a small disk each.
fn form(managers: [&str; 3]) -> Result<(BTreeMap<String, Disk>, Swarm)> {
    let mut disks = BTreeMap::new();
    let mut swarm = Swarm::new()?;
    for name in managers {
        let disk = Disk::new()?;
        let data = Some(disk.path().join("data"));
        disks.insert(name.to_owned(), disk);
        swarm.add_with(name, Setup { data, ..Setup::default() })?;
    }
    let address = swarm["m1"].address().to_string();
    swarm["m1"].skep(&["swarm", "init", "--advertise-addr", &address])?.ok()?;
    for name in &managers[1..] {
        swarm.join(name, "manager", "m1")?.ok()?;
    }
    swarm.wait_settled("m1")?;
    Ok((disks, swarm))
}

#[test]
fn managers_that_all_restart_on_full_disks_serve_reads_and_tasks_and_recover() -> Result<()> {
    let managers = ["m1", "m2", "m3"];
    let (disks, mut swarm) = form(managers)?;
    serve_on(&swarm, "m2", 8080)?;
    for name in managers {
        swarm[name].kill()?;
    }
    for name in managers {
        disks[name].fill(0)?;
        swarm[name].restart()?;
    }
    let leader = swarm.wait_leader(&managers)?;
    let write = ["node", "update", "--label-add", "written=yes", "m1"];
    for name in managers {
        swarm.wait_http(name, 8080)?;
        wait_info(&swarm, name, "is full")?;
        wait_refusal(&swarm[name], &write, "no space left on device")?;
    }
    disks[&leader].make_room()?;
    wait_info(&swarm, &leader, "need space on a majority")?;
    wait_refusal(&swarm[&leader], &write, "no space left on device")?;
    disks[&swarm.managers_but(&[&leader])[0]].make_room()?;
    wait_for("a write", || swarm["m1"].skep(&write), |done| done.code == 0).map(drop)
}

#[test]
fn a_leader_whose_disk_is_full_leaves_the_lead_to_one_that_can_write() -> Result<()> {
    let managers = ["m1", "m2", "m3"];
    let (disks, swarm) = form(managers)?;
    let write = |by: &str, name: &str| {
        let create = || swarm[by].skep_input(&["config", "create", name, "-"], b"x");
        // A request at that moment must be retried.
        wait_for("a write", create, |done| done.code == 0)
    };
    let full = swarm.wait_leader(&managers)?;
    disks[&full].fill(LEFT)?;
    write(&full, "one")?;
    ensure!(swarm.wait_leader(&managers)? != full, "who can't write does not lead");
    // With space again it must count, or there would be no majority.
    disks[&full].make_room()?;
    let others = swarm.managers_but(&[&full]);
    swarm[&others[0]].freeze()?;
    write(&others[1], "two")?;
    swarm[&others[0]].thaw()?;
    Ok(())
}

#[test]
fn a_leader_whose_block_device_stalls_is_replaced_and_forwards_changes() -> Result<()> {
    let disk = SmallDisk::ext4(128)?;
    let mut swarm = Swarm::new()?;
    swarm.add_with("m1", disk.setup())?;
    let address = swarm["m1"].address().to_string();
    swarm["m1"].skep(&["swarm", "init", "--advertise-addr", &address])?.ok()?;
    for name in ["m2", "m3"] {
        swarm.add(name)?;
        swarm.join(name, "manager", "m1")?.ok()?;
    }
    swarm.wait_settled("m1")?;
    let write = |by: &str| {
        let label = format!("written={by}");
        let update = || swarm[by].skep(&["node", "update", "--label-add", &label, "m3"]);
        wait_for("a write", update, |done| done.code == 0)
    };
    disk.stall()?;
    let start = Instant::now();
    let while_stalled = (|| {
        write("m2")?;
        check_time("the first change after the stall", start.elapsed(), Duration::from_secs(5))?;
        write("m1")?;
        ensure!(swarm.wait_leader(&["m2", "m3"])? != "m1");
        wait_info(&swarm, "m1", "disk is stalled").map(drop)
    })();
    // The daemon could not be killed on a stalled disk.
    disk.resume()?;
    while_stalled?;
    swarm["m2"].freeze()?;
    write("m3")?;
    swarm["m2"].thaw()
}

#[test]
fn a_locked_manager_with_a_damaged_database_rejoins_as_the_error_says() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let printed = swarm["m1"].skep(&["swarm", "update", "--autolock=true"])?.ok()?;
    let key = printed.split_whitespace().find(|word| word.starts_with("SWMKEY-1-"));
    let key = key.context("an unlock key")?.as_bytes();
    swarm["m1"].load("store-client", "app:1")?;
    let create = "service create --name app --constraint node.hostname==m1 -p 8080:80 app:1";
    swarm["m1"].skep(&Vec::from_iter(create.split(' ')))?.ok()?;
    let increment = |swarm: &Swarm| {
        let request = || swarm.get("m1", 8080, "/default/increment/n");
        wait_for("the store", request, |response| response.status == 200).map(|done| done.body)
    };
    assert_eq!(increment(&swarm)?, "1");
    let id = swarm["m1"].id()?;

    swarm["m1"].kill()?;
    let database = swarm["m1"].data().join("manager/raft.redb");
    File::options().write(true).open(&database)?.set_len(8192)?;
    swarm["m1"].restart()?;
    let error = swarm["m1"].skep_input(&["swarm", "unlock"], key)?.refused()?;
    ensure!(error.contains("move `manager/raft.redb` out of the data directory"), "{error}");
    swarm["m1"].kill()?;
    fs::remove_file(&database)?;
    swarm["m1"].restart()?;
    swarm["m1"].skep_input(&["swarm", "unlock"], key)?.ok()?;
    swarm.wait_settled("m1")?;
    assert_eq!((swarm["m1"].id()?, increment(&swarm)?), (id, "2".to_owned()));

    // It completes a majority again.
    swarm["m2"].kill()?;
    let update = || swarm["m1"].skep(&["node", "update", "--label-add", "written=yes", "m3"]);
    wait_for("a write", update, |done| done.code == 0).map(drop)
}
