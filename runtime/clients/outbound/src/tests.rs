//! The pool and the stream, against scripted servers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use skep_runtime_base::Pipe;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::{AGE_MAX, Error, Lease, Pool, PoolKey, PoolLimits, Pooled, Stream};
use crate::testing::{connected, scripted};

/// A protocol whose server returns each byte.
struct Echo(Stream);

impl Pooled for Echo {
    fn stream(&mut self) -> &mut Stream {
        &mut self.0
    }

    fn start_reset(&mut self) -> bool {
        self.0.send_now(b"r")
    }

    async fn finish_reset(&mut self) -> Result<(), Error> {
        self.0.read(1).await.map(drop)
    }

    async fn ping(&mut self) -> Result<(), Error> {
        self.0.send(b"p").await?;
        self.0.read(1).await.map(drop)
    }

    async fn close(&mut self) {
        self.0.hang_up().await;
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Path {
    Open,
    Resets,
    Drops,
    /// The server takes 40 seconds for each byte.
    Slow,
}

/// A pool, with the path of each connection that it opened and the bytes that its server received.
struct Bench {
    pool: Arc<Pool>,
    limits: PoolLimits,
    login_time: Duration,
    connections: Arc<Mutex<Vec<(Path, String)>>>,
}

impl Bench {
    fn new(sockets: u32) -> Self {
        Self {
            pool: Pool::new(sockets),
            limits: 3.into(),
            login_time: Duration::ZERO,
            connections: Arc::default(),
        }
    }

    async fn lease(&self, address: &str) -> Result<Lease<Echo>, Error> {
        let (connections, login_time) = (self.connections.clone(), self.login_time);
        let open = async move {
            let (stream, server) = connected();
            let index = connections.lock().len();
            connections.lock().push((Path::Open, String::new()));
            tokio::spawn(serve(server, index, connections));
            sleep(login_time).await;
            Ok(Echo(stream))
        };
        self.pool.lease(PoolKey::new(&[address.as_bytes()]), self.limits, open).await
    }

    async fn fill(&self) {
        let leases = [self.lease("a").await, self.lease("a").await, self.lease("a").await];
        drop(leases);
        self.received().await;
    }

    async fn received(&self) -> Vec<String> {
        // The paused clock advances once the servers have nothing left to do.
        sleep(Duration::from_millis(1)).await;
        self.connections.lock().iter().map(|(_, received)| received.clone()).collect()
    }
}

async fn serve(mut server: Pipe, index: usize, connections: Arc<Mutex<Vec<(Path, String)>>>) {
    while let Ok(byte) = server.read_u8().await {
        let path = connections.lock()[index].0;
        match path {
            Path::Open => connections.lock()[index].1.push(byte.into()),
            Path::Resets => return server.reset(),
            Path::Drops => continue,
            Path::Slow => sleep(Duration::from_secs(40)).await,
        }
        let _ = server.write_u8(byte).await;
    }
    connections.lock()[index].1.push('.');
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_reset_when_returned_pinged_when_old_and_closed_when_unused() {
    let bench = Bench::new(100);
    drop(bench.lease("a").await);
    assert_eq!(bench.received().await, ["r"]);
    drop(bench.lease("a").await);
    drop(bench.lease("b").await);
    assert_eq!(bench.received().await, ["rr", "r"]);
    sleep(Duration::from_secs(40)).await;
    drop(bench.lease("a").await);
    sleep(Duration::from_secs(40)).await;
    assert_eq!(bench.received().await, ["rrpr", "r."]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_pool_costs_at_most_one_call() {
    for (path, idle_seconds, expected) in
        [(Path::Resets, 0, 1), (Path::Resets, 2, 0), (Path::Drops, 2, 0)]
    {
        let bench = Bench::new(100);
        bench.fill().await;
        bench.connections.lock().iter_mut().for_each(|connection| connection.0 = path);
        sleep(Duration::from_secs(idle_seconds)).await;
        let mut failed = 0;
        for _ in 0..5 {
            failed += usize::from(bench.lease("a").await.unwrap().ping().await.is_err());
        }
        assert_eq!((failed, bench.received().await.len()), (expected, 4));
    }
}

#[tokio::test(start_paused = true)]
async fn connections_in_use_and_idle_ones_are_limited() {
    let bench = Bench::new(8);
    let leases = [bench.lease("a").await, bench.lease("a").await, bench.lease("a").await];
    assert!(matches!(bench.lease("a").await, Err(Error::TooManyConnections(_))));
    drop(leases);
    assert_eq!(bench.received().await, ["r.", "r", "r"]);
}

#[tokio::test(start_paused = true)]
async fn a_connection_counts_until_its_server_has_closed_it() {
    let limits = PoolLimits { age_max: Some(Duration::ZERO), ..1.into() };
    let bench = Bench { limits, ..Bench::new(100) };
    let mut lease = bench.lease("a").await.unwrap();
    bench.connections.lock()[0].0 = Path::Slow;
    assert!(lease.ping().now_or_never().is_none());
    drop(lease);
    assert!(matches!(bench.lease("a").await, Err(Error::TooManyConnections(_))));
    let _next = bench.lease("a").await.unwrap();
    assert_eq!(bench.received().await, [".", ""]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_connecting_takes_a_returned_connection_and_leaves_its_own() {
    let bench = Bench { login_time: Duration::from_secs(9), ..Bench::new(100) };
    let first = bench.lease("a").await;
    let mut second = Box::pin(bench.lease("a"));
    assert!(second.as_mut().now_or_never().is_none());
    drop(first);
    let _second = tokio::time::timeout(Duration::from_secs(1), second).await.unwrap().unwrap();
    sleep(bench.login_time).await;
    assert_eq!(bench.received().await, ["rp", "r"]);
}

#[tokio::test(start_paused = true)]
async fn an_old_connection_is_closed_once_it_is_not_in_use() {
    let bench = Bench::new(100);
    let (held, returned) = (bench.lease("a").await, bench.lease("a").await);
    sleep(AGE_MAX - Duration::from_secs(1)).await;
    drop(returned);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(bench.received().await, ["", "r."]);
    drop(held);
    assert_eq!(bench.received().await, [".", "r."]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_also_ends_the_connections_that_were_in_use() {
    let bench = Bench::new(100);
    let held = bench.lease("a").await;
    bench.lease("a").await.unwrap().0.violation("gone");
    drop(bench.lease("a").await);
    drop(held);
    assert_eq!(bench.received().await, ["r.", ".", "r"]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_gives_its_slot_to_another_address_of_its_server() {
    let limits = PoolLimits { shared_by: Some(PoolKey::new(&[])), ..1.into() };
    let bench = Bench { limits, ..Bench::new(100) };
    drop(bench.lease("a").await);
    let _other = bench.lease("b").await.unwrap();
    assert_eq!(bench.received().await, ["r.", ""]);
}

#[tokio::test]
async fn a_message_beyond_the_tasks_memory_is_skipped() {
    let (large, too_large) = (700 << 10, 2 << 20);
    let mut stream = scripted([vec![1; large * 2], vec![2; too_large], vec![3; large]].concat());
    let held = stream.read(large).await.unwrap();
    assert!(matches!(stream.read(large).await, Err(Error::TooLarge(_))));
    drop(held);
    assert!(matches!(stream.read(too_large).await, Err(Error::TooLarge(_))));
    assert_eq!(stream.read(large).await.unwrap().bytes, vec![3; large]);
    assert!(matches!(stream.read(1).await, Err(Error::Connection(_))));
}

#[tokio::test]
async fn a_cancelled_read_loses_nothing_and_a_cancelled_write_ends_the_connection() {
    let (mut stream, mut server) = connected();
    server.write_all(b"ab").await.unwrap();
    assert!(stream.read(3).now_or_never().is_none());
    server.write_all(b"c").await.unwrap();
    assert_eq!(stream.read(3).await.unwrap().bytes, b"abc"[..]);
    assert!(!stream.send_now(&vec![0; 1 << 20]));
    assert!(stream.send(b"x").await.is_err());
}

#[tokio::test]
async fn plaintext_from_before_the_handshake_is_refused() {
    let mut stream = scripted("Sinjected");
    stream.read(1).await.unwrap();
    let error = stream.encrypt().await.err().unwrap();
    assert!(error.to_string().contains("unexpected data"), "{error}");
}
