//! A node that can only be a worker, with the API of `skep-node`.

use skep_api::Result;
use skep_daemon::Edition;
pub use skep_daemon::{
    AccessLog, Connection, DiskReserve, Ending, Listen, NodeConfig, NodeOptions, TlsFiles, channel,
    check_store_export, compile_if_asked, configure_heap, default_data_root, default_socket,
    generic_resources, pack_store, reload, start_anew, stop_signal, use_built_in_resolvers,
};

/// Runs a node until `stop` completes or a restart is requested. Nothing is served until its state
/// is restored. The binary's `main` must first call [`compile_if_asked`],
/// because its subprocesses compile components.
pub async fn run(config: NodeConfig, stop: impl Future<Output = ()>) -> Result<Ending> {
    run_with(config, NodeOptions::default(), stop).await
}

/// Like [`run`], with further settings.
pub async fn run_with(
    config: NodeConfig,
    options: NodeOptions,
    stop: impl Future<Output = ()>,
) -> Result<Ending> {
    Edition::WorkerOnly.run(config, options, stop).await
}
