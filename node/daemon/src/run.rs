//! Node lifecycle: start, serve, stop.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use skep_api::Result;
use skep_api::membership::RELOAD_FAILED;
use skep_images::{ImageStore, ImagesConfig, NodeProxy, RegistryOptions, default_docker_config};
use skep_runtime::{Runtime, RuntimeConfig};
use skep_worker::{Binds, DaemonLog, Exporter, Parting, sockets};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::config::NodeConfig;
use crate::data_directory::DataDirectory;
use crate::restart::Ending;
use crate::routes::Routes;
use crate::swarm::{Machine, Swarm, addressing, auto_join};
use crate::{
    Edition, disk_probe, engine_switch, garbage_collection, listen, metrics, reload, system,
};

/// Completes when the process receives SIGTERM or SIGINT.
pub fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

impl Edition {
    /// Runs a node until `stop` completes or a restart is requested.
    pub async fn run(self, config: NodeConfig, stop: impl Future<Output = ()>) -> Result<Ending> {
        let ending = Box::pin(run(self, config, stop)).await;
        if let Err(error) = &ending {
            // The caller prints it, outside the log.
            DaemonLog::global().record(&format!("the daemon failed: {error}"));
        }
        DaemonLog::global().flush();
        ending
    }
}

async fn run(
    edition: Edition,
    mut config: NodeConfig,
    stop: impl Future<Output = ()>,
) -> Result<Ending> {
    sockets::inherit();
    let hangups = crate::restart::hangups()?;
    edition.check(&config)?;
    reload::missing::omit(&mut config);
    let absent_binds = reload::take_absent_binds(&mut config);
    config.check_consistency()?;
    config.proxy.load()?.into_iter().for_each(NodeProxy::install);
    engine_switch::resume_previous(edition, &config).await?;
    prepare_process();
    let data_dir = DataDirectory::open(&config.data_root)?;
    DaemonLog::persist_in(data_dir.root().join("daemon-log"));
    let (buses, _safe_at_the_end) = skep_worker::Buses::start(&config.buses)?;
    let binds = Binds::new(&config.allow_binds, &config.data_root)?
        .with_absent(&absent_binds, &config.data_root)?;
    let images = open_images(&config, &data_dir).await?;
    let (routes, serving) = (Routes::new(), CancellationToken::new());
    let plugin = edition.install(&config, &routes, &serving)?;
    let machine = Machine {
        runtime: runtime(&config, &data_dir),
        data_dir,
        images,
        binds,
        buses,
        edition,
        plugin,
        otlp: config.otlp.as_deref().map(Exporter::start).transpose()?,
        conditions: skep_api::NodeConditions::default(),
        removal: tokio::sync::Notify::new(),
        config: config.clone(),
    };
    // It is polled again after it completes.
    let mut stop = std::pin::pin!(stop.fuse());
    let swarm = match Box::pin(start(machine, &routes, &serving)).await {
        Err(error) if reload::can_fall_back() && stop.as_mut().now_or_never().is_some() => {
            tracing::error!(%error, "the reload failed, and the daemon was told to stop");
            return Ok(Ending::Stopped);
        }
        started => started?,
    };
    announce_start(&swarm);
    tokio::spawn(skep_api::boxed(sockets::expire_unclaimed()));
    let ending = tokio::select! {
        () = &mut stop => Ending::Stopped,
        () = swarm.restart().asked() => Ending::Returns,
        never = swarm.restart().ask_on(&swarm, hangups) => match never {},
        never = engine_switch::run(&swarm) => match never {},
        never = Box::pin(crate::upgrade::run(&swarm)) => match never {},
        never = auto_join::run(&swarm) => match never {},
        error = addressing::follow_machine(&swarm) => return Err(error),
        never = crate::clock::report_unset(&swarm.machine().conditions) => match never {},
        never = reload::missing::watch(&swarm.machine().conditions) => match never {},
        never = disk_probe::watch(swarm.machine()) => match never {},
        never = garbage_collection::run(&swarm) => match never {},
    };
    let parting = prepare_stop(&swarm, ending).await;
    serving.cancel();
    swarm.stop(parting).await;
    if let Some(otlp) = &swarm.machine().otlp {
        otlp.finish().await;
    }
    // A final stop was requested meanwhile.
    let ending = if stop.now_or_never().is_some() { Ending::Stopped } else { ending };
    remove_sockets(&config, ending);
    Ok(ending)
}

fn prepare_process() {
    metrics::panics::install_hook();
    system::set_limits();
    for warning in system::warnings() {
        tracing::warn!("{}", warning.trim_start_matches("WARNING: "));
    }
}

/// Resumes the membership and opens the listeners. A failed restart leaves the sockets open and the
/// stored addresses as they were.
async fn start(
    machine: Machine,
    routes: &Routes,
    serving: &CancellationToken,
) -> Result<Arc<Swarm>> {
    #[cfg(feature = "compiler")]
    if machine.edition.compiles() {
        crate::releases::keep_compilers(&machine.config, &machine.runtime).await;
    }
    let stored = machine.data_dir.place()?;
    let swarm = Swarm::new(machine, routes.clone())?;
    let weak = Arc::downgrade(&swarm);
    let undo_move = move || {
        if let (Some(swarm), Some(stored)) = (weak.upgrade(), &stored)
            && let Ok(Some(moved)) = swarm.machine().data_dir.place()
        {
            swarm.store_move(&moved, stored);
        }
    };
    // For a panic, which does not return here.
    reload::UNDO_MOVE.get_or_init(|| Box::new(undo_move.clone()));
    let Err(error) = resume_and_listen(&swarm, routes, serving).await else { return Ok(swarm) };
    if reload::can_fall_back() {
        sockets::begin_handover();
        sockets::finish_connections().await;
        serving.cancel();
        swarm.stop(Parting::Returns).await;
        undo_move();
    }
    Err(error)
}

async fn resume_and_listen(
    swarm: &Arc<Swarm>,
    routes: &Routes,
    serving: &CancellationToken,
) -> Result<()> {
    swarm.start().await?;
    crate::removal_log::resume(swarm);
    routes.set_metrics(metrics::router(swarm.clone()));
    let config = &swarm.machine().config;
    let mut places = listen::open(config, routes, serving).await?;
    if let Some(address) = config.metrics_addr {
        places.descriptions.push(listen::open_metrics(address, routes, serving).await?);
    }
    if let Some(plugin) = &swarm.machine().plugin {
        plugin.listen().await?;
    }
    for place in &places.descriptions {
        tracing::info!("listening on {place}");
    }
    swarm.set_listening(places);
    Ok(())
}

fn announce_start(swarm: &Swarm) {
    if let Some(reason) = reload::failure() {
        tracing::error!("{}{reason}", RELOAD_FAILED.trim_start_matches("WARNING: "));
    } else {
        reload::saved::remove(swarm.machine().data_dir.root());
    }
    reload::HAS_STARTED.store(true, Ordering::Relaxed);
    drop(reload::take_previous_binary());
    swarm.restart().started.cancel();
    system::notify("READY=1");
}

/// How long systemd must let a stop take: the default grace period of message handlers, and a minute.
const STOP_TIME: std::time::Duration = std::time::Duration::from_mins(6);

/// Notifies the service manager, and hands the sockets over before a restart.
async fn prepare_stop(swarm: &Swarm, ending: Ending) -> Parting {
    match ending {
        Ending::Stopped => {
            tracing::info!("stopping");
            system::notify(&format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}", STOP_TIME.as_micros()));
            Parting::Stops
        }
        Ending::Returns => {
            tracing::info!("stopping for a restart");
            system::notify_reloading();
            swarm.restart().hand_over().await;
            Parting::Returns
        }
    }
}

fn remove_sockets(config: &NodeConfig, ending: Ending) {
    if ending == Ending::Returns && sockets::is_draining() {
        return;
    }
    for listen in &config.listen {
        if let crate::config::Listen::Unix(path) = listen
            && !sockets::is_activated(path)
        {
            // Errors are harmless: the file is already gone, or has another owner by now.
            let _ = std::fs::remove_file(path);
        }
    }
}

pub(crate) fn image_settings(config: &NodeConfig) -> (ImagesConfig, RegistryOptions) {
    let images = ImagesConfig {
        host_offers: skep_runtime::host_links,
        default_registry: config.default_registry.clone(),
        insecure_registries: config.insecure_registries.clone(),
        ca_files: config.registry_cas.clone(),
        docker_config: default_docker_config(),
    };
    let mut registries = RegistryOptions::with_standard_certificate_dirs();
    registries.mirrors.clone_from(&config.registry_mirrors);
    (images, registries)
}

async fn open_images(config: &NodeConfig, data_dir: &DataDirectory) -> Result<ImageStore> {
    let (images, registries) = image_settings(config);
    // On other nodes, the names of loaded images are all that keeps their only copies.
    let is_worker = data_dir.place()?.is_some() && !data_dir.manager().exists();
    let store = match is_worker {
        true => ImageStore::open_or_rebuild(&data_dir.images(), images, &registries).await?,
        false => ImageStore::open_with(&data_dir.images(), images, &registries)?,
    };
    let disk = rustix::fs::statvfs(data_dir.images());
    let disk_bytes = disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
    store.set_disk_reserve(skep_api::Bytes(config.disk_reserve.of(disk_bytes)));
    Ok(store)
}

fn runtime(config: &NodeConfig, data_dir: &DataDirectory) -> Runtime {
    let guest_memory = config.guest_memory.unwrap_or_else(system::guest_memory);
    let runtime = Runtime::new(RuntimeConfig {
        default_task_memory: config.default_task_memory,
        guest_memory,
        #[cfg(feature = "compiler")]
        compiler: skep_runtime::Compiler::Aside(skep_runtime::CompileLimits::new(
            config.compile_memory.unwrap_or_else(system::compile_memory),
        )),
        ..RuntimeConfig::new(data_dir.cache())
    });
    #[cfg(feature = "compiler")]
    if config.prefers_baseline_code {
        runtime.prefer_baseline();
    }
    runtime
}
