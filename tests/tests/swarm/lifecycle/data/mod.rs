//! Numbered writes to two stacks' volumes, while a random operator reboots, drains, prunes, loses
//! disks, restores, and mounts the volumes in new tasks. Each exit code is compared with the outcome.
//!
//! This module has the operations, and [`model`] the promises. Both use only the CLI, the ports and
//! the nodes' disks, so that `SKEP_BIN` can be a released binary.

mod disks;
mod model;
mod newcomers;

use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use skep_api::IdGen;
use skep_tests::{LIMIT, run, wait_for, wait_for_within};

use self::model::{Backup, Observed, Stack, writes_on_disks};
use self::newcomers::Newcomer;
use super::cluster::Cluster;
use super::plan::Random;
use crate::failures::number;

const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const STEPS: usize = 30;
/// The exit code of a command that has stopped waiting, and so states no outcome.
const CODE_TIMEOUT: i32 = 124;
/// How long a service may be without its task or its data before it must be a listed problem.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long a node stays away after it is shown as down, unless its task is replaced sooner.
const ABSENCE: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// Stops the task's node until it is shown as down.
    Reboot {
        is_orderly: bool,
    },
    RestartLeader,
    /// Starts the task's node without its volumes, which come back or are given up.
    LoseDisk {
        is_replaced: bool,
    },
    /// Drains the task's node, and may crash that node or the leader during the move.
    Drain {
        is_interrupted: bool,
    },
    /// Runs `volume prune --all` on this worker, or on all.
    Prune(Option<&'static str>),
    BackUp,
    Scale(u64),
    /// Adds a second replica and removes one again.
    ScaleUpAndBack,
    /// Deploys the stack, constrained to this worker or to any.
    Deploy(Option<&'static str>),
    RollBack,
    Remove,
    Restore,
    /// Runs the command of the stack's volume problem.
    Resolve,
    /// Mounts the stack's volume in a new task, perhaps while its node is down.
    Add {
        who: Newcomer,
        is_away: bool,
    },
    InterruptRun {
        is_orderly: bool,
    },
}

impl Operation {
    fn choose(random: &mut Random, stack: &Stack, seen: &Observed) -> Self {
        let worker = (!random.one_in(3)).then(|| random.pick(&WORKERS));
        let is_shared = stack.has_one_volume() && seen.writes.is_some() && seen.problems.is_empty();
        match random.0.below(36) {
            27..=34 if is_shared => {
                Self::Add { who: random.pick(&Newcomer::ALL), is_away: !random.one_in(3) }
            }
            35 if is_shared => Self::InterruptRun { is_orderly: random.one_in(2) },
            0..=11 if seen.replicas.is_none() => Self::Deploy(None),
            0..=11 if seen.replicas == Some(0) => Self::Scale(1),
            0..=7 if seen.remedy().is_some() => Self::Resolve,
            0..=3 => Self::Reboot { is_orderly: random.one_in(2) },
            4..=7 => Self::Drain { is_interrupted: random.one_in(4) },
            8 => Self::Scale(0),
            9 => Self::ScaleUpAndBack,
            10 => Self::RollBack,
            11 => Self::Remove,
            12..=15 => Self::Prune(worker.filter(|_| random.one_in(2))),
            16..=18 if stack.backup.is_some() => Self::Restore,
            16..=19 => Self::BackUp,
            20 => Self::RestartLeader,
            21..=23 => Self::LoseDisk { is_replaced: random.one_in(2) },
            _ => Self::Deploy(worker),
        }
    }

    fn concerns_one_stack(self) -> bool {
        !matches!(
            self,
            Self::Reboot { .. }
                | Self::RestartLeader
                | Self::LoseDisk { .. }
                | Self::Drain { .. }
                | Self::Add { is_away: true, .. }
                | Self::InterruptRun { .. }
        )
    }
}

struct World {
    cluster: Cluster,
    random: Random,
    stacks: [Stack; 2],
    /// The number of the last write.
    last: u64,
}

#[test]
#[ignore = "takes 30 minutes; `cargo xtask soak lifecycle` runs it"]
fn no_acknowledged_write_is_lost_unseen() -> Result<()> {
    let end = Instant::now() + Duration::from_secs(60 * number("SKEP_SOAK_MINUTES", 30));
    let first = number("SKEP_SOAK_SEED", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    for seed in first.. {
        let mut world = World::new(seed)?;
        world.run().with_context(|| {
            let volumes = world.cluster.query("m1", "volume ls --all").unwrap_or_default();
            let commands = world.cluster.transcript();
            format!(
                "{commands}\n{volumes}\nseed {seed} failed: cargo xtask soak lifecycle 0 {seed}"
            )
        })?;
        world.cluster.stop()?;
        if Instant::now() >= end {
            println!("seeds {first} to {seed} kept every promise about data");
            break;
        }
    }
    Ok(())
}

impl World {
    fn new(seed: u64) -> Result<Self> {
        let mut random = Random(IdGen::from_u64(seed));
        let similar = random.pick(&["shop_eu", "shop-live"]);
        let stacks = [("shop", 8080), (similar, 8081)].map(|(name, port)| {
            let affinity = random.pick(&[None, None, Some("preferred"), Some("required")]);
            let volume = random.pick(&["", "", "", r#"name: "{{.Service.Name}}-{{.Task.Slot}}""#]);
            println!(
                "seed {seed}: {name} has the affinity {affinity:?} and the volume {{{volume}}}"
            );
            Stack::new(name, port, affinity, volume)
        });
        let cluster = Cluster::form(1, WORKERS.len())?;
        cluster.swarm.load("rt-http", "web:1")?;
        cluster.swarm.load("files", "files:1")?;
        let recipient = cluster.query("m1", "backup keygen -o key")?;
        let target = cluster.swarm["m1"].dir().join("target");
        let enable = format!("backup enable {} --recipient {}", target.display(), recipient.trim());
        cluster.insist("m1", &enable, "")?;
        Ok(Self { cluster, random, stacks, last: 0 })
    }

    fn run(&mut self) -> Result<()> {
        for index in 0..self.stacks.len() {
            ensure!(self.deploy(index, None)?, "the first deploy failed");
            self.write(index)?;
        }
        for step in 1..=STEPS {
            let (started, before) = (Instant::now(), self.settle()?);
            let index = self.random.pick(&[0, 0, 1]);
            let operation =
                Operation::choose(&mut self.random, &self.stacks[index], &before[index]);
            let name = self.stacks[index].name;
            self.cluster.note(&format!("# step {step}: {operation:?} for {name}"));
            self.perform(operation, index, &before)?;
            let after = self.settle()?;
            if operation.concerns_one_stack() {
                before[1 - index].check_unchanged(&after[1 - index])?;
            }
            let Observed { node, problems, .. } = &after[index];
            println!(
                "{step:4} {name} {operation:?}: {node:?} {problems:?}, {:.0?}",
                started.elapsed()
            );
            if !self.random.one_in(4) {
                self.write(index)?;
            }
        }
        self.settle().map(drop)
    }

    /// Waits until both stacks keep the promises.
    fn settle(&self) -> Result<[Observed; 2]> {
        let settle = |stack: &Stack| {
            // A move renames directories while they are read.
            let intact = || stack.check_not_deleted(&writes_on_disks(&self.cluster)?);
            wait_for_within(ABSENCE, "the acknowledged writes on the disks", intact, |()| true)?;
            self.served(stack)
        };
        Ok([settle(&self.stacks[0])?, settle(&self.stacks[1])?])
    }

    fn served(&self, stack: &Stack) -> Result<Observed> {
        let served = || {
            let seen = stack.observe(&self.cluster)?;
            stack.check_served(&seen).map(|()| seen)
        };
        wait_for_within(PATIENCE, "the newest data or a problem", served, |_| true)
    }

    fn perform(
        &mut self,
        operation: Operation,
        index: usize,
        before: &[Observed; 2],
    ) -> Result<()> {
        let (name, seen) = (self.stacks[index].name, &before[index]);
        let node = seen.node.clone().unwrap_or_else(|| self.random.pick(&WORKERS).to_owned());
        match operation {
            Operation::Reboot { is_orderly } => self.reboot(index, &node, is_orderly),
            Operation::RestartLeader => self.crash("m1"),
            Operation::LoseDisk { is_replaced } => self.lose_disk(&node, is_replaced, before),
            Operation::Drain { is_interrupted } => self.drain(&node, is_interrupted),
            Operation::Prune(worker) => self.prune(worker, before),
            Operation::BackUp => self.back_up(before),
            Operation::Scale(replicas) => self.scale(index, replicas),
            Operation::ScaleUpAndBack => self.scale(index, 2).and_then(|()| self.scale(index, 1)),
            Operation::Deploy(worker) => self.deploy(index, worker).map(drop),
            Operation::RollBack => self.roll_back(index),
            Operation::Remove => self
                .expect(index, &format!("stack rm {name}"), "", |it| it.replicas.is_none())
                .map(drop),
            Operation::Restore => self.restore(index),
            Operation::Resolve => self.resolve(index, seen),
            Operation::Add { who, is_away } => self.add(index, &node, who, is_away),
            Operation::InterruptRun { is_orderly } => self.interrupt_run(index, &node, is_orderly),
        }
    }

    /// Runs a command on the manager, and returns whether it succeeded. A refusal is no fault.
    fn attempt(&self, line: &str) -> Result<bool> {
        Ok(self.cluster.run("m1", line, "")?.code == 0)
    }

    /// The same for a command about a stack, whose exit code must tell whether that `is_done`.
    fn expect(
        &self,
        index: usize,
        line: &str,
        input: &str,
        is_done: impl Fn(&Observed) -> bool,
    ) -> Result<bool> {
        let observe = || self.stacks[index].observe(&self.cluster);
        let (was_done, done) = (is_done(&observe()?), self.cluster.run("m1", line, input)?);
        if done.code == 0 {
            // A volume may return by itself just then, which restarts the task.
            wait_for_within(ABSENCE, &format!("the effect of `{line}`"), observe, is_done)?;
        } else if !(was_done || done.code == CODE_TIMEOUT) {
            let seen = observe()?;
            let is_fine = is_done(&seen) && seen.problems.is_empty();
            ensure!(!is_fine, "`{line}` exits with {}, but has succeeded: {seen:?}", done.code);
        }
        Ok(done.code == 0)
    }

    fn write(&mut self, index: usize) -> Result<()> {
        self.last += 1;
        let stack = &mut self.stacks[index];
        // A request to a service without a task would only wait.
        if stack.observe(&self.cluster)?.writes.is_some() {
            let response =
                self.cluster.swarm.get("m1", stack.port, &format!("/record/{}", self.last));
            let is_acknowledged = response.is_ok_and(|it| it.status == 200);
            self.cluster
                .note(&format!("# write {} to {}: {is_acknowledged}", self.last, stack.name));
            stack.sent(self.last, is_acknowledged);
        }
        Ok(())
    }

    fn deploy(&self, index: usize, worker: Option<&str>) -> Result<bool> {
        let stack = &self.stacks[index];
        let line = format!("stack deploy -q --detach=false --timeout 60s -c - {}", stack.name);
        let constraint = worker.map_or("node.role".into(), |it| format!("node.hostname=={it}"));
        self.expect(index, &line, &stack.compose_file(worker), |it| {
            let is_there = worker.is_none() || it.node.as_deref() == worker;
            it.runs(1) && is_there && it.spec.contains(&constraint)
        })
    }

    fn scale(&self, index: usize, replicas: u64) -> Result<()> {
        let name = self.stacks[index].name;
        let line = format!("service update -q --timeout 60s --replicas {replicas} {name}_web");
        self.expect(index, &line, "", |it| it.runs(replicas)).map(drop)
    }

    fn roll_back(&self, index: usize) -> Result<()> {
        let stack = &self.stacks[index];
        let previous = format!("service inspect {}_web", stack.name);
        let inspected = self.cluster.query("m1", &previous).unwrap_or_default();
        let inspected = serde_json::from_str::<serde_json::Value>(&inspected).unwrap_or_default();
        let placement = inspected[0]["PreviousSpec"]["TaskTemplate"]["Placement"].to_string();
        let replicas = inspected[0]["PreviousSpec"]["Mode"]["Replicated"]["Replicas"].as_u64();
        let line = format!("service rollback -q --timeout 60s {}_web", stack.name);
        self.expect(index, &line, "", |it| {
            replicas.is_some_and(|replicas| it.runs(replicas)) && it.spec.contains(&placement)
        })?;
        // It also undoes a scale-down, but the model follows only one replica.
        if stack.observe(&self.cluster)?.replicas > Some(1) {
            self.scale(index, 1)?;
        }
        Ok(())
    }

    fn crash(&mut self, node: &str) -> Result<()> {
        self.cluster.note(&format!("# {node} crashes and restarts"));
        self.cluster.swarm[node].kill()?;
        self.cluster.swarm[node].restart()?;
        self.cluster.swarm.wait_settled("m1").map(drop)
    }

    fn take_down(&mut self, node: &str, is_orderly: bool) -> Result<()> {
        self.cluster.note(&format!("# {node} stops; orderly: {is_orderly}"));
        let daemon = &mut self.cluster.swarm[node];
        if is_orderly { daemon.stop().map(drop) } else { daemon.kill() }?;
        let state = format!("node inspect --format {{{{.Status.State}}}} {node}");
        wait_for(
            "the node to be down",
            || self.cluster.query("m1", &state),
            |it| it.trim() == "down",
        )
        .map(drop)
    }

    fn bring_up(&mut self, node: &str) -> Result<()> {
        self.cluster.note(&format!("# {node} starts"));
        self.cluster.swarm[node].restart()?;
        self.cluster.swarm.wait_settled("m1").map(drop)
    }

    fn reboot(&mut self, index: usize, node: &str, is_orderly: bool) -> Result<()> {
        self.take_down(node, is_orderly)?;
        let observe = || self.stacks[index].observe(&self.cluster);
        let is_replaced = |it: &Observed| it.writes.is_some() && it.node.as_deref() != Some(node);
        // The task may also wait for its node.
        let replacement = wait_for_within(ABSENCE, "a replacement", observe, is_replaced);
        if replacement.is_ok() && self.random.one_in(2) {
            self.write(index)?;
        }
        self.bring_up(node)
    }

    fn drain(&mut self, node: &str, is_interrupted: bool) -> Result<()> {
        let is_drained = self.attempt(&format!("node update --availability drain {node}"))?;
        let shown = self
            .cluster
            .query("m1", &format!("node inspect --format {{{{.Spec.Availability}}}} {node}"))?;
        ensure!(
            is_drained == (shown.trim() == "drain"),
            "success: {is_drained}, but it is {shown}"
        );
        if is_drained {
            if is_interrupted {
                let victim = self.random.pick(&[node, "m1"]);
                self.crash(victim)?;
            }
            for stack in &self.stacks {
                let has_left =
                    |it: &Observed| it.node.as_deref() != Some(node) || !it.problems.is_empty();
                let observe = || stack.observe(&self.cluster);
                wait_for_within(PATIENCE, "the drain or its problem", observe, has_left)?;
            }
            self.settle()?;
        }
        self.cluster.insist("m1", &format!("node update --availability active {node}"), "")
    }

    /// A prune that succeeds names exactly the volumes that have left the disk.
    fn prune_on(&self, node: &str) -> Result<()> {
        let volumes = self.cluster.swarm[node].data().join("worker/volumes");
        let names = self.cluster.query(node, "volume ls --quiet")?;
        let done = self.cluster.run(node, "volume prune --all --force", "")?;
        self.cluster.note(&format!("# {}", done.stdout.replace('\n', " ")));
        for name in names.lines().filter(|_| done.code == 0) {
            let is_named = done.stdout.lines().any(|it| it == name);
            ensure!(
                is_named != volumes.join(name).exists(),
                "the prune misreports {name} on {node}"
            );
        }
        Ok(())
    }

    fn prune(&mut self, worker: Option<&str>, before: &[Observed; 2]) -> Result<()> {
        for node in WORKERS.into_iter().filter(|it| worker.is_none_or(|only| only == *it)) {
            self.prune_on(node)?;
        }
        let left = writes_on_disks(&self.cluster)?;
        for (stack, seen) in self.stacks.iter_mut().zip(before) {
            // As in Docker, `--all` names the volumes that no service mounts.
            if seen.replicas.is_none() {
                stack.pruned(&left);
            }
        }
        Ok(())
    }

    fn back_up(&mut self, before: &[Observed; 2]) -> Result<()> {
        if self.attempt("backup now")? {
            let now = run(Command::new("date").args(["-u", "+%FT%T.%6NZ"]), b"", LIMIT)?.ok()?;
            for (stack, seen) in self.stacks.iter_mut().zip(before) {
                // With a problem, the task's copy need not be the one that Skep backs up.
                if let Some(writes) = seen.writes.clone().filter(|_| seen.problems.is_empty()) {
                    stack.backup = Some(Backup { time: now.trim().to_owned(), writes });
                }
            }
        }
        Ok(())
    }

    fn restore(&mut self, index: usize) -> Result<()> {
        let stack = &self.stacks[index];
        let Backup { time, writes } = stack.backup.clone().context("the stack has no backup")?;
        let options = "--key-file key --force -q --detach=false --timeout 60s";
        let succeeded =
            self.attempt(&format!("restore stack {} --to {time} {options}", stack.name))?;
        let observe = || stack.observe(&self.cluster);
        let is_restored = |it: &Observed| it.writes.as_ref() == Some(&writes);
        if succeeded {
            // The restore keeps a service's present number of replicas, which may be zero.
            let is_settled = |it: &Observed| is_restored(it) || it.replicas == Some(0);
            wait_for_within(
                ABSENCE,
                &format!("the restored writes {writes:?}"),
                observe,
                is_settled,
            )?;
        }
        if succeeded || is_restored(&observe()?) {
            self.stacks[index].restored(writes);
        }
        Ok(())
    }

    fn resolve(&mut self, index: usize, before: &Observed) -> Result<()> {
        let command = before.remedy().context("the stack has no volume problem")?;
        if self.attempt(command)? && command.contains("--replace") {
            let observe = || self.stacks[index].observe(&self.cluster);
            let is_over = |it: &Observed| it.remedy() != Some(command);
            wait_for_within(PATIENCE, "the problem to end", observe, is_over)?;
            self.stacks[index].replaced(before);
        }
        Ok(())
    }
}
