//! A service.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skep_api::{
    Bytes, CollectMap, ComponentSpec, Device, EXTRA_HOSTS_LABEL, Healthcheck, LogDriver, Mode,
    Placement, Preference, Resources, RestartCondition, RestartPolicy, STACK_IMAGE_LABEL,
    ServiceOption, ServiceOptions, ServiceSpec, TaskSpec, UpdateConfig, UpdateFailureAction,
    UpdateOrder,
};

use super::{Stack, networks, objects, ports, routes, volumes};
use crate::ComposeError;
use crate::duration::GoDuration;
use crate::load::Compat;
use crate::model::{self, Dependencies, Project, Service};

/// The key of a service that holds Skep's options.
const OWN_KEY: &str = "x-skep";

/// Converts a service; the caller prefixes errors with its name.
pub(crate) fn convert(
    stack: Stack<'_>,
    key: &str,
    service: &Service,
    project: &Project,
    compat: Compat,
) -> Result<ServiceSpec, ComposeError> {
    reject_unsafe_keys(service)?;
    let deploy = &service.deploy;
    let secrets = objects::secret_refs(stack, &service.secrets, project).map_err(at("secrets"))?;
    let configs = objects::config_refs(stack, &service.configs, project).map_err(at("configs"))?;
    let mode = mode(deploy).map_err(at("deploy.mode"))?;
    let labels = labels(stack, service, project, compat).map_err(at(OWN_KEY))?;
    let component = ComponentSpec {
        image: service.image.clone(),
        command: service.entrypoint.clone(),
        args: service.command.clone(),
        env: environment(service),
        dir: service.working_dir.clone(),
        hostname: service.hostname.clone(),
        labels: stack.labels(&service.labels),
        mounts: volumes::mounts(stack, service, &project.volumes).map_err(at("volumes"))?,
        secrets,
        configs,
        read_only: service.read_only,
        stop_grace_period: optional("stop_grace_period", service.stop_grace_period)
            .map_err(at("stop_grace_period"))?,
        healthcheck: healthcheck(service.healthcheck.as_ref(), compat)
            .map_err(at("healthcheck"))?,
        registry_auth: None,
    };
    let restart_key =
        if deploy.restart_policy.is_some() { "deploy.restart_policy" } else { "restart" };
    let task = TaskSpec {
        component,
        limits: limits(deploy.resources.limits.as_ref()).map_err(at("deploy.resources.limits"))?,
        reservations: reservations(deploy.resources.reservations.as_ref())
            .map_err(at("deploy.resources.reservations"))?,
        restart: restart(service, compat).map_err(at(restart_key))?,
        placement: placement(&deploy.placement),
        networks: networks::attachments(stack, key, service, project).map_err(at("networks"))?,
        log_driver: service.logging.as_ref().map(|logging| LogDriver {
            name: logging.driver.clone(),
            options: logging.options.clone(),
        }),
        force_update: 0,
    };
    let update_config = deploy.update_config.as_ref().map(update).transpose();
    let rollback_config = deploy.rollback_config.as_ref().map(update).transpose();
    let mut spec = ServiceSpec {
        name: stack.scoped(key, ""),
        labels: labels.into(),
        task,
        mode,
        update: update_config.map_err(at("deploy.update_config"))?,
        rollback: rollback_config.map_err(at("deploy.rollback_config"))?,
        endpoint: ports::endpoint(service).map_err(at("ports"))?,
    };
    if deploy.restart_policy.as_ref().is_some_and(|policy| policy.delay.is_some()) {
        spec.fix_restart_delay();
    }
    Ok(spec)
}

/// Places an error at a key of the service.
fn at(keys: &str) -> impl FnOnce(ComposeError) -> ComposeError {
    move |error| error.under(keys)
}

/// The service's labels, with those that carry compose keys.
fn labels(
    stack: Stack<'_>,
    service: &Service,
    project: &Project,
    compat: Compat,
) -> Result<BTreeMap<String, String>, ComposeError> {
    let mut labels = stack.labels(&service.deploy.labels);
    labels.insert(STACK_IMAGE_LABEL.to_owned(), service.image.clone());
    if compat != Compat::Swarm && !service.depends_on.0.is_empty() {
        labels.insert(
            skep_api::Dependency::LABEL.to_owned(),
            dependencies(stack, &service.depends_on),
        );
    }
    if service.stdin_open {
        labels.entry("skep.open_stdin".to_owned()).or_insert_with(|| "true".to_owned());
    }
    labels.extend(own_labels(stack, service, project)?);
    if compat != Compat::Swarm {
        reject_misplaced_restrictions(service, project, &labels)?;
        // Its connections would otherwise bypass that service, which is often a VPN.
        if ["service:", "container:"].iter().any(|it| service.network_mode.starts_with(it)) {
            labels.entry(ServiceOptions::EGRESS.to_owned()).or_default();
        }
    }
    if !service.extra_hosts.is_empty() {
        let hosts = service.extra_hosts.iter().map(|entry| entry.replacen(':', "=", 1));
        let hosts: Vec<_> = labels.remove(EXTRA_HOSTS_LABEL).into_iter().chain(hosts).collect();
        labels.insert(EXTRA_HOSTS_LABEL.to_owned(), hosts.join(","));
    }
    add_devices(&mut labels, service)
        .map_err(|error| ComposeError::new(error.message).hint(error.hint.unwrap_or_default()))
        .map_err(at("devices"))?;
    Ok(labels)
}

/// Adds the service's serial ports to their label. Other devices got a warning when they were loaded.
fn add_devices(labels: &mut BTreeMap<String, String>, service: &Service) -> skep_api::Result<()> {
    let mut devices: Vec<Device> = Vec::new();
    for entry in service.devices.iter().filter(|entry| !Device::is_other_kind(entry)) {
        let device: Device = entry.parse()?;
        // Docker's dialect appends the entries of an override file.
        devices.retain(|earlier| earlier.target != device.target);
        devices.push(device);
    }
    let mut ports = Vec::from_iter(devices.iter().map(Device::to_string));
    if !ports.is_empty() {
        ports.extend(labels.remove(Device::LABEL));
        Device::parse_list(&ports.join(","))?;
        labels.insert(Device::LABEL.to_owned(), ports.join(","));
    }
    Ok(())
}

/// Rejects an option that restricts access, if it stands only where it has no effect.
fn reject_misplaced_restrictions(
    service: &Service,
    project: &Project,
    labels: &BTreeMap<String, String>,
) -> Result<(), ComposeError> {
    let misspelt = service.extensions.0.iter().filter(|(key, _)| is_misspelt_own_key(key));
    // At the top level, the key may hold an anchor for other services.
    let is_anchor = project.services.values().any(|it| it.extensions.0.contains_key(OWN_KEY));
    let elsewhere =
        [("the top-level `x-skep`", project.extensions.0.get(OWN_KEY).filter(|_| !is_anchor))];
    let elsewhere =
        elsewhere.into_iter().filter_map(|(place, options)| Some((place.to_owned(), options?)));
    let keys = misspelt
        .map(|(key, options)| (format!("`{key}`"), options))
        .chain(elsewhere)
        .flat_map(|(place, options)| {
            let names = options.as_object().into_iter().flatten();
            names.map(move |(name, _)| (place.clone(), format!("{}{name}", ServiceOptions::PREFIX)))
        });
    let mut misplaced =
        keys.chain(service.labels.keys().map(|key| ("`labels`".to_owned(), key.clone())));
    let restricts = |label: &str| {
        ServiceOption::of_label(label).filter(|it| it.restricts && !labels.contains_key(label))
    };
    match misplaced.find_map(|(place, label)| Some((place, restricts(&label)?.name))) {
        None => Ok(()),
        Some((place, name)) => Err(ComposeError::new(format!("`{name}` has no effect under {place}, so the service would run without that restriction"))
            .hint("move it to the service's `x-skep`")),
    }
}

pub(crate) fn is_misspelt_own_key(key: &str) -> bool {
    key != OWN_KEY && key.len() < 10 && skep_api::edit_distance(&key.to_lowercase(), OWN_KEY) <= 1
}

/// Rejects keys that are unsafe to ignore.
fn reject_unsafe_keys(service: &Service) -> Result<(), ComposeError> {
    let stated = |value: &Option<Value>| match value {
        None | Some(Value::Null) => false,
        Some(Value::Array(items)) => !items.is_empty(),
        Some(_) => true,
    };
    let refused = [
        (
            "network_mode: none",
            service.network_mode == "none",
            "isolate the service on a network of its own with `internal: true`",
        ),
        ("volumes_from", stated(&service.volumes_from), "declare a volume and mount it in both"),
        ("provider", stated(&service.provider), "a service is a component: specify an `image`"),
        ("models", stated(&service.models), "set the model's address in `environment`"),
        ("post_start", stated(&service.post_start), "run this step in the component at startup"),
        ("pre_stop", stated(&service.pre_stop), "run this step in the component at shutdown"),
        ("use_api_socket", service.use_api_socket, "use `x-skep: {docker_api: true}` instead"),
    ];
    match refused.iter().find(|(_, stated, _)| *stated) {
        None => Ok(()),
        Some((key, _, hint)) => {
            let error = ComposeError::new(format!("`{key}` is not supported")).hint(*hint);
            Err(error.under(key.split(':').next().unwrap_or(key)))
        }
    }
}

/// `todo_db:healthy,todo_cache:started`, as managers read it.
fn dependencies(stack: Stack<'_>, dependencies: &Dependencies) -> String {
    let entries = dependencies.0.iter().map(|dependency| {
        let condition = dependency.condition.name().trim_start_matches("service_");
        format!("{}:{condition}", stack.scoped(&dependency.service, ""))
    });
    entries.collect::<Vec<_>>().join(",")
}

/// `x-skep: {key: value}` as labels `skep.key=value`.
fn own_labels(
    stack: Stack<'_>,
    service: &Service,
    project: &Project,
) -> Result<BTreeMap<String, String>, ComposeError> {
    let map = match service.extensions.0.get(OWN_KEY) {
        None | Some(Value::Null) => return Ok(BTreeMap::new()),
        Some(Value::Object(map)) => map,
        Some(_) => return Err(ComposeError::new(format!("{OWN_KEY} must be a mapping"))),
    };
    let labels = map.iter().map(|(key, value)| {
        let named = match key.as_str() {
            "routes" => Some(routes::with_secret_names(stack, value, project)),
            "upstreams" => Some(routes::with_key_names(stack, value, project)),
            "libraries" | "middleware" => {
                let list = ServiceOption::label_value(value);
                Some(
                    skep_api::ComposedPart::entries(&list)
                        .map(skep_api::ComposedPart::name_of)
                        .collect(),
                )
            }
            "backup_volumes" => Some(volumes::with_names(stack, value, &project.volumes)),
            _ => None,
        };
        let text = ServiceOption::label_value(named.as_ref().unwrap_or(value));
        (format!("{}{key}", ServiceOptions::PREFIX), text)
    });
    Ok(labels.collect_map())
}

/// `KEY=value` lines and bare `KEY`s, sorted.
fn environment(service: &Service) -> Vec<String> {
    let mut lines: Vec<String> = service
        .environment
        .iter()
        .map(|(name, value)| match value {
            Some(value) => format!("{name}={value}"),
            None => name.clone(),
        })
        .collect();
    lines.sort();
    lines
}

fn mode(deploy: &model::Deploy) -> Result<Mode, ComposeError> {
    let replicas = deploy.replicas.unwrap_or(1);
    match (deploy.mode.as_str(), deploy.replicas) {
        ("global" | "global-job", Some(_)) => Err(ComposeError::new(
            "replicas can only be used with replicated or replicated-job mode",
        )),
        ("global", None) => Ok(Mode::Global),
        ("global-job", None) => Ok(Mode::GlobalJob),
        ("replicated-job", _) => {
            Ok(Mode::ReplicatedJob { max_concurrent: replicas, total_completions: replicas })
        }
        ("replicated" | "", _) => Ok(Mode::Replicated { replicas }),
        (mode, _) => Err(ComposeError::new(format!("unknown mode: {mode}"))
            .hint("use `replicated`, `global`, `replicated-job` or `global-job`")),
    }
}

fn duration(name: &str, value: GoDuration) -> Result<Duration, ComposeError> {
    value
        .to_std()
        .ok_or_else(|| ComposeError::new(format!("{name} must not be negative, got {value}")))
}

fn optional(name: &str, value: Option<GoDuration>) -> Result<Option<Duration>, ComposeError> {
    value.map(|value| duration(name, value)).transpose()
}

fn healthcheck(
    source: Option<&model::Healthcheck>,
    compat: Compat,
) -> Result<Option<Healthcheck>, ComposeError> {
    let Some(source) = source else { return Ok(None) };
    if source.disable {
        return match source.test.is_empty() || compat != Compat::Swarm {
            true => {
                let test = vec!["NONE".to_owned()];
                Ok(Some(Healthcheck { test, ..Healthcheck::default() }))
            }
            false => Err(ComposeError::new("test and disable can't be set at the same time")),
        };
    }
    let time = |name: &str, value: Option<GoDuration>| duration(name, value.unwrap_or_default());
    let retries = source.retries.unwrap_or(0);
    Ok(Some(Healthcheck {
        test: source.test.clone(),
        interval: time("healthcheck.interval", source.interval)?,
        timeout: time("healthcheck.timeout", source.timeout)?,
        retries: u32::try_from(retries)
            .map_err(|_| ComposeError::new(format!("healthcheck.retries is too big: {retries}")))?,
        start_period: time("healthcheck.start_period", source.start_period)?,
        start_interval: time("healthcheck.start_interval", source.start_interval)?,
    }))
}

fn cpus(text: &str) -> Result<skep_api::NanoCpus, ComposeError> {
    match text {
        "" => Ok(skep_api::NanoCpus::default()),
        text => text.parse().map_err(|error: skep_api::ParseUnitError| {
            ComposeError::new(error.to_string()).hint("write a number of CPUs such as \"0.5\"")
        }),
    }
}

fn limits(source: Option<&model::Limits>) -> Result<Resources, ComposeError> {
    let Some(source) = source else { return Ok(Resources::default()) };
    let pids = u64::try_from(source.pids).map_err(|_| {
        ComposeError::new(format!("resources.limits.pids must not be negative: {}", source.pids))
    })?;
    Ok(Resources {
        cpus: cpus(&source.cpus)?,
        memory: Bytes(source.memory.0),
        pids,
        generic: BTreeMap::new(),
    })
}

fn reservations(source: Option<&model::Reservations>) -> Result<Resources, ComposeError> {
    let Some(source) = source else { return Ok(Resources::default()) };
    let mut generic = BTreeMap::new();
    let resources = source.generic_resources.iter();
    for resource in resources.filter_map(|resource| resource.discrete_resource_spec.as_ref()) {
        let value = u64::try_from(resource.value).map_err(|_| {
            let (kind, value) = (&resource.kind, resource.value);
            ComposeError::new(format!("generic resource {kind} must not be negative: {value}"))
        })?;
        generic.insert(resource.kind.clone(), value);
    }
    Ok(Resources { cpus: cpus(&source.cpus)?, memory: Bytes(source.memory.0), pids: 0, generic })
}

/// `deploy.restart_policy`, else what `restart` means in a swarm, else the default.
fn restart(service: &Service, compat: Compat) -> Result<RestartPolicy, ComposeError> {
    let default = RestartPolicy::default();
    let Some(policy) = &service.deploy.restart_policy else {
        return single_machine_restart(&service.restart, compat);
    };
    let condition = match policy.condition.as_str() {
        "" | "any" => RestartCondition::Any,
        "on-failure" => RestartCondition::OnFailure,
        "none" => RestartCondition::None,
        other => {
            return Err(ComposeError::new(format!("unknown restart condition: {other}"))
                .hint("use `any`, `on-failure` or `none`"));
        }
    };
    Ok(RestartPolicy {
        condition,
        delay: optional("restart_policy.delay", policy.delay)?.unwrap_or(default.delay),
        max_attempts: policy.max_attempts.unwrap_or(default.max_attempts),
        window: optional("restart_policy.window", policy.window)?.unwrap_or(default.window),
        has_fixed_delay: false,
    })
}

/// `always`, `unless-stopped`, `on-failure[:3]`. Docker's client drops `no`, which leaves a swarm's
/// default, `any`.
fn single_machine_restart(text: &str, compat: Compat) -> Result<RestartPolicy, ComposeError> {
    let (name, count) = match text.split_once(':') {
        Some(("", _)) => {
            return Err(ComposeError::new(
                "invalid restart policy format: no policy provided before colon",
            ));
        }
        Some((name, count)) => (name, count),
        None => (text, ""),
    };
    let count: i64 = match count {
        "" => 0,
        count => count.parse().map_err(|_| {
            ComposeError::new(
                "invalid restart policy format: maximum retry count must be an integer",
            )
        })?,
    };
    let max_attempts = u64::try_from(count).map_err(|_| {
        ComposeError::new("invalid restart policy: maximum retry count cannot be negative")
    })?;
    let default = RestartPolicy::default();
    match name {
        "no" if compat != Compat::Swarm => {
            Ok(RestartPolicy { condition: RestartCondition::None, ..default })
        }
        "" | "no" => Ok(default),
        "always" | "unless-stopped" => Ok(RestartPolicy { max_attempts, ..default }),
        "on-failure" => {
            Ok(RestartPolicy { condition: RestartCondition::OnFailure, max_attempts, ..default })
        }
        other => Err(ComposeError::new(format!("unknown restart policy: {other}"))
            .hint("use `always` or `on-failure`, or set `deploy.restart_policy.condition: none`")),
    }
}

fn placement(source: &model::Placement) -> Placement {
    let preferences = source.preferences.iter();
    Placement {
        constraints: source.constraints.clone(),
        preferences: preferences.map(|p| Preference::Spread(p.spread.clone())).collect(),
        max_replicas: source.max_replicas_per_node,
    }
}

fn update(source: &model::UpdateConfig) -> Result<UpdateConfig, ComposeError> {
    let default = UpdateConfig::default();
    let failure_action = match source.failure_action.as_str() {
        "" | "pause" => UpdateFailureAction::Pause,
        "continue" => UpdateFailureAction::Continue,
        "rollback" => UpdateFailureAction::Rollback,
        other => {
            return Err(ComposeError::new(format!("unknown failure action: {other}"))
                .hint("use `pause`, `continue` or `rollback`"));
        }
    };
    let order = match source.order.as_str() {
        "start-first" => Some(UpdateOrder::StartFirst),
        "stop-first" => Some(UpdateOrder::StopFirst),
        // The schema allows nothing else.
        _ => None,
    };
    Ok(UpdateConfig {
        // Unset means one at a time; 0 means all at once (semantics part 4).
        parallelism: source.parallelism.unwrap_or(1),
        delay: duration("update delay", source.delay)?,
        failure_action,
        monitor: match source.monitor {
            GoDuration(0) => default.monitor,
            monitor => duration("update monitor", monitor)?,
        },
        max_failure_ratio: source.max_failure_ratio,
        order,
    })
}
