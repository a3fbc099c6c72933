//! The node itself in Docker's JSON: its version and all that `docker info` shows.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use axum::Extension;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde::Serialize;
use skep_api::{CollectMap, Time, map_of};
use skep_wire::pb::InfoResponse;

use crate::api::Api;
use crate::failure::Failure;
use crate::json::{Json, Map, is_zero, moment};
use crate::swarm::{self, SwarmInfo};
use crate::version::{API_VERSION, API_VERSION_MIN};

/// `GET /version`
pub(crate) async fn version(Extension(api): Extension<Api>) -> Result<impl IntoResponse, Failure> {
    Ok(Json(Version::from(api.info().await?)))
}

/// `GET /info`
pub(crate) async fn info(Extension(api): Extension<Api>) -> Result<impl IntoResponse, Failure> {
    let info = api.info().await?;
    let swarm = swarm::info(&api, &info).await;
    Ok(Json(Info::new(info, swarm, now())))
}

/// `GET /plugins`: there are none.
pub(crate) async fn plugins() -> impl IntoResponse {
    Json([(); 0])
}

/// `GET /plugins/{name}/json`: clients look for a name among all kinds of objects, and continue
/// only after a 404.
pub(crate) async fn plugin(Path(path): Path<String>) -> Failure {
    match path.strip_suffix("/json") {
        None => crate::unsupported::refuse("GET", &format!("/plugins/{path}")),
        Some(name) => {
            let shown: String = name.chars().take(128).collect();
            Failure::new(StatusCode::NOT_FOUND, format!("plugin {shown:?} not found"))
        }
    }
}

/// This machine's time.
pub(crate) fn now() -> Time {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Time::ZERO.after(now.unwrap_or(Duration::ZERO))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    platform: Platform,
    components: [Component; 1],
    version: String,
    api_version: &'static str,
    #[serde(rename = "MinAPIVersion")]
    min_api_version: &'static str,
    git_commit: &'static str,
    go_version: &'static str,
    os: &'static str,
    arch: String,
    kernel_version: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Platform {
    name: String,
}

/// Named `Engine`, as the one component that clients look for.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Component {
    name: &'static str,
    version: String,
    details: BTreeMap<&'static str, String>,
}

impl From<InfoResponse> for Version {
    fn from(info: InfoResponse) -> Self {
        let arch = go_arch(&info.arch);
        let details = map_of([
            ("ApiVersion", API_VERSION.to_owned()),
            ("Arch", arch.clone()),
            ("Experimental", "false".to_owned()),
            ("GitCommit", String::new()),
            ("GoVersion", String::new()),
            ("KernelVersion", info.kernel.clone()),
            ("MinAPIVersion", API_VERSION_MIN.to_owned()),
            ("Os", "linux".to_owned()),
        ]);
        Self {
            platform: Platform { name: format!("Skep {}", info.version) },
            components: [Component { name: "Engine", version: info.version.clone(), details }],
            version: info.version,
            api_version: API_VERSION,
            min_api_version: API_VERSION_MIN,
            git_commit: "",
            go_version: "",
            os: "linux",
            arch,
            kernel_version: info.kernel,
        }
    }
}

/// Go's name for an architecture.
fn go_arch(arch: &str) -> String {
    match arch {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
    .to_owned()
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    #[serde(rename = "ID")]
    id: String,
    containers: u64,
    containers_running: u64,
    containers_paused: u64,
    containers_stopped: u64,
    images: u64,
    driver: &'static str,
    driver_status: Option<Vec<[String; 2]>>,
    plugins: Plugins,
    #[serde(flatten)]
    kernel: Kernel,
    debug: bool,
    #[serde(rename = "NFd")]
    n_fd: u64,
    oom_kill_disable: bool,
    #[serde(rename = "NGoroutines")]
    n_goroutines: u64,
    system_time: String,
    logging_driver: &'static str,
    cgroup_driver: &'static str,
    #[serde(rename = "NEventsListener")]
    n_events_listener: u64,
    kernel_version: String,
    operating_system: String,
    #[serde(rename = "OSVersion")]
    os_version: &'static str,
    #[serde(rename = "OSType")]
    os_type: &'static str,
    architecture: String,
    index_server_address: &'static str,
    registry_config: RegistryConfig,
    #[serde(rename = "NCPU")]
    n_cpu: u64,
    mem_total: u64,
    generic_resources: Option<Vec<String>>,
    docker_root_dir: String,
    http_proxy: &'static str,
    https_proxy: &'static str,
    no_proxy: &'static str,
    name: String,
    labels: Vec<String>,
    experimental_build: bool,
    server_version: String,
    runtimes: BTreeMap<&'static str, Map>,
    default_runtime: &'static str,
    swarm: SwarmInfo,
    live_restore_enabled: bool,
    isolation: &'static str,
    init_binary: &'static str,
    containerd_commit: Commit,
    runc_commit: Commit,
    init_commit: Commit,
    security_options: Vec<String>,
    #[serde(rename = "CDISpecDirs")]
    cdi_spec_dirs: Vec<String>,
    warnings: Vec<String>,
    skep_listening: Vec<String>,
    /// The kernel mechanisms that confine tenants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skep_confinement: Vec<String>,
    /// The swarm's feature level, on a manager.
    #[serde(skip_serializing_if = "is_zero")]
    skep_feature_level: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Plugins {
    volume: [&'static str; 1],
    network: [&'static str; 1],
    authorization: Option<Vec<String>>,
    log: [&'static str; 1],
}

/// Kernel features that Docker needs. A sandbox needs none, but `false` would make older clients
/// warn about unenforced limits.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Kernel {
    memory_limit: bool,
    swap_limit: bool,
    cpu_cfs_period: bool,
    cpu_cfs_quota: bool,
    #[serde(rename = "CPUShares")]
    cpu_shares: bool,
    #[serde(rename = "CPUSet")]
    cpu_set: bool,
    pids_limit: bool,
    #[serde(rename = "IPv4Forwarding")]
    ipv4_forwarding: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RegistryConfig {
    #[serde(rename = "InsecureRegistryCIDRs")]
    insecure_registry_cidrs: [&'static str; 2],
    index_configs: BTreeMap<String, IndexConfig>,
    mirrors: Option<Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct IndexConfig {
    name: String,
    mirrors: Vec<String>,
    secure: bool,
    official: bool,
}

#[derive(Serialize)]
struct Commit {
    #[serde(rename = "ID")]
    id: &'static str,
}

const NO_COMMIT: Commit = Commit { id: "" };

impl Info {
    fn new(info: InfoResponse, swarm: SwarmInfo, now: Time) -> Self {
        let warnings = swarm.warnings.clone();
        Self {
            id: info.node_id.unwrap_or_default(),
            containers: info.tasks_running,
            containers_running: info.tasks_running,
            containers_paused: 0,
            containers_stopped: 0,
            images: info.images,
            driver: "skep",
            driver_status: None,
            plugins: PLUGINS,
            kernel: KERNEL,
            debug: false,
            n_fd: 0,
            oom_kill_disable: false,
            n_goroutines: 0,
            system_time: moment(now),
            logging_driver: "skep",
            cgroup_driver: "none",
            n_events_listener: 0,
            kernel_version: info.kernel,
            operating_system: info.os,
            os_version: "",
            os_type: "linux",
            architecture: info.arch,
            index_server_address: "",
            registry_config: RegistryConfig::new(info.insecure_registries),
            n_cpu: info.cpus,
            mem_total: info.memory_bytes,
            generic_resources: None,
            docker_root_dir: info.data_root,
            http_proxy: "",
            https_proxy: "",
            no_proxy: "",
            name: info.node_name,
            labels: Vec::new(),
            experimental_build: false,
            server_version: info.version,
            runtimes: map_of([("wasmtime", Map::new())]),
            default_runtime: "wasmtime",
            swarm,
            live_restore_enabled: false,
            isolation: "",
            init_binary: "",
            containerd_commit: NO_COMMIT,
            runc_commit: NO_COMMIT,
            init_commit: NO_COMMIT,
            security_options: Vec::new(),
            cdi_spec_dirs: Vec::new(),
            warnings: [info.warnings, warnings].concat(),
            skep_listening: info.listening,
            skep_confinement: info.confinement,
            skep_feature_level: info.feature_level,
        }
    }
}

const PLUGINS: Plugins =
    Plugins { volume: ["local"], network: ["overlay"], authorization: None, log: ["skep"] };

const KERNEL: Kernel = Kernel {
    memory_limit: true,
    swap_limit: true,
    cpu_cfs_period: true,
    cpu_cfs_quota: true,
    cpu_shares: true,
    cpu_set: true,
    pids_limit: true,
    ipv4_forwarding: true,
};

impl RegistryConfig {
    fn new(insecure: Vec<String>) -> Self {
        let config = |name: String| {
            let config = IndexConfig {
                name: name.clone(),
                mirrors: Vec::new(),
                secure: false,
                official: false,
            };
            (name, config)
        };
        Self {
            // Plain HTTP to loopback is always allowed.
            insecure_registry_cidrs: ["::1/128", "127.0.0.0/8"],
            index_configs: insecure.into_iter().map(config).collect_map(),
            mirrors: None,
        }
    }
}
