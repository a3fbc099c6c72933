//! Instances that serve several requests.

use std::sync::Arc;

use http::StatusCode;
use skep_api::{App, AppComponent, AppRoute, Bytes, Limits, RouteHandler};
use skep_runtime::{AppPart, Outcome, Sandbox};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::bench::{Bench, LIMIT};
use crate::http::{connect, get, stage};

/// A handler with this concurrency. With 1, each request finds the previous instance idle, although
/// a response can arrive before its guest finishes.
async fn start(instance_reuse: bool, requests: u32) -> (Bench, Arc<Sandbox>) {
    let mut stage = stage();
    stage.grant.instance_reuse = Some(instance_reuse);
    stage.grant.limits = Limits { memory: Bytes::mib(24), requests, ..Limits::default() };
    let bench = Bench::new();
    let sandbox = bench.start("rt-http", stage.plan("rt-http", &[])).await;
    (bench, sandbox.into())
}

/// How many requests its instance has had, this one included.
async fn served(sandbox: &Arc<Sandbox>) -> String {
    get(sandbox, "/served").await.1
}

#[tokio::test]
async fn an_instance_serves_on_only_if_that_was_asked_for() {
    let (_bench, sandbox) = start(false, 1).await;
    assert_eq!([served(&sandbox).await, served(&sandbox).await], ["1", "1"]);

    let (_bench, sandbox) = start(true, 1).await;
    assert_eq!([served(&sandbox).await, served(&sandbox).await], ["1", "2"]);
    assert!(sandbox.memory() > Bytes(0), "what it keeps counts");
    assert_eq!(sandbox.stop(LIMIT).await, Outcome::Stopped);
    assert_eq!(sandbox.memory(), Bytes(0), "nothing outlives the task");
}

#[tokio::test]
async fn an_instance_that_failed_or_kept_something_of_a_request_gets_no_other() {
    let (bench, sandbox) = start(true, 1).await;
    for (path, status, text) in [
        ("/trap", StatusCode::INTERNAL_SERVER_ERROR, "the component failed\n"),
        ("/greedy", StatusCode::OK, "2"),
        ("/keep", StatusCode::OK, "2"),
    ] {
        assert_eq!(served(&sandbox).await, "1", "before {path}");
        assert_eq!(get(&sandbox, path).await, (status, text.to_owned()));
    }
    assert_eq!(served(&sandbox).await, "1");
    an_idle_instance_makes_way_for_one_that_grows(&bench).await;
}

async fn an_idle_instance_makes_way_for_one_that_grows(bench: &Bench) {
    let code = bench.component("rt-http").await;
    let mut app = App::default();
    for (index, id) in ["served", "greedy"].into_iter().enumerate() {
        let handler = RouteHandler::Component(index);
        app.components.push(AppComponent::new(id, code.digest()));
        app.routes.push(AppRoute { pattern: format!("/{id}"), handler });
    }
    let mut stage = stage();
    stage.grant.instance_reuse = Some(true);
    stage.grant.limits = Limits { memory: Bytes::mib(24), requests: 1, ..Limits::default() };
    let parts = Vec::from([(); 2].map(|()| AppPart::new(code.clone(), None)));
    let plan = stage.plan("app", &[]);
    let app = bench.runtime.start_app(&app, parts, plan);
    let app = Arc::new(app.unwrap());
    assert_eq!([served(&app).await, served(&app).await], ["1", "2"]);
    assert_eq!(get(&app, "/greedy").await.0, StatusCode::OK);
    assert_eq!(served(&app).await, "1");
    assert_eq!(app.stop(LIMIT).await, Outcome::Stopped);
    assert_eq!(app.memory(), Bytes(0));
}

#[tokio::test]
async fn an_instance_has_one_request_at_a_time() {
    let (_bench, sandbox) = start(true, 2).await;
    let mut slow = connect(&sandbox);
    slow.write_all(b"POST /echo HTTP/1.1\r\nhost: web\r\ncontent-length: 8\r\n\r\nhalf")
        .await
        .unwrap();
    read_until(&mut slow, "half").await;
    assert_eq!(served(&sandbox).await, "1", "the other one is busy");
    slow.write_all(b"done").await.unwrap();
    read_until(&mut slow, "done").await;
}

async fn read_until(from: &mut (impl AsyncReadExt + Unpin), end: &str) {
    let mut seen = String::new();
    while !seen.contains(end) {
        let byte = tokio::time::timeout(LIMIT, from.read_u8()).await.expect(end).unwrap();
        seen.push(char::from(byte));
    }
}
