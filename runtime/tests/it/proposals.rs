//! The WebAssembly proposals that wasmtime enables by default, within a task's memory limit.

use skep_api::{Bytes, Limits};
use skep_runtime::Outcome;

use crate::bench::{Bench, LIMIT, Stage};
use crate::components::prepare;

const MEMORY: Bytes = Bytes::mib(16);

/// Runs a command that has these items and this function body.
async fn run(items: &str, body: &str) -> Outcome {
    let wat = format!(
        r#"(component
            (core module $m {items} (func (export "run") (result i32) {body} (i32.const 0)))
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $exports (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    );
    let bench = Bench::new();
    let component = prepare(&bench, &wat).await.unwrap();
    let plan = Stage::with_limits(Limits { memory: MEMORY, ..Limits::default() }).plan("x", &[]);
    let sandbox = bench.start_code(&component, plan);
    tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap()
}

/// A function body that runs `step` 64 times.
fn repeat(step: &str) -> String {
    format!(
        "(local $n i32) (loop {step}
            (local.set $n (i32.add (local.get $n) (i32.const 1)))
            (br_if 0 (i32.lt_u (local.get $n) (i32.const 64))))"
    )
}

#[tokio::test]
async fn exceptions_references_and_atomics_run() {
    for (items, body) in [
        ("(tag $e)", "(block $caught (try_table (catch $e $caught) (throw $e)) unreachable)"),
        ("(table 1 externref)", "(drop (table.get (i32.const 0)))"),
        ("(memory 1)", "(drop (i32.atomic.rmw.add (i32.const 0) (i32.const 1)))"),
        ("(memory i64 1)", "(drop (i64.load (i64.const 0)))"),
    ] {
        assert_eq!(run(items, body).await, Outcome::Exited(0), "{body}");
    }
    let uncaught = run("(tag $e)", "(throw $e)").await;
    assert!(matches!(&uncaught, Outcome::Trapped(why) if why.contains("exception")), "{uncaught}");
}

#[tokio::test]
async fn garbage_is_collected_and_live_objects_count() {
    let items = "(type $bytes (array i64)) (table 64 anyref)";
    let mebibyte = "(array.new_default $bytes (i32.const 131072))";
    assert_eq!(run(items, &repeat(&format!("(drop {mebibyte})"))).await, Outcome::Exited(0));
    let keep = repeat(&format!("(table.set (local.get $n) {mebibyte})"));
    assert_eq!(run(items, &keep).await, Outcome::OutOfMemory { limit: MEMORY });
}

#[tokio::test]
async fn a_failed_growth_does_not_refund_an_earlier_one() {
    let grow = "(if (i32.lt_s (memory.grow 0 (i32.const 16)) (i32.const 0)) (then unreachable))";
    for (item, failing) in [
        ("(table i64 1 funcref)", "(table.grow (ref.null func) (i64.const -1))"),
        ("(table i64 0 funcref)", "(table.grow (ref.null func) (i64.const 0x1000000000000000))"),
        ("(table 1 1 funcref)", "(table.grow (ref.null func) (i32.const 1))"),
        ("(memory 1 1)", "(memory.grow 1 (i32.const 1))"),
        ("(memory 1)", "(memory.grow 1 (i32.const -1))"),
        ("(memory i64 1)", "(memory.grow 1 (i64.const -1))"),
    ] {
        let body = repeat(&format!("{grow} (drop {failing})"));
        let outcome = run(&format!("(memory 1) {item}"), &body).await;
        assert_eq!(outcome, Outcome::OutOfMemory { limit: MEMORY }, "{failing}");
    }
}

#[tokio::test]
async fn a_shared_memory_is_refused_because_its_growth_cannot_be_limited() {
    let outcome = run("(memory 1 65536 shared)", "").await;
    assert!(outcome.to_string().contains("shared memory"), "{outcome}");
}

#[tokio::test]
async fn instances_of_one_module_cannot_multiply_its_globals_without_bound() {
    let globals = "(global (mut i32) (i32.const 0))".repeat(2000);
    let instances = "(core instance (instantiate $m))".repeat(500);
    let wat = format!("(component (core module $m {globals}) {instances})");
    let error = prepare(&Bench::new(), &wat).await.err().unwrap();
    assert!(error.to_string().ends_with("the limit is 8388608"), "{error}");
}
