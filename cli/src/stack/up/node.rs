//! The node that `skep up` starts and takes away again.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use skep_node::{DiskReserve, Listen, NodeConfig};
use skep_wire::pb;
use tokio::sync::oneshot;

use crate::args::Connect;
use crate::client::Client;
use crate::daemon;
use crate::error::{CliError, CliResult};

/// How long the node may take until it answers; a second is usual.
const START_MAX: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A node with a folder of its own.
pub(super) struct Node {
    folder: Folder,
    stop: Option<oneshot::Sender<()>>,
    running: Option<JoinHandle<CliResult<()>>>,
}

impl Node {
    /// Starts one whose services may mount what is in `project`.
    pub(super) fn start(
        ingress_addr: IpAddr,
        route_ports: skep_api::RoutePorts,
        project: PathBuf,
    ) -> CliResult<Self> {
        daemon::log_to_stderr("text", "error,openraft=off")?;
        let folder = Folder::new()?;
        let config = NodeConfig {
            data_root: folder.0.join("data"),
            listen: vec![Listen::Unix(folder.socket())],
            node_name: Some("up".to_owned()),
            ingress_addr,
            metrics_addr: None,
            otlp: None,
            group: None,
            insecure_loopback: false,
            tls: None,
            ui_addr: None,
            log_max: NodeConfig::LOG_MAX_DEFAULT,
            default_task_memory: NodeConfig::TASK_MEMORY_DEFAULT,
            guest_memory: None,
            compile_memory: None,
            default_registry: None,
            insecure_registries: Vec::new(),
            registry_cas: Vec::new(),
            generic_resources: Default::default(),
            allow_binds: vec![project],
            disk_reserve: DiskReserve::DEFAULT,
            seal_key_file: None,
            image_cache_max: NodeConfig::IMAGE_CACHE_MAX_DEFAULT,
            feature_level: NodeConfig::FEATURE_LEVEL,
        };
        let mut options = skep_node::NodeOptions::default();
        options.route_ports = route_ports;
        let (stop, stopped) = oneshot::channel::<()>();
        let running = std::thread::Builder::new().name("node".to_owned()).spawn(move || {
            let stopped = async {
                // Dropped, it means the same.
                let _ = stopped.await;
            };
            daemon::run_until(config, options, || Ok(stopped))
        })?;
        Ok(Self { folder, stop: Some(stop), running: Some(running) })
    }

    /// Its client, once it answers and is a swarm.
    pub(super) async fn client(&self) -> CliResult<Client> {
        let socket = format!("unix://{}", self.folder.socket().display());
        let client = Client::new(&Connect::to(socket))?;
        let started = Instant::now();
        while let Err(error) = client.check().await {
            let ended = self.running.as_ref().is_none_or(JoinHandle::is_finished);
            if ended || started.elapsed() > START_MAX {
                return Err(error);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let own = Ipv4Addr::LOCALHOST;
        let init = pb::InitSwarmRequest {
            advertise_addr: own.to_string(),
            // Any port: nobody is to join.
            listen_addr: format!("{own}:0"),
            ..Default::default()
        };
        client.node().init_swarm(init).await?;
        Ok(client)
    }

    /// Ends its tasks, each within its grace period, and takes all of it away.
    pub(super) fn stop(mut self) -> CliResult<()> {
        drop(self.stop.take());
        match self.running.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(ended)) => ended,
            Some(Err(_)) => Err(CliError::new("the node panicked")),
        }
    }
}

/// A folder in memory or on the disk, where temporary files are, that only this user can read.
struct Folder(PathBuf);

impl Folder {
    fn new() -> CliResult<Self> {
        use std::os::unix::fs::DirBuilderExt;
        let path = std::env::temp_dir().join(format!("skep-up-{}", std::process::id()));
        let made = std::fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| {
            CliError::new(format!("{}: {}", path.display(), crate::flags::os_text(&error)))
                .hint("set TMPDIR to a writable directory")
        })?;
        Ok(Self(path))
    }

    fn socket(&self) -> PathBuf {
        Path::new(&self.0).join("skep.sock")
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            crate::out::note(&format!("cannot remove {}: {error}", self.0.display()));
        }
    }
}
