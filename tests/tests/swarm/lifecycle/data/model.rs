//! Which writes each stack must keep, and the checks of the promises about them.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use skep_tests::files_below;

use crate::lifecycle::cluster::Cluster;

/// The numbers of some writes. No two writes of a swarm have the same number.
pub(super) type Writes = BTreeSet<u64>;

#[derive(Debug, Clone)]
pub(super) struct Backup {
    pub(super) time: String,
    pub(super) writes: Writes,
}

pub(super) struct Stack {
    pub(super) name: &'static str,
    pub(super) port: u16,
    /// The stated `volume_affinity`.
    affinity: Option<&'static str>,
    /// The keys of the volume's declaration.
    volume: &'static str,
    sent: Writes,
    /// The acknowledged writes whose data the operator has not named in a removal or replacement.
    owed: Writes,
    pub(super) backup: Option<Backup>,
}

/// A stack's service, as the CLI and its port show it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Observed {
    /// `None` if the service does not exist.
    pub(super) replicas: Option<u64>,
    pub(super) spec: String,
    running: Vec<String>,
    /// The nodes of its running tasks.
    pub(super) nodes: Vec<String>,
    /// The node of its only running task.
    pub(super) node: Option<String>,
    /// The writes on that task's volume.
    pub(super) writes: Option<Writes>,
    /// The kind and command of each problem.
    pub(super) problems: Vec<(String, String)>,
}

impl Stack {
    pub(super) fn new(
        name: &'static str,
        port: u16,
        affinity: Option<&'static str>,
        volume: &'static str,
    ) -> Self {
        Self {
            name,
            port,
            affinity,
            volume,
            sent: Writes::new(),
            owed: Writes::new(),
            backup: None,
        }
    }

    /// Whether its replicas have one volume, for which they wait.
    pub(super) fn has_one_volume(&self) -> bool {
        self.volume.is_empty() && self.affinity != Some("preferred")
    }

    /// The name of that volume.
    pub(super) fn volume_name(&self) -> String {
        format!("{}_data", self.name)
    }

    pub(super) fn compose_file(&self, worker: Option<&str>) -> String {
        let Self { port, affinity, volume, .. } = self;
        let constraint =
            worker.map_or("node.role==worker".into(), |it| format!("node.hostname=={it}"));
        let options = affinity.map(|it| format!("volume_affinity: {it}")).unwrap_or_default();
        let timing = "update_config: {monitor: 1s}, rollback_config: {monitor: 1s}, restart_policy: {delay: 1s}";
        format!(
            r#"{{volumes: {{data: {{{volume}}}}}, services: {{web: {{image: "web:1", ports: ["{port}:80"], volumes: ["data:/data"], x-skep: {{{options}}}, deploy: {{{timing}, placement: {{constraints: ["{constraint}"]}}}}}}}}}}"#
        )
    }

    pub(super) fn observe(&self, cluster: &Cluster) -> Result<Observed> {
        let service = format!("{}_web", self.name);
        let mut seen = Observed::default();
        for line in
            cluster.query("m1", "problems --format {{.Stack}}|{{.Kind}}|{{.Command}}")?.lines()
        {
            let [stack, kind, command] = line.splitn(3, '|').collect::<Vec<_>>()[..] else {
                bail!("{line:?} is not a problem");
            };
            if stack == self.name {
                seen.problems.push((kind.to_owned(), command.to_owned()));
            }
        }
        if !cluster.query("m1", "service ls --format {{.Name}}")?.lines().any(|it| it == service) {
            return Ok(seen);
        }
        let inspected: Value =
            serde_json::from_str(&cluster.query("m1", &format!("service inspect {service}"))?)?;
        seen.replicas = inspected[0]["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64();
        seen.spec = inspected[0]["Spec"].to_string();
        let format = "{{.ID}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}";
        let tasks = cluster.query("m1", &format!("service ps --format {format} {service}"))?;
        let running = Vec::from_iter(tasks.lines().filter(|it| it.contains("|Running|Running")));
        seen.running =
            running.iter().filter_map(|it| it.split('|').next()).map(Into::into).collect();
        seen.nodes = running.iter().filter_map(|it| it.split('|').nth(1)).map(Into::into).collect();
        if let [node] = &seen.nodes[..] {
            seen.node = Some(node.clone());
            seen.writes = match cluster.swarm.get("m1", self.port, "/read/data/writes") {
                Ok(response) if response.status == 200 => Some(parse(&response.body)?),
                Ok(response) if response.status == 404 => Some(Writes::new()),
                Ok(_) | Err(_) => None,
            };
        }
        Ok(seen)
    }

    pub(super) fn sent(&mut self, number: u64, is_acknowledged: bool) {
        self.sent.insert(number);
        self.owed.extend(is_acknowledged.then_some(number));
    }

    pub(super) fn restored(&mut self, writes: Writes) {
        self.owed = writes;
    }

    /// The operator has replaced the copy that the task had `before` with another.
    pub(super) fn replaced(&mut self, before: &Observed) {
        self.owed.retain(|number| before.writes.as_ref().is_none_or(|it| !it.contains(number)));
    }

    /// The operator has pruned while the stack was removed, and the disks have `left`.
    pub(super) fn pruned(&mut self, left: &Writes) {
        // An earlier copy may remain, but Skep must not mount it in place of the deleted one.
        if !self.owed.is_subset(left) {
            self.owed.clear();
        }
    }

    /// The operator has pruned the copies with these writes while the stack was removed.
    pub(super) fn destroyed(&mut self, writes: &Writes) {
        self.pruned(&(&self.owed - writes));
    }

    /// The operator has given up a lost disk, and the other disks have `left`.
    pub(super) fn abandoned(&mut self, was_current: bool, left: &Writes) {
        self.owed.retain(|number| !was_current && left.contains(number));
    }

    /// Checks that a prune has kept the earlier copies while the current one was missing.
    pub(super) fn check_spared(&self, before: &Writes, after: &Writes) -> Result<()> {
        let lost = &(&self.owed & before) - after;
        ensure!(lost.is_empty(), "{}: a prune took the last copy of {lost:?}", self.name);
        Ok(())
    }

    pub(super) fn check_not_deleted(&self, on_disks: &Writes) -> Result<()> {
        let lost = &self.owed - on_disks;
        ensure!(lost.is_empty(), "{}: no disk has the acknowledged writes {lost:?}", self.name);
        Ok(())
    }

    pub(super) fn check_served(&self, seen: &Observed) -> Result<()> {
        let name = self.name;
        match (&seen.writes, seen.replicas) {
            (_, None | Some(0)) => ensure!(seen.running.is_empty(), "{name} still has a task"),
            (None, _) => ensure!(!seen.problems.is_empty(), "{name} is down without a problem"),
            (Some(writes), _) => {
                let (foreign, missing) = (writes - &self.sent, &self.owed - writes);
                ensure!(foreign.is_empty(), "{name} has another stack's writes {foreign:?}");
                // Only a task that merely prefers its volume may leave it behind.
                let is_listed = self.affinity == Some("preferred") && seen.remedy().is_some();
                ensure!(
                    missing.is_empty() || is_listed,
                    "{name} runs without the writes {missing:?} on {:?}",
                    seen.node
                );
            }
        }
        Ok(())
    }
}

impl Observed {
    /// Whether the service has that many replicas, and all of them run.
    pub(super) fn runs(&self, replicas: u64) -> bool {
        self.replicas == Some(replicas) && self.running.len() as u64 == replicas
    }

    /// The arguments of the command of a volume problem.
    pub(super) fn remedy(&self) -> Option<&str> {
        let (_, command) = self.problems.iter().find(|(kind, _)| kind.starts_with("volume-"))?;
        command.strip_prefix("skep ")
    }

    /// Checks that an operation on another stack left this one alone.
    pub(super) fn check_unchanged(&self, after: &Self) -> Result<()> {
        // A stack with a problem may recover at any time.
        let is_same = match self.problems.is_empty() {
            true => (&self.running, &self.writes) == (&after.running, &after.writes),
            false => true,
        };
        ensure!(is_same && self.spec == after.spec, "another stack changed: {self:?} to {after:?}");
        Ok(())
    }
}

/// The writes in all copies of all volumes.
pub(super) fn writes_on_disks(cluster: &Cluster) -> Result<Writes> {
    let mut writes = Writes::new();
    for node in cluster.swarm.nodes() {
        for file in files_below(&node.data().join("worker/volumes"))? {
            if file.ends_with("writes") {
                writes.extend(parse(&fs::read_to_string(file)?)?);
            }
        }
    }
    Ok(writes)
}

fn parse(text: &str) -> Result<Writes> {
    Ok(text.lines().map(str::parse).collect::<Result<_, _>>()?)
}

#[test]
fn each_check_notices_a_broken_promise() {
    let mut stack = Stack::new("shop", 8080, Some("preferred"), "");
    [(1, true), (2, true), (3, false)].into_iter().for_each(|(it, ack)| stack.sent(it, ack));
    assert!(stack.check_not_deleted(&[1, 2].into()).is_ok());
    assert!(stack.check_not_deleted(&[1, 3].into()).is_err());

    let serving = |writes: &[u64]| Observed {
        replicas: Some(1),
        writes: Some(writes.iter().copied().collect()),
        ..Observed::default()
    };
    let listed = |kind: &str| Observed {
        problems: vec![(kind.into(), "skep volume move --replace data w2".into())],
        ..serving(&[1])
    };
    assert!(stack.check_served(&serving(&[1, 2, 3])).is_ok());
    assert!(stack.check_served(&listed("volume-left-behind")).is_ok());
    let down = Observed { writes: None, ..serving(&[]) };
    for broken in [serving(&[1]), serving(&[1, 2, 4]), listed("backup-failing"), down] {
        assert!(stack.check_served(&broken).is_err(), "{broken:?}");
    }
    assert!(serving(&[1, 2]).check_unchanged(&serving(&[1])).is_err());
    assert!(stack.check_spared(&[1].into(), &[1].into()).is_ok());
    assert!(stack.check_spared(&[1].into(), &[].into()).is_err());
    stack.affinity = None;
    assert!(stack.check_served(&listed("volume-left-behind")).is_err());
}
