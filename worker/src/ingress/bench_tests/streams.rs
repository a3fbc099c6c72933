//! Task-to-task connections: setup rate and throughput.

use skep_runtime::{Connection, Listener, Network as _};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::guests::Guests;
use super::loopback::{Tls, listen, pair};
use super::*;
use crate::fabric::TaskNetwork;
use crate::fabric::tests::{FRONT, accept, assignment, at, named, table};
use crate::mesh::tests::{ONE, TWO, World};
use crate::tasks::engine::Stream;

/// The write size, for guests too.
const BLOCK: usize = 64 << 10;
/// How many MiB one round carries.
const MIB: usize = 256;
const PORT: u16 = 7000;

/// web (11) and the tasks that it calls: one of its own node (12), one of the other (21).
struct Tasks {
    _nodes: World,
    web: Arc<TaskNetwork>,
    near: Arc<TaskNetwork>,
    far: Arc<TaskNetwork>,
}

/// The task that web calls, and its loopback baseline.
struct Called<'a> {
    what: &'static str,
    last: u8,
    network: &'a Arc<TaskNetwork>,
    other: &'static str,
    tls: Option<Tls>,
}

impl Tasks {
    fn new() -> Self {
        let nodes = World::new();
        let services = [("web", 11, ONE), ("near", 12, ONE), ("far", 21, TWO)];
        let services = services.map(|(name, task, node)| named(FRONT, name, None, &[(task, node)]));
        for side in nodes.sides.values() {
            side.fabric.set_names(&table(FRONT, services.to_vec()));
        }
        let join = |node, task| Arc::new(nodes.join(node, &assignment(task, &[FRONT])));
        let (web, near, far) = (join(ONE, 11), join(ONE, 12), join(TWO, 21));
        Self { web, near, far, _nodes: nodes }
    }

    fn called(&self) -> [Called<'_>; 2] {
        let of = |what, last, network, other, tls| Called { what, last, network, other, tls };
        [
            of("to a task of the same node", 12, &self.near, "TCP over loopback", None),
            of("to a task of another node", 21, &self.far, "TLS over loopback", Some(Tls::new())),
        ]
    }

    async fn connect(&self, last: u8, listener: &mut Listener) -> (Connection, Connection) {
        let near = self.web.connect(at(FRONT, last, PORT)).await.expect("connects");
        (near, accept(listener).await)
    }
}

/// Sequentially connects, exchanges one byte and closes. Excludes the sandboxes, whose cost does
/// not depend on the peer's location.
pub(super) async fn compare_connections() {
    let tasks = Tasks::new();
    for Called { what, last, network, other, tls } in tasks.called() {
        let anywhere = SocketAddr::from(([0, 0, 0, 0], PORT));
        let (mut listener, loopback) = (network.listen(anywhere).expect("listens"), listen().await);
        let measure = async |whose| {
            let (begin, mut times) = (Instant::now(), Vec::new());
            while begin.elapsed() < ROUND {
                let start = Instant::now();
                match whose {
                    Whose::Ours => {
                        let (near, far) = tasks.connect(last, &mut listener).await;
                        greet(near.pipe, far.pipe).await;
                    }
                    Whose::Other => {
                        let (near, far) = pair(&loopback, tls.as_ref()).await;
                        greet(near, far).await;
                    }
                }
                times.push(start.elapsed());
            }
            Measured::each(times, begin.elapsed())
        };
        let title = "connections a second, one after the other";
        compare(title, (what, other), "", measure).await;
    }
}

async fn greet(mut near: impl Stream, mut far: impl Stream) {
    near.write_all(b"?").await.expect("written");
    assert_eq!(far.read_u8().await.expect("read"), b'?');
    far.write_all(b"!").await.expect("written");
    assert_eq!(near.read_u8().await.expect("read"), b'!');
}

/// One stream from guest to guest, as fast as `std::net` allows.
pub(super) async fn compare_bytes(guests: &Guests) {
    let tasks = Tasks::new();
    for Called { what, last, network, other, tls } in tasks.called() {
        let port = PORT.to_string();
        let _taking = guests.start("rt-acts", &["swallow", &port], network.clone()).await;
        let (to, mib) = (at(FRONT, last, 0).ip().to_string(), MIB.to_string());
        let loopback = listen().await;
        let measure = async |whose| match whose {
            Whose::Ours => loop {
                let pour = ["pour", &to, &port, &mib];
                let (pouring, said) = guests.start("rt-acts", &pour, tasks.web.clone()).await;
                pouring.wait().await;
                let said = said.text();
                // The other one may not listen yet.
                if let Some(rate) = said.trim().rsplit(' ').next().and_then(|r| r.parse().ok()) {
                    break Measured { rate, slow: None };
                }
                assert!(said.contains("ConnectionRefused"), "{said}");
            },
            Whose::Other => {
                let (near, far) = pair(&loopback, tls.as_ref()).await;
                Measured { rate: pour(near, far).await, slow: None }
            }
        };
        let title = "MB a second on one stream, from guest to guest; goal on the same node: 1000";
        compare(title, (what, other), "", measure).await;
    }
}

async fn pour(mut near: Box<dyn Stream>, mut far: Box<dyn Stream>) -> f64 {
    let begin = Instant::now();
    let sending = tokio::spawn(async move {
        let block = vec![7; BLOCK];
        for _ in 0..(MIB << 20) / BLOCK {
            near.write_all(&block).await.expect("written");
        }
        near.flush().await.expect("flushed");
        near
    });
    let (mut buffer, mut got) = (vec![0; BLOCK], 0);
    while got < MIB << 20 {
        got += far.read(&mut buffer).await.expect("read");
    }
    sending.await.expect("sent");
    got as f64 / 1e6 / begin.elapsed().as_secs_f64()
}
