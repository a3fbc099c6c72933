//! `wasmtime serve`, where it is installed: `cargo install --locked wasmtime-cli@^48`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::load::Target;
use crate::stage::guest;

/// A server, killed on drop.
pub(crate) struct Peer {
    server: Child,
    at: SocketAddr,
}

impl Peer {
    /// Serves a guest with `requests_per_instance`; `None` if it is not installed.
    pub(crate) fn start(name: &str, requests_per_instance: u32) -> Option<Self> {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = free.local_addr().unwrap();
        drop(free);
        let server = Command::new("wasmtime")
            .args(["serve", "-Scli", "--addr", &at.to_string(), "--max-instance-reuse-count"])
            .arg(requests_per_instance.to_string())
            .arg(guest(name))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut peer = Self { server, at };
        // It compiles first.
        while TcpStream::connect(at).is_err() {
            assert!(peer.server.try_wait().unwrap().is_none(), "`wasmtime serve` ended");
            std::thread::sleep(Duration::from_millis(10));
        }
        Some(peer)
    }

    pub(crate) fn target(&self) -> Target {
        Target::At(self.at)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
