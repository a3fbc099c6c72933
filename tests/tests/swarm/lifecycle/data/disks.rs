//! A node that starts without the disk that has its volumes.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::wait_for_within;

use super::model::{Observed, writes_on_disks};
use super::{ABSENCE, World};

impl World {
    pub(super) fn lose_disk(
        &mut self,
        node: &str,
        is_replaced: bool,
        before: &[Observed; 2],
    ) -> Result<()> {
        let volumes = self.cluster.swarm[node].data().join("worker/volumes");
        let detached = volumes.with_extension("detached");
        let names = self.cluster.query(node, "volume ls --quiet")?;
        self.while_stopped(node, "loses its disk", || Ok(fs::rename(&volumes, &detached)?))?;
        for stack in &self.stacks {
            self.served(stack)?;
        }
        let copies = writes_on_disks(&self.cluster)?;
        self.prune_all()?;
        let left = writes_on_disks(&self.cluster)?;
        for (stack, seen) in self.stacks.iter_mut().zip(before) {
            if seen.replicas.is_none() {
                stack.destroyed(&(&copies - &left));
            } else if seen.node.as_deref() == Some(node) {
                stack.check_spared(&copies, &left)?;
            }
        }
        if !is_replaced {
            return self.while_stopped(node, "gets its disk back", || {
                fs::remove_dir_all(&volumes)?;
                Ok(fs::rename(&detached, &volumes)?)
            });
        }
        fs::remove_dir_all(&detached)?;
        for name in names.lines() {
            let command = format!("volume abandon --node {node} {name}");
            let is_offered = || -> Result<bool> {
                let causes = self.cluster.query("m1", "problems --format {{.Cause}}")?;
                Ok(causes.contains(&format!("`skep {command}`")))
            };
            let was_offered = is_offered()?;
            match self.attempt(&command)? {
                true => {
                    wait_for_within(ABSENCE, "the wait to end", is_offered, |it| !it).map(drop)?
                }
                false => ensure!(!was_offered, "a problem offers `{command}`, which fails"),
            }
        }
        for (stack, seen) in self.stacks.iter_mut().zip(before) {
            let was_current = seen.node.as_deref().is_none_or(|it| it == node);
            stack.abandoned(was_current, &left);
        }
        Ok(())
    }

    fn prune_all(&self) -> Result<()> {
        super::WORKERS.into_iter().try_for_each(|node| self.prune_on(node))
    }

    fn while_stopped(
        &mut self,
        node: &str,
        what: &str,
        change: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        self.cluster.note(&format!("# {node} stops, {what} and starts"));
        self.cluster.swarm[node].stop()?;
        change()?;
        self.cluster.swarm[node].restart()?;
        self.cluster.swarm.wait_settled("m1").map(drop)
    }
}
