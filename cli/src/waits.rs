//! What tasks and updates wait for, as the managers explain it.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{RunTotals, Task, TaskState};
use skep_wire::pb;

use crate::client::Client;
use crate::error::CliResult;

/// Explanations by task ID.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    tasks: BTreeMap<String, pb::TaskExplanation>,
    /// What the current update waits for.
    pub(crate) update: Vec<String>,
    /// Whether that is its delay between tasks.
    pub(crate) is_update_delayed: bool,
    /// The service's egress destinations.
    pub(crate) egress: String,
    /// The services that block its first start.
    pub(crate) dependencies: Vec<String>,
    /// The runs of a scheduled job.
    pub(crate) schedule: Option<pb::ScheduleStatus>,
    /// The runs that its nodes have started themselves.
    pub(crate) run_totals: Option<RunTotals>,
    /// The nodes that are down and keep tasks of the service.
    pub(crate) disconnected_nodes: Vec<String>,
    /// Whether a task waits for volumes that are being copied.
    pub(crate) is_moving: bool,
}

impl Waits {
    /// Queries one service by ID.
    pub(crate) async fn of_service(client: &Client, id: &str) -> CliResult<Self> {
        let mut waits = Self::default();
        waits.ask(client, id).await?;
        Ok(waits)
    }

    /// Queries the rows' services: all, or those with waiting tasks.
    pub(crate) async fn of_rows(
        client: &Client,
        rows: &[pb::TaskRow],
        whose: ExplainScope,
    ) -> CliResult<Self> {
        let tasks = rows.iter().filter_map(|row| row.task.as_ref());
        let asked =
            tasks.filter(|task| whose == ExplainScope::All || waits(task.desired, state(task)));
        let services: BTreeSet<&String> = asked.map(|task| &task.service).collect();
        let mut all = Self::default();
        for id in services {
            all.ask(client, id).await?;
        }
        Ok(all)
    }

    async fn ask(&mut self, client: &Client, id: &str) -> CliResult<()> {
        let by_name = pb::ByName { name: id.to_owned() };
        let response = match client.control().explain(by_name).await {
            Ok(response) => response.into_inner(),
            // Removed meanwhile: then nothing waits.
            Err(status) if status.code() == tonic::Code::NotFound => {
                return Ok(());
            }
            Err(status) => return Err(status.into()),
        };
        self.run_totals = Some(RunTotals(response.run_totals)).filter(|it| !it.0.is_empty());
        self.is_moving = response.moves_volumes;
        self.tasks.extend(response.tasks.into_iter().map(|task| (task.task.clone(), task)));
        self.update.extend(response.update);
        self.is_update_delayed = response.is_update_delayed;
        self.egress = response.egress;
        self.dependencies = response.unmet_dependencies;
        self.schedule = response.schedule;
        self.disconnected_nodes = response.disconnected_nodes;
        Ok(())
    }

    /// All explanations of a task.
    pub(crate) fn about(&self, task: &Task) -> &[String] {
        self.tasks.get(&task.id.to_string()).map_or(&[], |it| &it.lines)
    }

    /// The line about the disk of a task's node, if that has a condition.
    pub(crate) fn disk_condition(&self, task: &Task) -> Option<&str> {
        self.tasks.get(&task.id.to_string())?.disk_condition.as_deref()
    }

    /// What a task waits for; nothing if it does not.
    pub(crate) fn of(&self, task: &Task) -> &[String] {
        let is_waiting = waits(task.desired as u32, task.status.state as u32);
        if is_waiting { self.about(task) } else { &[] }
    }
}

/// Which services to explain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExplainScope {
    /// Of every service.
    All,
    /// Of services with tasks that wait: most lists have none, and need not ask.
    Waiting,
}

fn state(task: &pb::Task) -> u32 {
    task.status.as_ref().map_or(0, |status| status.state)
}

/// Whether a task is wanted and not yet starting.
const fn waits(desired: u32, state: u32) -> bool {
    desired <= TaskState::Running as u32 && state < TaskState::Starting as u32
}
