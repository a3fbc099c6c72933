//! `GET /containers/{id}/stats`: a task's usage, once or every second.
//!
//! Clients compute CPU percentages from two readings and the system time between them. There are no
//! per-container network, disk or process figures.

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, stream};
use serde::Serialize;
use skep_api::{Id, Task, Time};
use skep_wire::pb;

use super::{Phase, container_id, find, phase};
use crate::api::Api;
use crate::failure::Failure;
use crate::filters::{Params, flag};
use crate::json::{Json, moment};
use crate::stream::{body, line};
use crate::system::now;

/// The sampling interval, as in Docker.
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
struct Stats {
    name: String,
    id: String,
    read: String,
    preread: String,
    pids_stats: Pids,
    cpu_stats: Cpu,
    precpu_stats: Cpu,
    memory_stats: Memory,
}

#[derive(Debug, Serialize)]
struct Pids {
    current: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct Cpu {
    cpu_usage: CpuUsage,
    /// The capacity of all CPUs since the task started.
    system_cpu_usage: u64,
    online_cpus: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
struct CpuUsage {
    total_usage: u64,
    usage_in_kernelmode: u64,
    usage_in_usermode: u64,
}

#[derive(Debug, Default, Serialize)]
struct Memory {
    #[serde(skip_serializing_if = "Option::is_none")]
    usage: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u64>,
}

/// `GET /containers/{id}/stats`
pub(crate) async fn stats(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Failure> {
    let (task, spec) = find(&api, &name).await?;
    let mut meter = Meter {
        task: task.id,
        name: format!("/{}", super::name_of(&task, &spec)),
        since: task.status.started_at.unwrap_or(task.status.at),
        cpus: api.info().await?.cpus,
        before: None,
        api,
    };
    if phase(&task) != Phase::Running {
        return Ok(Json(meter.nothing()).into_response());
    }
    let first = meter.read().await?;
    if !params.contains_key("stream") || flag(&params, "stream") {
        return Ok(body("application/json", readings(meter, first)));
    }
    if flag(&params, "one-shot") {
        return Ok(Json(first).into_response());
    }
    tokio::time::sleep(PERIOD).await;
    Ok(Json(meter.read().await?).into_response())
}

/// The first reading and those after it, until the task ends or the client disconnects.
fn readings(meter: Meter, first: Stats) -> impl Stream<Item = Vec<u8>> + Send {
    stream::unfold((meter, Some(first)), |(mut meter, first)| async move {
        let stats = match first {
            Some(first) => first,
            None => {
                tokio::time::sleep(PERIOD).await;
                meter.read().await.ok()?
            }
        };
        Some((line(&stats), (meter, None)))
    })
}

/// Samples a task's usage and keeps the previous sample.
struct Meter {
    api: Api,
    task: Id<Task>,
    name: String,
    since: Time,
    cpus: u64,
    before: Option<(Time, Cpu)>,
}

impl Meter {
    async fn read(&mut self) -> Result<Stats, Failure> {
        let request = pb::TaskById { task: self.task.to_string() };
        let usage = self.api.node().task_usage(request).await?.into_inner();
        Ok(self.stats(&usage, now()))
    }

    fn stats(&mut self, usage: &pb::TaskUsageResponse, at: Time) -> Stats {
        let passed = u64::try_from(at.since(self.since).as_nanos()).unwrap_or(u64::MAX);
        let cpu = Cpu {
            cpu_usage: CpuUsage {
                total_usage: usage.cpu_ns,
                usage_in_kernelmode: 0,
                usage_in_usermode: usage.cpu_ns,
            },
            system_cpu_usage: passed.saturating_mul(self.cpus),
            online_cpus: self.cpus,
        };
        let (before_at, before) = self.before.replace((at, cpu)).unwrap_or_default();
        Stats {
            read: moment(at),
            preread: moment(before_at),
            pids_stats: Pids { current: 1 },
            cpu_stats: cpu,
            precpu_stats: before,
            memory_stats: Memory {
                usage: Some(usage.memory_bytes),
                limit: Some(usage.memory_limit_bytes),
            },
            ..self.nothing()
        }
    }

    /// The stats of a task that is not running.
    fn nothing(&self) -> Stats {
        Stats {
            name: self.name.clone(),
            id: container_id(self.task),
            read: moment(Time::ZERO),
            preread: moment(Time::ZERO),
            pids_stats: Pids { current: 0 },
            cpu_stats: Cpu::default(),
            precpu_stats: Cpu::default(),
            memory_stats: Memory::default(),
        }
    }
}
