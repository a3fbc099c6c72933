//! A guest that tries every address and name it knows, on the real network of tasks: nothing
//! responds, and nothing arrives, neither at the host's own servers nor at tasks on other networks.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use sha2::Digest as _;
use skep_api::{Destination, Digest, Grant};
use skep_runtime::{Network as _, Outcome, Output, OutputStream, Plan, Runtime, RuntimeConfig};
use tokio::net::{TcpListener, UdpSocket};

use crate::fabric::TaskNetwork;
use crate::fabric::tests::world;

/// The fewest attempts: each host by TCP and UDP, URLs, addresses to listen at.
const ATTEMPTS_MIN: usize = 120;
/// How many of them target the node itself.
const NODE_ATTEMPTS_MIN: usize = 80;
/// A generous timeout, for busy machines.
const LIMIT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Lines(Mutex<Vec<String>>);

impl Output for Lines {
    fn line(&self, _: OutputStream, text: &[u8]) {
        let text = String::from_utf8_lossy(text).into_owned();
        self.0.lock().push(text);
    }
}

/// Servers of the host at one port, for all its addresses; they count clients.
async fn servers() -> (u16, Arc<AtomicUsize>) {
    let hits = Arc::new(AtomicUsize::new(0));
    let (port, all, datagrams) = loop {
        let tcp = TcpListener::bind("0.0.0.0:0").await.expect("listens");
        let port = tcp.local_addr().expect("an address").port();
        let Ok(udp) = UdpSocket::bind(("0.0.0.0", port)).await else { continue };
        let (tcp6, udp6) =
            (TcpListener::bind(("::1", port)).await, UdpSocket::bind(("::1", port)).await);
        let errors = [tcp6.as_ref().err(), udp6.as_ref().err()];
        // Any other error means that the machine has no IPv6, which then no task can reach.
        if !errors.iter().flatten().any(|error| error.kind() == std::io::ErrorKind::AddrInUse) {
            break (port, std::iter::once(tcp).chain(tcp6), std::iter::once(udp).chain(udp6));
        }
    };
    for listener in all {
        let hits = hits.clone();
        tokio::spawn(async move {
            while listener.accept().await.is_ok() {
                hits.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    for socket in datagrams {
        let hits = hits.clone();
        tokio::spawn(async move {
            while socket.recv_from(&mut [0; 16]).await.is_ok() {
                hits.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    (port, hits)
}

/// Runs the guest on a task's network, and returns its lines.
async fn run(args: &[&str], network: TaskNetwork) -> Vec<String> {
    let wasm = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/guests/rt-escape.wasm");
    let bytes = std::fs::read(&wasm).expect("run `cargo xtask guests`");
    let cache = tempfile::tempdir().expect("a directory");
    let runtime = Runtime::new(RuntimeConfig::new(cache.path().to_owned()));
    let digest = Digest(sha2::Sha256::digest(&bytes).into());
    let component = runtime.prepare(digest, &wasm).await.expect("compiles");
    let output = Arc::new(Lines::default());
    let args = ["rt-escape"].iter().chain(args).map(|arg| (*arg).to_owned()).collect();
    let grant = Grant { args, ..Grant::default() };
    let (files, dirs) = (Vec::new(), Vec::new());
    let network = Arc::new(network);
    let plan = Plan { files, dirs, ..Plan::new(grant, network, output.clone()) };
    let sandbox = runtime.start(&component, plan).expect("starts");
    let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.expect("it ends");
    let lines = output.0.lock().clone();
    assert_eq!(outcome, Outcome::Exited(0), "{lines:#?}");
    lines
}

fn assert_refused(lines: &[String], attempts_min: usize) {
    let escaped: Vec<_> = lines.iter().filter(|line| !line.contains(": refused ")).collect();
    assert!(escaped.is_empty(), "{escaped:#?}");
    assert!(lines.len() >= attempts_min, "only {} ways", lines.len());
}

#[tokio::test]
async fn no_address_and_no_name_leads_to_the_host_to_other_networks_or_to_the_world() {
    let (port, hits) = servers().await;
    let (_fabric, mut tasks) = world();
    let (db, web) = (tasks.remove(3), tasks.remove(0));
    let any = |port| SocketAddr::from(([0, 0, 0, 0], port));
    let mut listeners: Vec<_> =
        [80, 443, port].into_iter().map(|port| db.listen(any(port)).expect("listens")).collect();
    let mut inbox = db.receive_at(any(port)).expect("binds");
    assert_refused(&run(&["net", &port.to_string()], web).await, ATTEMPTS_MIN);
    let mut cx = Context::from_waker(Waker::noop());
    assert!(listeners.iter_mut().all(|listener| listener.poll_accept(&mut cx).is_pending()));
    assert!(inbox.poll_receive(&mut cx).is_pending());
    assert_eq!(hits.load(Ordering::Relaxed), 0, "somebody came to the host");
}

/// The same with unrestricted egress, which excludes the task's node.
#[tokio::test]
async fn no_address_and_no_name_leads_a_task_with_egress_to_its_node() {
    let (port, hits) = servers().await;
    let (fabric, mut tasks) = world();
    let web = tasks.remove(0);
    let everywhere = Grant { egress: vec![Destination::ANYWHERE], ..Grant::default() };
    fabric.outside().regrant(web.member().task, &everywhere);
    let addrs = if_addrs::get_if_addrs().expect("a list");
    let addrs = addrs.into_iter().map(|interface| interface.ip());
    let mut own: Vec<String> = addrs.clone().map(|addr| addr.to_string()).collect();
    for addr in addrs {
        if let IpAddr::V4(addr) = addr {
            own.push(format!("::ffff:{addr}"));
            own.push(format!("64:ff9b::{addr}"));
            own.push(addr.to_bits().to_string());
        }
    }
    let port = port.to_string();
    let args: Vec<&str> =
        ["node", &port].into_iter().chain(own.iter().map(String::as_str)).collect();
    assert_refused(&run(&args, web).await, NODE_ATTEMPTS_MIN);
    assert_eq!(hits.load(Ordering::Relaxed), 0, "somebody came to the host");
}
