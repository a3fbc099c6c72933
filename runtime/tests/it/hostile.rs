//! Guests that take more than their share, and the effect on others.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Bytes, Limits, NanoCpus};
use skep_runtime::{INSTANCE_COST, LOG_BURST_MAX, Outcome, PrepareError, RuntimeConfig, Sandbox};

use crate::bench::{Bench, LIMIT, Stage, digest};
use crate::http::{get, stage as http_stage};

const MIB: u64 = 1 << 20;

fn limits(memory: Bytes) -> Limits {
    Limits { memory, ..Limits::default() }
}

/// Starts it and waits for that text.
async fn start(bench: &Bench, guest: &str, act: &str, stage: Stage, text: &str) -> Sandbox {
    let output = stage.output.clone();
    let sandbox = bench.start(guest, stage.plan(guest, &[act])).await;
    output.wait_for(text).await;
    sandbox
}

/// An HTTP service beside the guest, which must keep responding.
async fn neighbour(bench: &Bench) -> Arc<Sandbox> {
    Arc::new(bench.start("rt-http", http_stage().plan("rt-http", &[])).await)
}

async fn answers(neighbour: &Arc<Sandbox>) {
    for _ in 0..20 {
        assert_eq!(get(neighbour, "/count").await.0, http::StatusCode::OK);
    }
}

#[tokio::test]
async fn beside_busy_loops_a_service_responds() {
    let bench = Bench::new();
    let service = neighbour(&bench).await;
    let mut loops = Vec::new();
    for _ in 0..4 {
        loops.push(start(&bench, "spin", "", Stage::default(), "spins").await);
    }
    answers(&service).await;
    // The loops get what it leaves.
    assert!(loops.iter().all(|sandbox| sandbox.cpu_time() > Duration::ZERO));
}

#[tokio::test]
async fn beside_guests_that_only_wake_themselves_a_service_responds_and_a_loop_gets_on() {
    let bench = Bench::new();
    let service = neighbour(&bench).await;
    let spin = start(&bench, "spin", "", Stage::default(), "spins").await;
    let mut wakers = Vec::new();
    for _ in 0..4 {
        wakers.push(bench.start("hostile", Stage::default().plan("hostile", &["wakes"])).await);
    }
    answers(&service).await;
    let before = spin.cpu_time();
    let gets_on = async {
        while spin.cpu_time() < before + Duration::from_millis(50) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LIMIT, gets_on).await.expect("the loop gets on");
}

/// The accounting tests cover exact shares; this checks that it is given real time.
#[tokio::test]
async fn a_quota_is_kept_by_a_loop() {
    let bench = Bench::new();
    let stage = Stage::with_limits(Limits { cpus: NanoCpus(100_000_000), ..Limits::default() });
    let spin = start(&bench, "spin", "", stage, "spins").await;
    let begin = std::time::Instant::now();
    let (used, periods) = (spin.cpu_time(), 5);
    let enough = used + Duration::from_millis(10 * periods);
    while spin.cpu_time() < enough {
        tokio::task::yield_now().await;
    }
    // Never faster than its quota, give or take a period and a turn; slower on a busy machine.
    let least = Duration::from_millis(100 * (periods - 2));
    assert!(begin.elapsed() >= least, "{:?}", begin.elapsed());
}

#[tokio::test]
async fn a_guest_that_grows_to_its_limit_and_holds_takes_no_more() {
    let bench = Bench::new();
    let limit = Bytes::mib(32);
    let stage = Stage::with_limits(limits(limit));
    let holder = start(&bench, "hostile", "hold", stage, "holds").await;
    assert!(holder.memory().0 > limit.0 / 2 && holder.memory() <= limit, "{}", holder.memory());
    answers(&neighbour(&bench).await).await;
    drop(holder);
}

#[tokio::test]
async fn all_tasks_together_have_what_the_node_has_for_them() {
    let cache = tempfile::tempdir().unwrap();
    let all = Bytes::mib(40);
    let config = RuntimeConfig { guest_memory: all, ..RuntimeConfig::new(cache.path().to_owned()) };
    let bench = Bench { runtime: skep_runtime::Runtime::new(config), cache };
    let stage = || Stage::with_limits(limits(Bytes::mib(32)));
    let mut reserving = stage();
    reserving.grant.reserved_memory_bytes = 32 * MIB;
    let (hostile, output) = (bench.component("hostile").await, reserving.output.clone());
    let plan = reserving.plan("hostile", &["hold"]);
    let holder = bench.start_code(&hostile, plan);
    output.wait_for("holds").await;
    // The second gets what the reservation leaves, though its own limit allows more.
    let (outcome, text) = bench.run("rt-acts", &["try-grow", "20", "grow", "20"], stage()).await;
    assert!(text.starts_with("try-grow 20: refused"), "{text}");
    assert_eq!(outcome, Outcome::OutOfGuestMemory { limit: all });
    drop(holder.stop(Duration::ZERO).await);
    // Without a reservation, the larger task is evicted.
    let holder = start(&bench, "hostile", "hold", stage(), "holds").await;
    let (outcome, _) = bench.run("rt-acts", &["grow", "20"], stage()).await;
    assert_eq!(outcome, Outcome::Exited(0));
    assert_eq!(holder.wait().await, Outcome::OutOfGuestMemory { limit: all });
}

/// A command with three memories and a table, which it grows in turn, by `step` pages or elements,
/// and that does not cope with a refusal.
fn grows_everything(step: u32) -> String {
    format!(
        r#"(component
            (core module $m
                (memory 1) (memory 1) (memory 1)
                (table 1 funcref)
                (func $run (export "run") (result i32)
                    (block $refused (loop $again
                        (br_if $refused (i32.eq (i32.const -1) (memory.grow 0 (i32.const {step}))))
                        (br_if $refused (i32.eq (i32.const -1) (memory.grow 1 (i32.const {step}))))
                        (br_if $refused (i32.eq (i32.const -1) (memory.grow 2 (i32.const {step}))))
                        (br_if $refused (i32.eq (i32.const -1)
                            (table.grow (ref.null func) (i32.const {step}))))
                        (br $again)))
                    unreachable))
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $exports (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    )
}

#[tokio::test]
async fn a_guest_that_grows_several_memories_and_tables_in_steps_meets_one_limit() {
    let bench = Bench::new();
    for step in [1, 7, 100] {
        let wat = grows_everything(step);
        let component = crate::components::prepare(&bench, &wat).await.unwrap();
        let limit = Bytes::mib(16);
        let plan = Stage::with_limits(limits(limit)).plan("x", &[]);
        let sandbox = bench.start_code(&component, plan);
        let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap();
        assert_eq!(outcome, Outcome::OutOfMemory { limit }, "steps of {step}");
        // All of it was released.
        assert_eq!(sandbox.memory(), Bytes(0));
    }
}

#[tokio::test]
async fn requests_wait_for_each_others_memory_instead_of_failing() {
    let bench = Bench::new();
    let mut stage = http_stage();
    // Enough for two or three instances at once.
    stage.grant.limits = limits(Bytes(2 * (1_200 * 1024 + INSTANCE_COST.0) + MIB));
    let service = Arc::new(bench.start("rt-http", stage.plan("rt-http", &[])).await);
    let asking = (0..32).map(|_| {
        let service = service.clone();
        tokio::spawn(async move { get(&service, "/count").await.0 })
    });
    for asking in asking.collect::<Vec<_>>() {
        assert_eq!(asking.await.unwrap(), http::StatusCode::OK);
    }
    assert_eq!(service.requests().failed, 0);
}

#[tokio::test]
async fn no_more_requests_run_at_once_than_are_stated() {
    let bench = Bench::new();
    let mut stage = http_stage();
    stage.grant.limits.requests = 2;
    let service = Arc::new(bench.start("rt-http", stage.plan("rt-http", &[])).await);
    let busy: Vec<_> = (0..5)
        .map(|_| {
            let service = service.clone();
            tokio::spawn(async move { get(&service, "/spin").await.0 })
        })
        .collect();
    while service.cpu_time() < Duration::from_millis(100) {
        tokio::task::yield_now().await;
    }
    assert_eq!(service.requests().served, 2);
    busy.iter().for_each(tokio::task::JoinHandle::abort);
}

#[tokio::test]
async fn a_guest_that_writes_without_end_is_made_to_wait() {
    let bench = Bench::new();
    let stage = Stage::default();
    let output = stage.output.clone();
    let chatter = start(&bench, "hostile", "chatter", stage, "chatters").await;
    answers(&neighbour(&bench).await).await;
    // The burst is delivered; the accounting tests cover the rate.
    let burst = async {
        while (output.text().len() as u64) < LOG_BURST_MAX {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LIMIT, burst).await.expect("it writes");
    assert_eq!(chatter.stop(Duration::ZERO).await, Outcome::Killed);
}

#[tokio::test]
async fn a_guest_that_waits_for_too_many_things_is_refused() {
    let bench = Bench::new();
    let (outcome, text) = bench.run("hostile", &["pollables"], Stage::default()).await;
    // There are 8,192 handles: the next one is a trap, and the end of this guest alone.
    assert_eq!(outcome.exit_code(), 134, "{outcome:?}: {text}");
    answers(&neighbour(&bench).await).await;
}

#[tokio::test]
async fn random_bytes_are_not_a_component() {
    let bench = Bench::new();
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    });
    for len in [0, 1, 8, 100, 100_000] {
        // Inputs with a component's header are the harder case.
        for head in [&b""[..], b"\0asm\x0d\0\x01\0"] {
            let bytes: Vec<u8> = head.iter().copied().chain(random.by_ref().take(len)).collect();
            let path = bench.cache.path().join("random.wasm");
            std::fs::write(&path, &bytes).unwrap();
            let error = bench.runtime.prepare(digest(&bytes), &path).await.err();
            let is_refused =
                matches!(error, Some(PrepareError::Compile(_) | PrepareError::NotRunnable));
            assert!(is_refused, "{len} bytes: {error:?}");
        }
    }
    answers(&neighbour(&bench).await).await;
}
