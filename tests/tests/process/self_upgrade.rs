//! `skep swarm upgrade` on a bad day. `guides/devices.rs` follows its guide.

use std::fs;
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::release::{Publisher, VERSION, running, status, wait_for_state};
use skep_tests::{Daemon, Setup, SmallDisk, edge_binary, free_port, wait_for};

const NEXT: &str = "99.0.0";
/// Holds a binary on trial before it starts, until the test removes the file `held`.
const HOLD: &str =
    "cd \"$(dirname \"$HOOK\")\"; touch held; while [ -e held ]; do sleep 0.05; done";

/// A manager that runs [`NEXT`], and the worker-only node `device`.
struct Fleet {
    publisher: Publisher,
    release: String,
    manager: Daemon,
    device: Daemon,
}

impl Fleet {
    fn start(mut device: Setup) -> Result<Self> {
        let publisher = Publisher::new()?;
        let args = vec![publisher.flag(), "--node-name=manager".to_owned()];
        let manager = Daemon::start_with(Setup { args, ..Setup::default() })?;
        manager.init_swarm()?;
        let release = publisher.publish(NEXT)?;
        let listen = format!("--listen-addr=127.0.0.1:{}", free_port()?);
        device.args.extend([publisher.flag(), "--node-name=device".to_owned(), listen]);
        let device = Daemon::start_with(Setup { binary: Some(edge_binary()?), ..device })?;
        let fleet = Self { publisher, release, manager, device };
        fleet.upgrade(&[&fleet.release])?.ok()?;
        let printed = fleet.manager.skep(&["swarm", "join-token", "worker"])?.ok()?;
        let join = skep_tests::swarm::printed_join(&printed)?;
        fleet.device.skep(&Vec::from_iter(join.iter().map(String::as_str)))?.ok()?;
        Ok(fleet)
    }

    fn upgrade(&self, args: &[&str]) -> Result<skep_tests::Finished> {
        self.manager.skep(&[&["swarm", "upgrade"], args].concat())
    }

    /// Starts or resumes the upgrade, and waits until the device is about to start the new binary.
    fn hold_trial(&self, before: &str, args: &[&str]) -> Result<()> {
        let hook = self.publisher.path("on-trial");
        fs::write(&hook, format!("(HOOK={}; {HOLD}); {before}", hook.display()))?;
        self.upgrade(&[args, &["--detach"]].concat())?.ok()?;
        wait_for("the trial", || Ok(self.publisher.path("held").exists()), |it| *it).map(drop)
    }

    fn release_trial(&self) -> Result<()> {
        fs::remove_file(self.publisher.path("on-trial"))?;
        Ok(fs::remove_file(self.publisher.path("held"))?)
    }

    /// The device runs its first release, and the paused upgrade says why.
    fn expect_failure(&self, reason: &str) -> Result<()> {
        let row = wait_for_state(&self.manager, "device", "failed")?;
        ensure!(row["Detail"].as_str().is_some_and(|it| it.contains(reason)), "{row}");
        wait_for("the pause", || status(&self.manager), |it| it["State"] == "paused")?;
        assert_eq!(running(&self.device)?, VERSION);
        Ok(())
    }

    fn expect_success(&self) -> Result<()> {
        let printed = self.upgrade(&["resume"])?.ok()?;
        ensure!(printed.contains("completed: 2 of 2 nodes upgraded"), "{printed}");
        assert_eq!(running(&self.device)?, NEXT);
        Ok(())
    }
}

#[test]
fn a_release_that_is_unsigned_damaged_or_older_is_refused_before_any_node_gets_it() -> Result<()> {
    let fleet = Fleet::start(Setup::default())?;
    let refusal = |release: &str| fleet.upgrade(&[release])?.refused();
    let stranger = Publisher::new()?;
    let foreign = stranger.publish("99.0.1")?;
    let plan = || fleet.upgrade(&["--dry-run", &foreign]).map(|it| it.stdout);
    wait_for("both nodes' keys", plan, |plan| plan.matches("other-key").count() == 2)?;
    for (release, reason) in [
        (foreign, "has no signature of SHA256SUMS by a node's key"),
        (fleet.publisher.publish("0.1.0")?, "every node runs 0.1.0 or a later release"),
        (fleet.publisher.path("none").display().to_string(), "cannot read SHA256SUMS"),
    ] {
        let refused = refusal(&release)?;
        ensure!(refused.contains(reason), "{refused}");
    }
    fleet.publisher.sh(&format!("truncate -s -9 {NEXT}/skep-edge-*"))?;
    let refused = refusal(&fleet.release)?;
    ensure!(refused.contains("does not match SHA256SUMS"), "{refused}");
    ensure!(!fleet.device.data().join("releases").exists());

    fleet.publisher.publish_binaries(NEXT, b"", b"#!/bin/sh\nkill -SEGV $$\n")?;
    let refused = refusal(&fleet.release)?;
    ensure!(refused.contains("paused: 1 of 2 nodes upgraded (failed: 1)"), "{refused}");
    fleet.expect_failure("the binary of 99.0.0 does not run")?;
    let problems = fleet.manager.skep(&["problems"])?.stdout;
    ensure!(problems.contains("the upgrade failed on device"), "{problems}");
    fleet.manager.skep(&["image", "rm", "skep-release:99.0.0"])?.refused()?;
    fleet.upgrade(&["abort"])?.ok()?;
    let images = || fleet.manager.skep(&["image", "ls"])?.ok();
    wait_for("the image's removal", images, |it| !it.contains("skep-release")).map(drop)
}

#[test]
fn a_binary_that_crashes_exits_or_reaches_no_manager_gives_way_to_the_previous_one() -> Result<()> {
    let mut fleet = Fleet::start(Setup::default())?;
    let starts = |device: &Daemon| device.log().matches("listening on unix://").count();

    fleet.hold_trial("", &[&fleet.release, "--timeout=10s"])?;
    let before = starts(&fleet.device);
    fleet.manager.freeze()?;
    fleet.release_trial()?;
    wait_for("the trial and the return", || Ok(starts(&fleet.device)), |it| *it == before + 2)?;
    fleet.manager.thaw()?;
    fleet.expect_failure("it did not reach a manager in time")?;

    fleet.upgrade(&["abort"])?.ok()?;
    fleet.hold_trial("", &[&fleet.release])?;
    fleet.manager.freeze()?;
    fleet.release_trial()?;
    wait_for("the trial", || Ok(starts(&fleet.device)), |it| *it == before + 3)?;
    let pid = Pid::from_raw(fleet.device.pid()?.try_into()?).context("no process")?;
    kill_process(pid, Signal::ABORT)?;
    fleet.manager.thaw()?;
    fleet.expect_failure("fatal signal 6")?;

    fleet.hold_trial("exit 1", &["resume"])?;
    fleet.device.kill()?;
    fleet.release_trial()?;
    // The hook's subshell has inherited the socket.
    let socket = fleet.device.host().replace("unix://", "");
    wait_for("the hook's end", || Ok(UnixStream::connect(&socket).is_err()), |it| *it)?;
    fleet.device.restart()?;
    fleet.expect_failure("the daemon stopped during the trial")?;
    fleet.expect_success()?;

    // Every later start runs the confirmed release, unless its file is damaged.
    fleet.device.skep(&["daemon", "restart"])?.ok()?;
    assert_eq!(running(&fleet.device)?, NEXT);
    fleet.device.kill()?;
    fleet.device.restart()?;
    assert_eq!(running(&fleet.device)?, NEXT);
    fleet.device.kill()?;
    fs::write(fleet.device.data().join("releases").join(NEXT).join("skep"), "")?;
    fleet.device.restart()?;
    assert_eq!(running(&fleet.device)?, VERSION);
    ensure!(fleet.device.log().contains("it is damaged"));
    Ok(())
}

#[test]
fn a_full_disk_keeps_the_previous_release_before_and_during_the_trial() -> Result<()> {
    let disk = SmallDisk::new(16)?;
    let fleet = Fleet::start(disk.setup())?;
    disk.fill()?;
    fleet.upgrade(&[&fleet.release])?.refused()?;
    fleet.expect_failure("No space left on device")?;
    disk.make_room()?;
    fleet.hold_trial("", &["resume"])?;
    disk.fill()?;
    fleet.release_trial()?;
    fleet.expect_failure("cannot confirm it: No space left on device")?;
    disk.make_room()?;
    fleet.expect_success()
}

#[test]
fn a_release_of_a_later_level_writes_its_data_only_once_it_is_confirmed() -> Result<()> {
    let mut fleet = Fleet::start(Setup::default())?;
    let earlier = r#"SKEP_RELEASE=$(echo "$SKEP_RELEASE" | sed 's/"level":[0-9]*/"level":1/')"#;
    fleet.manager.load("hello-http", "web:1")?;
    let create = "service create --name web --mode global -l skep.stay_on_disconnect=true web:1";
    fleet.manager.skep(&Vec::from_iter(create.split(' ')))?.ok()?;
    fleet.hold_trial(earlier, &[&fleet.release])?;
    let cache = fleet.device.data().join("worker/kept/assignments");
    let cached = fs::read(&cache)?;
    fleet.manager.freeze()?;
    fleet.release_trial()?;
    let tasks = || fleet.device.skep(&["version"]).map(|_| fleet.device.log());
    wait_for("a held write", tasks, |log| log.contains("upgrade is not confirmed yet"))?;
    fleet.device.stop()?;
    ensure!(fs::read(&cache)? == cached, "the cache was rewritten during the trial");
    fleet.manager.thaw()?;
    fleet.device.restart()?;
    fleet.expect_failure("the daemon stopped during the trial")?;

    // A manager has to write its log before its worker gets a session.
    fleet.upgrade(&["abort"])?.ok()?;
    fs::write(fleet.publisher.path("on-trial"), earlier)?;
    fleet.upgrade(&[&fleet.publisher.publish("99.0.1")?])?.ok()?;
    assert_eq!([running(&fleet.manager)?, running(&fleet.device)?], ["99.0.1"; 2]);
    Ok(())
}

#[test]
fn a_device_waits_for_its_pin_and_its_window() -> Result<()> {
    let fleet = Fleet::start(Setup { env: vec![("TZ".into(), "UTC".into())], ..Setup::default() })?;
    let skep = |words: &str| fleet.manager.skep(&Vec::from_iter(words.split(' ')))?.ok();
    let hour = std::time::UNIX_EPOCH.elapsed()?.as_secs() / 3600;
    fleet.manager.load("hello-http", "web:1")?;
    skep(&format!(
        "service create --name web --mode global -l skep.stay_on_disconnect=true \
         -l skep.update_window={}:00-{}:00 web:1",
        (hour + 3) % 24,
        (hour + 4) % 24
    ))?;
    skep("node pin device")?;
    let printed = fleet.upgrade(&[&fleet.release])?.refused()?;
    ensure!(printed.contains("running: 1 of 2 nodes upgraded (pinned: 1)"), "{printed}");
    skep("node unpin device")?;
    wait_for("the window", || skep("swarm upgrade status"), |it| it.contains("an update window"))?;
    assert_eq!(running(&fleet.device)?, VERSION);
    assert_eq!(skep("node update-now device")?, "No longer waiting on device: Skep 99.0.0\n");
    wait_for_state(&fleet.manager, "device", "upgraded").map(drop)
}
