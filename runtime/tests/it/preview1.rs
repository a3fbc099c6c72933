//! Modules of WASI preview 1 as tasks. `preview1_calls` tests their imports.

use std::sync::Arc;

use skep_api::{Bytes, Limits, WorkloadKind};
use skep_runtime::{FileData, Outcome, PlanFile, PrepareError};

use crate::bench::{Bench, LIMIT, Stage, digest, runtime};
use crate::components::prepare;

/// Copies `/run/secrets/key` to its output, as a C program does it: by `path_open` from the first
/// directory that it was given; then looks for a directory beside it, and ends with the code 3.
const COPY: &str = r#"(module
    (import "wasi_snapshot_preview1" "path_open"
        (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read"
        (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write"
        (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_prestat_get" (func $prestat (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (data (i32.const 100) "run/secrets/key")
    (data (i32.const 160) "../../etc/passwd")
    (func $must (param i32) (if (local.get 0) (then unreachable)))
    (func (export "_start")
        (call $must (call $open (i32.const 3) (i32.const 0) (i32.const 100) (i32.const 15)
            (i32.const 0) (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 0)))
        (i32.store (i32.const 8) (i32.const 200))
        (i32.store (i32.const 12) (i32.const 64))
        (call $must (call $read (i32.load (i32.const 0)) (i32.const 8) (i32.const 1) (i32.const 16)))
        (i32.store (i32.const 12) (i32.load (i32.const 16)))
        (call $must (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 20)))
        ;; There is nothing above the root, and no second directory.
        (if (i32.eqz (call $open (i32.const 3) (i32.const 0) (i32.const 160) (i32.const 16)
                (i32.const 0) (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 0)))
            (then unreachable))
        (if (i32.eqz (call $prestat (i32.const 4) (i32.const 24))) (then unreachable))
        (call $exit (i32.const 3))))"#;

#[tokio::test]
async fn a_module_runs_as_a_command_with_the_same_files() {
    let bench = Bench::new();
    let wasm = wat::parse_str(COPY).unwrap();
    let path = bench.cache.path().join("copy.wasm");
    std::fs::write(&path, &wasm).unwrap();
    let component = bench.runtime.prepare(digest(&wasm), &path).await.unwrap();
    assert_eq!(component.kind(), WorkloadKind::Command);
    assert_eq!(component.digest(), digest(&wasm), "it keeps the digest of what was loaded");
    let data = FileData::Public(Arc::new(b"from a config\n".to_vec()));
    let stage = Stage {
        files: vec![PlanFile { path: "/run/secrets/key".into(), mode: 0o400, data }],
        ..Stage::default()
    };
    let output = stage.output.clone();
    let sandbox = bench.start_code(&component, stage.plan("copy", &[]));
    let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap();
    assert_eq!(output.text(), "from a config\n");
    assert_eq!(outcome, Outcome::Exited(3));
}

#[tokio::test]
async fn a_library_module_becomes_the_component_that_its_world_describes() {
    let world = wat::parse_str(
        r#"(component
            (@custom "wit-component-encoding" "\04\00")
            (type $world (component (export "test:library/app" (component
                (export "wasi:cli/run@0.2.0" (instance (export "run" (func (result (result))))))))))
            (export "app" (type $world)))"#,
    );
    let world: Vec<_> = world.unwrap().iter().map(|byte| format!("\\{byte:02x}")).collect();
    let library = format!(
        r#"(module (@custom "component-type:app" "{}")
            (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1)
            (global $base (mut i32) (i32.const 0))
            (func (export "_initialize") (global.set $base (i32.const 200)))
            (func (export "wasi:cli/run@0.2.0#run") (result i32)
                (drop (call $args (i32.const 0) (i32.const 4)))
                (call $exit (i32.add (global.get $base) (i32.load (i32.const 0))))
                unreachable))"#,
        world.concat()
    );
    let bench = Bench::new();
    let component = prepare(&bench, &library).await.unwrap();
    let sandbox = bench.start_code(&component, Stage::default().plan("x", &["a"]));
    assert_eq!(sandbox.wait().await, Outcome::Exited(202));
}

/// A command with one page of memory, whose `_start` calls `$main`, which has this body.
fn command(body: &str) -> String {
    format!(
        r#"(module
            (import "wasi_snapshot_preview1" "clock_time_get" (func $clock (param i32 i64 i32) (result i32)))
            (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1)
            (func $main {body})
            (func $start (export "_start") call $main))"#
    )
}

async fn outcome(body: &str, stage: Stage) -> Outcome {
    let bench = Bench::new();
    let component = prepare(&bench, &command(body)).await.unwrap();
    let sandbox = bench.start_code(&component, stage.plan("x", &[]));
    tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap()
}

/// The allocators of Go and AssemblyScript rely on this.
#[tokio::test]
async fn all_of_a_modules_memory_is_its_own() {
    let body = "(drop (call $clock (i32.const 1) (i64.const 0) (i32.const 16)))
        (drop (memory.grow (i32.const 4)))
        (memory.fill (i32.const 0) (i32.const 7) (i32.const 327680))
        (drop (call $args (i32.const 0) (i32.const 4)))
        (call $exit (i32.add (memory.size) (i32.load (i32.const 0))))";
    assert_eq!(outcome(body, Stage::default()).await, Outcome::Exited(5 + 1));
}

#[tokio::test]
async fn a_module_ends_with_its_code_its_trap_or_its_memory_limit() {
    let limit = Bytes::mib(2);
    let outside = "a WASI call refers to 8 bytes at 0xfffc, but the exported memory has 65536";
    for (body, expected) in [
        ("", Outcome::Exited(0)),
        ("(call $exit (i32.const 200))", Outcome::Exited(200)),
        ("(call $exit (i32.const -1))", Outcome::Exited(255)),
        (
            "unreachable",
            Outcome::Trapped("wasm `unreachable` instruction executed, in main < start".into()),
        ),
        (
            "(drop (call $clock (i32.const 1) (i64.const 0) (i32.const 65532)))",
            Outcome::Trapped(format!("{outside}, in main < start")),
        ),
        ("(drop (memory.grow (i32.const 64))) unreachable", Outcome::OutOfMemory { limit }),
    ] {
        let stage = Stage::with_limits(Limits { memory: limit, ..Limits::default() });
        assert_eq!(outcome(body, stage).await, expected, "{body}");
    }
}

#[tokio::test]
async fn a_module_has_health_checks_and_is_stopped_through_its_input_or_killed() {
    // With an argument, it exits at once. Without, it reads its input to the end.
    let reads = "(drop (call $args (i32.const 0) (i32.const 4)))
        (if (i32.gt_u (i32.load (i32.const 0)) (i32.const 1)) (then (call $exit (i32.const 9))))
        (i64.store (i32.const 8) (i64.const 0x1_0000_0100))
        (call $exit (call $read (i32.const 0) (i32.const 8) (i32.const 1) (i32.const 16)))";
    let bench = Bench::new();
    let mut stage = Stage::default();
    stage.grant.open_stdin = true;
    let component = prepare(&bench, &command(reads)).await.unwrap();
    let sandbox = bench.start_code(&component, stage.plan("x", &[]));
    assert_eq!(sandbox.run_again(vec!["check".into()]).await.0, Outcome::Exited(9));
    assert_eq!(sandbox.stop(LIMIT).await, Outcome::Exited(0));

    let component = prepare(&bench, &command("(loop br 0)")).await.unwrap();
    let sandbox = bench.start_code(&component, Stage::default().plan("x", &[]));
    assert_eq!(sandbox.stop(std::time::Duration::from_millis(20)).await, Outcome::Killed);
}

#[tokio::test]
async fn a_modules_code_is_loaded_from_the_cache() {
    let bench = Bench::new();
    let module = command("(call $exit (i32.const 4))");
    let digest = prepare(&bench, &module).await.unwrap().digest();
    let restarted = runtime(bench.cache.path());
    let component = restarted.prepare(digest, "no-such-file".as_ref()).await.unwrap();
    let sandbox = restarted.start(&component, Stage::default().plan("x", &[])).unwrap();
    assert_eq!(sandbox.wait().await, Outcome::Exited(4));
}

#[tokio::test]
async fn a_module_with_a_wrong_signature_is_refused_by_name() {
    let bench = Bench::new();
    let import = r#"(import "wasi_snapshot_preview1" "fd_close" (func))"#;
    for (fields, name) in [
        (r#"(func (export "_start") (param i32))"#.to_owned(), "_start"),
        (r#"(memory (export "_start") 0)"#.to_owned(), "_start"),
        (format!(r#"{import} (func (export "_start"))"#), "fd_close"),
    ] {
        let error = prepare(&bench, &format!("(module {fields})")).await.err().unwrap();
        assert!(matches!(&error, PrepareError::Module(why) if why.contains(name)), "{error}");
    }
}
