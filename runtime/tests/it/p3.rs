//! Components of WASI 0.3: they have the same files, sockets and limits as those of 0.2.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes as Data;
use http::{Request, StatusCode};
use http_body_util::Full;
use skep_api::{Bytes, Limits};
use skep_runtime::{HOST_INTERFACES_0_3, Outcome, OutputStream, Sandbox, host_offers};

use crate::bench::{Bench, CLIENT, HERE, LIMIT, Stage};
use crate::conform::{Departure, compare, here, reference};
use crate::files::{memory, volume};
use crate::http::{get, send, stage, text};

/// Uses all of files and sockets.
const GUEST: &str = "rt-conform-3";

#[tokio::test]
async fn files_of_a_volume_are_as_on_the_reference() {
    let ours = tempfile::tempdir().unwrap();
    let stage = Stage { dirs: vec![volume("/data", ours.path())], ..Stage::default() };
    let args = ["files", "/data"];
    compare(&here(GUEST, &args, stage).await, &reference(GUEST, "files"), VOLUME);
}

#[tokio::test]
async fn files_in_memory_are_as_on_the_reference() {
    let stage = Stage { dirs: vec![memory("/data", Bytes::mib(16))], ..Stage::default() };
    let args = ["files", "/data"];
    compare(&here(GUEST, &args, stage).await, &reference(GUEST, "files"), MEMORY);
}

#[tokio::test]
async fn sockets_are_as_on_the_reference() {
    let seen = here(GUEST, &["sockets"], Stage::default()).await;
    compare(&seen, &reference(GUEST, "sockets"), SOCKETS);
}

const VOLUME: &[Departure] = &[];
const MEMORY: &[Departure] = &[];
const SOCKETS: &[Departure] = &[];

#[tokio::test]
async fn a_command_with_both_entries_runs_that_of_0_3() {
    let both = r#"(component
        (core module $m
            (func (export "succeed") (result i32) i32.const 0)
            (func (export "fail") (result i32) i32.const 1))
        (core instance $i (instantiate $m))
        (func $old (result (result)) (canon lift (core func $i "succeed")))
        (func $new async (result (result)) (canon lift (core func $i "fail")))
        (instance $old (export "run" (func $old)))
        (instance $new (export "run" (func $new)))
        (export "wasi:cli/run@0.2.0" (instance $old))
        (export "wasi:cli/run@0.3.0" (instance $new)))"#;
    let bench = Bench::new();
    let component = crate::components::prepare(&bench, both).await.unwrap();
    let sandbox = bench.start_code(&component, Stage::default().plan("x", &[]));
    assert_eq!(sandbox.wait().await, Outcome::Exited(1));
}

#[tokio::test]
async fn standard_output_comes_out_as_lines() {
    let text = here(GUEST, &["output"], Stage::default()).await;
    let lines: Vec<_> = text.lines().collect();
    assert_eq!((lines.len(), lines[0].len(), lines[64]), (65, 1023, "written: Ok(())"));
}

/// A handler with one request at a time, so each finds the previous instance idle.
async fn start(mut stage: Stage) -> (Bench, Arc<Sandbox>) {
    stage.grant.limits.requests = 1;
    let bench = Bench::new();
    let sandbox = bench.start("rt-http-3", stage.plan("rt-http-3", &[])).await;
    (bench, sandbox.into())
}

fn post(path: &str, body: Vec<u8>) -> Request<Full<Data>> {
    Request::post(path).header("host", "web").body(Full::from(body)).unwrap()
}

#[tokio::test]
async fn an_instance_serves_one_request_after_the_other_unless_the_service_wants_new_ones() {
    // With room for two instances, a request could get the second while the first is finishing.
    let bench = Bench::new();
    let code = bench.with_memory("rt-http-3", 100).await;
    let limits = skep_api::Limits { memory: skep_api::Bytes::mib(12), ..Default::default() };
    let plan = Stage::with_limits(limits).plan("web", &[]);
    let sandbox = Arc::new(bench.start_code(&code, plan));
    // Many, because only some arrive at the moment when the instance becomes idle.
    for count in 1..=300 {
        assert_eq!(get(&sandbox, "/served").await, (StatusCode::OK, count.to_string()));
    }
    let mut fresh = stage();
    fresh.grant.instance_reuse = Some(false);
    let (_bench, sandbox) = start(fresh).await;
    for _ in 0..2 {
        assert_eq!(get(&sandbox, "/served").await.1, "1");
    }
}

#[tokio::test]
async fn bodies_go_both_ways_and_the_client_is_named() {
    let (_bench, sandbox) = start(stage()).await;
    let block: Vec<u8> = (0..300_000_u32).map(|n| b'a' + (n % 26) as u8).collect();
    let answer = send(&sandbox, post("/echo", block.clone())).await.unwrap();
    assert!(text(answer).await.unwrap().into_bytes() == block);
    let (_, headers) = get(&sandbox, "/headers").await;
    assert!(headers.contains(&format!("x-forwarded-for: {}", CLIENT.ip())), "{headers}");
}

#[tokio::test]
async fn requests_go_out_through_the_tasks_network() {
    let server = stage();
    let network = server.network.clone();
    network.name("web", HERE);
    let (_bench, server) = start(server).await;
    network.handlers.lock().insert(80, server);
    let (_bench, client) = start(Stage { network, ..stage() }).await;
    assert_eq!(get(&client, "/get/web/served").await.1, "200: 1");
    assert!(get(&client, "/get/nobody/").await.1.starts_with("error: "));

    // The node vouches for the forwarding headers of one hop only.
    let (mut head, body) = post("/forward", Vec::new()).into_parts();
    skep_runtime::Forwarded::set(&mut head, ([192, 0, 2, 7], 1).into(), "http");
    let response = send(&client, Request::from_parts(head, body)).await.unwrap();
    let headers = text(response).await.unwrap();
    assert!(headers.contains("x-forwarded-for") && !headers.contains("192.0.2.7"), "{headers}");
}

#[tokio::test]
async fn failures_are_isolated_and_explained() {
    let stage = stage();
    let output = stage.output.clone();
    let (_bench, sandbox) = start(stage).await;
    for (path, reason) in [
        ("/error", "the handler returned an error: ErrorCode::InternalError"),
        ("/trap", "a request failed: task: trapped: wasm `unreachable`"),
        ("/streams", "streams or calls; 8192 are allowed"),
    ] {
        assert_eq!(get(&sandbox, path).await.0, StatusCode::INTERNAL_SERVER_ERROR, "{path}");
        output.wait_for(reason).await;
    }
    let cut = async { text(send(&sandbox, post("/cut", Vec::new())).await?).await };
    assert!(cut.await.is_err(), "it looks complete");
    assert_eq!(get(&sandbox, "/served").await.1, "1", "a new instance");
    assert_eq!(sandbox.requests().failed, 4);
    assert_eq!(sandbox.stop(LIMIT).await, Outcome::Stopped, "none of them goes on");
}

#[tokio::test]
async fn a_request_that_never_ends_is_aborted_when_the_grace_is_over() {
    let (_bench, sandbox) = start(stage()).await;
    let asked = sandbox.clone();
    let request = tokio::spawn(async move { get(&asked, "/spin").await });
    while sandbox.requests().served == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sandbox.stop(Duration::from_millis(10)).await, Outcome::Killed);
    // Its client gets an error, or an error response.
    let _ = request.await;
}

#[tokio::test]
async fn a_guest_learns_whether_its_client_got_the_whole_response() {
    for reuse in [true, false] {
        let mut stage = stage();
        stage.grant.instance_reuse = Some(reuse);
        let output = stage.output.clone();
        let (_bench, sandbox) = start(stage).await;
        assert_eq!(get(&sandbox, "/sent").await.1, "data");
        output.wait_for("transmitted: true").await;
        drop(send(&sandbox, post("/quiet", Vec::new())).await.unwrap());
        output.wait_for("transmitted: false").await;
    }
}

#[tokio::test]
async fn a_guest_goes_on_after_its_response() {
    let (_bench, sandbox) = start(stage()).await;
    assert_eq!(get(&sandbox, "/late").await.1, "early");
    assert_eq!(sandbox.stop(LIMIT).await, Outcome::Stopped);
    let late = sandbox.open_file("/tmp/late").await.unwrap();
    drop(late);
}

#[tokio::test]
async fn no_more_sockets_are_held_than_are_allowed() {
    let limits = Limits { sockets: 2, ..Limits::default() };
    let (outcome, text) = Bench::new().run(GUEST, &["sockets"], Stage::with_limits(limits)).await;
    assert!(matches!(outcome, Outcome::Trapped(_)), "{outcome:?}");
    assert!(text.contains("it listens: true"), "{text}");
}

#[tokio::test]
async fn a_connection_that_is_one_too_many_waits_for_its_socket() {
    let stage = Stage::with_limits(Limits { sockets: 2, ..Limits::default() });
    let (network, output) = (stage.network.clone(), stage.output.clone());
    let bench = Bench::new();
    let sandbox = bench.start(GUEST, stage.plan(GUEST, &["accept"])).await;
    output.wait_for("it listens").await;
    let _clients = [network.dial(80).unwrap(), network.dial(80).unwrap()];
    output.wait_for("another socket: Err(").await;
    output.wait_for("the second came: Some(true)").await;
    assert_eq!(sandbox.wait().await, Outcome::Exited(0));
}

#[tokio::test]
async fn every_interface_of_the_list_can_be_imported() {
    let bench = Bench::new();
    let versioned = |name: &str| format!("{name}@0.3.0");
    let import = |name: &&str| format!("(import \"{}\" (instance))\n", versioned(name));
    let imports: String = HOST_INTERFACES_0_3.iter().map(import).collect();
    assert!(HOST_INTERFACES_0_3.iter().all(|name| host_offers(&versioned(name))));
    let component =
        crate::components::prepare(&bench, &crate::components::command(&imports, "")).await;
    assert_eq!(component.unwrap().imports().len(), HOST_INTERFACES_0_3.len());
}

#[tokio::test]
async fn a_run_that_fails_is_exit_code_1() {
    let stage = Stage::default();
    let output = stage.output.clone();
    let (outcome, _) = Bench::new().run(GUEST, &["nonsense"], stage).await;
    assert_eq!((outcome, output.of(OutputStream::Stdout).len()), (Outcome::Exited(1), 0));
}
