//! Sandbox fixtures: a cache, an empty network and outputs.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use sha2::Digest as _;
use skep_api::{Digest, Grant, Limits};
use skep_runtime::{
    Component, Connection, Inbox, Listener, ListenerHandle, Network, NetworkError, Output,
    OutputStream, Plan, Runtime, RuntimeConfig, Sandbox, listener,
};
use tokio::sync::Notify;

pub(crate) struct Bench {
    pub(crate) runtime: Runtime,
    _cache: tempfile::TempDir,
}

impl Bench {
    pub(crate) fn new() -> Self {
        let cache = tempfile::tempdir().unwrap();
        let runtime = Runtime::new(RuntimeConfig::new(cache.path().to_owned()));
        Self { runtime, _cache: cache }
    }

    pub(crate) async fn component(&self, guest: &str) -> Component {
        let path = self::guest(guest);
        let bytes = std::fs::read(&path).expect("a guest: `cargo xtask guests` builds them");
        let digest = Digest(sha2::Sha256::digest(&bytes).into());
        self.runtime.prepare(digest, &path).await.unwrap()
    }

    pub(crate) async fn start(&self, guest: &str, limits: Limits) -> Sandbox {
        let mut plan = plan(guest, Arc::<FirstLine>::default());
        plan.grant.limits = limits;
        self.runtime.start(&self.component(guest).await, plan).unwrap()
    }

    /// An idle task: a server after its first line, or a handler after its trial run.
    pub(crate) async fn listening(&self, guest: &str) -> Sandbox {
        let output = Arc::<FirstLine>::default();
        let sandbox =
            self.runtime.start(&self.component(guest).await, plan(guest, output.clone())).unwrap();
        match sandbox.kind() {
            skep_api::WorkloadKind::Command => output.wait().await,
            skep_api::WorkloadKind::Http => {
                while sandbox.cpu_time().is_zero() || sandbox.memory().0 > 0 {
                    tokio::task::yield_now().await;
                }
            }
        }
        sandbox
    }

    pub(crate) async fn service(&self) -> Arc<Sandbox> {
        Arc::new(self.start("hello-http", Limits::default()).await)
    }

    /// A service with instance reuse.
    pub(crate) async fn reusing_service(&self) -> Arc<Sandbox> {
        let mut plan = plan("hello-http", Arc::<FirstLine>::default());
        plan.grant.instance_reuse = Some(true);
        Arc::new(self.runtime.start(&self.component("hello-http").await, plan).unwrap())
    }
}

/// A guest's path.
pub(crate) fn guest(name: &str) -> PathBuf {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
    target.join(name).with_extension("wasm")
}

pub(crate) fn plan(name: &str, output: Arc<dyn Output>) -> Plan {
    let grant = Grant { args: vec![name.to_owned()], ..Grant::default() };
    let network = Arc::<Nowhere>::default();
    Plan::new(grant, network, output)
}

/// This process's PSS, in KB.
pub(crate) fn pss() -> u64 {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

/// Signals the first line and discards all lines.
#[derive(Default)]
pub(crate) struct FirstLine(Notify);

impl FirstLine {
    pub(crate) async fn wait(&self) {
        self.0.notified().await;
    }
}

impl Output for FirstLine {
    fn line(&self, _: OutputStream, _: &[u8]) {
        self.0.notify_one();
    }
}

/// Tasks may listen; nothing connects.
#[derive(Default)]
struct Nowhere(Mutex<Vec<ListenerHandle>>);

#[async_trait]
impl Network for Nowhere {
    async fn resolve(&self, _: &str) -> Result<Vec<IpAddr>, NetworkError> {
        Err(NetworkError::NameUnknown)
    }

    async fn connect(&self, _: SocketAddr) -> Result<Connection, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        let (handle, listener) = listener(at, 16);
        self.0.lock().push(handle);
        Ok(listener)
    }

    fn receive_at(&self, _: SocketAddr) -> Result<Inbox, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    fn send(&self, _: SocketAddr, _: SocketAddr, _: Bytes) -> Result<(), NetworkError> {
        Err(NetworkError::AccessDenied)
    }
}
