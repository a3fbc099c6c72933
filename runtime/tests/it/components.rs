//! Components that are refused, and some that can't be made by a toolchain.

use std::time::Duration;

use http::Request;
use http_body_util::{BodyExt, Empty};
use skep_api::WorkloadKind;
use skep_runtime::{HOST_INTERFACES, Outcome, PrepareError, host_offers};

use crate::bench::{Bench, CLIENT, LIMIT, Stage, digest};

/// Prepares a component written as text.
pub(crate) async fn prepare(
    bench: &Bench,
    wat: &str,
) -> Result<skep_runtime::Component, PrepareError> {
    let bytes = wat::parse_str(wat).unwrap();
    let path = bench.cache.path().join("hand.wasm");
    std::fs::write(&path, &bytes).unwrap();
    bench.runtime.prepare(digest(&bytes), &path).await
}

#[tokio::test]
async fn unsupported_components_are_refused_by_name() {
    let bench = Bench::new();
    let refused = async |wat| prepare(&bench, wat).await.err().unwrap();
    let error = refused("(module)").await;
    assert!(matches!(&error, PrepareError::Module(why) if why.contains("_start")), "{error}");
    let error = refused(r#"(module (import "env" "f" (func)) (func (export "_start")))"#).await;
    assert!(error.to_string().ends_with("it imports `f` of `env`"), "{error}");
    let error = refused(
        r#"(module (import "wasi_snapshot_preview1" "sock_open" (func)) (func (export "_start")))"#,
    )
    .await;
    assert!(error.to_string().contains("sock_open"), "{error}");
    let error = refused("(component)").await;
    assert!(matches!(error, PrepareError::NotRunnable), "{error}");
    let error = refused(
        r#"(component
            (import "wasi:cli/stdin@0.2.0" (instance (export "get-stdin" (func))))
            (instance $run) (export "wasi:cli/run@0.2.0" (instance $run)))"#,
    )
    .await;
    assert!(matches!(error, PrepareError::Link(_)), "{error}");
    let path = bench.cache.path().join("text.wasm");
    std::fs::write(&path, "hello").unwrap();
    let error = bench.runtime.prepare(digest(b"hello"), &path).await.err().unwrap();
    assert!(matches!(error, PrepareError::Compile(_)), "{error}");
}

#[tokio::test]
async fn every_interface_of_the_list_can_be_imported() {
    let bench = Bench::new();
    let imports: String = HOST_INTERFACES
        .iter()
        .map(|name| format!("(import \"{}\" (instance))\n", versioned(name)))
        .collect();
    assert!(HOST_INTERFACES.iter().all(|name| host_offers(&versioned(name))));
    let component = prepare(&bench, &command(&imports, "")).await.unwrap();
    assert_eq!(component.imports().len(), HOST_INTERFACES.len());
    assert_eq!(component.kind(), WorkloadKind::Command);
}

fn versioned(interface: &str) -> String {
    let version = if interface.starts_with("skep:") { "0.1.0" } else { "0.2.6" };
    format!("{interface}@{version}")
}

/// A command whose `run` is the function `$run`, of which `body` is a part.
pub(crate) fn command(imports: &str, body: &str) -> String {
    format!(
        r#"(component {imports}
            (core module $m
                (func $inner {body})
                (func $run (export "run") (result i32) call $inner i32.const 0))
            (core instance $i (instantiate $m))
            (func $run (result (result)) (canon lift (core func $i "run")))
            (instance $exports (export "run" (func $run)))
            (export "wasi:cli/run@0.2.0" (instance $exports)))"#
    )
}

#[tokio::test]
async fn the_reason_of_a_trap_names_the_functions() {
    let bench = Bench::new();
    for (body, reason) in [
        ("unreachable", "wasm `unreachable` instruction executed, in inner < run"),
        (
            "(drop (i32.div_u (i32.const 1) (i32.const 0)))",
            "integer divide by zero, in inner < run",
        ),
    ] {
        let component = prepare(&bench, &command("", body)).await.unwrap();
        let sandbox = bench.start_code(&component, Stage::default().plan("x", &[]));
        let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap();
        assert_eq!(outcome, Outcome::Trapped(reason.into()));
    }
}

/// An http component that starts with `start` whenever it is instantiated.
fn handler(start: &str) -> String {
    format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $out))
            (core module $m
                (func $begin {start})
                (start $begin)
                (func (export "handle") (param i32 i32)))
            (core instance $i (instantiate $m))
            (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                (canon lift (core func $i "handle")))
            (component $shim
                (import "request" (type $r (sub resource)))
                (import "out" (type $o (sub resource)))
                (import "handle" (func $h
                    (param "request" (own $r)) (param "response-out" (own $o))))
                (export "handle" (func $h)))
            (instance $exports (instantiate $shim
                (with "request" (type $request)) (with "out" (type $out))
                (with "handle" (func $handle))))
            (export "wasi:http/incoming-handler@0.2.0" (instance $exports)))"#
    )
}

#[tokio::test]
async fn a_handler_that_can_not_be_created_fails_its_task() {
    let bench = Bench::new();
    let component = prepare(&bench, &handler("unreachable")).await.unwrap();
    assert_eq!(component.kind(), WorkloadKind::Http);
    let sandbox = bench.start_code(&component, Stage::default().plan("x", &[]));
    let outcome = tokio::time::timeout(LIMIT, sandbox.wait()).await.unwrap();
    assert_eq!(
        outcome,
        Outcome::Trapped("wasm `unreachable` instruction executed, in begin".into())
    );
}

#[tokio::test]
async fn a_request_does_not_hold_up_the_end_of_a_handler_that_is_never_ready() {
    let bench = Bench::new();
    let component = prepare(&bench, &handler("(loop br 0)")).await.unwrap();
    let sandbox = bench.start_code(&component, Stage::default().plan("x", &[]));
    let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
    let request = Request::get("http://web/").body(body).unwrap();
    let asked = tokio::spawn(sandbox.enter().unwrap().answer(request, CLIENT));
    while sandbox.requests().waiting == 0 {
        tokio::task::yield_now().await;
    }
    let stopped = tokio::time::timeout(LIMIT, sandbox.stop(Duration::ZERO)).await;
    assert_eq!(stopped.expect("the end waits for nobody"), Outcome::Killed);
    assert!(asked.await.unwrap().is_err(), "the request comes back, for another task");
}
