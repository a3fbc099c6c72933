//! Modules of WASI preview1: programs that are no components.

use std::sync::Arc;

use skep_api::WorkloadKind;
use skep_runtime::{FileData, Outcome, PlanFile};

use crate::bench::{Bench, LIMIT, Stage, digest};

/// Copies `/run/secrets/key` to its output, as a C program does it: by `path_open` from the first
/// folder that it was given; then looks for a folder beside it, and ends with the code 3.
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
        ;; There is nothing above the root, and no second folder.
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
    let sandbox = bench.runtime.start(&component, stage.plan("copy", &[])).unwrap();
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
    let component = crate::components::prepare(&bench, &library).await.unwrap();
    let sandbox = bench.runtime.start(&component, Stage::default().plan("x", &["a"])).unwrap();
    assert_eq!(sandbox.wait().await, Outcome::Exited(202));
}
