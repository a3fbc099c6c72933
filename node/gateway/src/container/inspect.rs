//! A task as Docker's container JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use skep_api::{
    CollectMap, MountKind, PublishMode, RestartCondition, ServiceSpec, Task, TaskState, Time,
};

use super::{Phase, id_of, name_of, phase};
use crate::json::{Map, moment};
use crate::network::Networks;

/// A container's status as Docker's client shows it: `Up 5 minutes`.
pub(super) fn human(task: &Task, now: Time) -> String {
    let since = skep_api::human_duration(now.since(task.status.at));
    match phase(task) {
        Phase::Created => "Created".to_owned(),
        Phase::Running => format!("Up {}", skep_api::human_duration(now.since(started(task)))),
        Phase::Exited => {
            let code = super::exit_code(&task.status);
            format!("Exited ({code}) {since} ago")
        }
    }
}

fn started(task: &Task) -> Time {
    task.status.started_at.unwrap_or(task.status.at)
}

/// The labels of a task's container: those of its spec, and its identity.
pub(super) fn labels(task: &Task, spec: &ServiceSpec) -> Map {
    let mut labels = spec.task.component.labels.clone();
    let name = task.name(&spec.name);
    let node = task.home().map(|node| node.to_string()).unwrap_or_default();
    labels.extend(
        [
            ("node.id", node),
            ("service.id", task.service.to_string()),
            ("service.name", spec.name.clone()),
            ("task", String::new()),
            ("task.id", task.id.to_string()),
            ("task.name", name),
        ]
        .map(|(key, value)| (format!("com.docker.swarm.{key}"), value)),
    );
    let stack = spec.labels.get_key_value(skep_api::STACK_LABEL);
    labels.extend(stack.map(|(key, value)| (key.clone(), value.clone())));
    labels
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary {
    id: String,
    names: [String; 1],
    image: String,
    #[serde(rename = "ImageID")]
    image_id: String,
    command: String,
    created: u64,
    ports: Vec<SummaryPort>,
    labels: Map,
    state: &'static str,
    status: String,
    host_config: SummaryHost,
    network_settings: SummaryNetworks,
    mounts: Vec<Mount>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryPort {
    #[serde(rename = "IP", skip_serializing_if = "String::is_empty")]
    ip: String,
    private_port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_port: Option<u16>,
    #[serde(rename = "Type")]
    kind: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryHost {
    network_mode: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SummaryNetworks {
    networks: BTreeMap<String, Endpoint>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    aliases: Vec<String>,
    #[serde(rename = "NetworkID")]
    network_id: String,
    #[serde(rename = "IPAddress")]
    ip_address: String,
    #[serde(rename = "IPPrefixLen")]
    ip_prefix_len: u8,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Mount {
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    source: String,
    destination: String,
    mode: &'static str,
    #[serde(rename = "RW")]
    rw: bool,
}

fn endpoints(task: &Task, spec: &ServiceSpec, networks: &Networks) -> BTreeMap<String, Endpoint> {
    let endpoint = |address: &skep_api::TaskAddress| {
        let network = networks.get(&address.network)?;
        let size = network.subnet.rsplit_once('/').and_then(|(_, size)| size.parse().ok());
        let aliases = spec.task.networks.iter().find(|at| at.target == network.id.to_string());
        let endpoint = Endpoint {
            aliases: aliases.map(|at| at.aliases.clone()).unwrap_or_default(),
            network_id: network.id.to_string(),
            ip_address: address.addr.to_string(),
            ip_prefix_len: size.unwrap_or(32),
        };
        Some((network.spec.name.clone(), endpoint))
    };
    task.addresses.iter().filter_map(endpoint).collect_map()
}

fn mounts(spec: &ServiceSpec) -> Vec<Mount> {
    let mount = |mount: &skep_api::Mount| {
        let (kind, name, source) = match &mount.kind {
            MountKind::Volume { source, .. } => {
                ("volume", source.clone().unwrap_or_default(), String::new())
            }
            MountKind::Bind { source } => ("bind", String::new(), source.clone()),
            MountKind::Tmpfs { .. } => ("tmpfs", String::new(), String::new()),
        };
        let (destination, mode, rw) = (mount.target.clone(), "", !mount.read_only);
        Mount { kind, name, source, destination, mode, rw }
    };
    spec.task.component.mounts.iter().map(mount).collect()
}

/// The name without its digest, and the digest.
fn image(spec: &ServiceSpec) -> (String, String) {
    let image = &spec.task.component.image;
    let (name, digest) = image.split_once('@').unwrap_or((image, ""));
    (name.to_owned(), digest.to_owned())
}

impl Summary {
    pub(super) fn new(task: &Task, spec: &ServiceSpec, networks: &Networks, now: Time) -> Self {
        let (image, image_id) = image(spec);
        let runs = phase(task) == Phase::Running;
        let port = |port: &skep_api::PortConfig| {
            let is_host = port.mode == PublishMode::Host && runs && port.published != 0;
            SummaryPort {
                ip: if is_host { "0.0.0.0".to_owned() } else { String::new() },
                private_port: port.target,
                public_port: is_host.then_some(port.published),
                kind: port.protocol.name(),
            }
        };
        let component = &spec.task.component;
        let words = component.command.iter().chain(&component.args);
        Self {
            id: id_of(task, spec),
            names: [format!("/{}", name_of(task, spec))],
            image,
            image_id,
            command: words.map(String::as_str).collect::<Vec<_>>().join(" "),
            created: task.meta.created_at.as_nanos() / 1_000_000_000,
            ports: task.ports.iter().map(port).collect(),
            labels: labels(task, spec),
            state: phase(task).name(),
            status: human(task, now),
            host_config: SummaryHost { network_mode: "default" },
            network_settings: SummaryNetworks { networks: endpoints(task, spec, networks) },
            mounts: mounts(spec),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    id: String,
    created: String,
    path: String,
    args: Vec<String>,
    state: State,
    image: String,
    resolv_conf_path: &'static str,
    hostname_path: &'static str,
    hosts_path: &'static str,
    log_path: &'static str,
    name: String,
    restart_count: u64,
    driver: &'static str,
    platform: &'static str,
    mount_label: &'static str,
    process_label: &'static str,
    app_armor_profile: &'static str,
    #[serde(rename = "ExecIDs")]
    exec_ids: Option<Vec<String>>,
    host_config: HostConfig,
    mounts: Vec<Mount>,
    config: Config,
    network_settings: NetworkSettings,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    status: &'static str,
    running: bool,
    paused: bool,
    restarting: bool,
    #[serde(rename = "OOMKilled")]
    oom_killed: bool,
    dead: bool,
    pid: u32,
    exit_code: i32,
    error: String,
    started_at: String,
    finished_at: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    network_mode: &'static str,
    restart_policy: RestartPolicy,
    log_config: LogConfig,
    memory: u64,
    nano_cpus: u64,
    readonly_rootfs: bool,
    privileged: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RestartPolicy {
    name: &'static str,
    maximum_retry_count: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LogConfig {
    #[serde(rename = "Type")]
    kind: &'static str,
    config: Map,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    hostname: String,
    domainname: &'static str,
    user: &'static str,
    attach_stdin: bool,
    attach_stdout: bool,
    attach_stderr: bool,
    tty: bool,
    open_stdin: bool,
    stdin_once: bool,
    env: Vec<String>,
    cmd: Vec<String>,
    image: String,
    volumes: Option<Map>,
    working_dir: String,
    entrypoint: Option<Vec<String>>,
    labels: Map,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkSettings {
    ports: BTreeMap<String, Option<Vec<Binding>>>,
    networks: BTreeMap<String, Endpoint>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Binding {
    host_ip: &'static str,
    host_port: String,
}

impl RestartPolicy {
    fn new(spec: &ServiceSpec) -> Self {
        let policy = &spec.task.restart;
        // Managers replace any other task, and nothing restarts its container.
        let (name, maximum_retry_count) =
            match (skep_api::standalone::is_marked(spec), policy.condition) {
                (true, RestartCondition::Any) => ("unless-stopped", 0),
                (true, RestartCondition::OnFailure) => ("on-failure", policy.max_attempts),
                _ => ("no", 0),
            };
        Self { name, maximum_retry_count }
    }
}

impl State {
    fn new(task: &Task) -> Self {
        let phase = phase(task);
        let ended = phase == Phase::Exited;
        Self {
            status: phase.name(),
            running: phase == Phase::Running,
            paused: false,
            restarting: false,
            oom_killed: false,
            dead: false,
            // A sandbox has no process but the node's.
            pid: 0,
            exit_code: super::exit_code(&task.status),
            error: task.status.err.clone(),
            started_at: moment(if task.status.state < TaskState::Running {
                Time::ZERO
            } else {
                task.status.started_at.unwrap_or_default()
            }),
            finished_at: moment(if ended { task.status.at } else { Time::ZERO }),
        }
    }
}

impl Container {
    pub(super) fn new(task: &Task, spec: &ServiceSpec, networks: &Networks) -> Self {
        let (name, digest) = image(spec);
        let component = &spec.task.component;
        let mut words = component.command.iter().chain(&component.args).cloned();
        Self {
            id: id_of(task, spec),
            created: moment(task.meta.created_at),
            path: words.next().unwrap_or_default(),
            args: words.collect(),
            state: State::new(task),
            image: if digest.is_empty() { name.clone() } else { digest },
            resolv_conf_path: "",
            hostname_path: "",
            hosts_path: "",
            log_path: "",
            name: format!("/{}", name_of(task, spec)),
            restart_count: task.status.restarts,
            driver: "skep",
            platform: "wasm",
            mount_label: "",
            process_label: "",
            app_armor_profile: "",
            exec_ids: None,
            host_config: HostConfig {
                network_mode: "default",
                restart_policy: RestartPolicy::new(spec),
                log_config: LogConfig { kind: "json-file", config: Map::new() },
                memory: spec.task.limits.memory.0,
                nano_cpus: spec.task.limits.cpus.0,
                readonly_rootfs: component.read_only,
                privileged: false,
            },
            mounts: mounts(spec),
            config: Config::new(task, spec),
            network_settings: NetworkSettings::new(task, spec, networks),
        }
    }
}

impl Config {
    fn new(task: &Task, spec: &ServiceSpec) -> Self {
        let component = &spec.task.component;
        let streams = skep_api::StandardStreams::of(spec).unwrap_or_default();
        let entrypoint = Some(component.command.clone()).filter(|words| !words.is_empty());
        Self {
            hostname: component.hostname.clone(),
            domainname: "",
            user: "",
            attach_stdin: false,
            attach_stdout: false,
            attach_stderr: false,
            tty: streams.has_terminal,
            open_stdin: streams.has_input,
            stdin_once: streams.is_input_once,
            env: component.env.clone(),
            cmd: component.args.clone(),
            image: component.image.clone(),
            volumes: None,
            working_dir: component.dir.clone(),
            entrypoint,
            labels: labels(task, spec),
        }
    }
}

impl NetworkSettings {
    fn new(task: &Task, spec: &ServiceSpec, networks: &Networks) -> Self {
        let runs = phase(task) == Phase::Running;
        let port = |port: &skep_api::PortConfig| {
            let is_host = port.mode == PublishMode::Host && runs && port.published != 0;
            let binding = Binding { host_ip: "0.0.0.0", host_port: port.published.to_string() };
            let key = format!("{}/{}", port.target, port.protocol.name());
            (key, is_host.then(|| vec![binding]))
        };
        Self {
            ports: task.ports.iter().map(port).collect_map(),
            networks: endpoints(task, spec, networks),
        }
    }
}
