//! Swarms whose clocks are wrong, and are set while they run.

use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::{Clock, Setup, wait_for};

use crate::addresses::{skep, wait_info};

const WARNING: &str = "skep swarm accept-time";

fn with(clock: &Clock) -> Result<Setup> {
    Ok(Setup { env: clock.env()?, ..Setup::default() })
}

fn token(swarm: &Swarm, name: &str, expires: &str) -> Result<String> {
    let create = format!("access create --role viewer --expires {expires} {name}");
    Ok(skep(swarm, "m1", &create)?.trim().to_owned())
}

/// The error of a request with `token`; empty if it succeeds.
fn refusal(swarm: &Swarm, token: &str) -> Result<String> {
    let node = &swarm["m1"];
    Ok(node.run(node.client().env("SKEP_TOKEN", token).args(["service", "ls"]))?.stderr)
}

fn wait_expired(swarm: &Swarm, token: &str) -> Result<()> {
    wait_for("expiry", || refusal(swarm, token), |error| error.contains("has expired")).map(drop)
}

fn warns(swarm: &Swarm) -> Result<bool> {
    let info = swarm["m1"].skep(&["info"])?;
    Ok((info.stdout + &info.stderr).contains(WARNING))
}

/// Waits until a client with the true date accepts the route's certificate and its root.
fn wait_https(swarm: &Swarm) -> Result<()> {
    let node = &swarm["m1"];
    let root = node.dir().join("root.pem");
    let request = || {
        std::fs::write(&root, skep(swarm, "m1", "route ca")?)?;
        let launcher = swarm.network().launcher("m1");
        let mut curl = Command::new(&launcher[0]);
        curl.args(&launcher[1..]).args(["curl", "-fsS", "--noproxy", "*", "--cacert"]).arg(&root);
        curl.arg("--resolve").arg(format!("shop.test:443:{}", node.address()));
        node.run(curl.arg("https://shop.test/"))
    };
    wait_for("a valid certificate", request, |curl| curl.code == 0).map(drop)
}

#[test]
fn a_swarm_that_was_founded_with_its_clocks_ahead_recovers() -> Result<()> {
    let clock = Clock::new()?;
    clock.set("+200d")?;
    let mut swarm = Swarm::form_with(1, 1, &with(&clock)?, &[])?;
    swarm.load("hello-http", "web:1")?;
    swarm.load("exit-code", "job:1")?;
    skep(&swarm, "m1", "service create -d --name web -l skep.routes=shop.test web:1")?;
    let job = ["service", "create", "-d", "--name=job", "--mode=replicated-job", "-l"];
    swarm["m1"].skep(&[&job[..], &["skep.schedule=*/2 * * * * *", "job:1"]].concat())?.ok()?;
    skep(&swarm, "m1", "route ca")?;

    clock.set("+0")?;
    wait_info(&swarm, "m1", "ahead of the calendar")?;
    wait_https(&swarm)?;
    let runs = || skep(&swarm, "m1", "events --since 5s --until 0s --filter event=run");
    wait_for("a run that is dated today", runs, |events| events.contains("state=complete"))?;
    skep(&swarm, "m1", "service rm job")?;
    skep(&swarm, "m1", "swarm accept-time")?;
    ensure!(!warns(&swarm)?);

    // Both nodes had confirmed a date at which today's certificates have expired.
    for name in ["m1", "w1"] {
        let log = || Ok(swarm[name].log());
        wait_for("a corrected date", log, |log| log.contains("at an earlier date again"))?;
    }
    swarm.add("w2")?;
    swarm.join("w2", "worker", "m1")?.ok()?;
    swarm["w1"].stop()?;
    swarm["w1"].restart()?;
    wait_info(&swarm, "w1", "Swarm: active")?;
    swarm.wait_seen("m1", "w2", "ready", Seen::is_worker).map(drop)
}

#[test]
fn the_calendar_follows_the_majority_of_the_managers_and_not_the_leader() -> Result<()> {
    let mut swarm = Swarm::new()?;
    let clocks = [Clock::new()?, Clock::new()?, Clock::new()?];
    for (name, clock) in ["m1", "m2", "m3"].into_iter().zip(&clocks) {
        swarm.add_with(name, with(clock)?)?;
    }
    let address = swarm["m1"].address();
    skep(
        &swarm,
        "m1",
        &format!("swarm init --advertise-addr {address} --dispatcher-heartbeat 2s"),
    )?;
    for name in ["m2", "m3"] {
        swarm.join(name, "manager", "m1")?.ok()?;
    }
    swarm.wait_settled("m1")?;
    let token = token(&swarm, "ann", "1h")?;

    clocks[0].set("+2d")?;
    let is_off =
        |seen: &Seen| seen.all["Status"]["SkepClock"].as_str().is_some_and(|s| !s.is_empty());
    swarm.wait_seen("m1", "m1", "off", is_off)?;
    ensure!(!is_off(&swarm["m1"].seen("m2")?));
    ensure!(refusal(&swarm, &token)?.is_empty() && !warns(&swarm)?);

    clocks[1].set("+2d")?;
    wait_expired(&swarm, &token)?;
    wait_info(&swarm, "m1", "behind the calendar")?;

    clocks[0].set("+0")?;
    wait_info(&swarm, "m1", "the calendar was set back")?;
    ensure!(refusal(&swarm, &token)?.contains("has expired"));
    let accepted = skep(&swarm, "m2", "swarm accept-time")?;
    ensure!(accepted.contains("Credential ann is valid again"), "{accepted}");
    wait_for("a valid token", || refusal(&swarm, &token), String::is_empty).map(drop)
}
