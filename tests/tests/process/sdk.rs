//! Docker's SDKs against a node: docker-py, and bollard for Rust. `cargo xtask test` puts docker-py
//! into `target/sdk`.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bollard::Docker;
use bollard::models::{
    ConfigSpec, ServiceSpec, ServiceSpecMode, ServiceSpecModeReplicated, TaskSpec,
    TaskSpecContainerSpec, TaskSpecRestartPolicy,
};
use bollard::query_parameters::{
    EventsOptionsBuilder, InspectServiceOptions, ListServicesOptionsBuilder, ListTasksOptions,
    LogsOptionsBuilder, RemoveContainerOptionsBuilder, UpdateServiceOptionsBuilder,
};
use futures_util::StreamExt;
use skep_tests::{Daemon, LIMIT, repository};

#[test]
fn docker_py_lists_creates_updates_watches_and_follows() -> Result<()> {
    let python = repository().join("target/sdk/bin/python");
    ensure!(python.is_file(), "docker-py is not there: `cargo xtask test` installs it");
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    let mut script = Command::new(python);
    script
        .arg(repository().join("tests/sdk/docker_py.py"))
        .env("DOCKER_HOST", daemon.host())
        .env("HOME", daemon.dir().join("home"));
    daemon.run(&mut script)?.ok()?;
    Ok(())
}

fn spec() -> ServiceSpec {
    ServiceSpec {
        name: Some("front".to_owned()),
        task_template: Some(TaskSpec {
            container_spec: Some(TaskSpecContainerSpec {
                image: Some("echo:1".to_owned()),
                args: Some(vec!["7777".to_owned()]),
                ..Default::default()
            }),
            restart_policy: Some(TaskSpecRestartPolicy { delay: Some(0), ..Default::default() }),
            ..Default::default()
        }),
        mode: Some(ServiceSpecMode {
            replicated: Some(ServiceSpecModeReplicated { replicas: Some(1) }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Waits for a stream's item.
async fn within<T>(what: &str, future: impl Future<Output = T>) -> Result<T> {
    tokio::time::timeout(LIMIT, future).await.with_context(|| format!("waited for {what}"))
}

#[test]
fn bollard_lists_creates_updates_watches_and_follows() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(with_bollard(&daemon))
}

async fn with_bollard(daemon: &Daemon) -> Result<()> {
    let path = daemon.socket().display().to_string();
    let docker = Docker::connect_with_unix(&path, 60, bollard::API_DEFAULT_VERSION)?;
    let docker = docker.negotiate_version().await?;
    // The request is sent on the first poll, after the event, which is still delivered.
    let filters = [("type", vec!["service"])].into();
    let options = EventsOptionsBuilder::new().since("1").filters(&filters).build();
    let mut events = docker.events(Some(options));

    let config = ConfigSpec {
        name: Some("greeting".to_owned()),
        data: Some("aGVsbG8K".to_owned()),
        ..Default::default()
    };
    docker.create_config(config).await?;
    let created = docker.create_service(spec(), None).await?;
    let event = within("an event", events.next()).await?.context("the events go on")??;
    ensure!(event.action.as_deref() == Some("create"), "{event:?}");
    daemon.wait_running("front", 1)?;

    let options = ListServicesOptionsBuilder::new().status(true).build();
    let services = docker.list_services(Some(options)).await?;
    ensure!(services.len() == 1 && services[0].id == created.id, "{services:?}");
    let status = services[0].service_status.as_ref().and_then(|status| status.running_tasks);
    ensure!(status == Some(1), "{services:?}");

    let service = docker.inspect_service("front", None::<InspectServiceOptions>).await?;
    let version = service.version.and_then(|version| version.index).context("a version")?;
    let mut next = service.spec.context("a spec")?;
    next.mode = Some(ServiceSpecMode {
        replicated: Some(ServiceSpecModeReplicated { replicas: Some(2) }),
        ..Default::default()
    });
    let options = UpdateServiceOptionsBuilder::new().version(version as i32).build();
    docker.update_service("front", next, options, None).await?;
    let tasks = daemon.wait_running("front", 2)?;
    let event = within("an event", events.next()).await?.context("the events go on")??;
    let attributes = event.actor.and_then(|actor| actor.attributes).unwrap_or_default();
    ensure!(attributes.get("replicas.new").map(String::as_str) == Some("2"), "{attributes:?}");

    let listed = docker.list_tasks(None::<ListTasksOptions>).await?;
    ensure!(listed.len() == tasks.len(), "{listed:?}");
    let container = tasks[0]["Status"]["ContainerStatus"]["ContainerID"].as_str();
    let container = container.context("a container's id")?;
    let options = LogsOptionsBuilder::new().stdout(true).stderr(true).follow(true).build();
    let mut lines = docker.logs(container, Some(options));
    let line = within("a line of its log", lines.next()).await?.context("the log goes on")??;
    ensure!(line.to_string().contains("7777"), "{line}");

    let options = RemoveContainerOptionsBuilder::new().force(true).build();
    docker.remove_container(container, Some(options)).await?;
    daemon.wait_running("front", 2)?;
    docker.delete_service("front").await?;
    let mut last = String::new();
    while last != "remove" {
        let event =
            within("the last event", events.next()).await?.context("the events go on")??;
        last = event.action.unwrap_or_default();
    }
    tokio::time::timeout(Duration::from_secs(60), docker.delete_config("greeting")).await??;
    Ok(())
}
