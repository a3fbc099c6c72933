//! What the CLI says about the service, and what a response says about its task.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use skep_tests::wait_for;

use super::cluster::Cluster;
use super::operator::SERVICE;
use super::plan::Protection;
use super::visitors::Exchange;

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    /// The state of `service rollout status`.
    pub(super) update: String,
    /// The release of the service's spec.
    pub(super) current: u32,
    /// The release to which an abort returns.
    pub(super) previous: Option<u32>,
    /// `None` for a global service.
    pub(super) replicas: Option<u64>,
    /// The slots that run the current spec, and those on connected nodes that run nothing.
    pub(super) updated: u64,
    pub(super) idle: u64,
    /// The release of each task that runs and is meant to.
    pub(super) tasks: BTreeMap<String, u32>,
    pub(super) protection: Option<Protection>,
    pub(super) password_file: Option<String>,
    pub(super) secrets: BTreeSet<String>,
    /// The loaded releases that a connected manager holds.
    pub(super) images: BTreeSet<u32>,
}

impl State {
    pub(super) fn read(cluster: &Cluster) -> Result<Self> {
        wait_for("the service's state", || Self::try_read(cluster), |_| true)
    }

    /// The releases that run, or that the service moves or may return to.
    pub(super) fn live(&self) -> BTreeSet<u32> {
        self.tasks.values().copied().chain([self.current]).chain(self.previous).collect()
    }

    /// Whether the update is over, and only the current spec runs.
    pub(super) fn has_converged(&self) -> bool {
        matches!(self.update.as_str(), "none" | "completed" | "rollback_completed")
            && self.is_full()
            && self.updated == self.tasks.len() as u64
    }

    /// Whether every slot has a running task, and nothing changes until the next command.
    pub(super) fn is_at_rest(&self) -> bool {
        self.has_converged() || (self.update == "awaiting_promotion" && self.is_full())
    }

    fn is_full(&self) -> bool {
        let running = self.tasks.len() as u64;
        self.idle == 0 && self.replicas.map_or(running > 0, |count| running == count)
    }

    fn try_read(cluster: &Cluster) -> Result<Self> {
        let query = |line: &str| cluster.query(&cluster.manager(), line);
        let json = |command: &str| -> Result<Value> {
            Ok(serde_json::from_str(&query(&format!("service {command} {SERVICE}"))?)?)
        };
        let status = json("rollout status --format json")?;
        let spec = json("inspect")?[0]["Spec"].take();
        let routes: Value = serde_json::from_str(text(&spec["Labels"]["skep.routes"])?)?;
        let route = routes.get(0).unwrap_or(&routes);
        let password = route.get("basic_auth").map(|it| it.get("secret").unwrap_or(it));
        let addresses = route.get("allow_from").map(|_| Protection::Addresses);
        let mut state = Self {
            update: text(&status["State"])?.to_owned(),
            current: release(text(&spec["TaskTemplate"]["ContainerSpec"]["Image"])?)?,
            replicas: spec["Mode"]["Replicated"]["Replicas"].as_u64(),
            protection: password.map(|_| Protection::Password).or(addresses),
            password_file: password.and_then(Value::as_str).map(str::to_owned),
            secrets: query("secret ls --format {{.Name}}")?.lines().map(str::to_owned).collect(),
            ..Self::default()
        };
        for version in status["Versions"].as_array().context("no versions")? {
            let release = release(text(&version["Image"])?);
            state.idle += version["NotRunning"].as_u64().context("no count")?;
            if version["Role"] == "previous" {
                state.previous = Some(release?);
            } else if version["Role"] == "current" {
                ensure!(release? == state.current, "the spec changed between two commands");
                state.updated = version["Running"].as_u64().context("no count")?;
            }
        }
        let list =
            format!("service ps --no-trunc -f desired-state=running --format json {SERVICE}");
        for line in query(&list)?.lines() {
            let task: Value = serde_json::from_str(line)?;
            if text(&task["CurrentState"])?.starts_with("Running") {
                state.tasks.insert(text(&task["ID"])?.to_owned(), release(text(&task["Image"])?)?);
            }
        }
        for manager in cluster.healthy().iter().filter(|name| name.starts_with('m')) {
            let names = cluster.query(manager, "image ls --format {{.Repository}}:{{.Tag}}")?;
            state.images.extend(
                names.lines().filter_map(|it| it.strip_prefix("app:")?.parse::<u32>().ok()),
            );
        }
        Ok(state)
    }
}

/// The body of a successful response.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) release: u32,
    pub(super) key: u32,
    pub(super) task: String,
}

impl Page {
    pub(super) fn of(visit: &Exchange) -> Option<Self> {
        let [release, key, task] = Vec::from_iter(visit.body.split(' '))[..] else { return None };
        Some(Self { release: release.parse().ok()?, key: key.parse().ok()?, task: task.to_owned() })
    }
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("{value} is not a string"))
}

fn release(image: &str) -> Result<u32> {
    let tag = image.split_once("app:").and_then(|(_, rest)| rest.split('@').next()?.parse().ok());
    tag.with_context(|| format!("{image:?} is not the image of a release"))
}
