//! Converts service specs from Docker's API to Skep's.
//!
//! | a field that | is |
//! |---|---|
//! | means the same for components | applied |
//! | holds for every component anyway (`Init`, `CapabilityDrop`) | read back, see `preserved` |
//! | has no effect and is safe to ignore (`TTY`, `Ulimits`) | read back, with a warning |
//! | is unsafe to ignore (`User`, `CapabilityAdd`) | refused |
//!
//! `docs/reference/docker-compatibility.md` has all of them, by the flags of Docker's client.

mod component;

use std::time::Duration;

use serde::Deserialize;
use skep_api::{
    Bytes, EXTRA_HOSTS_LABEL, EndpointMode, LogDriver, Mode, NanoCpus, NetworkAttachment,
    Placement, PortConfig, Preference, Protocol, PublishMode, Resources, RestartCondition,
    RestartPolicy, STACK_LABEL, UpdateFailureAction, UpdateOrder,
};

use self::component::ContainerSpec;
use super::dropped::Source;
use super::hosts;
use super::spec::Spread;
use crate::failure::Failure;
use crate::json::{Driver, Map};
use crate::{generic, warnings};

/// A service spec as received.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ServiceSpec {
    name: String,
    labels: Map,
    task_template: TaskSpec,
    mode: ServiceMode,
    update_config: Option<UpdateConfig>,
    rollback_config: Option<UpdateConfig>,
    // Where old clients name networks.
    networks: Vec<Attachment>,
    endpoint_spec: EndpointSpec,
}

/// A spec and its warnings.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) spec: skep_api::ServiceSpec,
    pub(crate) warnings: Vec<String>,
}

impl ServiceSpec {
    /// A spec that a client read and edited has a runtime. One built from a compose file has none.
    pub(super) fn source(&self) -> Source {
        match self.labels.contains_key(STACK_LABEL) && self.task_template.runtime.is_empty() {
            true => Source::StackDeploy,
            false => Source::Other,
        }
    }

    /// Converts to Skep's spec.
    pub(crate) fn read(mut self) -> Result<Read, Failure> {
        let hosts = hosts::label(&self.task_template.container_spec.hosts)?;
        if !hosts.is_empty() {
            let label = self.labels.entry(EXTRA_HOSTS_LABEL.to_owned());
            label.and_modify(|own| *own = format!("{own},{hosts}")).or_insert(hosts);
        }
        let mut warnings = Vec::new();
        let mut task = self.task_template.read(&mut warnings)?;
        if task.networks.is_empty() {
            task.networks = attachments(self.networks, &mut warnings);
        }
        let update = |config: Option<UpdateConfig>| config.map(UpdateConfig::read).transpose();
        let spec = skep_api::ServiceSpec {
            name: self.name,
            labels: self.labels.into(),
            task,
            mode: self.mode.read()?,
            update: update(self.update_config)?,
            rollback: update(self.rollback_config)?,
            endpoint: self.endpoint_spec.read()?,
        };
        Ok(Read { spec, warnings })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ServiceMode {
    replicated: Option<Replicated>,
    global: Option<Nothing>,
    replicated_job: Option<ReplicatedJob>,
    global_job: Option<Nothing>,
}

#[derive(Debug, Default, Deserialize)]
struct Nothing {}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Replicated {
    replicas: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ReplicatedJob {
    max_concurrent: Option<u64>,
    total_completions: Option<u64>,
}

impl ServiceMode {
    fn read(self) -> Result<Mode, Failure> {
        let Self { replicated, global, replicated_job, global_job } = self;
        let replicas = |mode: Replicated| mode.replicas.unwrap_or(1);
        match (replicated, global, replicated_job, global_job) {
            (None, None, None, None) => Ok(Mode::default()),
            (Some(mode), None, None, None) => Ok(Mode::Replicated { replicas: replicas(mode) }),
            (None, Some(_), None, None) => Ok(Mode::Global),
            (None, None, Some(job), None) => {
                let max_concurrent = job.max_concurrent.unwrap_or(1);
                let total_completions = job.total_completions.unwrap_or(max_concurrent);
                Ok(Mode::ReplicatedJob { max_concurrent, total_completions })
            }
            (None, None, None, Some(_)) => Ok(Mode::GlobalJob),
            _ => Err(Failure::invalid("must specify only one service mode")),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TaskSpec {
    container_spec: ContainerSpec,
    plugin_spec: Option<Nothing>,
    network_attachment_spec: Option<Nothing>,
    resources: TaskResources,
    restart_policy: Option<Restart>,
    placement: TaskPlacement,
    networks: Vec<Attachment>,
    log_driver: Option<Driver>,
    force_update: u64,
    runtime: String,
}

impl TaskSpec {
    fn read(self, warnings: &mut Vec<String>) -> Result<skep_api::TaskSpec, Failure> {
        let other = self.plugin_spec.is_some() || self.network_attachment_spec.is_some();
        if other || !["", "container"].contains(&self.runtime.as_str()) {
            let shown = skep_api::excerpt(&self.runtime);
            return Err(Failure::invalid(format!(
                "Runtime `{shown}` is not supported: services are made of components, which take \
                 the place of containers"
            )));
        }
        let restart = self.restart_policy.map(Restart::read).transpose()?;
        let log_driver = |driver: Driver| LogDriver { name: driver.name, options: driver.options };
        Ok(skep_api::TaskSpec {
            component: self.container_spec.read()?,
            limits: self.resources.limits.read(warnings)?,
            reservations: self.resources.reservations.read(warnings)?,
            restart: restart.unwrap_or_default(),
            placement: self.placement.read()?,
            networks: attachments(self.networks, warnings),
            log_driver: self.log_driver.map(log_driver),
            force_update: self.force_update,
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TaskResources {
    limits: Amounts,
    reservations: Amounts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Amounts {
    #[serde(rename = "NanoCPUs")]
    nano_cpus: i64,
    memory_bytes: i64,
    pids: i64,
    generic_resources: Vec<generic::Input>,
    swap_bytes: Option<i64>,
    memory_swappiness: Option<i64>,
}

impl Amounts {
    fn read(self, warnings: &mut Vec<String>) -> Result<Resources, Failure> {
        if self.swap_bytes.is_some() || self.memory_swappiness.is_some() {
            warnings.push(warnings::unused_swap().into());
        }
        Ok(Resources {
            cpus: NanoCpus(amount(self.nano_cpus, |n| {
                format!("invalid cpu value {}: Must be at least 0.001", n as f64 / 1e9)
            })?),
            memory: Bytes(amount(self.memory_bytes, |n| {
                format!("invalid memory value {n}: Must be at least 4MiB")
            })?),
            pids: amount(self.pids, |n| format!("invalid pids limit {n}: must not be negative"))?,
            generic: generic::read(self.generic_resources)?,
        })
    }
}

fn amount(number: i64, refusal: impl Fn(i64) -> String) -> Result<u64, Failure> {
    u64::try_from(number).map_err(|_| Failure::invalid(refusal(number)))
}

/// A duration that clients write in nanoseconds; `refusal` is for one below zero.
pub(super) fn duration(nanos: i64, refusal: &str) -> Result<Duration, Failure> {
    u64::try_from(nanos).map(Duration::from_nanos).map_err(|_| Failure::invalid(refusal))
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Restart {
    condition: String,
    delay: Option<i64>,
    max_attempts: Option<u64>,
    window: Option<i64>,
}

impl Restart {
    fn read(self) -> Result<RestartPolicy, Failure> {
        let default = RestartPolicy::default();
        let condition = match self.condition.to_lowercase().as_str() {
            "" => default.condition,
            "none" => RestartCondition::None,
            "on-failure" => RestartCondition::OnFailure,
            "any" => RestartCondition::Any,
            _ => {
                let shown = skep_api::excerpt(&self.condition);
                return Err(Failure::invalid(format!("invalid RestartCondition: \"{shown}\"")));
            }
        };
        let delay = self.delay.map(|n| duration(n, "TaskSpec: restart-delay cannot be negative"));
        let window =
            self.window.map(|n| duration(n, "TaskSpec: restart-window cannot be negative"));
        Ok(RestartPolicy {
            condition,
            delay: delay.transpose()?.unwrap_or(default.delay),
            max_attempts: self.max_attempts.unwrap_or_default(),
            window: window.transpose()?.unwrap_or_default(),
            ..default
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TaskPlacement {
    constraints: Vec<String>,
    preferences: Vec<SpreadPreference>,
    max_replicas: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SpreadPreference {
    spread: Option<Spread>,
}

impl TaskPlacement {
    fn read(self) -> Result<Placement, Failure> {
        let preference = |preference: SpreadPreference| {
            let spread = preference.spread.ok_or_else(|| {
                Failure::invalid("unsupported placement preference (only spread is supported)")
            });
            spread.map(|spread| Preference::Spread(spread.spread_descriptor))
        };
        Ok(Placement {
            constraints: self.constraints,
            preferences: self.preferences.into_iter().map(preference).collect::<Result<_, _>>()?,
            max_replicas: self.max_replicas,
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Attachment {
    target: String,
    aliases: Vec<String>,
    driver_opts: Map,
}

fn attachments(given: Vec<Attachment>, warnings: &mut Vec<String>) -> Vec<NetworkAttachment> {
    if given.iter().any(|network| !network.driver_opts.is_empty()) {
        warnings.push(warnings::unused_driver_options().into());
    }
    let attachment = |Attachment { target, aliases, .. }| NetworkAttachment { target, aliases };
    given.into_iter().map(attachment).collect()
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct UpdateConfig {
    parallelism: u64,
    delay: i64,
    failure_action: String,
    monitor: Option<i64>,
    max_failure_ratio: f32,
    order: String,
}

impl UpdateConfig {
    fn read(self) -> Result<skep_api::UpdateConfig, Failure> {
        let default = skep_api::UpdateConfig::default();
        let shown = skep_api::excerpt;
        let failure_action = match self.failure_action.as_str() {
            "" | "pause" => UpdateFailureAction::Pause,
            "continue" => UpdateFailureAction::Continue,
            "rollback" => UpdateFailureAction::Rollback,
            other => {
                let message = format!("unrecognized update failure action {}", shown(other));
                return Err(Failure::invalid(message));
            }
        };
        let order = match self.order.as_str() {
            "" => None,
            "stop-first" => Some(UpdateOrder::StopFirst),
            "start-first" => Some(UpdateOrder::StartFirst),
            other => {
                return Err(Failure::invalid(format!(
                    "unrecognized update order {}",
                    shown(other)
                )));
            }
        };
        let monitor =
            self.monitor.map(|n| duration(n, "TaskSpec: update-monitor cannot be negative"));
        Ok(skep_api::UpdateConfig {
            parallelism: self.parallelism,
            delay: duration(self.delay, "TaskSpec: update-delay cannot be negative")?,
            failure_action,
            monitor: monitor.transpose()?.unwrap_or(default.monitor),
            max_failure_ratio: self.max_failure_ratio,
            order,
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EndpointSpec {
    mode: String,
    ports: Vec<Port>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Port {
    name: String,
    protocol: String,
    target_port: u16,
    published_port: u16,
    publish_mode: String,
}

impl EndpointSpec {
    fn read(self) -> Result<skep_api::EndpointSpec, Failure> {
        let mode = match self.mode.to_lowercase().as_str() {
            "" | "vip" => EndpointMode::Vip,
            "dnsrr" => EndpointMode::DnsRoundRobin,
            _ => {
                let shown = skep_api::excerpt(&self.mode);
                return Err(Failure::invalid(format!("invalid ResolutionMode: \"{shown}\"")));
            }
        };
        let ports = self.ports.into_iter().map(Port::read).collect::<Result<_, _>>()?;
        Ok(skep_api::EndpointSpec { mode, ports })
    }
}

impl Port {
    fn read(self) -> Result<PortConfig, Failure> {
        let shown = skep_api::excerpt;
        let protocol = match self.protocol.to_lowercase().as_str() {
            "" | "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            other => {
                return Err(Failure::invalid(format!(
                    "unsupported protocol {} of port {}: use tcp or udp",
                    shown(other),
                    self.target_port
                )));
            }
        };
        let mode = match self.publish_mode.to_lowercase().as_str() {
            "" | "ingress" => PublishMode::Ingress,
            "host" => PublishMode::Host,
            other => {
                let message = format!("invalid PublishMode: \"{}\"", shown(other));
                return Err(Failure::invalid(message));
            }
        };
        let (target, published) = (self.target_port, self.published_port);
        let split =
            self.name.rsplit_once('@').and_then(|(name, at)| Some((name, at.parse().ok()?)));
        let (name, host_ip) = split.map_or((&*self.name, None), |(name, at)| (name, Some(at)));
        Ok(PortConfig { name: name.to_owned(), protocol, target, published, mode, host_ip })
    }
}
