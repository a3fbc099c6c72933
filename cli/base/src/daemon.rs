//! `skep daemon`: settings from flags and `--config FILE`, then the node.

mod config_file;
mod join;
mod log_writer;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, WaitOptions, waitpid};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_api::SerialPort;
use skep_api::bus::BusOffer;
use skep_api::{Bytes, RoutePorts, SigningKey};
use skep_daemon::{
    AccessLog, DiskReserve, Edition, Ending, Listen, NodeConfig, ProxySettings, TlsFiles, reload,
};
use tracing_subscriber::filter::Targets;

use crate::args::{Connect, Daemon, ProxyFlags};
use crate::client::Address;
use crate::error::{CliError, CliResult};
use crate::{out, warnings};

/// The keys of a settings file: the flags' names. A flag that is given wins; lists add up.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Settings {
    #[serde(default)]
    host: Vec<String>,
    data_root: Option<PathBuf>,
    node_name: Option<String>,
    join: Option<join::Managers>,
    /// A restart passes the other settings on in the environment.
    #[serde(skip_serializing)]
    join_token: Option<String>,
    join_token_file: Option<PathBuf>,
    advertise_addr: Option<String>,
    listen_addr: Option<String>,
    proxy: Option<String>,
    proxy_user: Option<String>,
    proxy_password_file: Option<PathBuf>,
    #[serde(default)]
    no_proxy: Vec<String>,
    ingress_addr: Option<IpAddr>,
    metrics_addr: Option<std::net::SocketAddr>,
    otlp: Option<String>,
    log_format: Option<String>,
    group: Option<String>,
    #[serde(default)]
    insecure_loopback: bool,
    ui_addr: Option<String>,
    log_max: Option<String>,
    default_task_memory: Option<String>,
    guest_memory: Option<String>,
    compile_memory: Option<String>,
    releases_dir: Option<PathBuf>,
    #[serde(default)]
    upgrade_key: Vec<PathBuf>,
    default_registry: Option<String>,
    #[serde(default)]
    insecure_registry: Vec<String>,
    #[serde(default)]
    registry_ca: Vec<PathBuf>,
    #[serde(default)]
    registry_mirror: Vec<String>,
    #[serde(default)]
    node_generic_resource: Vec<String>,
    #[serde(default)]
    allow_bind: Vec<PathBuf>,
    #[serde(default)]
    allow_host_port: Vec<u16>,
    #[serde(default)]
    allow_device: Vec<String>,
    #[serde(default)]
    no_exec: bool,
    #[serde(default)]
    no_remote_commands: bool,
    http_port: Option<u16>,
    https_port: Option<u16>,
    access_log: Option<PathBuf>,
    acme_dns_hook: Option<PathBuf>,
    disk_reserve: Option<String>,
    seal_key_file: Option<PathBuf>,
    image_cache_max: Option<String>,
    tlscacert: Option<PathBuf>,
    tlscert: Option<PathBuf>,
    tlskey: Option<PathBuf>,
}

impl Settings {
    fn from_json(settings: &Value) -> CliResult<Self> {
        Self::deserialize(settings)
            .map_err(|error| CliError::new(format!("invalid node settings: {error}")))
    }

    /// Only the keys that are set, because another release may not know the rest.
    fn to_json(&self) -> Value {
        let mut json = serde_json::to_value(self).unwrap_or_default();
        let unset = [Value::Null, Value::Bool(false), Value::Array(Vec::new())];
        if let Some(keys) = json.as_object_mut() {
            keys.retain(|_, value| !unset.contains(value));
        }
        json
    }

    fn ingress(&self, args: &Daemon) -> (IpAddr, RoutePorts) {
        let mut ports = RoutePorts::default();
        ports.http = args.http_port.or(self.http_port).unwrap_or(ports.http);
        ports.https = args.https_port.or(self.https_port).unwrap_or(ports.https);
        let ip = args.ingress_addr.or(self.ingress_addr);
        (ip.unwrap_or_else(NodeConfig::default_ingress_addr), ports)
    }
}

/// Runs a node until SIGTERM or SIGINT.
pub fn run(edition: Edition, connect: &Connect, args: Daemon) -> CliResult<()> {
    if args.check_socket_handover {
        return Ok(());
    }
    if args.print_engine {
        return out::line(&edition.engine());
    }
    let content = reload::peek(args.config.as_deref());
    let roots = data_roots(&args, &content);
    let selected = skep_daemon::upgrade::launch::select(&roots[0]);
    // `--validate` judges only the file.
    reload::prepare(&content, if args.validate { &[] } else { &roots });
    // The user who validates a file may have no access to the data directory.
    if let Err(error) = selected
        && !args.validate
    {
        out::warn(warnings::installed_binary(error));
    }
    start(edition, connect, args).inspect_err(|error| {
        let hint = error.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
        reload::fall_back(&format!("{}{hint}", error.message));
    })
}

/// Where this daemon may have saved its previous settings. The first is its data directory.
fn data_roots(args: &Daemon, content: &[u8]) -> Vec<PathBuf> {
    match &args.data_root {
        Some(root) => vec![root.clone()],
        None => {
            let named = args.config.as_deref().and_then(|it| config_file::data_root(it, content));
            named.into_iter().chain([skep_daemon::default_data_root()]).collect()
        }
    }
}

/// The settings file, or after a failed restart the settings from before it.
fn load_settings(args: &Daemon) -> CliResult<Settings> {
    let file = args.config.as_deref().map_or_else(|| Ok(Settings::default()), config_file::read);
    match (reload::previous_settings().map(Settings::from_json), reload::failure()) {
        (Some(Ok(mut previous)), Some(_)) => {
            let joins = previous.join.is_some() || !args.join.join.is_empty();
            if joins && previous.join_token_file.is_none() {
                previous.join_token = file.ok().and_then(|file| file.join_token);
            }
            Ok(previous)
        }
        (Some(Ok(previous)), None) => {
            let file = file?;
            reload::check_ingress(previous.ingress(args), file.ingress(args))
                .map_err(node_error)?;
            Ok(file)
        }
        (Some(Err(error)), Some(reason)) => {
            Err(CliError::new(format!("{reason}; {}", error.message)))
        }
        _ => file,
    }
}

fn start(edition: Edition, connect: &Connect, args: Daemon) -> CliResult<()> {
    let file = load_settings(&args)?;
    let in_force = file.to_json();
    reload::set_in_force(args.config.clone(), in_force.clone());
    let format = args.log_format.clone().or_else(|| file.log_format.clone());
    // openraft logs an unreachable member fifty times a second, and the manager logs it once.
    log_to_stderr(format.as_deref().unwrap_or("text"), "info,openraft=off")?;
    let validates = args.validate;
    let config = node_config(connect, args, file)?;
    if validates {
        edition.check(&config)?;
        config.validate().map_err(node_error)?;
        return out::line("configuration OK");
    }
    run_node(edition, config, || reload::restart(&in_force))
}

/// Runs the node of `skep up`, which logs only errors. `settings` has the keys of a settings file.
pub fn run_with_settings(edition: Edition, host: String, settings: Value) -> CliResult<()> {
    log_to_stderr("text", "error,openraft=off")?;
    let mut config = read_settings(host, settings)?;
    (config.prefers_baseline_code, config.keeps_files_of_stacks) = (true, true);
    run_node(edition, config, skep_daemon::start_anew)
}

/// Checks the same settings, as `--validate` does.
pub fn check_settings(host: String, settings: Value) -> CliResult<()> {
    read_settings(host, settings)?.validate().map_err(node_error)
}

fn read_settings(host: String, settings: Value) -> CliResult<NodeConfig> {
    let file = Settings::from_json(&settings)?;
    node_config(&Connect::to(host), Daemon::default(), file)
}

fn run_node(
    edition: Edition,
    config: NodeConfig,
    restart: impl FnOnce() -> std::io::Error,
) -> CliResult<()> {
    reap_inherited_children();
    // For the node's own work: guests and their HTTP connections have threads of their own.
    // Files are read and components are compiled on temporary threads.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .event_interval(7)
        .max_blocking_threads(16)
        .thread_name("skep")
        .build()?;
    let ending = runtime.block_on(async {
        edition.run(config, skep_daemon::stop_signal()?).await.map_err(node_error)
    });
    if !matches!(ending, Ok(Ending::Stopped)) {
        // Just before an exec, SIGPIPE becomes fatal again, so no connection may still be written.
        runtime.shutdown_timeout(Duration::from_secs(1));
    }
    match ending? {
        Ending::Stopped => Ok(()),
        Ending::Returns => {
            let error = restart();
            Err(CliError::new(format!("cannot restart the daemon: {error}")))
        }
    }
}

/// A restart keeps the process, and so the children that it has just killed, such as a compiler.
fn reap_inherited_children() {
    let children = std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
    for child in children.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)) {
        // Without the thread, only a zombie remains.
        let _ =
            std::thread::Builder::new().spawn(move || waitpid(Some(child), WaitOptions::empty()));
    }
}

fn node_error(error: skep_api::Error) -> CliError {
    CliError { message: error.message, hint: error.hint, code: 1 }
}

fn devices(args: &Daemon, file: &Settings) -> CliResult<(Vec<SerialPort>, Vec<BusOffer>)> {
    let (mut serial_ports, mut buses) = (Vec::new(), Vec::new());
    for text in args.allow_devices.iter().chain(&file.allow_device) {
        match BusOffer::parse(text)? {
            Some(offer) => buses.push(offer),
            None => serial_ports.push(text.parse()?),
        }
    }
    Ok((serial_ports, buses))
}

fn access_log(args: &Daemon, file: &Settings, root: &Path) -> CliResult<Option<AccessLog>> {
    let path = args.access_log.as_ref().or(file.access_log.as_ref());
    let Some(path) = path.filter(|it| args.validate || !reload::omits_access_log(it, root)) else {
        return Ok(None);
    };
    reload::open_access_log(path)
        .map_err(|error| CliError::flag("--access-log", &path.to_string_lossy(), &error))
}

fn tls_files(connect: &Connect, file: &Settings) -> CliResult<Option<TlsFiles>> {
    let ca = connect.tlscacert.clone().or_else(|| file.tlscacert.clone());
    let cert = connect.tlscert.clone().or_else(|| file.tlscert.clone());
    let key = connect.tlskey.clone().or_else(|| file.tlskey.clone());
    match (ca, cert, key) {
        (None, None, None) => Ok(None),
        (Some(ca), Some(cert), Some(key)) => Ok(Some(TlsFiles { ca, cert, key })),
        _ => Err(CliError::new("--tlscacert, --tlscert and --tlskey must be used together")),
    }
}

fn proxy(flags: ProxyFlags, file: &Settings) -> ProxySettings {
    ProxySettings {
        url: flags.proxy.or_else(|| file.proxy.clone()),
        user: flags.proxy_user.or_else(|| file.proxy_user.clone()),
        password_file: flags.proxy_password_file.or_else(|| file.proxy_password_file.clone()),
        exceptions: [flags.no_proxy, file.no_proxy.clone()].concat(),
    }
}

fn node_config(connect: &Connect, args: Daemon, file: Settings) -> CliResult<NodeConfig> {
    let (ingress_addr, route_ports) = file.ingress(&args);
    let data_root = args.data_root.clone().or_else(|| file.data_root.clone());
    let data_root = data_root.unwrap_or_else(skep_daemon::default_data_root);
    let (serial_ports, buses) = devices(&args, &file)?;
    let access_log = access_log(&args, &file, &data_root)?;
    let (tls, join) = (tls_files(connect, &file)?, args.join.with(&file));
    let proxy = proxy(args.proxy, &file);
    let hosts = if connect.hosts.is_empty() { &file.host } else { &connect.hosts };
    // Only the daemon itself has the activated sockets.
    let hosts = hosts.iter().filter(|host| !(args.validate && *host == "fd://"));
    let listen = api_sockets(&Vec::from_iter(hosts.cloned()))?;
    let log_max = size("--log-max", args.log_max.or(file.log_max))?;
    let task_memory = args.default_task_memory.or(file.default_task_memory);
    let task_memory = size("--default-task-memory", task_memory)?;
    let guest_memory = size("--guest-memory", args.guest_memory.or(file.guest_memory))?;
    let compile_memory = args.compile_memory.or(file.compile_memory);
    let compile_memory = size("--compile-memory", compile_memory)?;
    let image_cache_max = size("--image-cache-max", args.image_cache_max.or(file.image_cache_max))?;
    let disk_reserve = match args.disk_reserve.or(file.disk_reserve) {
        None => DiskReserve::DEFAULT,
        Some(text) => disk_reserve(&text)?,
    };
    let generic = [args.node_generic_resources, file.node_generic_resource].concat();
    Ok(NodeConfig {
        data_root,
        listen,
        node_name: args.node_name.or(file.node_name),
        ingress_addr,
        metrics_addr: args.metrics_addr.or(file.metrics_addr),
        otlp: args.otlp.or(file.otlp),
        group: args.group.or(file.group),
        insecure_loopback: args.insecure_loopback || file.insecure_loopback,
        tls,
        ui_addr: args.ui_addr.or(file.ui_addr),
        log_max: log_max.unwrap_or(NodeConfig::LOG_MAX_DEFAULT),
        default_task_memory: task_memory.unwrap_or(NodeConfig::TASK_MEMORY_DEFAULT),
        guest_memory,
        compile_memory,
        default_registry: args.default_registry.or(file.default_registry),
        insecure_registries: [args.insecure_registries, file.insecure_registry].concat(),
        registry_cas: [args.registry_cas, file.registry_ca].concat(),
        generic_resources: skep_daemon::generic_resources(&generic)?,
        allow_binds: [args.allow_binds, file.allow_bind].concat(),
        disk_reserve,
        seal_key_file: args.seal_key_file.or(file.seal_key_file),
        image_cache_max: image_cache_max.unwrap_or(NodeConfig::IMAGE_CACHE_MAX_DEFAULT),
        allow_host_ports: [args.allow_host_ports, file.allow_host_port].concat(),
        serial_ports,
        buses,
        route_ports,
        access_log,
        registry_mirrors: [args.registry_mirrors, file.registry_mirror].concat(),
        join,
        proxy,
        acme_dns_hook: args.acme_dns_hook.or(file.acme_dns_hook),
        releases_dir: args.releases_dir.or(file.releases_dir),
        upgrade_keys: upgrade_keys(&[args.upgrade_keys, file.upgrade_key].concat())?,
        no_exec: args.no_exec || file.no_exec,
        no_remote_commands: args.no_remote_commands || file.no_remote_commands,
        prefers_baseline_code: false,
        keeps_files_of_stacks: false,
    })
}

fn upgrade_keys(files: &[PathBuf]) -> CliResult<Vec<SigningKey>> {
    let mut keys = Vec::new();
    for file in files {
        let invalid = |why: &str| CliError::flag("--upgrade-key", &file.to_string_lossy(), &why);
        let bytes = std::fs::read(file).map_err(|error| invalid(&error.to_string()))?;
        match SigningKey::parse_all(&String::from_utf8_lossy(&bytes)) {
            Ok(found) if found.is_empty() => return Err(invalid("the file is empty")),
            Ok(found) => keys.extend(found),
            Err(error) => return Err(CliError { hint: error.hint, ..invalid(&error.message) }),
        }
    }
    Ok(keys)
}

fn api_sockets(hosts: &[String]) -> CliResult<Vec<Listen>> {
    let mut listen = Vec::new();
    for host in hosts {
        if host == "fd://" {
            listen.extend(activated()?);
            continue;
        }
        listen.push(match Address::parse(host)? {
            Address::Unix(path) => Listen::Unix(path),
            Address::Tcp(address) => Listen::Tcp(address),
            Address::Ssh(_) => {
                return Err(CliError::new(format!("the daemon cannot listen on {host}"))
                    .hint("use a unix:// or tcp:// address in -H and SKEP_HOST"));
            }
        });
    }
    if listen.is_empty() {
        listen.push(Listen::Unix(crate::connection::default_socket()));
    }
    Ok(listen)
}

/// The API sockets that systemd opened.
fn activated() -> CliResult<Vec<Listen>> {
    let sockets = Listen::activated();
    if sockets.is_empty() {
        return Err(CliError::new("-H fd:// needs a Unix socket from systemd, and got none")
            .hint("start the daemon through a socket unit, or use -H unix://PATH"));
    }
    Ok(sockets)
}

/// The size that a flag gives.
fn size(flag: &str, text: Option<String>) -> CliResult<Option<Bytes>> {
    let Some(text) = text else { return Ok(None) };
    match text.parse() {
        Ok(Bytes(0)) => Err(CliError::new(format!("{flag} must be greater than 0"))
            .hint("omit the flag to use the default")),
        Ok(size) => Ok(Some(size)),
        Err(error) => {
            Err(CliError::new(format!("{flag}: {error}")).hint("use a size such as 512k or 10m"))
        }
    }
}

/// `5%` or `2g`.
fn disk_reserve(text: &str) -> CliResult<DiskReserve> {
    let bad = |reason: String| {
        CliError::new(format!("--disk-reserve: {reason}"))
            .hint("use a size such as 2g or a percentage such as 5%")
    };
    if let Some(percent) = text.strip_suffix('%') {
        let percent = percent.parse().ok().filter(|percent| *percent <= 100);
        let percent = percent
            .ok_or_else(|| bad(format!("`{text}` is not a percentage between 0 and 100")))?;
        return Ok(DiskReserve::Percent(percent));
    }
    text.parse().map(DiskReserve::Bytes).map_err(|error| bad(format!("{error}")))
}

/// Sets up the node's own log; `SKEP_LOG` overrides `filter`.
///
/// Spans that cost nothing per request are at error level, so that every filter keeps their IDs.
fn log_to_stderr(format: &str, filter: &str) -> CliResult<()> {
    use tracing_subscriber::prelude::*;
    let asked = std::env::var("SKEP_LOG").ok().and_then(|asked| asked.parse::<Targets>().ok());
    let filter = asked.or_else(|| filter.parse().ok()).unwrap_or_default();
    let layer = tracing_subscriber::fmt::layer().with_writer(|| log_writer::LogWriter);
    let log = tracing_subscriber::registry().with(filter);
    let result = match format {
        "json" => log.with(layer.json().with_span_list(false)).try_init(),
        "text" => {
            use std::io::IsTerminal;
            let plain = std::env::var_os("NO_COLOR").is_some() || !std::io::stderr().is_terminal();
            log.with(layer.with_ansi(!plain).with_target(false)).try_init()
        }
        other => {
            return Err(CliError::new(format!("--log-format must be text or json, got {other}")));
        }
    };
    result.map_err(|error| CliError::new(format!("cannot initialize logging: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_passes_on_the_keys_that_are_set_except_the_token() {
        let text = "join = 'm:2377'\njoin-token = 'SWMTKN-1-x'\nhttp-port = 0";
        let json = toml::from_str::<Settings>(text).unwrap().to_json();
        assert_eq!(json.to_string(), r#"{"join":"m:2377","http-port":0}"#);
        assert_eq!(Settings::from_json(&json).unwrap().to_json(), json);
    }

    #[test]
    fn settings_have_the_flags_names() {
        let text = "data-root = \"/srv/skep\"\nhost = [\"unix:///x.sock\"]\nlog-max = \"2m\"\n";
        let settings: Settings = toml::from_str(text).expect("the keys are known");
        assert_eq!(settings.data_root, Some("/srv/skep".into()));
        assert!(
            toml::from_str::<Settings>("data_root = \"/x\"").is_err(),
            "an unknown key is refused"
        );
    }
}
