//! Tasks that mount a stack's volume for the first time. Each but a replica leaves a file in it.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::{files_below, wait_for, wait_for_within};

use super::{ABSENCE, CODE_TIMEOUT, PATIENCE, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Newcomer {
    /// Also stands for a renamed one.
    Service,
    /// Also stands for a migration.
    Job,
    AttachedRun,
    /// It is bound to the manager, which has no volumes.
    DetachedRun,
    Replica,
}

impl Newcomer {
    pub(super) const ALL: [Self; 5] =
        [Self::Service, Self::Job, Self::AttachedRun, Self::DetachedRun, Self::Replica];

    /// The command that starts it as the service `name`, unless it is a replica.
    fn command(self, name: &str, volume: &str) -> Option<String> {
        let (create, acts) = ("service create -d", format!("files:1 append /data/{name} x"));
        let (mount, short) =
            (format!("--mount src={volume},dst=/data"), format!("-v {volume}:/data"));
        Some(match self {
            Self::Service => {
                format!("{create} --name {name} --stop-grace-period 1ms {mount} {acts} wait")
            }
            Self::Job => format!("{create} --name {name} --mode replicated-job {mount} {acts}"),
            Self::AttachedRun => format!("run --name {name} --timeout 20s {short} {acts}"),
            Self::DetachedRun => format!("run -d --name {name} {short} {acts}"),
            Self::Replica => return None,
        })
    }
}

impl World {
    /// Checks that a newcomer runs only on `node`, which has the stack's data and may be away at first.
    pub(super) fn add(
        &mut self,
        index: usize,
        node: &str,
        who: Newcomer,
        is_away: bool,
    ) -> Result<()> {
        self.last += 1;
        let (name, volume) = (format!("visit{}", self.last), self.stacks[index].volume_name());
        if is_away {
            let is_orderly = self.random.one_in(2);
            self.take_down(node, is_orderly)?;
        }
        let Some(command) = who.command(&name, &volume) else {
            return self.add_replica(index, node, is_away);
        };
        let done = self.cluster.run("m1", &command, "")?;
        let has_run = !self.visits(&name)?.is_empty();
        let exists = self.cluster.query("m1", "service ls --format {{.Name}}")?.contains(&name);
        let is_true = match who {
            // After its timeout, a run stays.
            Newcomer::AttachedRun if done.code == CODE_TIMEOUT => exists,
            Newcomer::AttachedRun => (done.code == 0) == has_run,
            _ => (done.code == 0) == exists,
        };
        ensure!(is_true, "exit {}, but it exists: {exists}, and has run: {has_run}", done.code);
        if is_away {
            let early =
                wait_for_within(ABSENCE, "a run", || self.visits(&name), |it| !it.is_empty());
            ensure!(early.is_err(), "{who:?} ran on {early:?} while {node} had the data");
            self.bring_up(node)?;
        }
        if exists {
            let found =
                wait_for_within(PATIENCE, "its run", || self.visits(&name), |it| !it.is_empty())?;
            ensure!(found.iter().all(|it| it.0 == node), "{who:?} ran on {found:?}, not on {node}");
            self.remove_service(&name)?;
        }
        Ok(())
    }

    fn add_replica(&mut self, index: usize, node: &str, is_away: bool) -> Result<()> {
        // A replica that a scale-down has left elsewhere returns to its own copy.
        let (volume, mut holders) = (self.stacks[index].volume_name(), self.cluster.swarm.names());
        holders.retain(|it| {
            self.cluster.swarm[it].data().join("worker/volumes").join(&volume).exists()
        });
        let scale = format!("service update -d --replicas 2 {}_web", self.stacks[index].name);
        self.expect(index, &scale, "", |it| it.replicas == Some(2))?;
        if is_away {
            let observe = || self.stacks[index].observe(&self.cluster);
            let is_new = |other: &String| other != node && !holders.contains(other);
            let early =
                wait_for_within(ABSENCE, "a task", observe, |it| it.nodes.iter().any(is_new));
            ensure!(early.is_err(), "a replica runs while {node} has the data: {early:?}");
            self.bring_up(node)?;
        }
        let observe = || self.stacks[index].observe(&self.cluster);
        let seen = wait_for_within(PATIENCE, "both replicas", observe, |it| it.nodes.len() == 2)?;
        let has_data = seen.nodes.iter().all(|it| holders.contains(it));
        ensure!(has_data, "a replica got an empty volume: {seen:?}");
        self.scale(index, 1)
    }

    /// Restarts `node` under a job that must not restart.
    pub(super) fn interrupt_run(
        &mut self,
        index: usize,
        node: &str,
        is_orderly: bool,
    ) -> Result<()> {
        self.last += 1;
        let (name, volume) = (format!("visit{}", self.last), self.stacks[index].volume_name());
        let flags = format!("--stop-grace-period 1ms --mount src={volume},dst=/data");
        self.cluster.insist(
            "m1",
            &format!("run -d --name {name} {flags} files:1 append /data/{name} x wait"),
            "",
        )?;
        wait_for_within(
            PATIENCE,
            "its run",
            || self.visits(&name),
            |it| it.iter().any(|it| it.1 == "x"),
        )?;
        if is_orderly || self.random.one_in(2) {
            self.take_down(node, is_orderly)?;
            self.bring_up(node)?;
        } else {
            self.crash(node)?;
        }
        let states = format!("service ps --format {{{{.CurrentState}}}} {name}");
        let outcome = || {
            let runs = String::from_iter(self.visits(&name)?.into_iter().map(|it| it.1));
            Ok((self.cluster.query("m1", &states)?, runs))
        };
        let is_decided = |it: &(String, String)| it.0.starts_with("Failed") || it.1 != "x";
        let (_, runs) = wait_for_within(PATIENCE, "its failure", outcome, is_decided)?;
        ensure!(runs == "x", "a job that must not restart ran {} times", runs.len());
        self.remove_service(&name)
    }

    fn remove_service(&self, name: &str) -> Result<()> {
        self.cluster.insist("m1", &format!("service rm {name}"), "")?;
        let is_gone = |tasks: &String| !tasks.contains(name);
        self.cluster.swarm.names().iter().try_for_each(|node| {
            wait_for("its task to end", || self.cluster.query(node, "ps --no-trunc"), is_gone)
                .map(drop)
        })
    }

    /// The node and the content of each file that the newcomer `name` has left.
    fn visits(&self, name: &str) -> Result<Vec<(String, String)>> {
        let mut found = Vec::new();
        for node in self.cluster.swarm.names() {
            let files = files_below(&self.cluster.swarm[&node].data().join("worker/volumes"))?;
            for file in files.iter().filter(|it| it.ends_with(name)) {
                found.push((node.clone(), fs::read_to_string(file)?));
            }
        }
        Ok(found)
    }
}
