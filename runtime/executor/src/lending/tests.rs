//! Tests on which threads jobs begin. No test waits for a fixed time.

use std::future::pending;
use std::sync::mpsc;

use skep_api::NanoCpus;

use super::*;
use crate::{Account, Executor, Share, Ticker};

/// A timeout that is long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const LENT: &str = "skep-http";

struct Node {
    executor: Arc<Executor>,
    threads: ConnectionThreads,
}

impl Node {
    fn new() -> Self {
        let executor = Arc::new(Executor::new(1, Ticker::default()).unwrap());
        Self { executor, threads: ConnectionThreads::new(1).unwrap() }
    }

    fn account(&self) -> Arc<Account> {
        self.executor.account(Share::new(NanoCpus(0), NanoCpus(0)))
    }

    /// Starts a job from a connection. Returns the thread of its first poll, as soon as that begins.
    /// The job does `work` only on a lent thread.
    fn start(
        &self,
        account: &Arc<Account>,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> String {
        let (executor, account, (sender, name)) =
            (self.executor.clone(), account.clone(), mpsc::channel());
        let job = async move {
            sender.send(thread_name()).unwrap();
            if thread_name() == LENT {
                work.await;
            }
        };
        self.threads.handle().spawn(async move { executor.start(&account, Box::pin(job)) });
        name.recv_timeout(LIMIT).unwrap()
    }

    /// Repeats that until a thread is lent.
    fn lend<F: Future<Output = ()> + Send + 'static>(
        &self,
        account: &Arc<Account>,
        work: impl Fn() -> F,
    ) {
        let began = Instant::now();
        while self.start(account, work()) != LENT {
            assert!(began.elapsed() < LIMIT, "no thread was lent");
        }
    }
}

fn thread_name() -> String {
    std::thread::current().name().unwrap().to_owned()
}

#[test]
fn a_job_begins_on_its_connections_thread_and_continues_on_a_guests() {
    let (node, (sender, later)) = (Node::new(), mpsc::channel());
    let account = node.account();
    node.lend(&account, || {
        let sender = sender.clone();
        async move {
            tokio::task::yield_now().await;
            sender.send(thread_name()).unwrap();
            pending().await
        }
    });
    assert_eq!(later.recv_timeout(LIMIT).unwrap(), "skep-guest-0");
    assert!(account.cpu_time() > Duration::ZERO);
}

#[test]
fn other_connections_are_served_while_a_guest_keeps_a_lent_thread() {
    let (node, gate) = (Node::new(), Arc::new(parking_lot::Mutex::new(())));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (sender, accepted)) = (listener.local_addr().unwrap(), mpsc::channel());
    listener.set_nonblocking(true).unwrap();
    node.threads.handle().spawn(async move {
        sender.send(tokio::net::TcpListener::from_std(listener).unwrap().accept().await.is_ok())
    });
    let _closed = gate.lock();
    node.lend(&node.account(), || {
        let gate = gate.clone();
        async move { drop(gate.lock()) }
    });
    let _client = std::net::TcpStream::connect(address).unwrap();
    assert_eq!(accepted.recv_timeout(LIMIT), Ok(true));
    assert_eq!(
        node.start(&node.account(), async {}),
        "skep-guest-0",
        "the spare thread is not lent"
    );
}

#[test]
fn a_task_gets_no_lent_thread_after_a_long_poll() {
    let node = Node::new();
    let account = node.account();
    node.lend(&account, || async {
        let began = thread_cpu_time();
        while thread_cpu_time() - began < 300 * SHORT_POLL_MAX {}
    });
    while account.cpu_time() < Duration::from_nanos(300 * SHORT_POLL_MAX) {
        std::thread::yield_now();
    }
    node.lend(&node.account(), || async {});
    assert_eq!(node.start(&account, async {}), "skep-guest-0");
}

#[test]
fn only_computing_or_blocking_makes_a_poll_long() {
    const MS: Nanos = 1_000_000;
    for (cpu, lent_for, pause) in [
        (MS, MS, None),
        (MS / 10, 19 * MS, None),
        (2 * MS, 0, Some(200 * MS)),
        (0, 20 * MS, Some(2000 * MS)),
    ] {
        assert_eq!(pause_after(cpu, lent_for), pause, "{cpu} {lent_for}");
    }
}
