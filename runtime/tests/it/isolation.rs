//! A busy task, a panic or an early body affects nothing but itself.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Request, StatusCode};
use skep_api::{Bytes, Limits};
use skep_runtime::{
    Answered, HttpBody, Outcome, Output, OutputStream, Plan, Sandbox, Tracer, Visit,
};

use crate::bench::{Bench, CLIENT, LIMIT, Lines, Stage};
use crate::http::get;

async fn start(bench: &Bench, limits: Limits) -> (Arc<Sandbox>, Arc<Lines>) {
    let stage = Stage::with_limits(limits);
    let output = stage.output.clone();
    (bench.start("greedy", stage.plan("greedy", &[])).await.into(), output)
}

async fn status(visit: Visit, path: &str) -> Option<StatusCode> {
    let request = Request::get(path).header("host", "a").body(HttpBody::default()).unwrap();
    Some(tokio::time::timeout(LIMIT, visit.answer(request, CLIENT)).await.ok()?.ok()?.status())
}

/// Sends requests that never end, and waits until all of them run or wait.
async fn occupy(sandbox: &Sandbox, output: &Lines, count: u64) {
    let arrived = || sandbox.requests().served + sandbox.requests().waiting;
    let all = arrived() + count;
    for _ in 0..count {
        tokio::spawn(status(sandbox.enter().unwrap(), "/requests"));
    }
    while arrived() < all {
        tokio::task::yield_now().await;
    }
    output.wait_for("took /requests").await;
}

#[tokio::test]
async fn a_health_check_passes_traffic_that_holds_all_slots_or_memory() {
    let bench = Bench::new();
    let default = Limits::default();
    for limits in [Limits { requests: 2, ..default }, Limits { memory: Bytes::mib(8), ..default }] {
        let (sandbox, output) = start(&bench, limits).await;
        let check = || status(sandbox.enter().unwrap().for_health_check(), "/ping");
        assert_eq!(check().await, Some(StatusCode::OK));
        occupy(&sandbox, &output, 20).await;
        for _ in 0..10 {
            assert_eq!(check().await, Some(StatusCode::OK), "{limits:?}");
        }
    }
}

#[tokio::test]
async fn one_task_cannot_take_all_request_slots() {
    let bench = Bench::new();
    let limits = Limits { requests: 5000, memory: Bytes::mib(4096), ..Limits::default() };
    let (greedy, output) = start(&bench, limits).await;
    occupy(&greedy, &output, 1000).await;
    let (neighbour, _) = start(&bench, Limits::default()).await;
    assert_eq!(get(&neighbour, "/ping").await.0, StatusCode::OK);
    assert!(greedy.requests().served <= 500);
    assert_eq!(greedy.stop(Duration::ZERO).await, Outcome::Killed);
}

#[tokio::test]
async fn resident_slots_are_cleared_and_overflow_into_the_main_pool() {
    let bench = Bench::new();
    let plan = crate::http::stage().plan("rt-http", &[]);
    let counter = Arc::new(bench.start_with_large_memory("rt-http", plan).await);
    for _ in 0..3 {
        assert_eq!(get(&counter, "/served").await.1, "1");
    }
    let stage = Stage::with_limits(Limits { memory: Bytes::mib(512), ..Limits::default() });
    let output = stage.output.clone();
    let greedy = bench.start_with_large_memory("greedy", stage.plan("greedy", &[])).await;
    occupy(&greedy, &output, 40).await;
    assert_eq!(get(&counter, "/served").await.1, "1");
    assert_eq!(greedy.requests().failed, 0);
}

#[tokio::test]
async fn a_body_written_before_its_response_is_buffered_within_the_memory_limit() {
    let limits = Limits { memory: Bytes::mib(8), ..Limits::default() };
    let (sandbox, output) = start(&Bench::new(), limits).await;
    for kib in [5, 2000] {
        assert_eq!(get(&sandbox, &format!("/early/{kib}")).await.1.len(), kib << 10);
    }
    assert_eq!(get(&sandbox, "/early/20000").await.0, StatusCode::INTERNAL_SERVER_ERROR);
    output.wait_for("out of memory (limit 8 MiB): set the response before").await;
}

/// Host code with a bug: it panics on standard output, and on requests for `/tracer`.
struct Faulty(Arc<Lines>);

impl Output for Faulty {
    fn line(&self, stream: OutputStream, text: &[u8]) {
        assert!(stream == OutputStream::Stderr || std::thread::panicking(), "on purpose");
        self.0.line(stream, text);
    }
}

impl Tracer for Faulty {
    fn begun(&self, _: &Method, path: &str, _: &mut HeaderMap) -> Option<Answered> {
        assert_ne!(path, "/tracer", "on purpose");
        None
    }
}

#[tokio::test]
async fn a_panic_in_the_host_ends_only_its_request_or_task() {
    let (bench, faulty) = (Bench::new(), Arc::new(Faulty(Arc::default())));
    let plan = || Plan {
        output: faulty.clone(),
        tracer: Some(faulty.clone()),
        ..Stage::default().plan("x", &[])
    };
    let service = Arc::new(bench.start("greedy", plan()).await);
    for path in ["/requests", "/tracer"] {
        assert_eq!(get(&service, path).await.0, StatusCode::INTERNAL_SERVER_ERROR);
        faulty.0.wait_for("a request failed: the host panicked").await;
    }
    let outcome = bench.start("spin", plan()).await.wait().await;
    assert_eq!(outcome.to_string(), "task: the host panicked; see the node's log");
    assert_eq!(get(&service, "/ping").await.0, StatusCode::OK);
    assert_eq!(service.stop(LIMIT).await, Outcome::Stopped);
    assert_eq!((service.requests().failed, service.memory()), (2, Bytes(0)));
}
