//! A node's connections to the managers. A manager's node uses its own manager while that can serve it.
//!
//! The session lists the managers, and the list is saved, so that a restarted node finds its swarm even
//! if the manager that it joined through is gone.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use skep_api::Caller;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

use crate::connection::{self, Connection};
use crate::identity::Identity;
use crate::spare;

/// The most managers remembered; a sensible swarm has at most seven.
const MANAGERS_MAX: usize = 64;
/// Bytes that may wait in each direction inside the process; gRPC's own flow control is finer.
const PIPE_BYTES: usize = 64 << 10;

/// How long a manager has to respond before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(500);
/// A node leaves its own manager when that fails it twice within this time. One failure is normal at
/// each change of leader.
const OWN_FAILURES_WITHIN: Duration = Duration::from_secs(60);

/// The managers that a node knows.
pub struct Remotes {
    /// Locked while it is written, so that dialling does not wait for the disk.
    file: Mutex<PathBuf>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// In order of preference.
    managers: Vec<String>,
    /// Addresses from the user, tried last. Behind NAT they may be the only ones that work.
    fallbacks: Vec<String>,
    own: Option<Own>,
    /// The addresses under which the list may name this node.
    own_addresses: Vec<String>,
    /// The connection of the session.
    line: Option<Line>,
}

enum Line {
    /// To the first of the managers.
    Remote(std::net::TcpStream),
    /// To the manager in this process. The token closes it.
    Own(CancellationToken),
}

/// Serves a connection whose requests all come from one caller.
type Serve = Box<dyn Fn(Connection, Caller) -> BoxFuture<'static, ()> + Send>;

/// The manager in this process.
struct Own {
    serve: Serve,
    /// Closes its connections, which would otherwise keep reaching a former manager.
    open: CancellationToken,
    /// When it last could not serve the node.
    failed_at: Option<Instant>,
    /// Whether other managers are tried first.
    is_avoided: bool,
}

impl Drop for Own {
    fn drop(&mut self) {
        self.open.cancel();
    }
}

impl Remotes {
    /// Loads the saved list. If it is lost, the first manager that responds sends it again.
    pub(crate) fn load(file: PathBuf) -> Self {
        spare::repair(&file, read);
        let managers = spare::read(&file, read).unwrap_or_else(|error| {
            tracing::warn!(%error, file = %file.display(), "the list of managers is damaged");
            spare::set_aside(&file);
            None
        });
        let state = State { managers: managers.unwrap_or_default(), ..State::default() };
        Self { file: Mutex::new(file), state: Mutex::new(state) }
    }

    /// Replaces the managers. The last one used stays first.
    pub fn set(&self, mut managers: Vec<String>) {
        managers.truncate(MANAGERS_MAX);
        let mut state = self.state.lock();
        if let Some(first) = state.managers.first()
            && let Some(at) = managers.iter().position(|manager| manager == first)
        {
            managers.swap(0, at);
        }
        if managers.is_empty() || managers == state.managers {
            return;
        }
        state.managers = managers;
        drop(state);
        let file = self.file.lock();
        let newest = self.state.lock().managers.clone();
        if let Err(error) = write(&file, &newest) {
            tracing::warn!(%error, file = %file.display(), "cannot save the list of managers");
        }
    }

    /// Appends a manager that another node announced. All others may be gone after a backup was
    /// restored elsewhere. It must still authenticate as a manager.
    pub(crate) fn hear_of(&self, manager: String) {
        let managers = &mut self.state.lock().managers;
        if managers.len() < MANAGERS_MAX && !managers.contains(&manager) {
            tracing::info!(manager, "another node announced a manager's address");
            managers.push(manager);
        }
    }

    /// The managers.
    pub fn list(&self) -> Vec<String> {
        self.state.lock().managers.clone()
    }

    pub(crate) fn set_fallbacks(&self, fallbacks: Vec<String>) {
        self.state.lock().fallbacks = fallbacks;
    }

    /// Every address at which a manager may be, in the order to try.
    pub(crate) fn candidates(&self) -> Vec<String> {
        let state = self.state.lock();
        let fallbacks = state.fallbacks.iter().filter(|addr| !state.managers.contains(addr));
        state.managers.iter().chain(fallbacks).cloned().collect()
    }

    /// Sets or clears the manager in this process.
    pub fn set_own(&self, own: Option<Serve>) {
        let open = CancellationToken::new();
        self.state.lock().own =
            own.map(|serve| Own { serve, open, failed_at: None, is_avoided: false });
    }

    /// Sets the addresses that this node advertises as a manager.
    pub(crate) fn set_own_addresses(&self, addresses: Vec<String>) {
        self.state.lock().own_addresses = addresses;
    }

    /// The candidates apart from this node's own manager, which needs no network.
    fn others(&self) -> Vec<String> {
        let mut others = self.candidates();
        let state = self.state.lock();
        others.retain(|addr| state.own.is_none() || !state.own_addresses.contains(addr));
        others
    }

    /// The managers to try when the session's connection is silent. Its own manager comes last: a new
    /// connection to it still helps on a lossy link.
    pub(crate) fn detours(&self) -> Vec<String> {
        let mut detours = self.others();
        let state = self.state.lock();
        if matches!(state.line, Some(Line::Remote(_))) && !detours.is_empty() {
            let current = detours.remove(0);
            detours.extend(state.own.as_ref().and(state.own_addresses.first()).cloned());
            detours.push(current);
        }
        detours
    }

    /// The session's manager cannot serve the node, perhaps because it cannot reach the leader. Closes
    /// the connection, so that the next one leads to another manager if there is one.
    pub(crate) fn switch_manager(&self) {
        let has_others = !self.others().is_empty();
        let state = &mut *self.state.lock();
        match (state.line.take(), &mut state.own) {
            (Some(Line::Remote(line)), own) => {
                if let Some(own) = own {
                    own.is_avoided = false;
                }
                if !state.managers.is_empty() {
                    state.managers.rotate_left(1);
                }
                tracing::info!(next = state.managers.first(), "trying another manager");
                // It fails if the connection has already ended.
                let _ = line.shutdown(Shutdown::Both);
            }
            (Some(Line::Own(line)), Some(own)) => {
                let before = own.failed_at.replace(Instant::now());
                if has_others && before.is_some_and(|at| at.elapsed() < OWN_FAILURES_WITHIN) {
                    tracing::info!("this node's manager cannot reach the leader; trying another");
                    own.is_avoided = true;
                    line.cancel();
                } else {
                    state.line = Some(Line::Own(line));
                }
            }
            (Some(Line::Own(_)) | None, _) => {}
        }
    }

    /// Records the session's connection to the first of the managers.
    fn hold(&self, stream: &TcpStream) -> io::Result<()> {
        let line = stream.as_fd().try_clone_to_owned()?;
        self.state.lock().line = Some(Line::Remote(line.into()));
        Ok(())
    }

    fn prefers_own(&self) -> bool {
        self.state.lock().own.as_ref().is_some_and(|own| !own.is_avoided)
    }

    /// Connects to the manager in this process, if there is one.
    fn connect_own(&self, caller: Caller, purpose: Purpose) -> Option<Connection> {
        let mut state = self.state.lock();
        let own = state.own.as_ref()?;
        let open = own.open.child_token();
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        let serve = (own.serve)(Box::new(server), caller);
        if purpose == Purpose::Session {
            state.line = Some(Line::Own(open.clone()));
        }
        tokio::spawn(skep_api::boxed(async move { open.run_until_cancelled(serve).await }));
        Some(Box::new(client))
    }

    /// Moves a manager that responded to the front.
    fn answered(&self, manager: &str) {
        let mut state = self.state.lock();
        if let Some(at) = state.managers.iter().position(|known| known == manager) {
            state.managers.swap(0, at);
        }
    }

    /// Moves an unreachable manager to the back.
    fn failed(&self, manager: &str) {
        let mut state = self.state.lock();
        if let Some(at) = state.managers.iter().position(|known| known == manager) {
            state.managers[at..].rotate_left(1);
        }
    }

    /// A connection to the first manager that `connect` reaches. All are tried, each `head_start`
    /// after the one before it, or at once if that one failed: a dead machine sends no refusal, and
    /// nodes must reconnect before they are marked down.
    async fn reach<T, C: Future<Output = io::Result<T>>>(
        &self,
        head_start: Duration,
        connect: impl Fn(String) -> C,
    ) -> io::Result<T> {
        let mut failure = io::Error::other("no manager is known");
        let mut untried = self.others().into_iter();
        let mut tries = FuturesUnordered::new();
        loop {
            match untried.next() {
                Some(manager) => {
                    let connecting = connect(manager.clone());
                    tries.push(async move { (manager, connecting.await) });
                }
                None if tries.is_empty() => return Err(failure),
                None => {}
            }
            let has_more = !untried.as_slice().is_empty();
            tokio::select! {
                Some((manager, tried)) = tries.next() => match tried {
                    Ok(connection) => {
                        self.answered(&manager);
                        return Ok(connection);
                    }
                    Err(error) => {
                        self.failed(&manager);
                        failure = error;
                    }
                },
                () = tokio::time::sleep(head_start), if has_more => {}
            }
        }
    }
}

fn read(file: &Path) -> io::Result<Option<Vec<String>>> {
    match std::fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => Ok(Some(serde_json::from_slice(&text?)?)),
    }
}

fn write(file: &Path, managers: &[String]) -> io::Result<()> {
    skep_durable::replace(file, &serde_json::to_vec(managers)?, skep_durable::PRIVATE)
        .map(|()| spare::update(file))
}

/// A channel to whichever manager can be reached. Connects when it is first used, and again when a
/// connection ends.
pub(crate) fn channel(remotes: Arc<Remotes>, identity: Arc<Identity>) -> Channel {
    // No pings: the agent closes the connection when a heartbeat gets no response.
    open(Endpoint::from_static("http://managers"), remotes, identity, Purpose::Session)
}

/// A channel with a connection of its own, whose traffic does not delay the session's.
pub fn separate_channel(remotes: Arc<Remotes>, identity: Arc<Identity>) -> Channel {
    open(Endpoint::from_static("http://managers"), remotes, identity, Purpose::Data)
}

/// A separate channel that many browsers share, so a slow one must not use up its window.
pub(crate) fn web_ui_channel(remotes: Arc<Remotes>, identity: Arc<Identity>) -> Channel {
    open(Identity::shared_endpoint(), remotes, identity, Purpose::Data)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// [`Remotes::switch_manager`] closes this connection.
    Session,
    Data,
}

fn open(
    endpoint: Endpoint,
    remotes: Arc<Remotes>,
    identity: Arc<Identity>,
    purpose: Purpose,
) -> Channel {
    connection::channel(endpoint, move || {
        let (remotes, identity) = (remotes.clone(), identity.clone());
        async move {
            let caller = Caller::Node(identity.current().peer);
            if remotes.prefers_own()
                && let Some(own) = remotes.connect_own(caller, purpose)
            {
                return Ok(own);
            }
            let connect = |manager: String| {
                let identity = identity.clone();
                async move { identity.connect(&manager).await }
            };
            if purpose == Purpose::Session {
                remotes.state.lock().line = None;
            }
            let stream = match remotes.reach(HEAD_START, connect).await {
                Ok(stream) => stream,
                Err(error) => return remotes.connect_own(caller, purpose).ok_or(error),
            };
            if purpose == Purpose::Session {
                remotes.hold(stream.get_ref().0)?;
            }
            Ok(Box::new(stream) as Connection)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    /// The result of `reach` if some managers refuse, some are gone and the rest respond.
    async fn reached(remotes: &Remotes, refuse: &[&str], gone: &[&str]) -> Option<String> {
        let connect = |manager: String| async move {
            if gone.contains(&manager.as_str()) {
                std::future::pending::<()>().await;
            }
            if refuse.contains(&manager.as_str()) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(manager)
        };
        remotes.reach(Duration::ZERO, connect).await.ok()
    }

    #[tokio::test]
    async fn a_responding_manager_is_found_at_once_and_then_preferred() {
        let dir = tempfile::tempdir().expect("a directory");
        let remotes = Remotes::load(dir.path().join("managers.json"));
        assert_eq!(reached(&remotes, &[], &[]).await, None);
        remotes.set(named(&["a", "b", "c"]));
        assert_eq!(reached(&remotes, &[], &[]).await.as_deref(), Some("a"));
        assert_eq!(reached(&remotes, &["a", "b"], &[]).await.as_deref(), Some("c"));
        assert_eq!(remotes.list(), ["c", "a", "b"]);
        assert_eq!(reached(&remotes, &["a"], &["c"]).await.as_deref(), Some("b"));
        assert_eq!(reached(&remotes, &["a", "b", "c"], &[]).await, None);
    }

    #[tokio::test]
    async fn a_manager_that_cant_serve_is_left_for_the_next_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let remotes = Remotes::load(dir.path().join("managers.json"));
        remotes.set(named(&["a", "b", "c"]));
        remotes.switch_manager();
        assert_eq!(remotes.list(), ["a", "b", "c"], "there is no connection that could be left");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let connecting = TcpStream::connect(listener.local_addr().expect("bound"));
        let (stream, _) = tokio::join!(connecting, listener.accept());
        let mut stream = stream.expect("connected");
        remotes.hold(&stream).expect("held");
        remotes.switch_manager();
        let read = tokio::io::AsyncReadExt::read(&mut stream, &mut [0; 8]).await;
        assert_eq!(read.ok(), Some(0), "the connection has ended");
        assert_eq!(reached(&remotes, &[], &[]).await.as_deref(), Some("b"));
        remotes.switch_manager();
        assert_eq!(remotes.list()[0], "b", "once is enough");
    }

    #[tokio::test]
    async fn a_node_leaves_its_own_manager_after_two_failures_and_returns_after_the_next() {
        let dir = tempfile::tempdir().expect("a directory");
        let remotes = Remotes::load(dir.path().join("managers.json"));
        remotes.set(named(&["own"]));
        remotes.set_own_addresses(named(&["own"]));
        remotes.set_own(Some(Box::new(|_, _| Box::pin(std::future::pending()))));
        let _line = remotes.connect_own(Caller::Local, Purpose::Session).expect("a manager");
        remotes.switch_manager();
        remotes.switch_manager();
        assert!(remotes.prefers_own() && remotes.detours().is_empty(), "there is no other");

        remotes.set(named(&["own", "b", "c"]));
        remotes.set_own(Some(Box::new(|_, _| Box::pin(std::future::pending()))));
        let _line = remotes.connect_own(Caller::Local, Purpose::Session).expect("a manager");
        assert_eq!(remotes.detours(), ["b", "c"]);
        remotes.switch_manager();
        assert!(remotes.prefers_own(), "the leader may have changed");
        remotes.switch_manager();
        assert!(!remotes.prefers_own());
        assert_eq!(reached(&remotes, &[], &[]).await.as_deref(), Some("b"));

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).await;
        remotes.hold(&stream.expect("connected")).expect("held");
        assert_eq!(remotes.detours(), ["c", "own", "b"]);
        remotes.switch_manager();
        assert!(remotes.prefers_own());
    }

    #[test]
    fn managers_survive_a_restart_and_an_empty_list_changes_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("managers.json");
        let remotes = Remotes::load(file.clone());
        remotes.set(named(&["a", "b"]));
        remotes.set(Vec::new());
        let again = Remotes::load(file);
        assert_eq!(again.list(), ["a", "b"]);
        again.hear_of("b".to_owned());
        again.hear_of("d".to_owned());
        assert_eq!(again.list(), ["a", "b", "d"], "told by another node");
        again.answered("b");
        again.set(named(&["c", "a", "b"]));
        assert_eq!(again.list()[0], "b", "the one that answered last");
    }
}
