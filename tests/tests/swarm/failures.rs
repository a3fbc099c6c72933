//! Managers fail in every way, round after round, while clients write and read through all of them:
//! nothing acknowledged is lost, reads are linearizable, and the majority continues.
//!
//! `SKEP_SWARM_ROUNDS` sets the rounds. `cargo xtask soak swarm` raises it, adds minutes of loss
//! (`SKEP_SWARM_MINUTES`) and, since it runs alone, checks times (`SKEP_SWARM_TIMES`).

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::record::{Clients, Recording, WRITES_MIN, prepare, record};
use skep_tests::swarm::{RECOVERY, Seen, Swarm, wait_refusal};
use skep_tests::wait_for_within;

/// The longest write outage after a fault that leaves a majority, or after one forms.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long a command takes to report that there is no majority.
const REFUSAL_MAX: Duration = Duration::from_secs(3);

/// Enough writes to show progress, few enough to be quick.
const SOME: usize = 10;

/// The error without a majority.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are \
                         online. Make sure more than half of the managers are online.";

pub(crate) fn number(variable: &str, otherwise: u64) -> u64 {
    let set = std::env::var(variable).ok();
    set.and_then(|value| value.parse().ok()).unwrap_or(otherwise)
}

/// Prints a duration, and fails if it is too long and times are being checked.
#[expect(clippy::print_stderr, reason = "who asks for times wants to see them")]
pub(crate) fn check_time(what: &str, took: Duration, max: Duration) -> Result<()> {
    if std::env::var_os("SKEP_SWARM_TIMES").is_some() {
        eprintln!("{what}: {took:.1?}");
        ensure!(took <= max, "{what} took {took:?}, and may take {max:?}");
    }
    Ok(())
}

/// Rounds of one fault on one swarm of three managers and a worker.
fn rounds(mut happens: impl FnMut(u64, &mut Swarm, &Recording) -> Result<()>) -> Result<()> {
    let mut swarm = Swarm::form(3, 1)?;
    prepare(&swarm, "m1")?;
    let mut silence = Duration::ZERO;
    for round in 1..=number("SKEP_SWARM_ROUNDS", 2) {
        let silent = record(
            &mut swarm,
            &format!("r{round}"),
            "w1",
            Clients { writers: 1 },
            |swarm, recording| {
                recording.wait_total(2 * SOME)?;
                happens(round, swarm, recording)?;
                recording.wait_total(WRITES_MIN)
            },
        )?;
        silence = silence.max(silent);
    }
    check_time("the longest time without a write", silence, SILENCE_MAX)
}

fn words(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

/// The leader and the other managers.
fn leader_and_others(swarm: &Swarm) -> Result<(String, Vec<String>)> {
    let leader = swarm.wait_leader(&words(&swarm.managers_but(&[])))?;
    let others = swarm.managers_but(&[&leader]);
    Ok((leader, others))
}

#[test]
fn behaviour_159_the_leader_is_killed_and_the_others_go_on() -> Result<()> {
    rounds(|_, swarm, recording| {
        let (leader, others) = leader_and_others(swarm)?;
        swarm[&leader].kill()?;
        recording.wait_more(&words(&others), SOME)?;
        let next = swarm.wait_leader(&words(&others))?;
        ensure!(next != leader, "the dead does not lead");
        swarm[&leader].restart()?;
        swarm.wait_settled(&others[0])?;
        recording.wait_more(&[&leader], 1)
    })
}

#[test]
fn the_leader_is_partitioned_and_comes_back_as_a_follower() -> Result<()> {
    rounds(|_, swarm, recording| {
        let (leader, others) = leader_and_others(swarm)?;
        let rest = [&words(&others)[..], &["w1"]].concat();
        swarm.network().part(&[&leader], &rest)?;
        recording.wait_more(&words(&others), SOME)?;
        let next = swarm.wait_leader(&words(&others))?;
        swarm.network().heal()?;
        swarm.wait_settled(&next)?;
        recording.wait_more(&[&leader], 1)
    })
}

#[test]
fn the_leader_hears_or_is_heard_no_more() -> Result<()> {
    rounds(|round, swarm, recording| {
        let (leader, others) = leader_and_others(swarm)?;
        let rest = [&words(&others)[..], &["w1"]].concat();
        if round % 2 == 1 {
            swarm.network().lose(&[&leader], &rest)?;
        } else {
            swarm.network().lose(&rest, &[&leader])?;
        }
        recording.wait_more(&words(&others), SOME)?;
        let next = swarm.wait_leader(&words(&others))?;
        ensure!(next != leader, "who is not heard, or hears nobody, does not lead");
        swarm.network().heal()?;
        swarm.wait_settled(&next)?;
        recording.wait_more(&[&leader], 1)
    })
}

#[test]
fn all_managers_are_killed_at_once_and_started_again() -> Result<()> {
    rounds(|_, swarm, recording| {
        let managers = swarm.managers_but(&[]);
        for name in &managers {
            swarm[name].kill()?;
        }
        for name in &managers {
            swarm[name].restart()?;
        }
        swarm.wait_settled("m1")?;
        recording.wait_more(&words(&managers), SOME / 2)
    })
}

#[test]
fn behaviour_160_a_manager_without_its_disk_joins_again_as_another() -> Result<()> {
    rounds(|round, swarm, recording| {
        let (leader, others) = leader_and_others(swarm)?;
        // Alternate between a follower and the leader.
        let lost = if round % 2 == 1 { others[0].clone() } else { leader };
        let rest = swarm.managers_but(&[&lost]);
        let old = swarm[&lost].id()?;
        swarm[&lost].kill()?;
        swarm[&lost].lose_data()?;
        recording.wait_more(&words(&rest), SOME)?;
        let by = rest[0].as_str();
        swarm[&lost].restart()?;
        let down = |seen: &Seen| seen.state == "down";
        swarm.wait_seen(by, &lost, "down", down)?;
        swarm[by].skep(&["node", "demote", &old])?.ok()?;
        let gone = |seen: &Seen| seen.reachability.is_empty();
        swarm.wait_seen(by, &lost, "no manager any more", gone)?;
        swarm[by].skep(&["node", "rm", "--force", &old])?.ok()?;
        swarm.join(&lost, "manager", by)?.ok()?;
        swarm.wait_settled(by)?;
        ensure!(swarm[&lost].id()? != old, "it is another node now");
        recording.wait_more(&[&lost], SOME)
    })
}

#[test]
fn a_bad_link_is_slow_and_loses_nothing() -> Result<()> {
    /// Rounds per swarm. Each mostly waits, so several run concurrently.
    const ROUNDS_EACH: usize = 4;
    let rounds: Vec<u64> = (1..=number("SKEP_SWARM_ROUNDS", 2)).collect();
    std::thread::scope(|scope| {
        let swarms = rounds.chunks(ROUNDS_EACH).map(|rounds| scope.spawn(|| bad_links(rounds)));
        // Start all before waiting for any.
        let swarms: Vec<_> = swarms.collect();
        swarms.into_iter().try_for_each(|swarm| {
            swarm.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

fn bad_links(rounds: &[u64]) -> Result<()> {
    const LOSS_PERCENT: u32 = 20;
    const DELAY: Duration = Duration::from_millis(200);
    /// Some calls wait for retransmissions while others proceed.
    const CLIENTS: Clients = Clients { writers: 4 };
    let mut swarm = Swarm::form(3, 1)?;
    prepare(&swarm, "m1")?;
    for round in rounds {
        record(&mut swarm, &format!("r{round}"), "w1", CLIENTS, |swarm, recording| {
            recording.wait_total(2 * SOME)?;
            swarm.network().delay(DELAY)?;
            swarm.network().lose_some(LOSS_PERCENT)?;
            // The rate depends on the link; only progress through each manager is checked.
            let before = recording.acknowledged();
            recording.wait_more(&["m1", "m2", "m3"], 1)?;
            recording.wait_total(before + SOME)?;
            for minute in 0..number("SKEP_SWARM_MINUTES", 0) {
                a_minute(minute, recording)?;
            }
            swarm.network().heal()?;
            swarm.wait_settled("m1")?;
            recording.wait_more(&["m1", "m2", "m3"], 1)?;
            recording.wait_total(WRITES_MIN)
        })?;
    }
    check_never_down(&swarm, &["m1", "m2", "m3", "w1"])
}

/// Fails if any leader has marked one of `nodes` down.
pub(crate) fn check_never_down(swarm: &Swarm, nodes: &[&str]) -> Result<()> {
    let logs = String::from_iter(swarm.nodes().map(|node| node.log()));
    for name in nodes {
        let id = swarm[name].id()?;
        let down = logs.lines().find(|line| line.contains("node is down") && line.contains(&id));
        ensure!(down.is_none(), "{name} was marked down: {down:?}");
    }
    Ok(())
}

/// On a bad link, each minute has a write, and the leader rarely changes.
fn a_minute(minute: u64, recording: &Recording) -> Result<()> {
    let (writes, leaders) = (recording.acknowledged(), recording.leaders().len());
    let_pass(Duration::from_secs(60))?;
    let (writes, leaders) =
        (recording.acknowledged() - writes, recording.leaders().len() - leaders);
    ensure!(writes > 0, "nothing was written in minute {minute}");
    ensure!(leaders <= 2, "the leader changed {leaders} times in minute {minute}");
    Ok(())
}

fn let_pass(time: Duration) -> Result<()> {
    let end = Instant::now() + time;
    wait_for_within(RECOVERY, "time to pass", || Ok(Instant::now()), |now| *now >= end)?;
    Ok(())
}

#[test]
fn a_follower_that_was_partitioned_for_a_while_changes_no_leader() -> Result<()> {
    let mut swarm = Swarm::form(3, 1)?;
    prepare(&swarm, "m1")?;
    let (leader, others) = leader_and_others(&swarm)?;
    let cut = others[0].as_str();
    swarm.network().unplug(cut)?;
    let_pass(Duration::from_secs(60 * number("SKEP_SWARM_MINUTES", 0).min(1)))?;
    record(&mut swarm, "r1", "w1", Clients { writers: 1 }, |swarm, recording| {
        let unreachable = |seen: &Seen| seen.reachability == "unreachable";
        swarm.wait_seen(&leader, cut, "unreachable", unreachable)?;
        wait_refusal(&swarm[cut], &["node", "ls"], NO_LEADER)?;
        // As long as a hundred writes of the majority take: many times the election timeout.
        recording.wait_more(&[&leader], WRITES_MIN)?;
        swarm.network().plug(cut)?;
        swarm.wait_settled(&leader)?;
        recording.wait_more(&[cut], SOME)?;
        let leaders = recording.leaders();
        ensure!(leaders == [leader], "the leader changed: {leaders:?}");
        Ok(())
    })?;
    Ok(())
}

#[test]
fn without_a_majority_commands_say_so_and_tasks_go_on_serving() -> Result<()> {
    const SERVED_MIN: usize = 200;
    let swarm = Swarm::form(3, 1)?;
    swarm.load("hello-http", "web:1")?;
    let create = ["service", "create", "-d", "--name", "web", "-p", "8080:80"];
    let place = ["--constraint", "node.role==worker", "web:1"];
    swarm["m1"].skep(&[&create[..], &place].concat())?.ok()?;
    swarm.wait_tasks("m1", "web", 1, |node| node == "w1")?;
    swarm.wait_http("w1", 8080)?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let (over, served) = (AtomicBool::new(false), AtomicUsize::new(0));
    let address = swarm["w1"].address();
    let last = std::thread::scope(|scope| {
        let network = swarm.network();
        // Requests one after the other, from before the majority is lost until it is back.
        let client = scope.spawn(|| -> Result<()> {
            while !over.load(Ordering::Relaxed) {
                let to = std::net::SocketAddr::from((address, 8080));
                let stream = network.connect(skep_tests::swarm::CLIENT, to)?;
                let answer = skep_tests::http::get_over(stream, &to.to_string(), "/")?;
                ensure!(answer.status == 200, "{answer:?}");
                served.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        let seen = lost_majority(&swarm, &leader, &served, SERVED_MIN);
        over.store(true, Ordering::Relaxed);
        let served = client.join().map_err(|_| anyhow::anyhow!("the client panicked"))?;
        served.context("a request failed").and(seen)
    });
    last?;
    // With its majority back the swarm resumes.
    for name in swarm.managers_but(&[&leader]) {
        swarm[&name].thaw()?;
    }
    swarm.wait_settled(&leader)?;
    swarm[&leader].skep_input(&["config", "create", "after", "-"], b"x")?.ok()?;
    swarm.wait_tasks(&leader, "web", 1, |node| node == "w1")?;
    Ok(())
}

/// Freezes all managers except one, and checks its responses.
fn lost_majority(swarm: &Swarm, last: &str, served: &AtomicUsize, count: usize) -> Result<()> {
    for name in swarm.managers_but(&[last]) {
        swarm[&name].freeze()?;
    }
    for args in [
        &["service", "ls"][..],
        &["service", "update", "-d", "--label-add", "a=b", "web"],
        &["service", "rm", "web"],
        &["node", "ls"],
        &["swarm", "join-token", "worker"],
    ] {
        let began = Instant::now();
        let refused = wait_refusal(&swarm[last], args, NO_LEADER)?;
        ensure!(refused.stderr.contains("hint: "), "what to do is not told: {refused:?}");
        check_time(&format!("`{}` to be refused", args.join(" ")), began.elapsed(), REFUSAL_MAX)?;
    }
    let before = served.load(Ordering::Relaxed);
    let what = format!("{count} requests to be served meanwhile");
    let seen = || Ok(served.load(Ordering::Relaxed));
    wait_for_within(RECOVERY, &what, seen, |served| *served >= before + count)?;
    Ok(())
}
