//! Test fixtures: a private runtime, an in-memory network and captured output.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http::{Request, Response};
use parking_lot::Mutex;
use sha2::Digest as _;
use skep_api::{Digest, Grant, Limits};
use skep_runtime::{
    Answerer, Component, Connection, Datagram, HttpBody, Inbox, InboxHandle, Listener,
    ListenerHandle, Network, NetworkError, Outcome, Output, OutputStream, Plan, Runtime,
    RuntimeConfig, Sandbox, Server, Visit, inbox, listener,
};
use skep_runtime_base::Pipe;

/// A generous timeout, for busy machines.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// A runtime with a cache of its own.
pub(crate) struct Bench {
    pub(crate) runtime: Runtime,
    pub(crate) cache: tempfile::TempDir,
}

impl Bench {
    pub(crate) fn new() -> Self {
        let cache = tempfile::tempdir().unwrap();
        Self { runtime: runtime(cache.path()), cache }
    }

    pub(crate) async fn component(&self, guest: &str) -> Component {
        let (digest, path) = guest_file(guest);
        let (own, shared) = (self.runtime.code_path(&digest), shared_code(guest));
        if let Some(shared) = shared.as_ref().filter(|it| it.exists() && !own.exists()) {
            std::fs::copy(shared, &own).unwrap();
        }
        let component = self.runtime.prepare(digest, &path).await.unwrap();
        if let Some(shared) = shared.filter(|it| !it.exists() && own.exists()) {
            let draft = tempfile::NamedTempFile::new_in(shared.parent().unwrap()).unwrap();
            std::fs::copy(own, &draft).unwrap();
            draft.persist(shared).unwrap();
        }
        component
    }

    pub(crate) async fn start(&self, guest: &str, plan: Plan) -> Sandbox {
        self.start_code(&self.component(guest).await, plan)
    }

    pub(crate) fn start_code(&self, component: &Component, plan: Plan) -> Sandbox {
        self.runtime.start(component, plan).unwrap()
    }

    pub(crate) async fn start_with_large_memory(&self, guest: &str, plan: Plan) -> Sandbox {
        self.start_code(&self.with_memory(guest, 17).await, plan)
    }

    /// A guest whose memory begins with that many pages. Rust's default stack makes it 17.
    pub(crate) async fn with_memory(&self, guest: &str, pages: u8) -> Component {
        let mut bytes = std::fs::read(guest_file(guest).1).unwrap();
        // A memory section with one memory and no maximum, followed by the global section.
        let section = bytes.windows(6).position(|bytes| matches!(bytes, [5, 3, 1, 0, _, 6]));
        bytes[section.expect("a memory section") + 4] = pages;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &bytes).unwrap();
        self.runtime.prepare(digest(&bytes), file.path()).await.unwrap()
    }

    /// Runs a command and returns its outcome and output.
    pub(crate) async fn run(&self, guest: &str, args: &[&str], stage: Stage) -> (Outcome, String) {
        let output = stage.output.clone();
        let sandbox = self.start(guest, stage.plan(guest, args)).await;
        let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await;
        let outcome = outcome.unwrap_or_else(|_| panic!("no end after:\n{}", output.text()));
        (outcome, output.text())
    }
}

/// Where the tests of one `cargo xtask test` share a guest's compiled code.
fn shared_code(guest: &str) -> Option<PathBuf> {
    let all = Path::new(env!("CARGO_TARGET_TMPDIR")).join("guest-code");
    let run = all.join(std::env::var_os("SKEP_TEST_RUN")?);
    std::fs::create_dir_all(&run).unwrap();
    for earlier in std::fs::read_dir(all).unwrap().flatten().filter(|it| it.path() != run) {
        // Another test may be removing it too.
        let _ = std::fs::remove_dir_all(earlier.path());
    }
    Some(run.join(guest))
}

pub(crate) fn runtime(cache_dir: &Path) -> Runtime {
    Runtime::new(RuntimeConfig::new(cache_dir.to_owned()))
}

/// A built guest, with its digest.
pub(crate) fn guest_file(guest: &str) -> (Digest, PathBuf) {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests");
    let path = target.join(guest).with_extension("wasm");
    let bytes = std::fs::read(&path).unwrap_or_else(|error| {
        panic!("no guest at {} ({error}): run `cargo xtask guests`", path.display())
    });
    (digest(&bytes), path)
}

pub(crate) fn digest(bytes: &[u8]) -> Digest {
    Digest(sha2::Sha256::digest(bytes).into())
}

/// A sandbox's environment, which tests can change.
#[derive(Default)]
pub(crate) struct Stage {
    pub(crate) grant: Grant,
    pub(crate) files: Vec<skep_runtime::PlanFile>,
    pub(crate) dirs: Vec<skep_runtime::PlanDir>,
    pub(crate) network: Arc<TestNetwork>,
    pub(crate) output: Arc<Lines>,
}

impl Stage {
    pub(crate) fn with_limits(limits: Limits) -> Self {
        Self { grant: Grant { limits, ..Grant::default() }, ..Self::default() }
    }

    pub(crate) fn plan(self, name: &str, args: &[&str]) -> Plan {
        let args = [name].iter().chain(args).map(|arg| (*arg).to_owned()).collect();
        let plan = Plan::new(Grant { args, ..self.grant }, self.network, self.output);
        Plan { files: self.files, dirs: self.dirs, ..plan }
    }
}

/// The captured lines.
#[derive(Default)]
pub(crate) struct Lines {
    lines: Mutex<Vec<(OutputStream, String)>>,
    more: tokio::sync::Notify,
}

impl Output for Lines {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        let text = String::from_utf8_lossy(text).into_owned();
        self.lines.lock().push((stream, text));
        self.more.notify_waiters();
    }
}

impl Lines {
    /// All lines of both outputs.
    pub(crate) fn text(&self) -> String {
        let lines = self.lines.lock();
        lines.iter().map(|(_, line)| format!("{line}\n")).collect()
    }

    pub(crate) fn of(&self, stream: OutputStream) -> Vec<String> {
        let lines = self.lines.lock();
        lines.iter().filter(|(of, _)| *of == stream).map(|(_, line)| line.clone()).collect()
    }

    /// Waits for a line with that text in it.
    pub(crate) async fn wait_for(&self, text: &str) {
        let found = async {
            loop {
                let more = self.more.notified();
                tokio::pin!(more);
                more.as_mut().enable();
                if self.text().contains(text) {
                    return;
                }
                more.await;
            }
        };
        let found = tokio::time::timeout(LIMIT, found).await;
        assert!(found.is_ok(), "no `{text}` in:\n{}", self.text());
    }
}

/// A network in memory: one task at 10.0.0.2, names as the test gives them.
#[derive(Default)]
pub(crate) struct TestNetwork {
    pub(crate) names: Mutex<BTreeMap<String, IpAddr>>,
    pub(crate) listeners: Mutex<BTreeMap<u16, ListenerHandle>>,
    pub(crate) inboxes: Mutex<BTreeMap<u16, InboxHandle>>,
    /// Http tasks that requests are handed to.
    pub(crate) handlers: Mutex<BTreeMap<u16, Arc<Sandbox>>>,
    ports: AtomicU16,
}

struct Handed(Visit);

#[async_trait]
impl Answerer for Handed {
    async fn answer(self: Box<Self>, request: Request<HttpBody>) -> Response<HttpBody> {
        self.0.answer(request, CLIENT).await.expect("it is not busy")
    }
}

pub(crate) const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
pub(crate) const FORBIDDEN: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
pub(crate) const CLIENT: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9)), 50_000);

impl TestNetwork {
    fn free_port(&self) -> u16 {
        40_000 + self.ports.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn name(&self, name: &str, ip: IpAddr) {
        self.names.lock().insert(name.to_owned(), ip);
    }

    /// A connection to a port of the task.
    pub(crate) fn dial(&self, port: u16) -> Result<Pipe, NetworkError> {
        self.dial_from(CLIENT, SocketAddr::new(HERE, port))
    }

    fn dial_from(&self, from: SocketAddr, at: SocketAddr) -> Result<Pipe, NetworkError> {
        let (near, far) = Pipe::pair();
        let port = at.port();
        let listeners = self.listeners.lock();
        let listener = listeners.get(&port).ok_or(NetworkError::ConnectionRefused)?;
        let offered = Connection { pipe: far, local: at, peer: from };
        listener.offer(offered).map_err(|_| NetworkError::ConnectionRefused)?;
        Ok(near)
    }
}

#[async_trait]
impl Network for TestNetwork {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        tokio::task::yield_now().await;
        let names = self.names.lock();
        names.get(name).map(|ip| vec![*ip]).ok_or(NetworkError::NameUnknown)
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        tokio::task::yield_now().await;
        if to.ip() == FORBIDDEN || to.ip().is_unspecified() {
            return Err(NetworkError::AccessDenied);
        }
        let own = SocketAddr::new(to.ip(), self.free_port());
        let local = if to.ip().is_loopback() { own } else { CLIENT };
        Ok(Connection { pipe: self.dial_from(local, to)?, local, peer: to })
    }

    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        let handler = self.handlers.lock().get(&to.port()).cloned();
        match handler.map(|handler| handler.enter()) {
            Some(Ok(visit)) => Ok(Server::Handler(Box::new(Handed(visit)))),
            Some(Err(_)) => Err(NetworkError::ConnectionRefused),
            None => self.connect(to).await.map(Server::Connection),
        }
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        let ip = own_address(at)?;
        let port = if at.port() == 0 { self.free_port() } else { at.port() };
        let mut listeners = self.listeners.lock();
        if listeners.get(&port).is_some_and(|taken| !taken.is_closed()) {
            return Err(NetworkError::AddressInUse);
        }
        let (handle, listener) = listener(SocketAddr::new(ip, port), 16);
        listeners.insert(port, handle);
        Ok(listener)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        let ip = own_address(at)?;
        let port = if at.port() == 0 { self.free_port() } else { at.port() };
        let mut inboxes = self.inboxes.lock();
        if inboxes.get(&port).is_some_and(|taken| !taken.is_closed()) {
            return Err(NetworkError::AddressInUse);
        }
        let (handle, inbox) = inbox(SocketAddr::new(ip, port));
        inboxes.insert(port, handle);
        Ok(inbox)
    }

    fn send(
        &self,
        from: SocketAddr,
        to: SocketAddr,
        data: bytes::Bytes,
    ) -> Result<(), NetworkError> {
        if to.ip() != HERE && !to.ip().is_loopback() {
            return Err(NetworkError::AccessDenied);
        }
        let inboxes = self.inboxes.lock();
        let inbox = inboxes.get(&to.port()).ok_or(NetworkError::ConnectionRefused)?;
        let taken = inbox.offer(Datagram { data, peer: from });
        if taken { Ok(()) } else { Err(NetworkError::ConnectionRefused) }
    }
}

/// The addresses that a socket may bind: the task's own and its loopback.
fn own_address(at: SocketAddr) -> Result<IpAddr, NetworkError> {
    match at.ip() {
        ip if ip.is_unspecified() => Ok(HERE),
        ip if ip == HERE || ip.is_loopback() => Ok(ip),
        _ => Err(NetworkError::AddressNotBindable),
    }
}
